//! PLAIN (RFC 4616): a name and a password in the clear, so only for listeners with TLS.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};

use super::{Authenticated, Credentials, Reply, SaslError};
use crate::principal::Principal;

pub(super) fn answer(message: &[u8], credentials: &impl Credentials) -> Result<Reply, SaslError> {
    let malformed = SaslError::Malformed("it is not authorization id, user and password");
    let message = std::str::from_utf8(message).map_err(|_| malformed.clone())?;
    let mut parts = message.split('\0');
    let (Some(authorization_id), Some(user), Some(password), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(malformed);
    };
    if user.is_empty() || password.is_empty() {
        return Err(malformed);
    }
    // Hashes have one length, so the time tells neither the password's length nor whether there is a user.
    let wanted = credentials.password(user);
    let known = wanted.as_ref().map_or("", |secret| secret.expose());
    let (known, given) = (
        digest(&SHA256, known.as_bytes()),
        digest(&SHA256, password.as_bytes()),
    );
    let is_right = verify_slices_are_equal(known.as_ref(), given.as_ref()).is_ok();
    if !is_right || wanted.is_none() {
        return Err(SaslError::Credentials(user.to_owned()));
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return Err(SaslError::AuthorizationId {
            user: user.to_owned(),
            authorization_id: authorization_id.to_owned(),
        });
    }
    Ok(Reply::Authenticated(Authenticated {
        principal: Principal::user(user),
        last: Vec::new(),
        lifetime: None,
        delegation_token: None,
    }))
}
