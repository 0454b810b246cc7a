//! Keys that the properties name by references, whose targets may change.

use std::sync::Arc;

use async_trait::async_trait;
use strandline_types::Secret;

use super::{Fetched, Source, failure};
use crate::address::AddressError;

/// Returns the current access key id and secret access key of a store. May block.
pub type KeyReader = Arc<dyn Fn() -> Result<(String, Secret), String> + Send + Sync>;

pub(crate) struct ReferencedKeys<C> {
    pub read: KeyReader,
    /// Makes a credential of an id and a secret.
    pub convert: fn(&str, &str) -> Result<C, AddressError>,
}

#[async_trait]
impl<C: Send + Sync + 'static> Source for ReferencedKeys<C> {
    type Credential = C;

    async fn fetch(&self) -> object_store::Result<Fetched<C>> {
        let read = self.read.clone();
        let keys = tokio::task::spawn_blocking(move || read()).await;
        let (id, secret) = keys.map_err(failure)?.map_err(failure)?;
        let credential = (self.convert)(&id, secret.expose()).map_err(failure)?;
        Ok(Fetched {
            credential: Arc::new(credential),
            lifetime: None,
        })
    }

    async fn may_have_changed(&self) -> bool {
        true
    }
}
