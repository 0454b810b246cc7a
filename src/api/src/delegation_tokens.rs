//! Delegation tokens (KIP-48, KIP-373): made by whoever has logged in otherwise, for the workers of a job.
//!
//! Owners, requesters and renewers have a token's rights without access control entries; others need them. So these handlers ask
//! themselves, token by token.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use strandline_metadata::config::keys;
use strandline_metadata::controller::Command;
use strandline_node::runtime::clock::now_ms;
use strandline_security::authorizer::Resource;
use strandline_security::delegation::TokenSecret;
use strandline_security::{ANONYMOUS, Principal};
use strandline_types::acl::AclOperation::{self, CreateTokens, Describe, DescribeTokens};
use strandline_types::acl::ResourceType;
use strandline_types::base64_id;
use strandline_types::delegation_token::DelegationToken;
use strandline_wire::{ErrorCode, StrBytes};
use uuid::Uuid;

use super::{Call, text};

/// The only type that a renewer may have.
const USER: &str = "User";

/// The secret, if the client may ask for anything here. A token's bearer may not, nor a client that has not said who it is.
fn secret(call: &Call) -> Result<&TokenSecret, ErrorCode> {
    if call.peer.by_delegation_token || call.peer.principal.name() == ANONYMOUS {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    let secret = call.services.token_secret.as_deref();
    secret.ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

fn may(call: &Call, operation: AclOperation, resource_type: ResourceType, name: &str) -> bool {
    let resource = Resource {
        resource_type,
        name,
    };
    let rights = call.rights.as_ref();
    rights.is_none_or(|rights| rights.may(operation, resource))
}

/// Type and name of a principal, as answers have them.
fn parts(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = principal.split_once(':').unwrap_or((USER, principal));
    (text(kind.to_owned()), text(name.to_owned()))
}

async fn submit(call: &Call, command: Command) -> Result<(), ErrorCode> {
    match call.submit(command, false).await {
        Ok(_) => Ok(()),
        Err((ErrorCode::ResourceNotFound, _)) => Err(ErrorCode::DelegationTokenNotFound),
        Err((code, _)) => Err(code),
    }
}

pub async fn create_delegation_token(
    call: &Call,
    request: m::CreateDelegationTokenRequest,
) -> m::CreateDelegationTokenResponse {
    let requester = call.peer.principal.as_str().to_owned();
    let named = |name: Option<&StrBytes>| name.filter(|name| !name.is_empty()).cloned();
    let other = named(request.owner_principal_name.as_ref()).map(|name| {
        let kind = named(request.owner_principal_type.as_ref());
        format!("{}:{name}", kind.as_deref().unwrap_or(USER))
    });
    let owner = other.unwrap_or_else(|| requester.clone());
    let (kind, name) = parts(&owner);
    let (requester_kind, requester_name) = parts(&requester);
    let answer = m::CreateDelegationTokenResponse::default()
        .with_principal_type(kind)
        .with_principal_name(name);
    // Older versions have no place for it.
    let answer = if call.version >= 3 {
        answer
            .with_token_requester_principal_type(requester_kind)
            .with_token_requester_principal_name(requester_name)
    } else {
        answer
    };
    match create(call, &request, owner, requester).await {
        Ok((token, hmac)) => answer
            .with_issue_timestamp_ms(token.issued_at_ms)
            .with_expiry_timestamp_ms(token.ends_at_ms)
            .with_max_timestamp_ms(token.most_until_ms)
            .with_token_id(text(token.id))
            .with_hmac(hmac),
        Err(code) => answer
            .with_error_code(code.code())
            .with_issue_timestamp_ms(-1)
            .with_expiry_timestamp_ms(-1)
            .with_max_timestamp_ms(-1),
    }
}

async fn create(
    call: &Call,
    request: &m::CreateDelegationTokenRequest,
    owner: String,
    requester: String,
) -> Result<(DelegationToken, Bytes), ErrorCode> {
    let secret = secret(call)?;
    if Principal::parse(&owner).is_none() || !owner.starts_with("User:") {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    if owner != requester && !may(call, CreateTokens, ResourceType::User, &owner) {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    if request.renewers.iter().any(|r| *r.principal_type != *USER) {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let renewers = request.renewers.iter();
    let config = call.services.node.config();
    let most_ms = config.number_of(keys::DELEGATION_TOKEN_MAX_LIFETIME_MS);
    let most_ms = match request.max_lifetime_ms {
        wish if wish > 0 => wish.min(most_ms),
        _ => most_ms,
    };
    let now = now_ms();
    let most_until_ms = now.saturating_add(most_ms);
    let ends_at_ms = now.saturating_add(config.number_of(keys::DELEGATION_TOKEN_EXPIRY_TIME_MS));
    let token = DelegationToken {
        id: new_id(),
        owner,
        requester,
        renewers: renewers
            .map(|r| format!("{USER}:{}", r.principal_name))
            .collect(),
        issued_at_ms: now,
        most_until_ms,
        ends_at_ms: ends_at_ms.min(most_until_ms),
    };
    let hmac = secret.hmac(&token.id).into();
    put(call, token.clone(), true).await?;
    Ok((token, hmac))
}

/// An id that no tool takes for an option.
fn new_id() -> String {
    loop {
        let id = base64_id(Uuid::new_v4());
        if !id.starts_with('-') {
            return id;
        }
    }
}

async fn put(call: &Call, token: DelegationToken, is_new: bool) -> Result<(), ErrorCode> {
    submit(call, Command::PutDelegationToken { token, is_new }).await
}

/// The token with this HMAC, if it is the client's to change.
fn own_token(call: &Call, hmac: &[u8]) -> Result<DelegationToken, ErrorCode> {
    let secret = secret(call)?;
    let image = call.image();
    let mut tokens = image.security.delegation_tokens().values();
    let token = tokens.find(|token| secret.is_hmac_of(&token.id, hmac));
    let token = token.ok_or(ErrorCode::DelegationTokenNotFound)?;
    if token.is_of(call.peer.principal.as_str()) {
        Ok(token.clone())
    } else {
        Err(ErrorCode::DelegationTokenOwnerMismatch)
    }
}

/// Moves a token's end; gives the new one.
async fn move_end(call: &Call, token: DelegationToken, period_ms: i64) -> Result<i64, ErrorCode> {
    let now = now_ms();
    if token.ends_at_ms < now {
        return Err(ErrorCode::DelegationTokenExpired);
    }
    let ends_at_ms = now.saturating_add(period_ms).min(token.most_until_ms);
    let moved = DelegationToken {
        ends_at_ms,
        ..token
    };
    put(call, moved, false).await?;
    Ok(ends_at_ms)
}

pub async fn renew_delegation_token(
    call: &Call,
    request: m::RenewDelegationTokenRequest,
) -> m::RenewDelegationTokenResponse {
    let config = call.services.node.config();
    let period_ms = match request.renew_period_ms {
        wish if wish > 0 => wish,
        _ => config.number_of(keys::DELEGATION_TOKEN_EXPIRY_TIME_MS),
    };
    let renewed = match own_token(call, &request.hmac) {
        Ok(token) => move_end(call, token, period_ms).await,
        Err(code) => Err(code),
    };
    m::RenewDelegationTokenResponse::default()
        .with_error_code(renewed.err().map_or(0, ErrorCode::code))
        .with_expiry_timestamp_ms(renewed.unwrap_or(-1))
}

pub async fn expire_delegation_token(
    call: &Call,
    request: m::ExpireDelegationTokenRequest,
) -> m::ExpireDelegationTokenResponse {
    let period_ms = request.expiry_time_period_ms;
    let ended = match own_token(call, &request.hmac) {
        // At once.
        Ok(token) if period_ms < 0 => {
            let command = Command::RemoveDelegationTokens(vec![token.id]);
            submit(call, command).await.map(|()| now_ms())
        }
        Ok(token) => move_end(call, token, period_ms).await,
        Err(code) => Err(code),
    };
    m::ExpireDelegationTokenResponse::default()
        .with_error_code(ended.err().map_or(0, ErrorCode::code))
        .with_expiry_timestamp_ms(ended.unwrap_or(-1))
}

pub async fn describe_delegation_token(
    call: &Call,
    request: m::DescribeDelegationTokenRequest,
) -> m::DescribeDelegationTokenResponse {
    let answer = m::DescribeDelegationTokenResponse::default();
    let secret = match secret(call) {
        Ok(secret) => secret,
        Err(code) => return answer.with_error_code(code.code()),
    };
    // Kafka's tool asks for nobody's where it means everybody's.
    let owners = request.owners.filter(|owners| !owners.is_empty());
    let owners = owners.map(|owners| {
        let names = owners.iter();
        let names = names.map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name));
        names.collect::<Vec<String>>()
    });
    let image = call.image();
    let is_shown = |token: &&DelegationToken| {
        let is_asked = owners.as_ref();
        let is_asked = is_asked.is_none_or(|owners| owners.iter().any(|owner| token.is_of(owner)));
        let sees = |operation, resource_type, name: &str| {
            let resource = Resource {
                resource_type,
                name,
            };
            let rights = call.rights.as_ref();
            rights.is_none_or(|rights| rights.sees(operation, resource))
        };
        is_asked
            && (token.is_of(call.peer.principal.as_str())
                || sees(Describe, ResourceType::DelegationToken, &token.id)
                || sees(DescribeTokens, ResourceType::User, &token.owner))
    };
    let tokens = image.security.delegation_tokens().values();
    let tokens = tokens.filter(|token| token.ends_at_ms >= now_ms());
    let shown = tokens
        .filter(is_shown)
        .map(|token| described(call, token, secret));
    answer.with_tokens(shown.collect())
}

fn described(
    call: &Call,
    token: &DelegationToken,
    secret: &TokenSecret,
) -> DescribedDelegationToken {
    let (kind, name) = parts(&token.owner);
    let renewers = token.renewers.iter().map(|renewer| {
        let (kind, name) = parts(renewer);
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(kind)
            .with_principal_name(name)
    });
    let described = DescribedDelegationToken::default()
        .with_principal_type(kind)
        .with_principal_name(name)
        .with_issue_timestamp(token.issued_at_ms)
        .with_expiry_timestamp(token.ends_at_ms)
        .with_max_timestamp(token.most_until_ms)
        .with_token_id(text(token.id.clone()))
        .with_hmac(secret.hmac(&token.id).into())
        .with_renewers(renewers.collect());
    if call.version < 3 {
        return described;
    }
    let (kind, name) = parts(&token.requester);
    described
        .with_token_requester_principal_type(kind)
        .with_token_requester_principal_name(name)
}
