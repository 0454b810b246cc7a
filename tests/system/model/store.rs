//! The object store of one seed: the S3 server of the integration tests, on a thread of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::Result;
use strandline_types::RemoteLogSegmentMetadata;
use tokio::runtime::{Builder, Runtime};

use crate::s3::{Fault, S3Server};

/// The faults of the store worker and of the administrator, which end independently.
#[derive(Default)]
struct Faults {
    /// Method, number of requests and fault.
    of_requests: Option<(&'static str, u32, Fault)>,
    of_deletions: Option<Fault>,
}

pub struct Store {
    pub server: S3Server,
    /// Has the access key id.
    pub key_file: PathBuf,
    faults: Mutex<Faults>,
    revoked_at: Mutex<Option<Instant>>,
    _runtime: Runtime,
}

impl Store {
    pub fn start(directory: &Path) -> Result<Self> {
        let key_file = directory.join("store-key");
        fs::write(&key_file, "first")?;
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build()?;
        Ok(Self {
            server: runtime.block_on(S3Server::start()),
            key_file,
            faults: Mutex::default(),
            revoked_at: Mutex::default(),
            _runtime: runtime,
        })
    }

    /// Disturbs the next requests with a method (`*` is any), or no more requests.
    pub fn disturb_requests(&self, fault: Option<(&'static str, u32, Fault)>) {
        self.change(|faults| faults.of_requests = fault);
    }

    /// Issues a key. The older ones stay valid until the server is told to accept only this one.
    pub fn issue_key(&self, id: &str) -> Result<()> {
        self.server.accept_any();
        let next = self.key_file.with_extension("next");
        fs::write(&next, id)?;
        Ok(fs::rename(next, &self.key_file)?)
    }

    /// Revokes all keys but this one.
    pub fn revoke_others(&self, id: &str) {
        self.server.accept_only(id);
        *self.revoked_at.lock().unwrap() = Some(Instant::now());
    }

    /// A start on an unused prefix repeats a denied request once, after 3 s. A second denial ends the
    /// start, as wrong keys must.
    pub fn may_rotate_key(&self) -> bool {
        let revoked_at = *self.revoked_at.lock().unwrap();
        revoked_at.is_none_or(|at| at.elapsed() > Duration::from_secs(10))
    }

    pub fn disturb_deletions(&self, fault: Option<Fault>) {
        self.change(|faults| faults.of_deletions = fault);
    }

    fn change(&self, change: impl FnOnce(&mut Faults)) {
        let mut faults = self.faults.lock().unwrap();
        change(&mut faults);
        self.server.heal();
        if let Some(fault) = faults.of_deletions.clone() {
            self.server.inject("DELETE", "", u32::MAX, fault);
        }
        if let Some((method, times, fault)) = faults.of_requests.clone() {
            self.server.inject(method, "", times, fault);
        }
    }

    /// The keys and sizes of a topic's objects, by the topic id as keys have it. A bundled segment counts as two objects.
    pub fn objects_of(&self, topic_id: &str) -> Vec<(String, usize)> {
        let mut objects = Vec::new();
        for key in self.server.keys() {
            let Some(object) = self.server.object(&key) else {
                continue;
            };
            if key.ends_with(".bundle") {
                let (body, trailer) = object.split_at(object.len() - 16);
                let index = &body
                    [body.len() - u32::from_be_bytes(*trailer.first_chunk().unwrap()) as usize..];
                for entry in minicbor::decode::<Vec<RemoteLogSegmentMetadata>>(index).unwrap() {
                    objects.extend(
                        entry
                            .extents()
                            .map(|(extent, kind)| (entry.key(kind), extent.length as usize)),
                    );
                }
            }
            objects.push((key, object.len()));
        }
        objects.retain(|(key, _)| key.contains(&format!("segments/{topic_id}/")));
        objects
    }

    /// Writes the bucket, and the requests in `store.log`, into `directory`.
    pub fn save(&self, directory: &Path) -> Result<()> {
        for key in self.server.keys() {
            let path = directory.join(&key);
            fs::create_dir_all(path.parent().unwrap_or(directory))?;
            fs::write(path, self.server.object(&key).unwrap_or_default())?;
        }
        let requests = self.server.requests().into_iter();
        let lines: Vec<_> = requests.map(|(m, path)| format!("{m} {path}")).collect();
        Ok(fs::write(directory.join("store.log"), lines.join("\n"))?)
    }
}
