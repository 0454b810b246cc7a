//! The options of log objects and bundles. Side objects and pages are small, and keep the bucket's default class.

use object_store::{Attribute, Attributes};

use super::{PART_BYTES, Uploader};
use crate::store::Proof;

#[derive(Clone, Copy, Debug)]
pub(crate) struct LogOptions {
    pub(super) storage_class: Option<&'static str>,
    pub(super) part_bytes: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            storage_class: None,
            part_bytes: PART_BYTES as u64,
        }
    }
}

impl Uploader {
    pub fn with_storage_class(&self, class: Option<&'static str>) -> Self {
        let mut uploader = self.clone();
        uploader.store.log_options.storage_class = class;
        uploader
    }

    /// Larger parts save requests, and take more of the memory that all uploads share.
    pub fn with_part_bytes(mut self, bytes: u64) -> Self {
        self.store.log_options.part_bytes = bytes.max(PART_BYTES as u64);
        self
    }

    /// A directory has no storage classes, and rejects the attribute.
    pub(super) fn log_attributes(&self, proof: Proof) -> Attributes {
        self.store
            .log_options
            .storage_class
            .filter(|_| proof != Proof::Local)
            .map(|class| (Attribute::StorageClass, class))
            .into_iter()
            .collect()
    }
}
