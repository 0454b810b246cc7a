//! Finds the login module of a listener's SASL mechanism: in a property, or in the JAAS file.

use std::path::Path;

use strandline_metadata::config::BrokerConfig;
use strandline_security::jaas::{JAAS_LOCATION, JaasConfig, JaasFile};
use strandline_security::sasl::Mechanism;

use crate::config::{SettingsError, invalid};

const KEY: &str = "sasl.jaas.config";

/// The first of: the property of the listener's mechanism, that of the listener, a dynamic one of
/// the broker, the JAAS file, the broker's property in the file. Kafka reads only the first and the fourth.
pub(super) fn login_module(
    config: &BrokerConfig,
    listener: &str,
    mechanism: Mechanism,
) -> Result<Option<JaasConfig>, SettingsError> {
    let of_mechanism = format!("{}.{KEY}", mechanism.name().to_lowercase());
    let own = |key: &str| {
        let text = config.of_listener_alone(listener, key)?;
        Some((
            format!("listener.name.{}.{key}", listener.to_lowercase()),
            text,
        ))
    };
    let parse = |(key, text): (String, &String)| {
        let parsed = JaasConfig::parse(text);
        parsed.map_err(|error| invalid(&key, format!("{error} (listener {listener})")))
    };
    let specific = own(&of_mechanism)
        .or_else(|| Some((of_mechanism.clone(), config.file.get(&of_mechanism)?)))
        .or_else(|| own(KEY))
        .or_else(|| Some((KEY.to_owned(), config.dynamic.get(KEY)?)));
    let is_given = |(_, text): &(String, &String)| !text.trim().is_empty();
    if let Some(specific) = specific {
        return Some(specific).filter(is_given).map(parse).transpose();
    }
    if let Some(path) = config.get(JAAS_LOCATION).filter(|path| !path.is_empty()) {
        let file =
            JaasFile::read(Path::new(&path)).map_err(|reason| invalid(JAAS_LOCATION, reason))?;
        if let Some(module) = file.of_server(listener, mechanism) {
            return Ok(Some(module));
        }
    }
    let general = config.file.get(KEY).map(|text| (KEY.to_owned(), text));
    general.filter(is_given).map(parse).transpose()
}
