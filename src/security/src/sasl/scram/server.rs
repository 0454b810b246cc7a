//! The server's side of SCRAM.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use strandline_types::scram::{ITERATIONS, ScramCredential, ScramMechanism};

use super::keys::{hmac, stored_key};
use super::{Attributes, BY_TOKEN, server_signature, unescaped};
use crate::principal::Principal;
use crate::sasl::{Authenticated, Credentials, DelegatedLogin, Reply, SaslError};

/// Longest nonce of a client. Kafka's clients have 25 characters.
const MOST_NONCE_BYTES: usize = 1024;
/// Length of a salt, as Kafka makes them.
const SALT_BYTES: usize = 16;

#[derive(Debug)]
pub struct ScramServer {
    mechanism: ScramMechanism,
    nonce: String,
    challenged: Option<Challenged>,
}

/// The exchange after the first message.
#[derive(Debug)]
struct Challenged {
    user: String,
    authorization_id: String,
    /// The header of the first message, which the last one repeats.
    header: String,
    nonce: String,
    login: Login,
    /// Both first messages, as the proof signs them.
    messages: String,
}

/// The party that the name of the first message stands for. `None`: there is none, and the exchange fails at its end.
#[derive(Debug)]
enum Login {
    User(Option<ScramCredential>),
    Token(Option<DelegatedLogin>),
}

impl Login {
    fn credential(&self) -> Option<&ScramCredential> {
        match self {
            Self::User(credential) => credential.as_ref(),
            Self::Token(token) => token.as_ref().map(|token| &token.credential),
        }
    }
}

impl ScramServer {
    pub fn new(mechanism: ScramMechanism, nonce: String) -> Self {
        Self {
            mechanism,
            nonce,
            challenged: None,
        }
    }

    pub fn answer(
        &mut self,
        message: &[u8],
        credentials: &impl Credentials,
    ) -> Result<Reply, SaslError> {
        let message = std::str::from_utf8(message);
        let message = message.map_err(|_| SaslError::Malformed("it is not UTF-8"))?;
        match self.challenged.take() {
            None => self.challenge(message, credentials),
            Some(challenged) => self.finish(&challenged, message),
        }
    }

    fn challenge(
        &mut self,
        message: &str,
        credentials: &impl Credentials,
    ) -> Result<Reply, SaslError> {
        let malformed = |what| SaslError::Malformed(what);
        // `n,a=<authorization id>,` and the rest. Channel binding (`p=…`) is not offered.
        let (binding, behind) = message.split_once(',').unwrap_or_default();
        let (authorization_id, bare) = behind.split_once(',').unwrap_or_default();
        if !matches!(binding, "n" | "y") {
            return Err(malformed("it does not begin with n, or y,"));
        }
        let named = match authorization_id.strip_prefix("a=") {
            None if authorization_id.is_empty() => Some(String::new()),
            None => None,
            Some(name) => unescaped(name),
        };
        let authorization_id_text = named.ok_or(malformed("the authorization id"))?;
        let mut attributes = Attributes::of(bare);
        let user = attributes.next('n').and_then(unescaped);
        let user = user
            .filter(|user| !user.is_empty())
            .ok_or(malformed("the user"))?;
        let nonce = attributes.next('r');
        let nonce = nonce.filter(|nonce| !nonce.is_empty() && nonce.len() <= MOST_NONCE_BYTES);
        let nonce = nonce.ok_or(malformed("the nonce"))?;
        let nonce = format!("{nonce}{}", self.nonce);

        let login = if attributes.have(BY_TOKEN) {
            Login::Token(credentials.delegation_token(&user, self.mechanism))
        } else {
            Login::User(credentials.scram(&user, self.mechanism))
        };
        // The salt of a user who does not exist stays the same, too.
        let (salt, iterations) = if let Some(credential) = login.credential() {
            (credential.salt.clone(), credential.iterations)
        } else {
            let mut salt = hmac(self.mechanism, credentials.pepper(), user.as_bytes());
            salt.truncate(SALT_BYTES);
            (salt, *ITERATIONS.start())
        };
        let salt = BASE64_STANDARD.encode(salt);
        let challenge = format!("r={nonce},s={salt},i={iterations}");
        self.challenged = Some(Challenged {
            user,
            authorization_id: authorization_id_text,
            header: format!("{binding},{authorization_id},"),
            nonce,
            login,
            messages: format!("{bare},{challenge}"),
        });
        Ok(Reply::Challenge(challenge.into_bytes()))
    }

    fn finish(&self, challenged: &Challenged, message: &str) -> Result<Reply, SaslError> {
        let malformed = |what| SaslError::Malformed(what);
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or(malformed("no proof"))?;
        let proof = BASE64_STANDARD
            .decode(proof)
            .map_err(|_| malformed("the proof"))?;
        let mut attributes = Attributes::of(without_proof);
        let header = attributes
            .next('c')
            .and_then(|c| BASE64_STANDARD.decode(c).ok());
        if header.as_deref() != Some(challenged.header.as_bytes()) {
            return Err(malformed("the channel binding"));
        }
        if attributes.next('r') != Some(challenged.nonce.as_str()) {
            return Err(SaslError::Nonce);
        }
        let wrong = || SaslError::Credentials(challenged.user.clone());
        let credential = challenged.login.credential().ok_or_else(wrong)?;
        let exchange = format!("{},{without_proof}", challenged.messages);
        let known = &credential.stored_key;
        let implied = stored_key(self.mechanism, known, &proof, &exchange);
        if proof.len() != known.len() || verify_slices_are_equal(&implied, known).is_err() {
            return Err(wrong());
        }
        if !matches!(&challenged.authorization_id, id if id.is_empty() || *id == challenged.user) {
            return Err(SaslError::AuthorizationId {
                user: challenged.user.clone(),
                authorization_id: challenged.authorization_id.clone(),
            });
        }
        let signature = server_signature(self.mechanism, &credential.server_key, &exchange);
        let last = format!("v={}", BASE64_STANDARD.encode(signature));
        let token = match &challenged.login {
            Login::Token(token) => token.as_ref(),
            Login::User(_) => None,
        };
        let user = || Principal::user(&challenged.user);
        Ok(Reply::Authenticated(Authenticated {
            principal: token.map_or_else(user, |token| token.owner.clone()),
            last: last.into_bytes(),
            lifetime: token.map(|token| token.lifetime),
            delegation_token: token.map(|_| challenged.user.clone()),
        }))
    }
}
