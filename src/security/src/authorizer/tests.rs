use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use strandline_types::acl::{PatternType, ResourcePattern};

use super::*;

fn acl(
    (name, pattern_type): (&str, PatternType),
    principal: &str,
    host: &str,
    operation: AclOperation,
    permission: AclPermission,
) -> Acl {
    Acl {
        pattern: ResourcePattern {
            resource_type: ResourceType::Topic,
            name: name.into(),
            pattern_type,
        },
        principal: principal.into(),
        host: host.into(),
        operation,
        permission,
    }
}

fn asks(authorizer: &Authorizer, user: &str, operation: AclOperation, topic: &str) -> bool {
    let requester = Requester {
        principal: &Principal::user(user),
        host: "10.0.0.1",
    };
    let decision = authorizer.authorize(requester, operation, Resource::topic(topic));
    decision.is_allowed
}

#[test]
fn an_ipv6_host_matches_in_every_spelling() {
    let pattern = ("t", PatternType::Literal);
    let entry = acl(
        pattern,
        "User:a",
        "0:0:0:0:0:0:0:1",
        AclOperation::Read,
        AclPermission::Deny,
    );
    let principal = &Principal::user("a");
    let named = ["::1", "0:0:0:0:0:0:0:1", "::2", "127.0.0.1"]
        .map(|host| names(&entry, Requester { principal, host }));
    assert_eq!(named, [true, true, false, false]);
}

#[test]
fn a_denial_decides_and_an_entry_about_others_closes_the_topic() {
    use AclOperation::{Alter, Describe, Read, Write};
    use AclPermission::{Allow, Deny};
    use PatternType::{Literal, Prefixed};
    let acls = [
        acl(("orders", Literal), "User:a", "*", Read, Allow),
        acl(("ord", Prefixed), "User:a", "*", Write, Allow),
        acl(("orders-old", Literal), "User:*", "*", Write, Deny),
        acl(("logs", Literal), "User:b", "10.0.0.2", Read, Allow),
        acl(("deny-describe", Literal), "User:*", "*", Read, Deny),
        acl(("deny-describe", Literal), "User:*", "*", Alter, Allow),
    ];
    let config = AuthorizerConfig {
        super_users: HashSet::from(["User:root".into()]),
        allow_if_no_acl: true,
    };
    let authorizer = Authorizer::new(config, acls.iter());
    let cases = [
        ("a", Read, "orders", true),
        ("a", Describe, "orders", true),
        ("a", Write, "orders", true),
        ("a", Alter, "orders", false),
        ("a", Write, "orders-old", false),
        ("b", Read, "orders", false),
        // Another host.
        ("b", Read, "logs", false),
        ("a", Describe, "deny-describe", true),
        ("a", Read, "deny-describe", false),
        ("b", Alter, "nothing-about-it", true),
        ("root", Write, "orders-old", true),
    ];
    for (user, operation, topic, expected) in cases {
        let found = asks(&authorizer, user, operation, topic);
        assert_eq!(found, expected, "{user} {operation} {topic}");
    }
    let strict = Authorizer::new(AuthorizerConfig::default(), acls.iter());
    assert!(!asks(&strict, "b", Alter, "nothing-about-it"));
}

/// The index against a look at every entry.
#[test]
fn every_prefix_is_found() {
    let mut random = StdRng::seed_from_u64(1);
    let mut name = |most: usize| -> String {
        let length = random.random_range(1..=most);
        (0..length)
            .map(|_| *["a", "b", "é", "*"].choose(&mut random).unwrap())
            .collect()
    };
    for _ in 0..300 {
        let acls: Vec<Acl> = (0..30)
            .map(|number| {
                let kind = PatternType::ALL[number % 2];
                let name = name(4);
                acl(
                    (&name, kind),
                    "User:a",
                    "*",
                    AclOperation::Read,
                    AclPermission::Allow,
                )
            })
            .collect();
        let patterns = Patterns::new(acls.iter());
        for _ in 0..50 {
            let asked = name(6);
            let fits = |acl: &&Acl| match acl.pattern.pattern_type {
                PatternType::Literal => acl.pattern.name == asked || acl.pattern.name == "*",
                PatternType::Prefixed => asked.starts_with(&acl.pattern.name),
            };
            let mut expected: Vec<&Acl> = acls.iter().filter(fits).collect();
            let mut found: Vec<&Acl> = patterns.about(Resource::topic(&asked)).collect();
            expected.sort();
            found.sort();
            assert_eq!(found, expected, "{asked}");
        }
    }
}

#[test]
fn a_producer_may_begin_if_some_topic_is_left_to_it() {
    use AclOperation::{All, Describe, Write};
    use AclPermission::{Allow, Deny};
    use PatternType::{Literal, Prefixed};
    let may = |acls: &[Acl]| {
        let authorizer = Authorizer::new(AuthorizerConfig::default(), acls.iter());
        let requester = Requester {
            principal: &Principal::user("a"),
            host: "10.0.0.1",
        };
        authorizer.authorize_any(requester, Write, ResourceType::Topic)
    };
    let of =
        |name, kind, operation, permission| acl((name, kind), "User:a", "*", operation, permission);
    assert!(!may(&[]));
    assert!(may(&[of("t", Literal, Write, Allow)]));
    assert!(!may(&[
        of("t", Literal, Write, Allow),
        of("t", Literal, All, Deny)
    ]));
    assert!(!may(&[
        of("tea", Prefixed, Write, Allow),
        of("te", Prefixed, Write, Deny)
    ]));
    assert!(may(&[
        of("te", Prefixed, Write, Allow),
        of("tea", Prefixed, Write, Deny)
    ]));
    assert!(!may(&[
        of("t", Literal, Write, Allow),
        of("*", Literal, Write, Deny)
    ]));
    assert!(!may(&[of("t", Literal, Describe, Allow)]));
}

#[test]
fn a_further_reader_is_found_whenever_one_exists() {
    use AclOperation::{All, Read, Write};
    use AclPermission::{Allow, Deny};
    use PatternType::{Literal, Prefixed};
    let mut rng = StdRng::seed_from_u64(1);
    let patterns = [
        ("dlq.t", Literal),
        ("dlq.", Prefixed),
        ("t", Literal),
        ("*", Literal),
    ];
    let mut found = [0, 0];
    for _ in 0..3000 {
        let entries = (0..rng.random_range(0..6)).map(|_| {
            acl(
                *patterns.choose(&mut rng).unwrap(),
                ["User:a", "User:b", "User:*"].choose(&mut rng).unwrap(),
                ["h", "i", "*"].choose(&mut rng).unwrap(),
                *[Read, All, Write].choose(&mut rng).unwrap(),
                *[Allow, Allow, Deny].choose(&mut rng).unwrap(),
            )
        });
        let acls: Vec<_> = entries.collect();
        let config = AuthorizerConfig {
            super_users: HashSet::from(["User:b".into()]),
            allow_if_no_acl: rng.random(),
        };
        let authorizer = Authorizer::new(config, acls.iter());
        let mut requesters = ["a", "b", "c"]
            .into_iter()
            .flat_map(|user| ["h", "i", "j"].map(|host| (user, host)));
        let exists = requesters.any(|(user, host)| {
            let principal = &Principal::user(user);
            let reads = |topic| {
                authorizer
                    .authorize(Requester { principal, host }, Read, Resource::topic(topic))
                    .is_allowed
            };
            reads("dlq.t") && !reads("t")
        });
        assert_eq!(
            authorizer.further_reader("dlq.t", "t").is_some(),
            exists,
            "{acls:?}"
        );
        found[usize::from(exists)] += 1;
    }
    assert!(found.iter().all(|count| *count > 300), "{found:?}");
}
