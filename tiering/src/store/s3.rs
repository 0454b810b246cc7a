//! `s3://`: the clients of Amazon S3 and of the stores that are compatible with it.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::HttpRequest;
use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions, Signer};

use super::bucket::BucketApi;
use super::certificates::{self, CaBundle};
use super::config::{DEFAULT_REGION, check_environment};
use super::corrupting::lying;
use super::environment::Environment;
use super::proof::Way;
use super::timeouts::{COMPLETION_SILENCE, Timeouts};
use super::transport::{Connector, request};
use super::{Clients, RemoteStoreConfig, StoreError};
use crate::credentials::{AwsChain, KeyReader, ReferencedKeys, Renewed, aws_credential};

pub(super) const ENDPOINT_VARIABLE: &str = "AWS_ENDPOINT_URL_S3";
/// The signature of a URL is good for this long.
const SIGNED_FOR: Duration = Duration::from_secs(60);

/// The prefixes of regions whose AWS partition is not under `amazonaws.com`, with its domain.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
];

/// `None` where the default of `object_store` is right.
fn partition_endpoint(region: &str) -> Option<String> {
    let mut partitions = PARTITIONS.iter();
    let (_, domain) = partitions.find(|(prefix, _)| region.starts_with(prefix))?;
    Some(format!("https://s3.{region}.{domain}"))
}

/// The options of the `AWS_…` variables, less those that the properties replace.
fn configure(config: &RemoteStoreConfig, environment: &Environment) -> AmazonS3Builder {
    use AmazonS3ConfigKey as Key;
    let mut builder = AmazonS3Builder::new();
    for (key, value) in environment.options("AWS_") {
        let is_replaced = match key {
            Key::Endpoint | Key::S3Endpoint => config.endpoint.is_some(),
            Key::AccessKeyId | Key::SecretAccessKey | Key::Token => config.access_key_id.is_some(),
            _ => false,
        };
        if !is_replaced {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(endpoint) = &config.endpoint {
        builder = builder
            .with_endpoint(endpoint)
            .with_virtual_hosted_style_request(false);
    }
    if let (Some(id), Some(secret)) = (&config.access_key_id, &config.secret_access_key) {
        builder = builder
            .with_access_key_id(id)
            .with_secret_access_key(secret.expose());
    }
    builder
}

pub(super) async fn connect(
    config: &RemoteStoreConfig,
    bucket: &str,
    environment: &Environment,
    keys: Option<KeyReader>,
) -> Result<Clients, StoreError> {
    let mut common = configure(config, environment)
        .with_bucket_name(bucket)
        // Copies carry checksums of their own; hashing every payload again only costs CPU.
        .with_unsigned_payload(true);
    let region = config.region.clone();
    let region = region.or_else(|| common.get_config_value(&AmazonS3ConfigKey::Region));
    let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
    common = common.with_region(&region);
    check_environment(&common)?;
    // The order in which the builder chooses.
    let endpoint = common.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
    let endpoint = endpoint.or_else(|| common.get_config_value(&AmazonS3ConfigKey::Endpoint));
    if let (None, Some(own)) = (&endpoint, partition_endpoint(&region)) {
        common = common
            .with_endpoint(own)
            .with_virtual_hosted_style_request(false);
    }
    let bundle = environment
        .get(CaBundle::VARIABLE)
        .map(CaBundle::read)
        .transpose()?;
    let (pem, roots) = bundle.map(|bundle| (bundle.pem, bundle.roots)).unzip();
    if roots.is_none() {
        certificates::check(config, endpoint.as_deref())?;
    }
    if let Some(read) = keys {
        let convert = |id: &str, secret: &str| aws_credential(id, secret, None);
        common = common.with_credentials(Renewed::start(ReferencedKeys { read, convert }));
    } else if config.access_key_id.is_none() {
        common = common.with_credentials(Renewed::start(AwsChain::new(pem).await));
    }
    let failed = |error| config.unusable(&error);
    let connector = Connector::trusting(
        roots.unwrap_or_default(),
        endpoint.as_deref(),
        COMPLETION_SILENCE,
    );
    let connector = connector.map_err(failed)?;
    let build = |builder: &AmazonS3Builder, timeouts: Timeouts, connector: &Connector| {
        let builder = builder
            .clone()
            .with_retry(timeouts.retry())
            .with_client_options(connector.options(&timeouts))
            .with_http_connector(connector.clone());
        builder.build().map(Arc::new).map_err(failed)
    };
    let way = |name, builder: AmazonS3Builder| {
        Ok::<_, StoreError>(Way {
            name,
            client: build(&builder, Timeouts::uploads(), &connector)?,
            lying: build(&builder, Timeouts::reads(), &connector.with_layer(lying))?,
        })
    };
    let with_crc = common.clone().with_checksum_algorithm(Checksum::CRC64NVME);
    let ways = vec![
        way("CRC-64/NVME", with_crc)?,
        // Part of the signature, so older stores compare it too; costs a SHA-256.
        way("SHA-256", common.clone().with_unsigned_payload(false))?,
        // Object Lock needs a checksum header, and an older store may know no other.
        way(
            "SHA-256",
            common.clone().with_checksum_algorithm(Checksum::SHA256),
        )?,
    ];
    let uploads = build(&common, Timeouts::uploads(), &connector)?;
    let single = common.clone().with_disable_bulk_delete(true);
    Ok(Clients {
        policy: connector.policy.clone(),
        endpoint,
        reads: build(&common, Timeouts::reads(), &connector)?,
        ways,
        single_deletes: Some(build(&single, Timeouts::reads(), &connector)?),
        direct: connector.direct().map_err(failed)?,
        api: BucketApi::S3(S3Bucket {
            client: uploads.clone(),
            region,
        }),
        uploads,
    })
}

/// Builds requests to the bucket itself, with presigned URLs.
#[derive(Debug)]
pub(super) struct S3Bucket {
    pub client: Arc<AmazonS3>,
    region: String,
}

impl S3Bucket {
    pub(super) async fn creation(&self) -> object_store::Result<HttpRequest> {
        let body = location_constraint(&self.region);
        self.request(Method::PUT, &[], body).await
    }

    pub(super) async fn request(
        &self,
        method: Method,
        query: &[(&str, &str)],
        body: String,
    ) -> object_store::Result<HttpRequest> {
        let options = SignedUrlOptions::new().with_query(query.iter().copied());
        let root = Path::default();
        let client = &self.client;
        let signed = client.signed_url_opts(method.clone(), &root, SIGNED_FOR, &options);
        request(method, &signed.await?, body)
    }
}

/// The body of `CreateBucket`: every region but the default one must be named.
fn location_constraint(region: &str) -> String {
    if region == DEFAULT_REGION {
        return String::new();
    }
    format!(
        "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
         <LocationConstraint>{region}</LocationConstraint></CreateBucketConfiguration>"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_region_has_the_endpoint_of_its_partition() {
        // The machine may have no public CAs.
        let bundle = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/tls/ca.pem");
        let environment = Environment::of(&[(CaBundle::VARIABLE, bundle)]);
        for (region, endpoint, expected) in [
            ("eu-west-1", None, "s3.eu-west-1.amazonaws.com"),
            ("us-gov-west-1", None, "s3.us-gov-west-1.amazonaws.com"),
            ("cn-north-1", None, "s3.cn-north-1.amazonaws.com.cn"),
            ("eusc-de-east-1", None, "s3.eusc-de-east-1.amazonaws.eu"),
            ("us-isob-east-1", None, "s3.us-isob-east-1.sc2s.sgov.gov"),
            ("cn-north-1", Some("https://store.test"), "store.test"),
        ] {
            let config = RemoteStoreConfig {
                url: "s3://bucket".into(),
                endpoint: endpoint.map(str::to_owned),
                region: Some(region.into()),
                access_key_id: Some("id".into()),
                secret_access_key: Some(strandline_types::Secret::new("secret")),
                create_bucket: false,
            };
            let clients = connect(&config, "bucket", &environment, None).await;
            let BucketApi::S3(bucket) = clients.unwrap().api else {
                panic!("not S3");
            };
            // The request is only signed.
            let request = bucket.creation().await.unwrap();
            assert_eq!(request.uri().host(), Some(expected));
        }
    }

    #[test]
    fn a_bucket_outside_the_default_region_names_its_location() {
        assert_eq!(location_constraint("us-east-1"), "");
        let body = location_constraint("eu-central-1");
        assert!(body.contains("<LocationConstraint>eu-central-1</LocationConstraint>"));
    }
}
