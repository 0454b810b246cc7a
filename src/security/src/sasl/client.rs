//! The client's side. A server proves with SCRAM that it knows the password, too; nothing that it sends costs more than it should.

use std::num::NonZeroU32;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use strandline_types::Secret;
use strandline_types::scram::ScramMechanism;
use thiserror::Error;

use super::Mechanism;
use super::scram::{
    Attributes, BY_TOKEN, client_proof, escaped, salted_password, server_signature,
};

/// Most rounds that a server may ask for: a tenth of a second.
const MOST_ITERATIONS: u32 = 200_000;

/// A server that does not keep to the mechanism, or does not know the password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ServerError {
    #[error("the server's message is not one of the mechanism: {0}")]
    Malformed(&'static str),
    #[error("the server requires {0} iterations; the maximum is {MOST_ITERATIONS}")]
    Iterations(u32),
    #[error("the server does not know the password")]
    Signature,
}

/// A user's name and password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    /// With OAUTHBEARER the token.
    pub password: Secret,
    /// Both are those of a delegation token (`tokenauth="true"`).
    pub by_delegation_token: bool,
}

/// One exchange, as the client sees it.
#[derive(Debug)]
pub struct ClientExchange {
    login: Login,
    state: State,
}

#[derive(Debug)]
enum State {
    /// Nothing more is to come but an empty message.
    Plain,
    /// The same, or the reason why the token is refused.
    Bearer,
    ScramFirst {
        mechanism: ScramMechanism,
        nonce: String,
        bare: String,
    },
    /// The signature that the server must have.
    ScramLast(Vec<u8>),
    Done,
}

impl ClientExchange {
    /// Begins an exchange; gives the first message. `nonce` is visible ASCII without a comma, and never used again.
    pub fn begin(mechanism: Mechanism, login: Login, nonce: String) -> (Self, Vec<u8>) {
        let (state, message) = match mechanism {
            Mechanism::Plain => {
                let message = format!("\0{}\0{}", login.user, login.password.expose());
                (State::Plain, message)
            }
            Mechanism::Scram(mechanism) => {
                let mut bare = format!("n={},r={nonce}", escaped(&login.user));
                if login.by_delegation_token {
                    bare.push(',');
                    bare.push_str(BY_TOKEN);
                }
                let message = format!("n,,{bare}");
                let first = State::ScramFirst {
                    mechanism,
                    nonce,
                    bare,
                };
                (first, message)
            }
            Mechanism::Bearer => {
                let token = login.password.expose();
                let message = format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}");
                (State::Bearer, message)
            }
        };
        (Self { login, state }, message.into_bytes())
    }

    /// The answer to the server's message; `None` when the exchange is over.
    pub fn answer(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, ServerError> {
        match std::mem::replace(&mut self.state, State::Done) {
            State::Plain | State::Bearer | State::Done if message.is_empty() => Ok(None),
            // The server says more when it has this answer.
            State::Bearer => Ok(Some(vec![1])),
            State::Plain | State::Done => Err(ServerError::Malformed("the exchange is over")),
            State::ScramFirst {
                mechanism,
                nonce,
                bare,
            } => {
                let message = std::str::from_utf8(message);
                let message = message.map_err(|_| ServerError::Malformed("it is not UTF-8"))?;
                let (proof, signature) = self.prove(mechanism, &nonce, &bare, message)?;
                self.state = State::ScramLast(signature);
                Ok(Some(proof.into_bytes()))
            }
            State::ScramLast(signature) => {
                let found = message.strip_prefix(b"v=");
                let found = found.and_then(|value| BASE64_STANDARD.decode(value).ok());
                let found = found.ok_or(ServerError::Malformed("no signature"))?;
                let is_right = verify_slices_are_equal(&found, &signature);
                is_right.map(|()| None).map_err(|_| ServerError::Signature)
            }
        }
    }

    /// The last message, and the signature by which the server answers it.
    fn prove(
        &self,
        mechanism: ScramMechanism,
        nonce: &str,
        bare: &str,
        challenge: &str,
    ) -> Result<(String, Vec<u8>), ServerError> {
        let mut attributes = Attributes::of(challenge);
        let whole = attributes
            .next('r')
            .filter(|whole| whole.starts_with(nonce));
        let whole = whole.ok_or(ServerError::Malformed("the nonce is not the client's"))?;
        let salt = attributes
            .next('s')
            .and_then(|s| BASE64_STANDARD.decode(s).ok());
        let salt = salt.ok_or(ServerError::Malformed("no salt"))?;
        let iterations = attributes
            .next('i')
            .and_then(|i| i.parse::<NonZeroU32>().ok());
        let iterations = iterations.ok_or(ServerError::Malformed("no number of rounds"))?;
        if iterations.get() > MOST_ITERATIONS {
            return Err(ServerError::Iterations(iterations.get()));
        }
        let password = self.login.password.expose();
        let salted = salted_password(mechanism, password, &salt, iterations);
        // `biws` is the header `n,,`.
        let without_proof = format!("c=biws,r={whole}");
        let exchange = format!("{bare},{challenge},{without_proof}");
        let proof = BASE64_STANDARD.encode(client_proof(mechanism, &salted, &exchange));
        let algorithm = match mechanism {
            ScramMechanism::Sha256 => hmac::HMAC_SHA256,
            ScramMechanism::Sha512 => hmac::HMAC_SHA512,
        };
        let server_key = hmac::sign(&hmac::Key::new(algorithm, &salted), b"Server Key");
        let signature = server_signature(mechanism, server_key.as_ref(), &exchange);
        Ok((format!("{without_proof},p={proof}"), signature))
    }
}
