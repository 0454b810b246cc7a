//! Changes of SCRAM credentials that the broker must reject.

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use strandline_wire::{ApiKey, ErrorCode, text};

use super::*;

const SHA_256: i8 = 1;
const SHA_512: i8 = 2;

fn upsertion(mechanism: i8) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::default()
        .with_name(text("carol"))
        .with_mechanism(mechanism)
        .with_iterations(4096)
        .with_salt(vec![1; 16].into())
        .with_salted_password(vec![2; 32].into())
}

async fn alter(
    admin: &mut Connection,
    deleted: Option<i8>,
    added: Option<ScramCredentialUpsertion>,
) -> ErrorCode {
    let deletion = ScramCredentialDeletion::default().with_name(text("carol"));
    let deletion = deleted.map(|mechanism| deletion.with_mechanism(mechanism));
    let request = m::AlterUserScramCredentialsRequest::default()
        .with_deletions(deletion.into_iter().collect())
        .with_upsertions(added.into_iter().collect());
    let response = admin.call(ApiKey::AlterUserScramCredentials, 0, &request);
    let response: m::AlterUserScramCredentialsResponse = response.await.unwrap();
    ErrorCode::from_code(response.results[0].error_code).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn iterations_of_scram_stay_within_their_bounds() {
    let broker = start_with_users(&[]).await;
    let admin = &mut connection_of(&broker, "admin").await;
    for iterations in [-1, 0, 4095, 4096, 16_384, 16_385, i32::MAX] {
        let added = upsertion(SHA_256).with_iterations(iterations);
        let is_accepted = alter(admin, None, Some(added)).await == ErrorCode::None;
        let is_valid = (4096..=16_384).contains(&iterations);
        assert_eq!(is_accepted, is_valid, "{iterations}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_change_leaves_all_credentials_of_its_user_as_they_were() {
    let broker = start_with_users(&[]).await;
    let admin = &mut connection_of(&broker, "admin").await;
    let valid = upsertion(SHA_512);
    let weak = valid.clone().with_iterations(1);
    let empty = valid.clone().with_salted_password(Vec::new().into());
    let steps = [
        (Some(SHA_256), Some(valid), ErrorCode::ResourceNotFound),
        (None, Some(upsertion(SHA_256)), ErrorCode::None),
        (Some(SHA_256), Some(weak), ErrorCode::UnacceptableCredential),
        (None, Some(empty), ErrorCode::UnacceptableCredential),
        // A deletion shows whether the credential exists.
        (Some(SHA_512), None, ErrorCode::ResourceNotFound),
        (Some(SHA_256), None, ErrorCode::None),
    ];
    for (step, (deleted, added, expected)) in steps.into_iter().enumerate() {
        assert_eq!(alter(admin, deleted, added).await, expected, "step {step}");
    }
}
