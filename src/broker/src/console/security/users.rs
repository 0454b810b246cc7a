//! SCRAM users. A password is salted here, and appears in no request, response or log.

use std::num::NonZeroU32;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use serde::Deserialize;
use serde_json::json;
use strandline_security::sasl::scram::salted_password;
use strandline_types::scram::{ITERATIONS, ScramMechanism};
use strandline_wire::text;

use super::ListQuery;
use crate::console::error::{check, only};
use crate::console::page::{name_filter, page_of};
use crate::console::{ConsoleError, Reply, UserClient};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PasswordChange {
    user: String,
    password: String,
    /// The creation of a user must not replace the password of another, and a change must not create one.
    is_new: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UserDeletion {
    user: String,
}

/// Each mechanism of a user, with its iterations.
type Credentials = Vec<(ScramMechanism, i32)>;

impl UserClient {
    pub async fn list_users(self, query: ListQuery) -> Reply {
        let matches = name_filter(&query.filter);
        let mut users = self.scram_users().await?;
        users.retain(|(name, _)| matches(name));
        users.sort();
        let (users, paging) = page_of(users, query.page);
        let rows = users.into_iter().map(|(name, credentials)| {
            let mechanisms = credentials.iter().map(|(mechanism, _)| mechanism.name());
            json!({"name": name, "mechanisms": mechanisms.collect::<Vec<_>>()})
        });
        Ok(
            json!({"users": rows.collect::<Vec<_>>(), "paging": paging, "denial": self.cluster_denial()}),
        )
    }

    /// A new user gets both mechanisms. A change covers all that the user has, so that the old
    /// password opens none.
    pub async fn set_password(self, change: PasswordChange) -> Reply {
        let PasswordChange {
            user,
            password,
            is_new,
        } = change;
        if password.is_empty() {
            return Err(ConsoleError::Invalid("the password is empty".into()));
        } else if is_new && user.starts_with("User:") {
            return Err(ConsoleError::Invalid("write the name without User:".into()));
        }
        let credentials = match self.credentials_of(&user).await {
            Ok(_) if is_new => {
                return Err(ConsoleError::Invalid(format!("user {user} exists already")));
            }
            Err(ConsoleError::NotFound(_)) if is_new => ScramMechanism::ALL
                .iter()
                .map(|mechanism| (*mechanism, *ITERATIONS.start()))
                .collect(),
            found => found?,
        };
        let name = text(user);
        let salting = tokio::task::spawn_blocking(move || {
            let requests = credentials.into_iter().map(|(mechanism, iterations)| {
                let salt: [u8; 24] = rand::random();
                let rounds = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
                let upsertion = ScramCredentialUpsertion::default()
                    .with_name(name.clone())
                    .with_mechanism(mechanism.code())
                    .with_iterations(iterations)
                    .with_salted_password(
                        salted_password(mechanism, &password, &salt, rounds).into(),
                    )
                    .with_salt(salt.to_vec().into());
                m::AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion])
            });
            requests.collect()
        });
        let requests = salting
            .await
            .map_err(|error| ConsoleError::Unavailable(error.to_string()))?;
        self.alter_credentials(requests).await
    }

    pub async fn delete_user(self, deletion: UserDeletion) -> Reply {
        let credentials = self.credentials_of(&deletion.user).await?;
        let requests = credentials.into_iter().map(|(mechanism, _)| {
            let deletion = ScramCredentialDeletion::default()
                .with_name(text(&deletion.user))
                .with_mechanism(mechanism.code());
            m::AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])
        });
        self.alter_credentials(requests.collect()).await
    }

    /// A request may name a user only once, so each mechanism has its own.
    async fn alter_credentials(&self, requests: Vec<m::AlterUserScramCredentialsRequest>) -> Reply {
        for (done, request) in requests.into_iter().enumerate() {
            let result = self
                .call(0, request)
                .await
                .and_then(|response| only(response.results));
            match result
                .and_then(|result| check(result.error_code, result.error_message.as_deref()))
            {
                Ok(()) => {}
                Err(error) if done == 0 => return Err(error.naming_acl("Alter")),
                Err(error) => {
                    return Err(ConsoleError::Unavailable(format!(
                        "only one of the user's mechanisms was changed, so try again: {error}"
                    )));
                }
            }
        }
        Ok(json!({}))
    }

    async fn credentials_of(&self, user: &str) -> Result<Credentials, ConsoleError> {
        let found = self
            .scram_users()
            .await?
            .into_iter()
            .find(|(name, _)| name == user);
        let missing = || ConsoleError::NotFound(format!("user {user} does not exist"));
        Ok(found.ok_or_else(missing)?.1)
    }

    async fn scram_users(&self) -> Result<Vec<(String, Credentials)>, ConsoleError> {
        let request = m::DescribeUserScramCredentialsRequest::default().with_users(None);
        let response = self.call(0, request).await?;
        check(response.error_code, response.error_message.as_deref())
            .map_err(|error| error.naming_acl("Describe on the cluster"))?;
        let users = response.results.into_iter().map(|user| {
            let credentials = user.credential_infos.iter().filter_map(|info| {
                Some((ScramMechanism::from_code(info.mechanism)?, info.iterations))
            });
            (user.user.to_string(), credentials.collect())
        });
        Ok(users.collect())
    }
}
