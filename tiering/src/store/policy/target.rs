//! Describes an HTTP request to the back-off and to the store's health. Pure.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use object_store::client::HttpRequest;
use strandline_types::{ObjectKey, SEGMENTS, parse_bundle_key};

use super::back_off::RequestKey;
use super::caller::Caller;
use super::health::Access;

/// A read or a write.
#[derive(Debug)]
pub(super) struct Target {
    pub access: Access,
    pub key: RequestKey,
    /// The key below the prefix, if the request is for an object of segments.
    pub segment_key: Option<String>,
    /// The start or a part of a multipart upload, which stores no object yet.
    pub prepares_upload: bool,
    /// Holds back a client's read, if the store lacks or rejects its segment object. Scrubs
    /// and restores get no such key, because they decide by the store's own response.
    pub client_key: Option<RequestKey>,
}

impl Target {
    /// `None` for a delete and for a listing of multipart uploads: a working store may deny both.
    pub fn of(request: &HttpRequest, caller: Caller) -> Option<Self> {
        let path = request.uri().path();
        let query = request.uri().query().unwrap_or_default();
        let has = |name| {
            query
                .split('&')
                .any(|one| one.trim_end_matches('=') == name)
        };
        let method = request.method().as_str();
        let access = match method {
            "GET" | "HEAD" if !has("uploads") => Access::Read,
            "PUT" | "POST" if !has("delete") => Access::Write,
            _ => return None,
        };
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let key = hasher.hash_one((method, path, query));
        let is_for_client = matches!(caller, Caller::Consumer | Caller::Seek)
            && access == Access::Read
            && segment_key(path).is_some();
        Some(Self {
            access,
            key,
            client_key: is_for_client.then(|| hasher.hash_one(("client", key))),
            segment_key: segment_key(path).map(str::to_owned),
            prepares_upload: has("uploads") || has("comp=block") || query.contains("partNumber="),
        })
    }

    /// A call to a store without HTTP.
    pub fn of_file(access: Access, path: &str) -> Self {
        Self {
            access,
            key: BuildHasherDefault::<DefaultHasher>::new().hash_one((access, path)),
            segment_key: segment_key(path).map(str::to_owned),
            prepares_upload: false,
            client_key: None,
        }
    }
}

/// Differs from the keys of requests, because a body that stalls or breaks off must hold none of them back.
pub(super) fn key_of_body(path: &str) -> RequestKey {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(("body", path))
}

/// `path` begins with a prefix of any depth.
fn segment_key(path: &str) -> Option<&str> {
    let key = path.get(path.rfind(SEGMENTS)?..)?;
    (ObjectKey::parse(key).is_some() || parse_bundle_key(key).is_some()).then_some(key)
}
