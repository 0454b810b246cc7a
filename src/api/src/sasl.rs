//! SaslHandshake and SaslAuthenticate where no login can begin: at a listener without SASL, or when the client has logged in. Logins
//! themselves are the connection's (`network/connection/login.rs`).

use kafka_protocol::messages as m;
use strandline_wire::ErrorCode;

use super::{Call, text};

pub async fn sasl_handshake(_: &Call, _: m::SaslHandshakeRequest) -> m::SaslHandshakeResponse {
    m::SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code())
}

pub async fn sasl_authenticate(
    _: &Call,
    _: m::SaslAuthenticateRequest,
) -> m::SaslAuthenticateResponse {
    let reason = "SaslAuthenticate request received after successful authentication";
    m::SaslAuthenticateResponse::default()
        .with_error_code(ErrorCode::IllegalSaslState.code())
        .with_error_message(Some(text(reason)))
}
