//! Users' credentials for SCRAM: `kafka-configs --entity-type users` and `kafka-storage format --add-scram`. The password stays
//! here; the cluster gets its salted hash.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use strandline_client::{Cluster, check};
use strandline_metadata::MetadataRecord;
use strandline_security::references::resolve_whole;
use strandline_security::sasl::scram::{credential, salted_password};
use strandline_types::scram::{ITERATIONS, ScramMechanism};
use strandline_wire::{ErrorCode, text};

use crate::command::Failure;
use crate::configs::Problem;

/// `iterations=8192,password=alice-secret`
fn parse(mechanism: ScramMechanism, value: &str) -> Result<(NonZeroU32, String), Problem> {
    let usage = |reason: String| Problem::Usage(format!("{}: {reason}", mechanism.name()));
    let (mut iterations, mut password) = (*ITERATIONS.start(), None);
    // A password may have commas.
    let mut rest = value;
    while !rest.is_empty() {
        if let Some(found) = rest.strip_prefix("password=") {
            password = Some(found.to_owned());
            break;
        }
        let (pair, behind) = rest.split_once(',').unwrap_or((rest, ""));
        let number = pair.trim().strip_prefix("iterations=");
        let number = number.and_then(|number| number.parse().ok());
        iterations =
            number.ok_or_else(|| usage("expected [iterations=NUMBER,password=PASSWORD]".into()))?;
        rest = behind.trim_start();
    }
    let password = password.filter(|password| !password.is_empty());
    let password = password.ok_or_else(|| usage("the password is missing".into()))?;
    let password = resolve_whole(&password).map_err(usage)?;
    if !ITERATIONS.contains(&iterations) {
        let (least, most) = (ITERATIONS.start(), ITERATIONS.end());
        return Err(usage(format!("iterations must be {least} to {most}")));
    }
    let iterations = u32::try_from(iterations).ok().and_then(NonZeroU32::new);
    Ok((iterations.unwrap_or(NonZeroU32::MIN), password))
}

/// `name=alice,password="a,b"`: quotes keep commas.
fn attributes(text: &str) -> Result<BTreeMap<String, String>, Failure> {
    let mut found = BTreeMap::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, behind) = rest.split_once('=').ok_or_else(|| {
            Failure::stderr(format!("No equals sign found in SCRAM component: {rest}"))
        })?;
        let quoted = behind.strip_prefix('"').and_then(|b| b.split_once('"'));
        let (value, behind) = match quoted {
            Some((value, behind)) => (value, behind.trim_start().trim_start_matches(',')),
            None => behind.split_once(',').unwrap_or((behind, "")),
        };
        found.insert(key.trim().to_owned(), value.to_owned());
        rest = behind.trim_start();
    }
    Ok(found)
}

/// The record of a user that `--add-scram` describes: `SCRAM-SHA-256=[name=alice,password=alice-secret]`.
pub fn first_user(given: &str) -> Result<MetadataRecord, Failure> {
    let refused = |reason: String| Failure::stderr(reason);
    let (name, value) = given.split_once('=').unwrap_or((given, ""));
    let mechanism = ScramMechanism::from_name(name.trim())
        .ok_or_else(|| refused(format!("The add-scram mechanism {name} is not supported.")))?;
    let inner = value.trim().strip_prefix('[');
    let inner =
        inner.ok_or_else(|| refused("Expected configuration string to start with [".into()))?;
    let inner = inner.strip_suffix(']');
    let inner =
        inner.ok_or_else(|| refused("Expected configuration string to end with ]".into()))?;
    let mut given = attributes(inner)?;
    let mut take = |key: &str| given.remove(key);
    let user = take("name").filter(|name| !name.is_empty());
    let user = user.ok_or_else(|| refused("You must supply 'name' to add-scram".into()))?;
    let bytes = |key: &str, text: String| {
        let decoded = STANDARD.decode(text);
        decoded.map_err(|_| refused(format!("The '{key}' of add-scram must be in base 64")))
    };
    let salt = take("salt").map(|text| bytes("salt", text)).transpose()?;
    let iterations = match take("iterations") {
        Some(text) => text.parse().unwrap_or(0),
        None => *ITERATIONS.start(),
    };
    if !ITERATIONS.contains(&iterations) {
        let (sign, bound) = if iterations < *ITERATIONS.start() {
            (">=", ITERATIONS.start())
        } else {
            ("<=", ITERATIONS.end())
        };
        return Err(refused(format!(
            "The 'iterations' value must be {sign} {bound} for add-scram using {}",
            mechanism.name().replace('-', "_")
        )));
    }
    let (salt, salted) = match (take("password"), take("saltedpassword"), salt) {
        (Some(password), None, salt) => {
            let password = resolve_whole(&password).map_err(refused)?;
            if password.is_empty() {
                return Err(refused("The 'password' of add-scram is empty".into()));
            }
            let salt = salt.unwrap_or_else(|| rand::random::<[u8; 24]>().to_vec());
            let rounds = u32::try_from(iterations).ok().and_then(NonZeroU32::new);
            let rounds = rounds.unwrap_or(NonZeroU32::MIN);
            let salted = salted_password(mechanism, &password, &salt, rounds);
            (salt, salted)
        }
        (None, Some(salted), Some(salt)) => (salt, bytes("saltedpassword", salted)?),
        (None, Some(_), None) => {
            let reason = "You must supply 'salt' with 'saltedpassword' to add-scram";
            return Err(refused(reason.into()));
        }
        _ => {
            let reason = "You must supply one of 'password' or 'saltedpassword' to add-scram";
            return Err(refused(reason.into()));
        }
    };
    if salted.is_empty() {
        return Err(refused("The 'saltedpassword' of add-scram is empty".into()));
    }
    if let Some(unknown) = given.keys().next() {
        return Err(refused(format!(
            "Unknown configuration '{unknown}' of add-scram"
        )));
    }
    Ok(MetadataRecord::ScramCredential {
        user,
        mechanism,
        credential: Some(credential(mechanism, &salted, salt, iterations)),
    })
}

/// Sets the password for all mechanisms.
pub async fn set_scram_password(
    cluster: &Cluster,
    user: &str,
    password: &str,
) -> Result<(), String> {
    // A request may name a user only once.
    for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
        let added = [(mechanism, format!("password={password}"))];
        let altered = alter(cluster, user, &added, &[]).await;
        altered.map_err(|problem| match problem {
            Problem::Usage(reason) => reason,
            Problem::Client(error) => error.to_string(),
        })?;
    }
    Ok(())
}

pub async fn alter(
    cluster: &Cluster,
    user: &str,
    added: &[(ScramMechanism, String)],
    deleted: &[ScramMechanism],
) -> Result<(), Problem> {
    let mut upsertions = Vec::new();
    for (mechanism, value) in added {
        let (iterations, password) = parse(*mechanism, value)?;
        let salt: [u8; 24] = rand::random();
        let salted = salted_password(*mechanism, &password, &salt, iterations);
        upsertions.push(
            ScramCredentialUpsertion::default()
                .with_name(text(user))
                .with_mechanism(mechanism.code())
                .with_iterations(i32::try_from(iterations.get()).unwrap_or(i32::MAX))
                .with_salt(salt.to_vec().into())
                .with_salted_password(salted.into()),
        );
    }
    let deletions = deleted.iter().map(|mechanism| {
        ScramCredentialDeletion::default()
            .with_name(text(user))
            .with_mechanism(mechanism.code())
    });
    let request = m::AlterUserScramCredentialsRequest::default()
        .with_upsertions(upsertions)
        .with_deletions(deletions.collect());
    let answer = cluster
        .call_any("alterUserScramCredentials", &request)
        .await?;
    for result in &answer.results {
        check(user, result.error_code, result.error_message.as_ref())?;
    }
    Ok(())
}

/// Prints the credentials of a user, or of all.
pub async fn describe(cluster: &Cluster, user: Option<&str>) -> Result<(), Problem> {
    let named = user.map(|user| vec![UserName::default().with_name(text(user))]);
    let request = m::DescribeUserScramCredentialsRequest::default().with_users(named);
    let answer = cluster
        .call_any("describeUserScramCredentials", &request)
        .await?;
    check("users", answer.error_code, answer.error_message.as_ref())?;
    for result in &answer.results {
        if result.error_code == ErrorCode::ResourceNotFound.code() {
            continue;
        }
        check(
            &result.user,
            result.error_code,
            result.error_message.as_ref(),
        )?;
        let infos = result.credential_infos.iter().map(|info| {
            let mechanism = ScramMechanism::from_code(info.mechanism);
            let mechanism = mechanism.map_or("UNKNOWN", ScramMechanism::name);
            format!("{mechanism}=iterations={}", info.iterations)
        });
        println!(
            "SCRAM credential configs for user-principal '{}' are {}",
            result.user.as_str(),
            infos.collect::<Vec<_>>().join(", ")
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_user_has_a_name_and_one_kind_of_password() {
        let of = |value: &str| match first_user(value) {
            Ok(MetadataRecord::ScramCredential {
                user,
                credential: Some(made),
                ..
            }) => Ok((user, made)),
            Ok(other) => panic!("{other:?}"),
            Err(failure) => Err(failure.stderr.unwrap_or_default()),
        };
        let salt = STANDARD.encode([7; 24]);
        let (user, made) = of(&format!(
            "SCRAM-SHA-512=[name=\"a,l\",salt=\"{salt}\",password=\"x,y\",iterations=8192]"
        ))
        .unwrap();
        assert_eq!(
            (user.as_str(), made.iterations, &made.salt),
            ("a,l", 8192, &vec![7; 24])
        );
        let rounds = NonZeroU32::new(8192).unwrap();
        let salted = salted_password(ScramMechanism::Sha512, "x,y", &[7; 24], rounds);
        let wanted = credential(ScramMechanism::Sha512, &salted, vec![7; 24], 8192);
        assert_eq!(made, wanted);
        let salted = STANDARD.encode(salted);
        let again =
            format!("SCRAM-SHA-512=[name=b,salt={salt},saltedpassword={salted},iterations=8192]");
        assert_eq!(of(&again), Ok(("b".into(), wanted)));
        for (given, reason) in [
            (
                "SCRAM-SHA-1=[name=a,password=b]",
                "mechanism SCRAM-SHA-1 is not",
            ),
            ("SCRAM-SHA-256=name=a", "start with ["),
            ("SCRAM-SHA-256=[name=a", "end with ]"),
            ("SCRAM-SHA-256=[]", "'name'"),
            ("SCRAM-SHA-256=[name=a]", "'password' or"),
            (
                "SCRAM-SHA-256=[name=a,password=b,saltedpassword=c]",
                "one of",
            ),
            (r#"SCRAM-SHA-256=[name=a,password=""]"#, "is empty"),
            (
                r#"SCRAM-SHA-256=[name=a,salt="YQ==",saltedpassword=""]"#,
                "is empty",
            ),
            ("SCRAM-SHA-256=[name=a,saltedpassword=YQ==]", "'salt' with"),
            ("SCRAM-SHA-256=[name=a,password=b,iterations=1]", ">= 4096"),
            (
                "SCRAM-SHA-256=[name=a,password=b,iterations=99999]",
                "<= 16384",
            ),
            ("SCRAM-SHA-256=[name=a,password=b,salt=!]", "base 64"),
            ("SCRAM-SHA-256=[name=a,password=b,colour=c]", "colour"),
            ("SCRAM-SHA-256=[name=a,b]", "No equals sign"),
        ] {
            let told = of(given).unwrap_err();
            assert!(told.contains(reason), "{given}: {told}");
        }
    }

    #[test]
    fn a_password_keeps_its_commas() {
        let of = |value: &str| {
            let parsed = parse(ScramMechanism::Sha256, value);
            parsed
                .ok()
                .map(|(iterations, password)| (iterations.get(), password))
        };
        assert_eq!(of("password=a,b=c"), Some((4096, "a,b=c".into())));
        assert_eq!(of("iterations=8192, password=x"), Some((8192, "x".into())));
        for wrong in [
            "",
            "password=",
            "iterations=1,password=x",
            "iterations=x",
            "x",
        ] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
    }
}
