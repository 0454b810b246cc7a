//! How long one question to the authorizer takes, with as many entries as a large company has. Prints nanoseconds.

use std::hint::black_box;
use std::time::Instant;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_security::Principal;
use strandline_security::authorizer::{Authorizer, AuthorizerConfig, Requester, Resource};
use strandline_types::acl::{
    Acl, AclOperation, AclPermission, PatternType, ResourcePattern, ResourceType,
};

const ENTRIES: usize = 10_000;
const USERS: usize = 200;
const PARTITIONS: usize = 1000;
const ROUNDS: u32 = 2000;

fn main() {
    if cfg!(debug_assertions) {
        eprintln!("rights: this is a debug build; run \"$(tests/bench/binary rights)\"");
        std::process::exit(1);
    }
    let mut random = StdRng::seed_from_u64(1);
    let acls = (0..ENTRIES).map(|number| {
        let is_prefix = number % 5 == 0;
        Acl {
            pattern: ResourcePattern {
                resource_type: ResourceType::Topic,
                name: if is_prefix {
                    format!("team{}.", number % 97)
                } else {
                    format!("team{}.topic{number}", number % 97)
                },
                pattern_type: if is_prefix {
                    PatternType::Prefixed
                } else {
                    PatternType::Literal
                },
            },
            principal: format!("User:user{}", random.random_range(0..USERS)),
            host: "*".into(),
            operation: AclOperation::Read,
            permission: AclPermission::Allow,
        }
    });
    let acls: Vec<Acl> = acls.collect();
    let authorizer = Authorizer::new(AuthorizerConfig::default(), acls.iter());
    let topics = (0..PARTITIONS).map(|_| {
        let number = random.random_range(0..2 * ENTRIES);
        format!("team{}.topic{number}", number % 97)
    });
    let topics: Vec<String> = topics.collect();
    let principal = Principal::user("user7");
    let requester = Requester {
        principal: &principal,
        host: "10.0.0.1",
    };
    let ask = |topic: &String| {
        let decision = authorizer.authorize(requester, AclOperation::Read, Resource::topic(topic));
        black_box(decision.is_allowed)
    };
    let allowed = topics.iter().filter(|topic| ask(topic)).count();
    let began = Instant::now();
    for _ in 0..ROUNDS {
        topics.iter().for_each(|topic| {
            ask(topic);
        });
    }
    let questions = f64::from(ROUNDS) * PARTITIONS as f64;
    println!(
        "{:.0} ns a question, {ENTRIES} entries, {allowed} of {PARTITIONS} topics allowed",
        began.elapsed().as_nanos() as f64 / questions
    );
}
