//! The SCRAM user of the benchmark, and a login that derives its keys only once.
//!
//! One thread plays thousands of clients. If each of them derived the keys from the password, that
//! thread would leave handshakes unanswered for longer than the broker waits for a client.

use std::num::NonZeroU32;
use std::sync::LazyLock;

use aws_lc_rs::{digest, hmac};
use base64::prelude::{BASE64_STANDARD, Engine};
use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use strandline_security::sasl::scram::salted_password;
use strandline_types::scram::ScramMechanism;
use strandline_wire::{ApiKey, text};

use super::connection::{RawConnection, succeeded};
use crate::Failure;

const USER: &str = "alice";
const MECHANISM: ScramMechanism = ScramMechanism::Sha256;
const SALT: [u8; 24] = [7; 24];
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();

static SALTED_PASSWORD: LazyLock<Vec<u8>> =
    LazyLock::new(|| salted_password(MECHANISM, "alice-secret", &SALT, ITERATIONS));

pub fn credential() -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::default()
        .with_name(text(USER))
        .with_mechanism(MECHANISM.code())
        .with_iterations(ITERATIONS.get() as i32)
        .with_salt(SALT.to_vec().into())
        .with_salted_password(SALTED_PASSWORD.clone().into())
}

fn sign(key: &[u8], message: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes())
}

/// Sends one SASL message, and returns the broker's.
async fn step(connection: &mut RawConnection, message: String) -> Result<String, Failure> {
    let request = m::SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let response: m::SaslAuthenticateResponse = connection
        .call(ApiKey::SaslAuthenticate, 1, &request)
        .await?;
    succeeded("SaslAuthenticate", response.error_code)?;
    Ok(String::from_utf8(response.auth_bytes.into())?)
}

/// The exchange of RFC 5802.
pub async fn log_in(connection: &mut RawConnection) -> Result<(), Failure> {
    connection.greet().await?;
    let request = m::SaslHandshakeRequest::default().with_mechanism(text("SCRAM-SHA-256"));
    let response: m::SaslHandshakeResponse =
        connection.call(ApiKey::SaslHandshake, 1, &request).await?;
    succeeded("SaslHandshake", response.error_code)?;

    let first = format!("n={USER},r={:x}", rand::random::<u128>());
    let challenge = step(connection, format!("n,,{first}")).await?;
    let (nonce, _) = challenge.split_once(',').ok_or("no salt")?;
    // `biws` is the header `n,,`.
    let last = format!("c=biws,{nonce}");
    let client_key = sign(&SALTED_PASSWORD, "Client Key");
    let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
    let signature = sign(stored_key.as_ref(), &format!("{first},{challenge},{last}"));
    let pairs = client_key.as_ref().iter().zip(signature.as_ref());
    let proof = BASE64_STANDARD.encode(pairs.map(|(a, b)| a ^ b).collect::<Vec<_>>());
    step(connection, format!("{last},p={proof}")).await?;
    Ok(())
}
