//! Connecting to the object store: clients over one bucket (uploads patient, reads impatient, and those that copies are
//! sent with). Read next: [`policy`], which has the deadlines, back-offs and hedges of all callers; [`probe`], which says
//! what does not work before anything depends on it; [`proof`]; [`bucket`].

mod azure;
mod bucket;
mod certificates;
mod config;
mod corrupting;
mod deletes;
mod earlier_places;
mod environment;
mod google;
pub(crate) mod objects;
mod policy;
mod pool;
mod probe;
mod proof;
mod range_stream;

mod error_text;
mod responses;
mod s3;
mod slow_requests;
mod small_objects;
mod staging;
mod timeouts;
mod transport;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use object_store::ObjectStore;
use object_store::client::HttpClient;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use strandline_types::ObjectName;
use strandline_types::redact_url;
use strandline_types::sync::Mutex;
use thiserror::Error;

use crate::address::without_login;
pub use crate::credentials::KeyReader;
use crate::keys::KeySpace;
use crate::meter::{Meter, MeteredStore};
use crate::upload::LogOptions;
pub use bucket::OpenUpload;
use bucket::{Bucket, BucketApi};
pub use config::RemoteStoreConfig;
#[doc(hidden)]
pub use config::{STORE_SETTINGS, store_setting};
use config::{split_bucket, split_url};
use deletes::Deletes;
use environment::Environment;
#[doc(hidden)]
pub use error_text::is_throttling;
pub use error_text::{describe, one_line};
pub(crate) use error_text::{is_transient, is_unknown_upload, is_unsent};
pub(crate) use objects::{ObjectError, read_checked};
pub(crate) use policy::{Access, StorePolicy};
#[doc(hidden)]
pub use policy::{Caller, Failing, Failure, StoreHealth};
use proof::Way;
pub use proof::{Copies, Proof};
pub use range_stream::RangeStream;
pub(crate) use timeouts::{COMPLETION, MANY_KEYS};

const UNCHECKED: &str = "the object store has not responded to the check of the prefix yet";
const REFUSED: &str = "the prefix is not known to belong to this cluster; the broker's log has the cause and the remedy";

/// A fault of the object store, with the property or call that shows it.
#[derive(Debug, Error)]
pub enum StoreError {
    #[error("strandline.remote.store.url: {0}")]
    Url(String),
    #[error("{property}: {reason}")]
    Property {
        property: &'static str,
        reason: String,
    },
    /// No build returns this error: every build has every object store.
    #[error(
        "strandline.remote.store.url: {url}: this build has no support for {scheme}:// (feature `{feature}`)"
    )]
    Unsupported {
        url: String,
        scheme: String,
        feature: &'static str,
    },
    #[error("{call} failed at {place}: {reason}")]
    Call {
        call: &'static str,
        place: String,
        reason: String,
        /// The store has not denied the call; a retry may succeed.
        transient: bool,
    },
    /// Of a store that is not the one without an id.
    #[error("store {id}: {}", error_text::with_store_id(&source.to_string(), id))]
    Other { id: String, source: Box<StoreError> },
}

impl StoreError {
    /// The same, of a store with an id.
    pub fn of_store(self, id: &str) -> Self {
        Self::Other {
            id: id.to_owned(),
            source: Box::new(self),
        }
    }

    /// Names the store if it has an id.
    pub fn of_any_store(self, id: Option<&str>) -> Self {
        match id {
            Some(id) => self.of_store(id),
            None => self,
        }
    }

    /// Whether a retry may succeed, because the store has not responded. A forbidden call or a
    /// wrong name keeps failing.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Call { transient, .. } => *transient,
            Self::Other { source, .. } => source.is_transient(),
            _ => false,
        }
    }
}

/// The bucket, as the rest of this crate uses it.
#[derive(Clone, Debug)]
pub struct RemoteStore {
    /// For what carries many bytes to the store: long time-outs.
    pub uploads: Arc<dyn ObjectStore>,
    /// For all else: short time-outs.
    pub reads: Arc<dyn ObjectStore>,
    /// The clients that segments are sent with.
    pub copies: Arc<Copies>,
    pub deletes: Arc<Deletes>,
    pub keys: KeySpace,
    pub meter: Arc<Meter>,
    policy: Arc<StorePolicy>,
    url: String,
    place: String,
    /// The prefix is known to be this cluster's; until then nothing is copied to it and nothing deleted that no entry names.
    is_owned: Arc<AtomicBool>,
    /// Another quorum has taken the prefix.
    is_refused: Arc<AtomicBool>,
    /// The reason while `is_owned` is false.
    obstacle: Arc<Mutex<String>>,
    /// Absent for a directory and for memory.
    bucket: Option<Arc<Bucket>>,
    directory: Option<Arc<std::path::Path>>,
    creates_bucket: bool,
    /// The same bucket at `AWS_ENDPOINT_URL_S3`, where the property names another endpoint.
    at_variable: Option<Arc<RemoteStoreConfig>>,
    /// Further stores, by their ids: segments may lie there.
    others: Arc<BTreeMap<String, RemoteStore>>,
    pub(crate) log_options: LogOptions,
}

/// The clients of a bucket in one of the clouds, before they are metered.
struct Clients {
    /// The endpoint in effect, from a property or from the environment.
    endpoint: Option<String>,
    uploads: Arc<dyn ObjectStore>,
    reads: Arc<dyn ObjectStore>,
    ways: Vec<Way>,
    /// The fallback for a store that rejects a delete of several objects.
    single_deletes: Option<Arc<dyn ObjectStore>>,
    /// Sends the requests of `api`.
    direct: HttpClient,
    api: BucketApi,
    policy: Arc<StorePolicy>,
}

impl RemoteStore {
    /// Builds the clients. The store is not asked for anything yet; see [`RemoteStore::prepare`].
    pub async fn connect(config: &RemoteStoreConfig) -> Result<Self, StoreError> {
        Self::connect_metered(config, None, Arc::default()).await
    }

    /// Builds the clients of a store and of the `others`. `keys` says, by a store's id, how keys
    /// that may change are read again.
    pub async fn connect_all(
        config: &RemoteStoreConfig,
        others: &BTreeMap<String, RemoteStoreConfig>,
        keys: impl Fn(Option<&str>) -> Option<KeyReader>,
    ) -> Result<Self, StoreError> {
        let first = Self::connect_metered(config, keys(None), Arc::default()).await?;
        first.with_others(others, keys).await
    }

    #[inline(never)]
    fn connect_metered(
        config: &RemoteStoreConfig,
        keys: Option<KeyReader>,
        meter: Arc<Meter>,
    ) -> BoxFuture<'_, Result<Self, StoreError>> {
        Box::pin(async move {
            config.check()?;
            let config = &RemoteStoreConfig {
                endpoint: config.endpoint.as_deref().map(without_login),
                ..config.clone()
            };
            let (scheme, rest) = split_url(&config.url)?;
            let (bucket, prefix) = split_bucket(rest);
            let in_cloud = |clients| Self::in_cloud(config, prefix, clients, meter.clone());
            let environment = Environment::of_process();
            match scheme {
                "s3" | "s3a" => {
                    let variable = environment.get(s3::ENDPOINT_VARIABLE);
                    Ok(Self {
                        at_variable: earlier_places::at_variable(config, variable).map(Arc::new),
                        ..in_cloud(Box::pin(s3::connect(config, bucket, &environment, keys)).await?)
                    })
                }
                "gs" => google::connect(config, bucket, &environment).map(in_cloud),
                "az" => azure::connect(config, bucket, &environment, keys).map(in_cloud),
                "file" => {
                    let directory = std::path::Path::new(rest);
                    let failed = |e: &dyn fmt::Display| {
                        StoreError::Url(format!("{}: {e}", directory.display()))
                    };
                    std::fs::create_dir_all(directory).map_err(|e| failed(&e))?;
                    let store =
                        LocalFileSystem::new_with_prefix(directory).map_err(|e| failed(&e))?;
                    let store: Arc<dyn ObjectStore> =
                        Arc::new(store.with_automatic_cleanup(true).with_fsync(true));
                    Ok(Self {
                        directory: Some(directory.into()),
                        ..Self::over(store.clone(), store, "", config.url.clone(), meter)
                    })
                }
                "memory" => {
                    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
                    Ok(Self::over(
                        store.clone(),
                        store,
                        rest,
                        config.url.clone(),
                        meter,
                    ))
                }
                other => Err(StoreError::Url(format!(
                    "{}: unknown scheme {other}://",
                    redact_url(&config.url)
                ))),
            }
        })
    }

    /// A store over given clients, for tests that inject faults.
    pub fn over(
        uploads: Arc<dyn ObjectStore>,
        reads: Arc<dyn ObjectStore>,
        prefix: &str,
        place: String,
        meter: Arc<Meter>,
    ) -> Self {
        Self::assemble(uploads, reads, prefix, place, meter, Arc::default())
    }

    fn assemble(
        uploads: Arc<dyn ObjectStore>,
        reads: Arc<dyn ObjectStore>,
        prefix: &str,
        place: String,
        meter: Arc<Meter>,
        policy: Arc<StorePolicy>,
    ) -> Self {
        let uploads = MeteredStore::watched(uploads, &meter, &policy);
        let reads = MeteredStore::watched(reads, &meter, &policy);
        Self {
            copies: Arc::new(Copies::local(uploads.clone())),
            uploads,
            deletes: Arc::new(Deletes::new(reads.clone(), None)),
            reads,
            keys: KeySpace::new(prefix),
            meter,
            policy,
            url: place.clone(),
            place,
            is_owned: Arc::default(),
            is_refused: Arc::default(),
            obstacle: Arc::new(Mutex::new(UNCHECKED.to_owned())),
            bucket: None,
            directory: None,
            creates_bucket: false,
            at_variable: None,
            others: Arc::default(),
            log_options: LogOptions::default(),
        }
    }

    pub(crate) async fn with_others(
        mut self,
        configs: &BTreeMap<String, RemoteStoreConfig>,
        keys: impl Fn(Option<&str>) -> Option<KeyReader>,
    ) -> Result<Self, StoreError> {
        let mut others = BTreeMap::new();
        for (id, config) in configs {
            let store = Self::connect_metered(config, keys(Some(id)), self.meter.clone()).await;
            others.insert(id.clone(), store.map_err(|e| e.of_store(id))?);
        }
        self.others = Arc::new(others);
        Ok(self)
    }

    /// A store by the id that an entry has; without one, this.
    pub fn named(&self, id: Option<&str>) -> Option<&Self> {
        match id {
            None => Some(self),
            Some(id) => self.others.get(id),
        }
    }

    /// This store and the others, by their ids.
    pub fn all(&self) -> impl Iterator<Item = (Option<&str>, &Self)> {
        let others = self.others.iter();
        let others = others.map(|(id, store)| (Some(id.as_str()), store));
        [(None, self)].into_iter().chain(others)
    }

    /// Says what is missing where an entry names a store that this broker does not have.
    pub fn unknown(object: &ObjectName) -> String {
        let id = object.store.as_deref().unwrap_or_default();
        let setting = store_setting(Some(id), "url");
        format!("this broker has no store {id}: set {setting}")
    }

    fn in_cloud(
        config: &RemoteStoreConfig,
        prefix: &str,
        clients: Clients,
        meter: Arc<Meter>,
    ) -> Self {
        let place = match &clients.endpoint {
            Some(endpoint) => format!("{} ({endpoint})", config.url),
            None => config.url.clone(),
        };
        let policy = clients.policy;
        let metered = |client| MeteredStore::watched(client, &meter, &policy);
        let ways = clients.ways.into_iter().map(|way| Way {
            name: way.name,
            client: metered(way.client),
            lying: metered(way.lying),
        });
        let single_deletes = clients.single_deletes.map(metered);
        let bucket = Bucket {
            api: clients.api,
            direct: clients.direct,
            meter: meter.clone(),
        };
        let store = Self::assemble(
            clients.uploads,
            clients.reads,
            prefix,
            place,
            meter.clone(),
            policy.clone(),
        );
        Self {
            copies: Arc::new(Copies::remote(store.uploads.clone(), ways.collect())),
            deletes: Arc::new(Deletes::new(store.reads.clone(), single_deletes)),
            bucket: Some(Arc::new(bucket)),
            keys: KeySpace::of_bucket(prefix),
            url: config.url.clone(),
            creates_bucket: config.create_bucket,
            ..store
        }
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn is_owned(&self) -> bool {
        self.is_owned.load(Ordering::Acquire)
    }

    pub fn set_owned(&self) {
        self.is_refused.store(false, Ordering::Release);
        self.is_owned.store(true, Ordering::Release);
    }

    /// Another quorum has taken the prefix.
    pub fn clear_owned(&self) {
        self.note_obstacle(REFUSED.to_owned());
        self.is_refused.store(true, Ordering::Release);
        self.is_owned.store(false, Ordering::Release);
    }

    /// True from [`Self::clear_owned`] until [`Self::set_owned`].
    #[doc(hidden)]
    pub fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Acquire)
    }

    /// The reason for which the broker does not use the prefix; `None` if it does.
    #[doc(hidden)]
    pub fn obstacle(&self) -> Option<String> {
        let reason = || self.obstacle.lock();
        (!self.is_owned()).then(|| reason().clone())
    }

    /// Sets the reason that [`Self::obstacle`] gives.
    #[doc(hidden)]
    pub fn note_obstacle(&self, reason: String) {
        *self.obstacle.lock() = reason;
    }

    /// URL and endpoint, for messages.
    pub fn place(&self) -> &str {
        &self.place
    }
}

#[cfg(test)]
mod tests {
    use strandline_types::Secret;

    use super::*;

    pub(super) fn config(url: &str) -> RemoteStoreConfig {
        RemoteStoreConfig {
            url: url.into(),
            endpoint: None,
            region: None,
            access_key_id: None,
            secret_access_key: None,
            create_bucket: false,
        }
    }

    fn with_keys(config: &mut RemoteStoreConfig, url: &str, id: &str) {
        config.url = url.into();
        config.access_key_id = Some(id.into());
        config.secret_access_key = Some(Secret::new("not Base64"));
    }

    #[tokio::test]
    async fn bad_urls_name_the_property() {
        for url in ["nonsense", "ftp://x/y", "s3://", "gs://", "az://a@b"] {
            let error = RemoteStore::connect(&config(url))
                .await
                .unwrap_err()
                .to_string();
            assert!(error.contains("strandline.remote.store.url"), "{error}");
        }
        let secret = RemoteStoreConfig {
            secret_access_key: Some(Secret::new("do-not-print")),
            ..config("memory://")
        };
        assert!(!format!("{secret:?}").contains("do-not-print"));
    }

    /// An endpoint without its scheme ended the process at the first request.
    #[tokio::test]
    async fn an_address_that_is_none_is_an_error_with_its_property() {
        let s3 = |change: fn(&mut RemoteStoreConfig)| {
            let mut config = config("s3://bucket/prefix");
            config.endpoint = Some("http://127.0.0.1:1".into());
            change(&mut config);
            config
        };
        let cases = [
            (
                s3(|c| c.endpoint = Some("localhost:9000".into())),
                "endpoint",
            ),
            (
                s3(|c| c.endpoint = Some("http://256.256.256.256".into())),
                "endpoint",
            ),
            (s3(|c| c.region = Some("eu central".into())), "region"),
            (
                s3(|c| c.access_key_id = Some("schlüssel".into())),
                "access.key.id",
            ),
            (s3(|c| c.access_key_id = Some("id".into())), "access.key.id"),
            (s3(|c| c.url = "s3://bücket".into()), "url"),
            (s3(|c| with_keys(c, "gs://bucket", "id")), "access.key.id"),
            (
                s3(|c| with_keys(c, "az://container", "a/b")),
                "access.key.id",
            ),
            (
                s3(|c| with_keys(c, "az://container", "account")),
                "secret.access.key",
            ),
        ];
        for (config, property) in cases {
            let connected = RemoteStore::connect(&config).await;
            let probed = match connected {
                Ok(store) => store.probe().await.map_err(|e| e.to_string()),
                Err(error) => Err(error.to_string()),
            };
            let wanted = format!("strandline.remote.store.{property}: ");
            let error = probed.unwrap_err();
            assert!(error.starts_with(&wanted), "{config:?}: {error}");
        }
    }

    #[tokio::test]
    async fn a_directory_and_memory_pass_the_probe() {
        let directory = tempfile::tempdir().unwrap();
        for url in [
            format!("file://{}/cold", directory.path().display()),
            "memory://".into(),
        ] {
            let store = RemoteStore::connect(&config(&url)).await.unwrap();
            store.probe().await.unwrap();
        }
    }
}
