//! The mechanisms of a listener, and the users that they know: of PLAIN from the configuration, of SCRAM from the quorum.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use strandline_metadata::SecurityImage;
use strandline_metadata::config::BrokerConfig;
use strandline_security::delegation::TokenSecret;
use strandline_security::jaas::JaasConfig;
use strandline_security::sasl::{Credentials, DelegatedLogin, Mechanism};
use strandline_security::token::{Bearer, Place, TokenError, TokenRules};
use strandline_security::{Principal, Secret, SecurityProtocol};
use strandline_types::scram::{ScramCredential, ScramMechanism};

use super::login_module::login_module;
use super::token_keys::KnownKeys;
use crate::config::SettingsError;
use crate::runtime::clock::now_ms;

const ENABLED: &str = "sasl.enabled.mechanisms";
const KEYS: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// A listener's settings of SASL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaslSettings {
    /// `sasl.enabled.mechanisms`
    pub mechanisms: Vec<Mechanism>,
    /// Users of PLAIN, from the options `user_NAME="password"`.
    plain: BTreeMap<String, Secret>,
    /// The options `username` and `password` of each SCRAM mechanism's login module.
    own_logins: BTreeMap<Mechanism, (Secret, Secret)>,
    /// `connections.max.reauth.ms`: how long a login counts. Without an entry, as long as the connection.
    pub lifetimes: BTreeMap<Mechanism, Duration>,
    /// `connection.failed.authentication.delay.ms`: how long a client that was refused waits for the answer.
    pub refusal_delay: Duration,
    /// `sasl.server.max.receive.size`: the largest frame of a client that has not logged in.
    pub most_frame_bytes: usize,
    /// Where OAUTHBEARER is enabled.
    pub tokens: Option<TokenSettings>,
}

/// The demands on tokens, and where the keys of those who sign them are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSettings {
    rules: TokenRules,
    /// `sasl.oauthbearer.allow.unverified.audience`
    allows_any_audience: bool,
    /// `sasl.oauthbearer.jwks.endpoint.url`
    pub keys_at: Place,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`
    pub refresh: Duration,
    /// The shortest and the longest wait behind a failure.
    pub retry_backoff: (Duration, Duration),
}

impl SaslSettings {
    pub fn of(
        listener: &str,
        protocol: SecurityProtocol,
        config: &BrokerConfig,
    ) -> Result<Self, SettingsError> {
        if !protocol.has_sasl() {
            return Ok(Self::default());
        }
        let invalid = |property: &str, reason: String| SettingsError::Property {
            property: property.to_owned(),
            reason: format!("{reason} (listener {listener})"),
        };
        let names = config.of_listener(listener, ENABLED).unwrap_or_default();
        let names = names.split(',').map(str::trim).filter(|n| !n.is_empty());
        let mechanisms = names.map(|name| {
            let known = Mechanism::ALL.map(Mechanism::name).join(", ");
            let hint = if name == "GSSAPI" {
                "; Kerberos is not supported"
            } else {
                ""
            };
            let name = name.split('=').next().unwrap_or_default();
            Mechanism::from_name(name)
                .ok_or_else(|| invalid(ENABLED, format!("{name} is not one of {known}{hint}")))
        });
        let mechanisms = mechanisms.collect::<Result<Vec<_>, _>>()?;
        if mechanisms.is_empty() {
            return Err(invalid(ENABLED, "names no mechanism".into()));
        }
        let mut plain = BTreeMap::new();
        if mechanisms.contains(&Mechanism::Plain) {
            let jaas = login_module(config, listener, Mechanism::Plain)?.ok_or_else(|| {
                let reason = "missing, and no JAAS file has a section KafkaServer";
                invalid("plain.sasl.jaas.config", reason.into())
            })?;
            let users = jaas.options_with("user_");
            plain.extend(users.map(|(name, password)| (name.to_owned(), password.clone())));
        }
        let tokens = mechanisms.contains(&Mechanism::Bearer).then(|| {
            let own = |key: &str| config.of_mechanism(listener, Mechanism::Bearer.name(), key);
            let module = login_module(config, listener, Mechanism::Bearer)?;
            TokenSettings::of(&own, module.as_ref())
                .map_err(|(property, reason)| invalid(property, reason))
        });
        let tokens = tokens.transpose()?;
        let number = |key: &str| {
            let value = config.of_listener(listener, key);
            let value = value.and_then(|value| value.trim().parse::<u64>().ok());
            value.unwrap_or_default()
        };
        let lifetimes = mechanisms.iter().filter_map(|mechanism| {
            let ms =
                config.of_mechanism(listener, mechanism.name(), "connections.max.reauth.ms")?;
            let ms = ms.trim().parse().ok().filter(|ms| *ms > 0)?;
            Some((*mechanism, Duration::from_millis(ms)))
        });
        let lifetimes = lifetimes.collect();
        let scram = mechanisms
            .iter()
            .filter(|m| matches!(m, Mechanism::Scram(_)));
        let own_logins = scram.filter_map(|mechanism| {
            let module = login_module(config, listener, *mechanism).ok()??;
            let option = |name| module.option(name).cloned();
            Some((*mechanism, (option("username")?, option("password")?)))
        });
        Ok(Self {
            own_logins: own_logins.collect(),
            mechanisms,
            plain,
            lifetimes,
            refusal_delay: Duration::from_millis(number(
                "connection.failed.authentication.delay.ms",
            )),
            most_frame_bytes: usize::try_from(number("sasl.server.max.receive.size")).unwrap_or(0),
            tokens,
        })
    }

    pub fn has_plain_user(&self, user: &str) -> bool {
        self.plain.contains_key(user)
    }

    pub fn accepts_plain(&self, user: &str, password: &Secret) -> bool {
        self.plain.get(user) == Some(password)
    }

    /// The password of `user`, if nodes connect to this listener as that user.
    pub fn own_password(&self, user: &str, mechanism: ScramMechanism) -> Option<&Secret> {
        let (name, password) = self.own_logins.get(&Mechanism::Scram(mechanism))?;
        (name.expose() == user).then_some(password)
    }
}

impl TokenSettings {
    /// `Err` has the property at fault.
    fn of(
        property: &dyn Fn(&str) -> Option<String>,
        module: Option<&JaasConfig>,
    ) -> Result<Self, (&'static str, String)> {
        let text = |key: &str| property(key).filter(|value| !value.trim().is_empty());
        let number = |key: &str| {
            let value = property(key).and_then(|value| value.trim().parse::<u64>().ok());
            value.unwrap_or_default()
        };
        let keys = text(KEYS).ok_or_else(|| {
            let reason =
                "missing: unsigned tokens are not supported, and signed ones need the keys of their issuer";
            (KEYS, reason.to_owned())
        })?;
        if let Some(option) = module.and_then(unsupported_check) {
            let reason = format!(
                "the option {option} is not supported, and ignoring it would admit more tokens; use sasl.oauthbearer.expected.issuer \
                 and sasl.oauthbearer.expected.audience"
            );
            return Err(("oauthbearer.sasl.jaas.config", reason));
        }
        let audiences = text("sasl.oauthbearer.expected.audience").unwrap_or_default();
        let audiences = audiences
            .split(',')
            .map(str::trim)
            .filter(|a| !a.is_empty());
        let keys_at = Place::parse(&keys)
            .map_err(|reason| (KEYS, reason))?
            .with_tls_of(module);
        let ms = |key: &str| Duration::from_millis(number(key).max(1));
        Ok(Self {
            rules: TokenRules {
                audiences: audiences.map(str::to_owned).collect(),
                issuer: text("sasl.oauthbearer.expected.issuer"),
                skew: Duration::from_secs(number("sasl.oauthbearer.clock.skew.seconds")),
                subject_claim: text("sasl.oauthbearer.sub.claim.name").unwrap_or("sub".into()),
            },
            allows_any_audience: text("sasl.oauthbearer.allow.unverified.audience")
                .is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
            keys_at: keys_at
                .map_err(|error| ("oauthbearer.sasl.jaas.config", error.to_string()))?,
            refresh: ms("sasl.oauthbearer.jwks.endpoint.refresh.ms"),
            retry_backoff: (
                ms("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms"),
                ms("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms"),
            ),
        })
    }
}

/// An option with which Strimzi's handler or Kafka's unsecured one rejects tokens.
fn unsupported_check(module: &JaasConfig) -> Option<String> {
    let prefixes = [
        "oauth.valid.",
        "oauth.check.",
        "oauth.custom.claim.check",
        "unsecuredValidatorRequiredScope",
    ];
    prefixes.into_iter().find_map(|prefix| {
        let mut options = module.options_with(prefix);
        let (rest, _) = options.find(|(_, value)| !matches!(value.expose(), "" | "false"))?;
        Some(format!("{prefix}{rest}"))
    })
}

/// Everybody who can log in at a listener.
pub struct Users<'a> {
    pub settings: &'a SaslSettings,
    pub image: &'a SecurityImage,
    pub keys: &'a KnownKeys,
    /// Where delegation tokens are switched on.
    pub token_secret: Option<&'a TokenSecret>,
}

impl Credentials for Users<'_> {
    fn password(&self, user: &str) -> Option<Secret> {
        self.settings.plain.get(user).cloned()
    }

    fn scram(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        self.image.scram_credential(user, mechanism).cloned()
    }

    fn delegation_token(&self, id: &str, mechanism: ScramMechanism) -> Option<DelegatedLogin> {
        let token = self.image.delegation_tokens().get(id)?;
        let left_ms = u64::try_from(token.ends_at_ms.saturating_sub(now_ms())).ok();
        Some(DelegatedLogin {
            owner: Principal::parse(&token.owner)?,
            credential: self.token_secret?.credential(id, mechanism),
            lifetime: left_ms.filter(|ms| *ms > 0).map(Duration::from_millis)?,
        })
    }

    fn bearer(&self, token: &str) -> Result<Bearer, TokenError> {
        let Some(settings) = &self.settings.tokens else {
            return Err(TokenError::UnknownKey(String::new()));
        };
        let keys = self.keys.get();
        let bearer = if settings.allows_any_audience {
            settings.rules.check_for_any_audience(token, &keys)
        } else {
            settings.rules.check(token, &keys)
        };
        if matches!(bearer, Err(TokenError::UnknownKey(_))) {
            self.keys.miss();
        }
        bearer
    }

    fn pepper(&self) -> &[u8] {
        static PEPPER: LazyLock<[u8; 32]> = LazyLock::new(rand::random);
        &*PEPPER
    }
}
