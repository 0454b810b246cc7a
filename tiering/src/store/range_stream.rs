//! A large range of an object, read with one GET at the pace of its consumer.

use std::ops::Range;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use object_store::GetOptions;
use strandline_types::ObjectName;

use super::timeouts::limit_of;
use super::{Caller, RemoteStore};
use crate::store::ObjectError;

pub struct RangeStream {
    stores: RemoteStore,
    object: ObjectName,
    /// The bytes that have not been received.
    range: Range<u64>,
    body: Option<BoxStream<'static, object_store::Result<Bytes>>>,
    received: Bytes,
}

impl RangeStream {
    /// The first read sends the request.
    pub fn new(stores: RemoteStore, object: ObjectName, range: Range<u64>) -> Self {
        Self {
            stores,
            object,
            range,
            body: None,
            received: Bytes::new(),
        }
    }

    /// The next bytes, at most `limit`; `None` at the end. A response that breaks off is continued by a new request.
    pub async fn read(&mut self, limit: usize) -> Result<Option<Bytes>, ObjectError> {
        let mut may_resume = self.body.is_some();
        while self.received.is_empty() && !self.range.is_empty() {
            // A body that stalls is requested again; a new request has its retries.
            let limit = match self.body {
                Some(_) => limit_of(0),
                None => Caller::in_effect().limit_of(0),
            };
            let received = tokio::time::timeout(limit, self.receive()).await;
            match received.unwrap_or_else(|_| {
                Err(ObjectError::Unreadable(
                    self.object.clone(),
                    format!("no response within {limit:?}"),
                ))
            }) {
                Err(_) if std::mem::take(&mut may_resume) => {}
                received => received?,
            }
        }
        Ok(Some(self.received.split_to(limit.min(self.received.len())))
            .filter(|bytes| !bytes.is_empty()))
    }

    async fn receive(&mut self) -> Result<(), ObjectError> {
        let failed = |error| ObjectError::of(&self.object, &error);
        let mut body = if let Some(body) = self.body.take() {
            body
        } else {
            let (store, path) = self.stores.locate(&self.object)?;
            // The client for reads ends every request after a few seconds.
            store
                .uploads
                .get_opts(
                    &path,
                    GetOptions {
                        range: Some(self.range.clone().into()),
                        ..GetOptions::default()
                    },
                )
                .await
                .map_err(failed)?
                .into_stream()
        };
        self.received = body
            .try_next()
            .await
            .map_err(failed)?
            .ok_or_else(|| ObjectError::Corrupt(self.object.clone()))?;
        self.range.start = self.range.start.saturating_add(self.received.len() as u64);
        self.body = Some(body);
        Ok(())
    }
}
