//! The prices in which Google Cloud and Azure differ from the built-in sheet, which has those of
//! AWS. `docs/COST.md` has the sources.

use strandline_metadata::config::{
    BrokerConfig, storage_classes, upload_store_setting, upload_store_url,
};

use super::prices::PriceSheet;

const GOOGLE_HOST: &str = "storage.googleapis.com";

/// The cloud of the store that uploads go to. The brokers are assumed to run there too.
#[derive(Clone, Copy)]
pub(super) enum Cloud {
    /// Also any store whose cloud is unknown.
    Aws,
    Google,
    Azure,
}

impl Cloud {
    pub fn of(config: &BrokerConfig) -> Self {
        match upload_store_url(config).split(':').next() {
            Some("gs") => Self::Google,
            Some("az") => Self::Azure,
            // Cloud Storage takes HMAC keys only through its S3 API.
            Some("s3" | "s3a") if endpoint_host(config).as_deref() == Some(GOOGLE_HOST) => {
                Self::Google
            }
            _ => Self::Aws,
        }
    }

    pub fn prices(self, aws: PriceSheet) -> PriceSheet {
        match self {
            Self::Aws => aws,
            Self::Google => without_s3_classes(PriceSheet {
                source: "list prices of Google Cloud us-central1".into(),
                disk_gb_month: 0.1,
                bucket_gb_month: 0.02,
                put_per_1000: 0.005,
                get_per_1000: 0.0004,
                // Only the sender pays, 0.01, but the entry counts in both zones.
                cross_zone_gb: 0.005,
                ..aws
            }),
            Self::Azure => {
                let hot = aws.class(Some("Hot"));
                PriceSheet {
                    source: "list prices of Azure East US 2, and AWS's for disks".into(),
                    bucket_gb_month: hot.gb_month,
                    put_per_1000: hot.put_per_1000,
                    get_per_1000: hot.get_per_1000,
                    cross_zone_gb: 0.0,
                    ..aws
                }
            }
        }
    }
}

/// Cloud Storage has none of these classes, even through its S3 API, so none may promise a saving.
fn without_s3_classes(mut sheet: PriceSheet) -> PriceSheet {
    let default = sheet.class(None);
    for name in storage_classes("s3") {
        if let Some(class) = sheet.storage_classes.get_mut(name) {
            *class = default;
        }
    }
    sheet
}

fn endpoint_host(config: &BrokerConfig) -> Option<String> {
    let endpoint = upload_store_setting(config, "endpoint")?;
    let (_, rest) = endpoint.split_once("://")?;
    rest.split(['/', ':']).next().map(str::to_ascii_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_googles_own_classes_are_cheaper_on_google_cloud() {
        let aws = PriceSheet::built_in(&BrokerConfig::default()).unwrap();
        let google = Cloud::Google.prices(aws);
        assert_eq!(google.class(Some("STANDARD_IA")), google.class(None));
        assert!(google.class(Some("NEARLINE")).gb_month < google.bucket_gb_month);
    }

    #[test]
    fn the_store_that_takes_the_uploads_names_the_cloud() {
        let source = |settings: &[(&str, &str)]| {
            let named = |(key, value): &(&str, &str)| {
                (format!("strandline.remote.{key}"), (*value).to_owned())
            };
            let config = BrokerConfig {
                file: settings.iter().map(named).collect(),
                ..BrokerConfig::default()
            };
            PriceSheet::built_in(&config).unwrap().source
        };
        let s3 = ("store.url", "s3://b");
        let google = "https://storage.googleapis.com:443/";
        assert!(source(&[s3, ("store.endpoint", "http://minio:9000")]).contains("of AWS"));
        assert!(source(&[s3, ("store.endpoint", google)]).contains("of Google"));
        let new = ("copy.store", "new");
        assert!(source(&[s3, new, ("store.new.url", "az://b")]).contains("of Azure"));
        let moved = [("store.endpoint", google), new, ("store.new.url", "s3://c")];
        assert!(source(&moved).contains("of AWS"));
    }
}
