//! Families, and who may still grow when a pool fills.

use super::*;

const LIMIT: usize = 1 << 20;
const BYTES: usize = 1000;

fn payer(memory: &Arc<GroupMemory>, principal: Option<&str>) -> Payer {
    Payer {
        memory: memory.clone(),
        principal: principal.map(Arc::from),
    }
}

fn take(payer: &Payer, name: &str) -> Option<Share> {
    let mut share = payer.share(name);
    share.has_room_for(BYTES, Need::New).then(|| {
        share.set(BYTES);
        share
    })
}

fn fill(payer: &Payer, name: impl Fn(usize) -> String) -> Vec<Share> {
    (0..).map_while(|n| take(payer, &name(n))).collect()
}

fn numbered(number: usize) -> String {
    format!("job-{number}")
}

/// Each name has a family of its own.
fn spelled(number: usize) -> String {
    let digits = number.to_string().into_bytes();
    let letter = |digit: u8| char::from(digit - b'0' + b'g');
    digits.into_iter().map(letter).collect()
}

#[test]
fn names_that_differ_in_numbers_and_uuids_have_one_family() {
    for (name, family) in [
        ("orders-sink-3-1041", "orders-sink-#"),
        ("app-abcdefab-1c2d-4e5f-abcd-0123456789ab-7", "app-#"),
        ("spark-9f3c--1234-driver-0", "spark-#-driver-#"),
        ("job12x.7", "job#x.#"),
        ("größe-1€2", "größe-#"),
        ("orders", "orders"),
        ("a", "a"),
        ("", ""),
    ] {
        assert_eq!(&*family_of(name), family);
    }
    assert_eq!(family_of(&"x".repeat(30_000)).len(), 128);
}

#[test]
fn a_small_family_is_not_named_for_the_random_names_of_its_principal() {
    let memory = Arc::new(GroupMemory::new(LIMIT));
    let user = payer(&memory, Some("User:a"));
    let mut shares: Vec<_> = ('g'..='z')
        .map(|name| user.share(&name.to_string()))
        .collect();
    shares.iter_mut().for_each(|share| share.set(LIMIT / 40));
    shares[0].set(LIMIT / 8);
    assert_eq!(memory.largest_user().unwrap().0, "User:a");
}

#[test]
fn families_that_fill_the_pool_leave_room_for_a_smaller_one() {
    let memory = Arc::new(GroupMemory::new(LIMIT));
    let anonymous = payer(&memory, None);
    let mut first = fill(&anonymous, numbered);
    assert!(first.len() > LIMIT / BYTES * 3 / 4);
    while first[0].has_room_for(BYTES, Need::Growth) {
        let bytes = first[0].bytes();
        first[0].set(bytes + BYTES);
    }
    assert!(take(&anonymous, "orders").is_some());
    let (name, bytes) = memory.largest_user().unwrap();
    assert_eq!((&*name, bytes / (LIMIT / 10)), ("ids \"job-#\"", 8));
    // Another principal has its own account for the same family.
    drop(first);
    let first = fill(&payer(&memory, Some("User:a")), numbered);
    assert!(take(&payer(&memory, Some("User:b")), "job-1").is_some());
    drop(first);
    assert_eq!(memory.usage().0, 0);
}

#[test]
fn names_without_a_family_stop_their_principal_and_no_existing_owner() {
    for offender in [None, Some("User:a")] {
        let memory = Arc::new(GroupMemory::new(LIMIT));
        let offender = payer(&memory, offender);
        let mut existing = take(&offender, "orders").unwrap();
        let mut held = fill(&offender, spelled);
        assert!(existing.has_room_for(BYTES, Need::Growth));
        existing.set(BYTES / 2);
        for share in &mut held {
            if share.has_room_for(BYTES, Need::Growth) {
                share.set(2 * BYTES);
            }
        }
        assert!(!existing.has_room_for(2 * BYTES, Need::Growth));
        assert!(existing.has_room_for(BYTES / 2, Need::Growth));
        assert!(take(&payer(&memory, Some("User:b")), "payments").is_some());
    }
}

#[test]
fn a_failover_neither_renews_the_share_of_a_family_nor_takes_the_room_of_the_others() {
    for loaded_bytes in [LIMIT / 5 * 4, 2 * LIMIT] {
        let memory = Arc::new(GroupMemory::new(LIMIT));
        let mut loaded = payer(&memory, None).share("job-1");
        loaded.set(loaded_bytes);
        for principal in [None, Some("User:a")] {
            assert!(take(&payer(&memory, principal), "job-2").is_none());
            assert!(take(&payer(&memory, principal), "orders").is_some());
        }
    }
}

#[test]
fn the_pods_of_a_deployment_have_one_family() {
    for pod in ["etl-7d9f8b6c5d-xkqzt", "etl-5c4b6-2x7pq", "etl-b9wzn"] {
        assert_eq!(&*family_of(pod), "etl-#");
    }
    assert_eq!(&*family_of("etl-north"), "etl-north");
    assert_eq!(&*family_of("pymnts-1"), "pymnts-#");
}
