//! Users' credentials for SCRAM (KIP-554). Clients send the salted password and never the password; what is kept cannot log in.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use strandline_metadata::controller::{Answer, Command, ScramChange};
use strandline_security::sasl::scram::credential;
use strandline_types::scram::ScramMechanism;
use strandline_wire::{ErrorCode, StrBytes};

use super::failure::{Failure, WithError};
use super::{Call, controller_error_code, text, times_named};

fn unnamed() -> Failure {
    let reason = "Username must not be empty";
    (ErrorCode::UnacceptableCredential, reason.into())
}

pub async fn describe_user_scram_credentials(
    call: &Call,
    request: m::DescribeUserScramCredentialsRequest,
) -> m::DescribeUserScramCredentialsResponse {
    let image = call.image();
    let known = image.security.scram();
    let times = times_named(request.users.into_iter().flatten().map(|user| user.name));
    let names: Vec<StrBytes> = if times.is_empty() {
        known.keys().cloned().map(text).collect()
    } else {
        times.keys().cloned().collect()
    };
    let results = names.into_iter().map(|user| {
        let failure = if times.get(&user).is_some_and(|times| *times > 1) {
            let reason = format!(
                "Cannot describe SCRAM credentials for the same user twice in a single request: {}",
                user.as_str()
            );
            Some((ErrorCode::DuplicateResource, reason))
        } else if known.contains_key(user.as_str()) {
            None
        } else {
            let reason = format!(
                "Attempt to describe a user credential that does not exist: {}",
                user.as_str()
            );
            Some((ErrorCode::ResourceNotFound, reason))
        };
        let result = DescribeUserScramCredentialsResult::default();
        if let Some(failure) = failure {
            return result.with_user(user).with_failure(failure);
        }
        let credentials = known.get(user.as_str()).into_iter().flatten();
        let infos = credentials.map(|(mechanism, credential)| {
            CredentialInfo::default()
                .with_mechanism(mechanism.code())
                .with_iterations(credential.iterations)
        });
        result
            .with_credential_infos(infos.collect())
            .with_user(user)
    });
    m::DescribeUserScramCredentialsResponse::default().with_results(results.collect())
}

pub async fn alter_user_scram_credentials(
    call: &Call,
    request: m::AlterUserScramCredentialsRequest,
) -> m::AlterUserScramCredentialsResponse {
    let mut outcomes: BTreeMap<String, Result<(), Failure>> = BTreeMap::new();
    let mut changes: Vec<ScramChange> = Vec::new();
    let mut seen = BTreeSet::new();
    let mut add =
        |user: StrBytes, mechanism: i8, change: &dyn Fn(ScramMechanism) -> ScramChange| {
            let checked = if user.is_empty() {
                Err(unnamed())
            } else if !seen.insert((user.clone(), mechanism)) {
                let reason = "A user credential cannot be altered twice in the same request";
                Err((ErrorCode::DuplicateResource, reason.into()))
            } else {
                let known = ScramMechanism::from_code(mechanism);
                known.ok_or_else(|| {
                    let reason = "Unknown SCRAM mechanism";
                    (ErrorCode::UnsupportedSaslMechanism, reason.into())
                })
            };
            let outcome = outcomes.entry(user.to_string()).or_insert(Ok(()));
            match checked {
                Ok(mechanism) => changes.push(change(mechanism)),
                Err(failure) => *outcome = Err(failure),
            }
        };
    for deletion in request.deletions {
        let user = deletion.name.to_string();
        add(deletion.name, deletion.mechanism, &|mechanism| {
            ScramChange {
                user: user.clone(),
                mechanism,
                credential: None,
            }
        });
    }
    for new in &request.upsertions {
        let user = new.name.to_string();
        add(new.name.clone(), new.mechanism, &|mechanism| ScramChange {
            user: user.clone(),
            mechanism,
            credential: Some(credential(
                mechanism,
                &new.salted_password,
                new.salt.to_vec(),
                new.iterations,
            )),
        });
    }
    // Anybody can compute the keys of an empty secret.
    let upsertions = request.upsertions.iter();
    for new in upsertions.filter(|new| new.salted_password.is_empty()) {
        let reason = "The salted password must not be empty";
        let failure = (ErrorCode::UnacceptableCredential, reason.into());
        outcomes.insert(new.name.to_string(), Err(failure));
    }
    // A user's changes are made together or not at all.
    changes.retain(|change| matches!(outcomes.get(&*change.user), Some(Ok(()))));
    let users: Vec<String> = changes.iter().map(|change| change.user.clone()).collect();
    let decided = if changes.is_empty() {
        Ok(Vec::new())
    } else {
        let submitted = call.submit(Command::AlterScram(changes), false).await;
        submitted.and_then(|change| match change.answer {
            Answer::Results(results) => Ok(results),
            _ => Err((ErrorCode::UnknownServerError, String::new())),
        })
    };
    for (number, user) in users.into_iter().enumerate() {
        let failure = match &decided {
            Err(failure) => Some(failure.clone()),
            Ok(results) => match results.get(number) {
                Some(Err(refusal)) => Some((controller_error_code(refusal), refusal.to_string())),
                _ => None,
            },
        };
        if let Some(failure) = failure {
            outcomes.insert(user, Err(failure));
        }
    }
    let results = outcomes.into_iter().map(|(user, outcome)| {
        let result = AlterUserScramCredentialsResult::default().with_user(text(user));
        result.with_outcome(outcome)
    });
    m::AlterUserScramCredentialsResponse::default().with_results(results.collect())
}
