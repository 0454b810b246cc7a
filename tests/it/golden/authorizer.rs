//! Random entries and questions: the authorizer answers as Kafka 4.3.1's own `StandardAuthorizer` does, whose answers are in
//! `authorizer.txt`. `tests/compat/run authorizer` makes that file, and asks a hundred million questions.

use std::collections::HashSet;

use strandline_security::Principal;
use strandline_security::authorizer::{Authorizer, AuthorizerConfig, Requester, Resource};
use strandline_security::tls::principal_rules::PrincipalRules;
use strandline_types::acl::{
    Acl, AclOperation, AclPermission, CLUSTER_NAME, PatternType, ResourcePattern, ResourceType,
};

// The same as in `tests/compat/authorizer/Answers.java`.
const SETS: usize = 10;
const QUESTIONS: usize = 100;
const NAMES: [&str; 10] = [
    "a", "ab", "abc", "abcd", "b", "ba", "hardcode", "é", "éa", "*",
];
const USERS: [&str; 4] = ["alice", "bob", "carol", "*"];
const HOSTS: [&str; 3] = ["10.0.0.1", "10.0.0.2", "*"];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((z ^ (z >> 31)) >> 33) as usize % end
    }

    fn of<'a>(&mut self, values: &[&'a str]) -> &'a str {
        values[self.below(values.len())]
    }

    fn resource_type(&mut self) -> ResourceType {
        ResourceType::from_code(2 + self.below(6) as i8).unwrap()
    }

    fn entry(&mut self) -> Acl {
        let resource_type = self.resource_type();
        let mut pattern_type = [PatternType::Literal, PatternType::Prefixed][self.below(2)];
        let mut name = self.of(&NAMES);
        if resource_type == ResourceType::Cluster {
            (name, pattern_type) = (CLUSTER_NAME, PatternType::Literal);
        }
        Acl {
            pattern: ResourcePattern {
                resource_type,
                name: name.to_owned(),
                pattern_type,
            },
            principal: format!("User:{}", self.of(&USERS)),
            host: self.of(&HOSTS).to_owned(),
            operation: AclOperation::from_code(2 + self.below(14) as i8).unwrap(),
            permission: match self.below(3) {
                0 => AclPermission::Deny,
                _ => AclPermission::Allow,
            },
        }
    }

    fn answer(&mut self, authorizer: &Authorizer) -> bool {
        let principal = Principal::user(self.of(&USERS[..3]));
        let requester = Requester {
            principal: &principal,
            host: self.of(&HOSTS[..2]),
        };
        let resource_type = self.resource_type();
        let operation = AclOperation::from_code(3 + self.below(13) as i8).unwrap();
        if self.below(8) == 0 {
            return authorizer.authorize_any(requester, operation, resource_type);
        }
        let mut name = self.of(&NAMES);
        if resource_type == ResourceType::Cluster {
            name = CLUSTER_NAME;
        }
        let resource = Resource {
            resource_type,
            name,
        };
        authorizer
            .authorize(requester, operation, resource)
            .is_allowed
    }
}

/// The hash of a block's answers.
fn block(seed: u64) -> u64 {
    let mut random = Random(seed);
    let mut hash = 0_u64;
    for _ in 0..SETS {
        let allow_if_no_acl = random.below(2) == 0;
        let super_user = (random.below(4) == 0).then(|| "User:carol".to_owned());
        let config = AuthorizerConfig {
            super_users: super_user.into_iter().collect(),
            allow_if_no_acl,
        };
        let entries: HashSet<Acl> = (0..random.below(24)).map(|_| random.entry()).collect();
        let authorizer = Authorizer::new(config, entries.iter());
        for _ in 0..QUESTIONS {
            let answer = if random.answer(&authorizer) { 1 } else { 2 };
            hash = hash.wrapping_mul(1_099_511_628_211).wrapping_add(answer);
        }
    }
    hash
}

#[test]
fn random_questions_are_answered_as_kafka_answers_them() {
    let committed = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/authorizer.txt");
    let path = std::env::var("AUTHORIZER_ANSWERS").unwrap_or_else(|_| committed.to_owned());
    let answers = std::fs::read_to_string(path).unwrap();
    let different: Vec<_> = (0..)
        .zip(answers.lines())
        .filter(|(seed, line)| format!("{:016x}", block(*seed)) != *line)
        .map(|(seed, _)| seed)
        .collect();
    let blocks = answers.lines().count();
    println!("{} questions", blocks * SETS * QUESTIONS);
    assert!(blocks >= 500, "{blocks} blocks");
    assert!(
        different.is_empty(),
        "answers differ in blocks {different:?}"
    );
}

#[test]
fn certificates_stand_for_the_users_that_kafka_makes_of_them() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/principal_names.tsv");
    let table = std::fs::read_to_string(path).unwrap();
    let mut different = Vec::new();
    for line in table.lines() {
        let [rules, certificate, wanted] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("three columns: {line}");
        };
        let parsed = PrincipalRules::parse(rules).ok();
        let name = parsed.and_then(|rules| rules.apply(certificate));
        let name = name.map_or("refused".to_owned(), |name| format!("={name}"));
        if name != wanted {
            different.push(format!("{line}, here {name}"));
        }
    }
    assert!(table.lines().count() >= 1000);
    assert!(
        different.is_empty(),
        "{}\n{} differ",
        different.join("\n"),
        different.len()
    );
}
