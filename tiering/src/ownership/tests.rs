//! The verdicts of a check, and its requests. The simulation covers crashes and rollbacks.

use super::*;

const HERE: &str = "s3://here";
const ONE: Uuid = Uuid::from_u128(1);
const TWO: Uuid = Uuid::from_u128(2);

fn generation(number: u64) -> Generation {
    let id = Uuid::from_u128(100 + u128::from(number));
    Generation { number, id }
}

fn history(number: u64) -> PrefixHistory {
    PrefixHistory {
        current: generation(number),
        previous: generation(number - 1),
        is_disputed: false,
    }
}

fn view(history: Option<&PrefixHistory>) -> PrefixView<'_> {
    PrefixView {
        cluster_id: "c",
        store_id: Some(ONE),
        history,
        newest_upload: 9,
        has_generations: history.is_some(),
        ..PrefixView::default()
    }
}

fn marked(cluster: &str, store_id: Uuid, generation: Generation) -> Marks {
    let marker = Some(StoreMarker::new(cluster.into(), store_id));
    Marks { marker, generation }
}

fn listing(contents: Unmarked, newest_upload: u64) -> Listing {
    Listing {
        objects: 4,
        contents,
        newest_upload,
    }
}

fn check(purpose: Purpose, adopt: &str) -> OwnershipCheck<'_> {
    OwnershipCheck::new(purpose, StoreSettings { url: HERE, adopt })
}

/// The first effect of a start that ends it, or changes the bucket or the quorum.
fn verdict(marks: &Marks, listing: Listing, view: &PrefixView<'_>, adopt: &str) -> Effect {
    let (mut check, mut event) = (check(Purpose::Acquire, adopt), Event::Continue);
    loop {
        event = match check.step(event, view, TWO) {
            Effect::Read => Event::Read(marks.clone()),
            Effect::List => Event::Listed(listing),
            Effect::Pause => Event::Continue,
            Effect::Submit(PrefixChange::Refresh) => Event::Committed,
            Effect::Submit(PrefixChange::Confirm { .. }) if placed_id(view).is_some() => {
                Event::Committed
            }
            other => return other,
        };
    }
}

fn rejection(marks: &Marks, listing: Listing, view: &PrefixView<'_>) -> PrefixRejection {
    match verdict(marks, listing, view, "") {
        Effect::Refuse(rejection) => rejection,
        other => panic!("{other:?}"),
    }
}

#[test]
fn another_cluster_or_store_is_refused_and_cannot_be_adopted() {
    let history = history(5);
    let view = PrefixView {
        has_segments: true,
        ..view(Some(&history))
    };
    for (cluster, store_id, says) in [("other", ONE, "belongs to cluster"), ("c", TWO, "is store")]
    {
        let marks = marked(cluster, store_id, generation(9));
        let rejection = rejection(&marks, Listing::EMPTY, &view);
        assert!(rejection.to_string().contains(says), "{rejection}");
        assert_eq!(rejection.token, None);
    }
}

#[test]
fn a_marker_beside_a_committed_generation_is_restored_unless_it_names_another_cluster() {
    let history = history(5);
    let view = view(Some(&history));
    let own = Effect::WriteMarker(StoreMarker::new("c".into(), ONE));
    let delayed = marked("c", TWO, generation(5));
    assert_eq!(verdict(&delayed, Listing::EMPTY, &view, ""), own);
    let foreign = marked("other", TWO, generation(5));
    assert_eq!(rejection(&foreign, Listing::EMPTY, &view).token, None);
}

#[test]
fn a_new_quorum_is_refused_whatever_release_marked_the_prefix() {
    let new = PrefixView {
        cluster_id: "c",
        has_generations: true,
        ..PrefixView::default()
    };
    for generation in [Generation::default(), generation(3)] {
        for contents in [Unmarked::Empty, Unmarked::Foreign] {
            let marks = marked("c", ONE, generation);
            let rejection = rejection(&marks, listing(contents, 0), &new);
            assert_eq!(rejection.conflict, Conflict::OtherQuorum);
        }
    }
}

#[test]
fn a_quorum_whose_store_id_was_deleted_keeps_its_prefix() {
    let history = history(5);
    let confirm = Effect::Submit(PrefixChange::Confirm { store_id: ONE });
    for (history, generation, contents) in [
        (Some(&history), generation(5), Unmarked::Empty),
        (None, Generation::default(), Unmarked::Known),
        (None, Generation::default(), Unmarked::Empty),
    ] {
        let view = PrefixView {
            store_id: None,
            ..view(history)
        };
        let marks = marked("c", ONE, generation);
        assert_eq!(verdict(&marks, listing(contents, 0), &view, ""), confirm);
    }
}

#[test]
fn only_a_generation_that_the_quorum_has_not_committed_is_newer() {
    let history = history(5);
    let diverged = |number| Generation { number, id: TWO };
    for (found, is_newer) in [
        (Generation::default(), false),
        (generation(2), false),
        (generation(4), false),
        (generation(5), false),
        (diverged(4), true),
        (diverged(5), true),
        (generation(6), true),
    ] {
        let marks = marked("c", ONE, found);
        let effect = verdict(&marks, Listing::EMPTY, &view(Some(&history)), "");
        assert_eq!(matches!(effect, Effect::Refuse(_)), is_newer, "{found:?}");
    }
}

#[test]
fn the_token_of_a_rejection_adopts_the_newer_uploads_and_no_other_token_does() {
    let history = history(5);
    let (view, marks) = (view(Some(&history)), marked("c", ONE, generation(5)));
    let listing = listing(Unmarked::Known, 10);
    let rejection = rejection(&marks, listing, &view);
    let conflict = Conflict::NewerUploads {
        found: 10,
        known: 9,
    };
    assert_eq!(rejection.conflict, conflict);
    let wrong = verdict(&marks, listing, &view, &format!("true,,{ONE}"));
    assert_eq!(wrong, Effect::Refuse(rejection.clone()));
    let tokens = format!("other, {}", rejection.token.unwrap());
    let Effect::Submit(PrefixChange::Advance(new)) = verdict(&marks, listing, &view, &tokens)
    else {
        panic!("the prefix is not adopted");
    };
    assert_eq!((new.history.current.number, new.newest_upload), (6, 10));
}

/// Another broker has adopted the prefix and has not written its generation yet.
#[test]
fn a_second_adoption_still_knows_the_generation_of_the_first() {
    let history = history(1);
    let foreign = listing(Unmarked::Foreign, 0);
    let effect = verdict(
        &Marks::default(),
        foreign,
        &view(Some(&history)),
        "unmarked-4",
    );
    let Effect::Submit(PrefixChange::Advance(new)) = effect else {
        panic!("{effect:?}");
    };
    assert_eq!(new.history.previous, generation(1));
}

#[test]
fn a_missing_marker_is_written_only_where_something_else_identifies_the_prefix() {
    let history = history(5);
    let write = Effect::WriteMarker(StoreMarker::new("c".into(), ONE));
    let (none, own) = (Generation::default(), generation(5));
    for (history, pending_url, generation, contents, is_written) in [
        (None, Some(HERE), none, Unmarked::Empty, true),
        (None, Some(HERE), none, Unmarked::Foreign, false),
        (None, Some("s3://elsewhere"), none, Unmarked::Empty, false),
        (None, None, none, Unmarked::Known, true),
        (None, None, none, Unmarked::Empty, false),
        (Some(&history), None, own, Unmarked::Empty, true),
        (Some(&history), None, own, Unmarked::Foreign, true),
        (Some(&history), None, none, Unmarked::Empty, false),
        (Some(&history), None, none, Unmarked::Known, true),
    ] {
        let view = PrefixView {
            pending_url,
            ..view(history)
        };
        let marks = Marks {
            marker: None,
            generation,
        };
        let effect = verdict(&marks, listing(contents, 0), &view, "");
        if is_written {
            assert_eq!(effect, write, "{view:?} {contents:?}");
        } else {
            assert!(matches!(effect, Effect::Refuse(_)), "{view:?}: {effect:?}");
        }
    }
}

#[test]
fn a_renewal_reads_once_writes_once_and_lists_nothing() {
    let (before, after) = (history(5), history(6));
    let (before, after) = (view(Some(&before)), view(Some(&after)));
    let mut check = check(Purpose::Renew, "");
    assert_eq!(check.step(Event::Continue, &before, TWO), Effect::Read);
    let read = Event::Read(marked("c", ONE, generation(5)));
    let confirm = Effect::Submit(PrefixChange::Confirm { store_id: ONE });
    assert_eq!(check.step(read, &before, TWO), confirm);
    let advance = check.step(Event::Committed, &before, TWO);
    assert!(matches!(advance, Effect::Submit(PrefixChange::Advance(_))));
    let write = Effect::WriteGeneration(generation(6));
    assert_eq!(check.step(Event::Committed, &after, TWO), write);
    assert_eq!(check.step(Event::Written, &after, TWO), Effect::Owned);
}

#[test]
fn a_renewal_whose_write_fails_reads_again_and_writes_the_same_generation() {
    let (before, after) = (history(5), history(6));
    let (before, after) = (view(Some(&before)), view(Some(&after)));
    let read = Event::Read(marked("c", ONE, generation(5)));
    let write = Effect::WriteGeneration(generation(6));
    let mut check = check(Purpose::Renew, "");
    for event in [Event::Continue, read.clone(), Event::Committed] {
        check.step(event, &before, TWO);
    }
    assert_eq!(check.step(Event::Committed, &after, TWO), write);
    assert_eq!(check.step(Event::WriteFailed, &after, TWO), Effect::Read);
    check.step(read, &after, TWO);
    assert_eq!(check.step(Event::Committed, &after, TWO), write);
    assert_eq!(check.step(Event::Written, &after, TWO), Effect::Owned);
}

#[test]
fn an_upload_of_another_broker_ends_the_listing_of_a_start() {
    let history = history(5);
    let view = view(Some(&history));
    let mut check = check(Purpose::Acquire, "");
    check.step(Event::Continue, &view, TWO);
    check.step(Event::Read(marked("c", ONE, generation(5))), &view, TWO);
    assert_eq!(check.step(Event::Committed, &view, TWO), Effect::List);
    assert!(!check.can_skip_listing(&view));
    assert!(check.can_skip_listing(&PrefixView {
        newest_upload: 10,
        ..view
    }));
}
