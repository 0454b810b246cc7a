//! The price sheet, in US dollars. Terraform reads the same file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use strandline_metadata::config::BrokerConfig;

use super::cloud::Cloud;
use super::error::{PRICES_FILE_KEY, PriceError};

const BUILT_IN: &str = include_str!("../../../terraform/prices.json");
const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_PRICE: f64 = 1e12;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PriceSheet {
    pub date: String,
    pub source: String,
    pub instance_hour: f64,
    pub disk_gb_month: f64,
    pub disk_iops_month: f64,
    pub disk_mbps_month: f64,
    /// These three are the prices of the bucket's default class.
    pub bucket_gb_month: f64,
    pub put_per_1000: f64,
    pub get_per_1000: f64,
    /// Charged in each of the two zones, so half the price of a cloud that charges only the sender.
    pub cross_zone_gb: f64,
    pub nat_hour: f64,
    pub storage_classes: BTreeMap<String, ClassPrices>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClassPrices {
    pub gb_month: f64,
    pub put_per_1000: f64,
    pub get_per_1000: f64,
    pub retrieval_gb: f64,
    pub minimum_days: f64,
    pub minimum_object_bytes: f64,
    pub objects_per_1000_month: f64,
}

impl PriceSheet {
    /// The built-in prices, with those of `strandline.cost.prices.file`. Reads the file.
    #[doc(hidden)]
    pub fn load(config: &BrokerConfig) -> Result<Self, PriceError> {
        let built_in = Self::built_in(config)?;
        match config.get(PRICES_FILE_KEY).filter(|path| !path.is_empty()) {
            Some(path) => built_in
                .overridden_by(Path::new(&path))
                .map_err(|error| PriceError::InSetting(Box::new(error))),
            None => Ok(built_in),
        }
    }

    /// The prices of the cloud that has the broker's store.
    pub fn built_in(config: &BrokerConfig) -> serde_json::Result<Self> {
        Ok(Cloud::of(config).prices(serde_json::from_str(BUILT_IN)?))
    }

    /// Replaces the entries that a JSON file has.
    #[doc(hidden)]
    pub fn overridden_by(&self, path: &Path) -> Result<Self, PriceError> {
        let mut text = String::new();
        let read =
            File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_string(&mut text));
        let base = Self {
            source: format!("{}, over the prices of {}", path.display(), self.date),
            date: "undated".into(),
            ..self.clone()
        };
        read.map_err(PriceError::Read)
            .and_then(|_| base.with_text(&text))
            .map_err(|error| PriceError::InFile(path.into(), Box::new(error)))
    }

    /// Replaces the entries that a JSON object has. An error names the line or the key.
    pub(super) fn with_text(&self, text: &str) -> Result<Self, PriceError> {
        let mut sheet = serde_json::to_value(self)?;
        replace(
            &mut sheet,
            serde_json::from_str(text.trim_start_matches('\u{feff}'))
                .map_err(PriceError::Syntax)?,
            "",
        )?;
        Ok(serde_json::from_value(sheet)?)
    }

    pub fn class(&self, name: Option<&str>) -> ClassPrices {
        let default = ClassPrices {
            gb_month: self.bucket_gb_month,
            put_per_1000: self.put_per_1000,
            get_per_1000: self.get_per_1000,
            ..ClassPrices::default()
        };
        name.and_then(|name| self.storage_classes.get(name))
            .copied()
            .unwrap_or(default)
    }
}

fn replace(known: &mut Value, given: Value, key: &str) -> Result<(), PriceError> {
    let expected = match (known, given) {
        (Value::Object(known), Value::Object(given)) => {
            let names = known.keys().cloned().collect::<Vec<_>>().join(", ");
            return given.into_iter().try_for_each(|(name, value)| {
                let path = if key.is_empty() {
                    name.clone()
                } else {
                    format!("{key}.{name}")
                };
                replace(
                    known.get_mut(&name).ok_or_else(|| PriceError::UnknownKey {
                        key: path.clone(),
                        known: names.clone(),
                    })?,
                    value,
                    &path,
                )
            });
        }
        (known, given) if is_valid(known, &given, key) => {
            *known = given;
            return Ok(());
        }
        (Value::Object(_), _) => "a JSON object",
        (Value::Number(_), _) => "a number from 0 to 1e12",
        _ if key == "date" => "a date such as \"2026-01-31\"",
        _ => "one line of text",
    };
    let key = if key.is_empty() {
        "the price sheet"
    } else {
        key
    };
    Err(PriceError::InvalidValue {
        key: key.into(),
        expected,
    })
}

fn is_valid(known: &Value, given: &Value, key: &str) -> bool {
    match given {
        Value::String(text) if key == "date" => text.parse::<chrono::NaiveDate>().is_ok(),
        Value::String(text) => known.is_string() && !text.contains(char::is_control),
        _ => {
            known.is_number()
                && given
                    .as_f64()
                    .is_some_and(|price| (0.0..=MAX_PRICE).contains(&price))
        }
    }
}
