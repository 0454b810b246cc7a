//! The progress of the verifications that this broker is running, by the ids of their requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use serde::{Deserialize, Serialize};
use strandline_types::sync::Mutex;

use crate::Links;

#[derive(Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct VerifyProgress {
    pub read_offsets: i64,
    /// An estimate from the start, which a live topic outgrows.
    pub total_offsets: i64,
}

#[derive(Default)]
pub(crate) struct Verifications(Mutex<HashMap<String, (Arc<AtomicI64>, i64)>>);

/// Keeps its entry until its request ends or is cancelled.
pub(super) struct Running<'a> {
    all: &'a Verifications,
    id: Option<&'a str>,
    read_offsets: Arc<AtomicI64>,
}

impl Verifications {
    pub(super) fn begin<'a>(&'a self, id: Option<&'a str>, total_offsets: i64) -> Running<'a> {
        let read_offsets = Arc::<AtomicI64>::default();
        let entry = id.map(|id| (id.to_owned(), (read_offsets.clone(), total_offsets)));
        self.0.lock().extend(entry);
        Running {
            all: self,
            id,
            read_offsets,
        }
    }
}

impl Running<'_> {
    pub fn read_offsets(&self) -> &AtomicI64 {
        &self.read_offsets
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.all.0.lock().remove(id);
        }
    }
}

impl Links {
    /// `None` unless this broker is running the verification.
    #[doc(hidden)]
    pub fn verify_progress(&self, id: &str) -> Option<VerifyProgress> {
        let (read_offsets, total_offsets) = self.verifications.0.lock().get(id)?.clone();
        Some(VerifyProgress {
            read_offsets: read_offsets.load(Ordering::Relaxed),
            total_offsets,
        })
    }
}
