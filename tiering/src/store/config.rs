//! The properties of the store, and whether their values are of a form that a store can have. Asks no store.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use strandline_types::Secret;
use strandline_types::redact_url;

use super::StoreError;
use super::environment::check_value;
use crate::address::{Check, check_bucket, check_endpoint, check_header_value, check_region};

/// `strandline.remote.store.*`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteStoreConfig {
    pub url: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<Secret>,
    pub create_bucket: bool,
}

pub(super) const SETTINGS_PREFIX: &str = "strandline.remote.store.";

/// The settings that each store can have.
#[doc(hidden)]
pub const STORE_SETTINGS: [&str; 6] = [
    "url",
    "endpoint",
    "region",
    "access.key.id",
    "secret.access.key",
    "create.bucket",
];

/// The key of one of [`STORE_SETTINGS`] for the store with this id.
#[doc(hidden)]
pub fn store_setting(id: Option<&str>, name: &str) -> String {
    match id {
        Some(id) => format!("{SETTINGS_PREFIX}{id}.{name}"),
        None => format!("{SETTINGS_PREFIX}{name}"),
    }
}

/// The region of a request where none is set.
pub(super) const DEFAULT_REGION: &str = "us-east-1";

pub(super) fn split_url(url: &str) -> Result<(&str, &str), StoreError> {
    url.split_once("://").ok_or_else(|| { let url = redact_url(url);
StoreError::Url(format!(
            "{url} is no URL: use s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, file:///dir or memory://"
        ))
    })
}

/// Bucket and prefix.
pub(super) fn split_bucket(rest: &str) -> (&str, &str) {
    rest.split_once('/').unwrap_or((rest, ""))
}

impl RemoteStoreConfig {
    /// Whether the values are of a form that a store can have; asks no store.
    pub fn check(&self) -> Result<(), StoreError> {
        let (scheme, rest) = split_url(&self.url)?;
        if matches!(scheme, "s3" | "s3a" | "gs" | "az") {
            let shown = redact_url(&self.url);
            check_bucket(split_bucket(rest).0).map_err(|error| {
                StoreError::Url(if shown == self.url {
                    error.to_string()
                } else {
                    format!("{shown}: credentials do not belong in the URL")
                })
            })?;
        }
        check_value(
            "strandline.remote.store.endpoint",
            self.endpoint.as_deref(),
            check_endpoint,
        )?;
        check_value(
            "strandline.remote.store.region",
            self.region.as_deref(),
            check_region,
        )?;
        check_value(
            "strandline.remote.store.access.key.id",
            self.access_key_id.as_deref(),
            check_header_value,
        )?;
        if scheme == "gs" && self.access_key_id.is_some() {
            let reason = "gs:// uses Application Default Credentials; for HMAC keys use s3:// with the endpoint \
                          https://storage.googleapis.com";
            return Err(StoreError::Property {
                property: "strandline.remote.store.access.key.id",
                reason: reason.into(),
            });
        }
        if self.access_key_id.is_some() != self.secret_access_key.is_some() {
            let reason = "needs strandline.remote.store.secret.access.key, and the other way round";
            return Err(StoreError::Property {
                property: "strandline.remote.store.access.key.id",
                reason: reason.into(),
            });
        }
        Ok(())
    }

    /// The error for a client that cannot be built.
    pub(super) fn unusable(&self, error: &dyn std::fmt::Display) -> StoreError {
        StoreError::Url(format!("{}: {error}", self.url))
    }
}

/// Checks the values that the client has taken from the environment.
pub(super) fn check_environment(builder: &AmazonS3Builder) -> Result<(), StoreError> {
    let checks: [(AmazonS3ConfigKey, &'static str, Check); 5] = [
        (
            AmazonS3ConfigKey::Endpoint,
            "AWS_ENDPOINT_URL",
            check_endpoint,
        ),
        (
            AmazonS3ConfigKey::S3Endpoint,
            "AWS_ENDPOINT_URL_S3",
            check_endpoint,
        ),
        (AmazonS3ConfigKey::Region, "AWS_REGION", check_region),
        (
            AmazonS3ConfigKey::AccessKeyId,
            "AWS_ACCESS_KEY_ID",
            check_header_value,
        ),
        (
            AmazonS3ConfigKey::Token,
            "AWS_SESSION_TOKEN",
            check_header_value,
        ),
    ];
    for (key, property, check) in checks {
        check_value(property, builder.get_config_value(&key).as_deref(), check)?;
    }
    Ok(())
}
