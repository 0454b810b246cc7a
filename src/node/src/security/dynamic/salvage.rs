//! Separates the usable stored values from the unusable ones at a start, so that one bad value does
//! not undo the restrictions of the others.

use std::collections::BTreeMap;

use strandline_metadata::config::{BrokerConfig, without_listener};
use strandline_security::Secret;
use strandline_security::jaas::JaasConfig;
use strandline_security::references::has_reference;
use strandline_security::sasl::Mechanism;

use super::{Substitute, Substitutes, is_checked, stored};
use crate::config::{Settings, SettingsError, listener_of, with_secrets};
use crate::security::authorization::super_users;
use crate::security::login_module::login_module;

const KEY_STORE: &str = "ssl.key";
const TRUST_STORE: &str = "ssl.truststore.";

/// Begins without every value that may be left out, then takes back each group with which `build` succeeds.
pub(super) fn substitutes(
    settings: &Settings,
    config: &BrokerConfig,
    first_error: &str,
    build: impl Fn(&Substitutes) -> Result<(), SettingsError>,
) -> Substitutes {
    let mut groups = BTreeMap::<String, Vec<&String>>::new();
    let mut substitutes = Substitutes::new();
    for (key, value) in stored(config) {
        let group = group_of(key);
        // The file's key store admits no further client.
        if is_checked(config, key, value) && !group.ends_with(KEY_STORE) {
            continue;
        }
        groups.entry(group).or_default().push(key);
        let is_login = key.ends_with("sasl.jaas.config");
        let substitute = Substitute {
            stored: value.clone(),
            replacement: is_login
                .then(|| salvaged_login(settings, key, value))
                .flatten(),
            reason: first_error.to_owned(),
        };
        substitutes.insert(key.clone(), substitute);
    }
    // A group may need one that comes after it.
    for keys in groups.values().chain(groups.values()) {
        let mut fewer = substitutes.clone();
        fewer.retain(|key, _| !keys.contains(&key));
        if fewer.len() == substitutes.len() {
            continue;
        }
        match build(&fewer) {
            Ok(()) => substitutes = fewer,
            Err(error) => {
                let own = substitutes.iter_mut().filter(|(key, _)| keys.contains(key));
                own.for_each(|(_, substitute)| substitute.reason = error.to_string());
            }
        }
    }
    substitutes
}

/// The keys of one store only work together.
fn group_of(key: &str) -> String {
    let own = without_listener(key).unwrap_or(key);
    let family = [KEY_STORE, TRUST_STORE]
        .into_iter()
        .find(|family| own.starts_with(family));
    let prefix = key.strip_suffix(own).unwrap_or_default();
    format!("{prefix}{}", family.unwrap_or(own))
}

/// The usable part of a login module.
fn salvaged_login(settings: &Settings, key: &str, text: &str) -> Option<String> {
    let file = with_secrets(&settings.file()).ok()?;
    let mut names = settings
        .listeners
        .iter()
        .map(|endpoint| endpoint.name.as_str());
    let first_with_sasl = names.find(|name| settings.protocol(name).has_sasl());
    let listener = listener_of(key).or(first_with_sasl)?;
    let is_named =
        |mechanism: &Mechanism| key.contains(&format!(".{}.", mechanism.name().to_lowercase()));
    let mechanism = Mechanism::ALL
        .into_iter()
        .find(is_named)
        .unwrap_or(Mechanism::Plain);
    let of_file = login_module(&file, listener, mechanism).ok()??;
    let supers = super_users(&file);
    let module = salvage(text, of_file, |user| {
        supers.contains(&format!("User:{user}"))
    });
    Some(module.to_text().expose().to_owned())
}

/// A user that the stored text leaves out stays out, and a reference is no password. The broker's
/// own user and the super users stay as the file has them, so that the value can be deleted.
fn salvage(
    text: &str,
    mut of_file: JaasConfig,
    is_super_user: impl Fn(&str) -> bool,
) -> JaasConfig {
    let own = of_file.option("username").cloned();
    let is_essential =
        |user: &str| is_super_user(user) || own.as_ref().is_some_and(|own| own.expose() == user);
    let Ok(mut module) = JaasConfig::parse(text) else {
        // A text without users says nothing about them.
        let names_users = text.contains("user_");
        of_file.retain(|name, password| {
            let user = name.strip_prefix("user_");
            user.is_none_or(|user| {
                !names_users || is_essential(user) || assigns(text, name, password)
            })
        });
        return of_file;
    };
    of_file.retain(|name, _| {
        let user = name.strip_prefix("user_");
        user.is_none_or(|user| is_essential(user) && module.option(name).is_some())
    });
    let has_own_login = module
        .option("password")
        .is_some_and(|p| !has_reference(p.expose()));
    module.retain(|name, value| {
        !has_reference(value.expose()) && (has_own_login || name != "username")
    });
    module.complete_with(of_file);
    module
}

/// Whether a malformed text has `name="password"`.
fn assigns(text: &str, name: &str, password: &Secret) -> bool {
    text.split(name).skip(1).any(|behind| {
        let value = behind.trim_start().strip_prefix('=').unwrap_or_default();
        let value = value.trim_start().trim_start_matches(['"', '\'']);
        let rest = value.strip_prefix(password.expose());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['"', '\'', ';', ' ']))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_user_comes_back_and_no_reference_becomes_a_password() {
        let file = r#"M required username="broker" password="b" user_broker="b" user_root="r" user_alice="a" user_bob="o";"#;
        for (stored, users) in [
            (
                r#"M required user_alice="a" user_carol="c""#,
                "alice=a broker=b root=r",
            ),
            (
                r#"M required user_alice="another" user_bobby="o"#,
                "broker=b root=r",
            ),
            ("garbage", "alice=a bob=o broker=b root=r"),
            (
                r#"M required user_root="${env:R}" user_bob="${env:B}" user_carol="c";"#,
                "carol=c root=r",
            ),
        ] {
            let module = salvage(stored, JaasConfig::parse(file).unwrap(), |user| {
                user == "root"
            });
            let found = module
                .options_with("user_")
                .map(|(user, p)| format!("{user}={}", p.expose()));
            assert_eq!(found.collect::<Vec<_>>().join(" "), users, "{stored}");
            assert_eq!(module.option("password").unwrap().expose(), "b");
        }
    }
}
