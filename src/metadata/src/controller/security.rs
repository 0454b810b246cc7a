//! Access control entries, credentials and delegation tokens at run time.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use strandline_types::acl::{Acl, AclFilter};
use strandline_types::delegation_token::DelegationToken;
use strandline_types::scram::{ITERATIONS, ScramCredential, ScramMechanism};

use super::{Answer, Decision, Refusal};
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

/// Delegation tokens of a cluster.
const MOST_TOKENS: usize = 100_000;
/// Names of one token's owner, requester and renewers.
const MOST_NAME_BYTES: usize = 8192;

/// A change of one user's credential; `None` removes it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ScramChange {
    #[n(0)]
    pub user: String,
    #[n(1)]
    pub mechanism: ScramMechanism,
    #[n(2)]
    pub credential: Option<ScramCredential>,
}

/// Adds entries; those that are there already stay.
pub(super) fn create_acls(image: &ClusterImage, acls: Vec<Acl>) -> Vec<MetadataRecord> {
    let new: BTreeSet<Acl> = acls.into_iter().collect();
    let new = new
        .into_iter()
        .filter(|acl| !image.security.acls().contains(acl));
    new.map(MetadataRecord::AddAcl).collect()
}

/// Removes the entries that any filter matches, and answers which ones each filter matched.
pub(super) fn delete_acls(image: &ClusterImage, filters: &[AclFilter]) -> Decision {
    let matched = filters.iter().map(|filter| {
        let acls = image.security.acls().iter();
        acls.filter(|acl| filter.matches(acl)).cloned().collect()
    });
    let matched: Vec<Vec<Acl>> = matched.collect();
    let all: BTreeSet<&Acl> = matched.iter().flatten().collect();
    let records = all.into_iter().cloned().map(MetadataRecord::RemoveAcl);
    Decision {
        records: records.collect(),
        answer: Answer::Acls(matched),
    }
}

/// Changes credentials. If one change is rejected, no change of its user is made.
pub(super) fn alter_scram(image: &ClusterImage, changes: Vec<ScramChange>) -> Decision {
    let check = |change: &ScramChange| {
        let known = image
            .security
            .scram_credential(&change.user, change.mechanism);
        match &change.credential {
            None if known.is_none() => {
                let reason = "Attempt to delete a user credential that does not exist";
                return Err(Refusal::ResourceNotFound(reason.into()));
            }
            Some(new) if !ITERATIONS.contains(&new.iterations) => {
                let few = new.iterations < *ITERATIONS.start();
                let reason = if few {
                    "Too few iterations"
                } else {
                    "Too many iterations"
                };
                return Err(Refusal::UnacceptableCredential(reason.into()));
            }
            _ => {}
        }
        Ok(())
    };
    let rejected: BTreeMap<String, Refusal> = changes
        .iter()
        .filter_map(|change| Some((change.user.clone(), check(change).err()?)))
        .collect();
    let mut records = Vec::new();
    let decide = |change: ScramChange| {
        if let Some(refusal) = rejected.get(&change.user) {
            return Err(refusal.clone());
        }
        records.push(MetadataRecord::ScramCredential {
            user: change.user,
            mechanism: change.mechanism,
            credential: change.credential,
        });
        Ok(())
    };
    let results = changes.into_iter().map(decide).collect();
    Decision {
        records,
        answer: Answer::Results(results),
    }
}

/// Adds a token, or changes one that has not been removed meanwhile.
pub(super) fn put_token(
    image: &ClusterImage,
    token: DelegationToken,
    is_new: bool,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let tokens = image.security.delegation_tokens();
    if !is_new && !tokens.contains_key(&token.id) {
        let reason = "Delegation Token is not found on server.";
        return Err(Refusal::ResourceNotFound(reason.into()));
    }
    if is_new && tokens.len() >= MOST_TOKENS {
        let reason = format!("the cluster has {MOST_TOKENS} delegation tokens already");
        return Err(Refusal::InvalidRequest(reason));
    }
    if token.name_bytes() > MOST_NAME_BYTES {
        let reason = format!("the names of a token may take {MOST_NAME_BYTES} bytes");
        return Err(Refusal::InvalidRequest(reason));
    }
    Ok(vec![MetadataRecord::DelegationToken(token)])
}

pub(super) fn remove_tokens(image: &ClusterImage, ids: Vec<String>) -> Vec<MetadataRecord> {
    let tokens = image.security.delegation_tokens();
    let known = ids.into_iter().filter(|id| tokens.contains_key(id));
    known.map(MetadataRecord::RemoveDelegationToken).collect()
}

#[cfg(test)]
mod tests {
    use strandline_types::acl::{
        AclOperation, AclPermission, PatternFilter, PatternType, ResourcePattern, ResourceType,
    };

    use super::*;

    fn acl(topic: &str) -> Acl {
        Acl {
            pattern: ResourcePattern {
                resource_type: ResourceType::Topic,
                name: topic.into(),
                pattern_type: PatternType::Literal,
            },
            principal: "User:a".into(),
            host: "*".into(),
            operation: AclOperation::Read,
            permission: AclPermission::Allow,
        }
    }

    #[test]
    fn entries_are_added_once_and_removed_by_filters() {
        let mut image = ClusterImage::default();
        let records = create_acls(&image, vec![acl("a"), acl("b"), acl("a")]);
        assert_eq!(records.len(), 2);
        records.into_iter().for_each(|record| image.apply(record));
        assert!(create_acls(&image, vec![acl("a")]).is_empty());
        let filter = |name: Option<&str>| AclFilter {
            resource_type: None,
            name: name.map(str::to_owned),
            pattern: PatternFilter::Any,
            principal: None,
            host: None,
            operation: None,
            permission: None,
        };
        let decision = delete_acls(
            &image,
            &[filter(Some("a")), filter(Some("x")), filter(None)],
        );
        let matched = vec![vec![acl("a")], vec![], vec![acl("a"), acl("b")]];
        assert_eq!(decision.answer, Answer::Acls(matched));
        assert_eq!(decision.records.len(), 2);
        decision.records.into_iter().for_each(|r| image.apply(r));
        assert_eq!(image, ClusterImage::default());
    }

    #[test]
    fn a_token_is_not_renewed_when_it_is_gone_and_has_few_names() {
        let token = DelegationToken {
            id: "t".into(),
            owner: "User:a".into(),
            requester: "User:b".into(),
            renewers: vec!["User:c".into()],
            issued_at_ms: 1,
            most_until_ms: 3,
            ends_at_ms: 2,
        };
        let mut image = ClusterImage::default();
        let renewed = put_token(&image, token.clone(), false);
        assert!(matches!(renewed, Err(Refusal::ResourceNotFound(_))));
        let mut large = token.clone();
        large.renewers = vec!["User:c".into(); 1000];
        assert!(put_token(&image, large, true).is_err());
        let mut put = |token: &DelegationToken, is_new| {
            let records = put_token(&image, token.clone(), is_new).unwrap();
            records.into_iter().for_each(|record| image.apply(record));
        };
        put(&token, true);
        put(
            &DelegationToken {
                ends_at_ms: 3,
                ..token
            },
            false,
        );
        let ends_at = image.security.delegation_tokens()["t"].ends_at_ms;
        assert_eq!(ends_at, 3);
        let removed = remove_tokens(&image, vec!["t".into(), "unknown".into()]);
        assert_eq!(removed.len(), 1);
        removed.into_iter().for_each(|record| image.apply(record));
        assert_eq!(image, ClusterImage::default());
    }

    #[test]
    fn a_credential_that_is_refused_changes_nothing() {
        let change = |user: &str, iterations: Option<i32>| ScramChange {
            user: user.into(),
            mechanism: ScramMechanism::Sha256,
            credential: iterations.map(|iterations| ScramCredential {
                salt: vec![1],
                stored_key: vec![2],
                server_key: vec![3],
                iterations,
            }),
        };
        let mut image = ClusterImage::default();
        let changes = [
            change("a", Some(4096)),
            change("b", Some(4096)),
            change("b", Some(1)),
            change("c", Some(1 << 20)),
            change("d", None),
        ];
        let decision = alter_scram(&image, changes.to_vec());
        let Answer::Results(results) = decision.answer else {
            panic!("{:?}", decision.answer);
        };
        let taken: Vec<bool> = results.iter().map(Result::is_ok).collect();
        assert_eq!(taken, [true, false, false, false, false]);
        decision.records.into_iter().for_each(|r| image.apply(r));
        let removed = alter_scram(&image, vec![change("a", None)]);
        removed.records.into_iter().for_each(|r| image.apply(r));
        assert_eq!(image, ClusterImage::default());
    }
}
