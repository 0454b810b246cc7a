//! Values that stand elsewhere are read where they are needed, and again when certificates are looked at, so a secret can be replaced
//! without a restart. The configuration that tools see keeps the reference.

use strandline_metadata::config::BrokerConfig;
use strandline_security::authority::Authority;
use strandline_security::references::resolve;

use super::authority::{KEY, add_own_certificate, authorities_of};
use super::{Settings, SettingsError, invalid};

/// A configuration in which every reference is replaced by its value, with the certificate of this process: never shown to anybody.
/// References count in the properties file alone: whoever may change settings from afar must not have a broker read its files
/// (CVE-2025-27817 was such a hole).
pub(crate) fn with_secrets(config: &BrokerConfig) -> Result<BrokerConfig, SettingsError> {
    let mut config = config.clone();
    let references = config.file.iter_mut();
    for (key, value) in references.filter(|(_, value)| value.contains("${")) {
        *value = resolve(value).map_err(|reason| invalid(key, reason))?;
    }
    add_own_certificate(&mut config)?;
    Ok(config)
}

/// The authorities of a cluster, the one that signs first; none where `strandline.authority.secret` is not set.
pub fn authorities(settings: &Settings) -> Result<Vec<Authority>, SettingsError> {
    let config = with_secrets(&settings.file())?;
    authorities_of(&config.get(KEY).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn cve_2025_27817_settings_from_afar_read_no_file() {
        let value = || BTreeMap::from([("ssl.key.password".to_owned(), "${env:PATH}".to_owned())]);
        let config = BrokerConfig {
            file: value(),
            dynamic: value(),
            dynamic_default: value(),
        };
        let resolved = with_secrets(&config).unwrap();
        assert_ne!(resolved.file, config.file);
        assert_eq!(resolved.dynamic, config.dynamic);
        assert_eq!(resolved.dynamic_default, config.dynamic_default);
    }
}
