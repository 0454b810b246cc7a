//! Decides whether a bucket prefix belongs to this quorum (ADR 20). Pure: [`OwnershipCheck`] turns
//! events into effects, and the broker or the simulation executes them.
//!
//! Three things in the bucket tie it to one history. The quorum commits each of them first:
//!
//! | in the bucket | written | exposes |
//! |---|---|---|
//! | the marker's store id | once | a new quorum |
//! | the generation | at each start, before deletions, after a change of retention | a rollback |
//! | upload numbers in keys | with each segment | a rollback within one generation |
//!
//! No conditional PUT is trusted.
//!
//! | step | a crash after it leaves | who repairs |
//! |---|---|---|
//! | store id claimed | a pending claim | the next broker with that URL writes the marker |
//! | marker written | the same | the next check confirms the claim |
//! | generation committed | a bucket one generation behind | the next check writes the generation |
//! | generation written | nothing | – |

pub(crate) mod claim;
mod conflict;
pub(crate) mod restore_history;
#[cfg(test)]
mod tests;

use strandline_types::{
    Generation, Mutant, NewGeneration, PrefixChange, PrefixHistory, PrefixView, is_mutant,
};
use uuid::Uuid;

use crate::marker::{Listing, Marks, StoreMarker, Unmarked};
pub use conflict::{ADOPT_SETTING, Conflict, PrefixRejection};

pub use crate::released::PrefixRefusal;

/// Pauses after which a broker that has claimed another URL counts as gone.
const MAX_PAUSES: u32 = 100;

/// The reason for a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The broker does not use the prefix yet. Lists the bucket and writes a new generation.
    Acquire,
    /// The broker uses the prefix. Writes a new generation, which exposes older snapshots.
    Renew,
    /// The broker uses the prefix. Writes only what the bucket has lost.
    Verify,
}

/// The next action of the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The next event is [`Event::Read`].
    Read,
    /// The next event is [`Event::Listed`], or [`Event::Continue`] as soon as
    /// [`OwnershipCheck::can_skip_listing`] is true.
    List,
    /// The next event is [`Event::Committed`].
    Submit(PrefixChange),
    /// The next event is [`Event::Written`].
    WriteMarker(StoreMarker),
    /// The next event is [`Event::Written`] or [`Event::WriteFailed`].
    WriteGeneration(Generation),
    /// Another broker is about to write the marker. The next event is [`Event::Continue`].
    Pause,
    /// The check has ended: the prefix is this quorum's.
    Owned,
    /// The check has ended: the broker must not write to the prefix or delete from it.
    Refuse(PrefixRejection),
}

/// The outcome of an effect. After any other error the caller drops the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Also the first event.
    Continue,
    Read(Marks),
    Listed(Listing),
    /// The view that comes with this event shows the request.
    Committed,
    Written,
    /// The generation may not be written, and the caller has paused. Cloud Storage accepts one write
    /// of an object each second; a new check would need two writes in a row, and fail again.
    WriteFailed,
}

/// The store as this broker's properties describe it.
#[derive(Clone, Copy, Debug)]
pub struct StoreSettings<'a> {
    pub url: &'a str,
    /// The value of [`ADOPT_SETTING`]: tokens, separated by commas.
    pub adopt: &'a str,
}

/// One check of one prefix by one broker.
#[derive(Clone, Debug)]
pub struct OwnershipCheck<'a> {
    purpose: Purpose,
    settings: StoreSettings<'a>,
    /// `None`: the marks must be read.
    marks: Option<Marks>,
    /// The view's confirmed store id and generation before `marks` were read.
    read_at: (Option<Uuid>, Generation),
    listing: Option<Listing>,
    /// Whether the quorum has responded since the bucket was read. A lagging view proves nothing.
    is_view_current: bool,
    /// The generation's number and the upload number at the quorum's first response.
    began_at: Option<(u64, u64)>,
    /// The generation that is being written.
    writing: Option<Generation>,
    /// The conflict that the operator's token has overruled.
    adopted: Option<Conflict>,
    pauses: u32,
}

impl<'a> OwnershipCheck<'a> {
    pub fn new(purpose: Purpose, settings: StoreSettings<'a>) -> Self {
        Self {
            purpose,
            settings,
            marks: None,
            read_at: (None, Generation::default()),
            listing: None,
            is_view_current: false,
            began_at: None,
            writing: None,
            adopted: None,
            pauses: 0,
        }
    }

    /// The conflict that this check has overruled with the operator's token.
    pub fn adopted(&self) -> Option<&Conflict> {
        self.adopted.as_ref()
    }

    /// Whether the listing of [`Effect::List`] has become unnecessary. Only a broker that has
    /// passed its own check commits an upload or a generation, so either one confirms this history.
    pub fn can_skip_listing(&self, view: &PrefixView<'_>) -> bool {
        let marks = self.marks.as_ref();
        marks.is_some_and(|marks| !self.needs_listing(marks, view))
    }

    /// Takes the outcome of the last effect. `random` is a fresh random id.
    pub fn step(&mut self, event: Event, view: &PrefixView<'_>, random: Uuid) -> Effect {
        match event {
            Event::Continue => {}
            Event::Read(marks) => (self.marks, self.is_view_current) = (Some(marks), false),
            // A listing may take minutes, so the marks are read again.
            Event::Listed(listing) => (self.listing, self.marks) = (Some(listing), None),
            Event::Committed => {
                self.is_view_current = true;
                let now = (current(view).number, view.newest_upload);
                self.began_at.get_or_insert(now);
            }
            // An adoption below level 3 has not removed the generation yet.
            Event::WriteFailed if self.writing.is_none() => {
                return Effect::WriteGeneration(Generation::default());
            }
            Event::WriteFailed => (self.writing, self.marks) = (None, None),
            Event::Written => {
                let written = self.writing.take();
                // Brokers that start together overwrite each other, so those read again.
                if self.purpose == Purpose::Renew && written.is_some_and(|g| self.is_new(g)) {
                    return Effect::Owned;
                }
                self.marks = None;
            }
        }
        let Some(mut marks) = self.marks.clone() else {
            return self.read(view);
        };
        if !self.is_view_current {
            let confirm = placed_id(view).map(|store_id| PrefixChange::Confirm { store_id });
            return Effect::Submit(confirm.unwrap_or(PrefixChange::Refresh));
        }
        if conflict::is_committed(marks.generation, view) || self.adopted.is_some() {
            // The prefix is this quorum's, so the delayed write of a claim that was given up is overwritten.
            let is_delayed = |marker: &mut StoreMarker| {
                marker.cluster_id == view.cluster_id
                    && placed_id(view).is_some_and(|own| own != marker.store_id)
            };
            marks.marker.take_if(is_delayed);
        }
        if self.needs_listing(&marks, view) {
            return Effect::List;
        }
        if let Some(conflict) = self.conflict(&marks, view) {
            // Another broker of this quorum may have changed the marks since they were read.
            if self.read_at != (placed_id(view), current(view)) {
                return self.read(view);
            }
            return self.adopt_or_refuse(conflict, &marks, view, random);
        }
        match &marks.marker {
            Some(marker) => self.with_marker(marker, marks.generation, view, random),
            None => self.without_marker(&marks, view, random),
        }
    }

    fn read(&mut self, view: &PrefixView<'_>) -> Effect {
        self.read_at = (placed_id(view), current(view));
        Effect::Read
    }

    /// Whether the generation was committed after this check began.
    fn is_new(&self, generation: Generation) -> bool {
        let began_at = self.began_at;
        began_at.is_some_and(|(number, _)| generation.number > number)
    }

    fn needs_listing(&self, marks: &Marks, view: &PrefixView<'_>) -> bool {
        if self.listing.is_some() {
            return false;
        }
        if let Some(conflict) = conflict::of_marks(marks, view) {
            // An adoption must count the uploads of the other history.
            return self.may_adopt(&conflict, marks, view);
        }
        let is_first = view.has_generations && view.history.is_none();
        let is_confirmed = self.began_at != Some((current(view).number, view.newest_upload));
        marks.marker.is_none()
            || view.store_id.is_none()
            || is_first
            || self.purpose == Purpose::Acquire && view.has_generations && !is_confirmed
    }

    fn conflict(&self, marks: &Marks, view: &PrefixView<'_>) -> Option<Conflict> {
        if let Some(conflict) = conflict::of_marks(marks, view) {
            return Some(conflict);
        }
        let listing = self.listing?;
        if view.history.is_some()
            && listing.newest_upload > view.newest_upload
            && !is_mutant(Mutant::IgnoreNewerUploads)
        {
            return Some(Conflict::NewerUploads {
                found: listing.newest_upload,
                known: view.newest_upload,
            });
        }
        if marks.marker.is_some() {
            return conflict::of_unclaimed(marks, listing, view);
        }
        // The marker is lost, or the URL is wrong.
        if self.may_mark(marks, view) {
            return None;
        }
        let is_elsewhere = view.pending_url.is_none() || self.pauses >= MAX_PAUSES;
        if listing.contents == Unmarked::Foreign {
            return Some(Conflict::UnknownSegments);
        }
        let known = view.store_id.filter(|_| is_elsewhere);
        known.map(|known| Conflict::NoMarker { known })
    }

    /// Whether a prefix without a marker is this quorum's.
    fn may_mark(&self, marks: &Marks, view: &PrefixView<'_>) -> bool {
        let contents = self.listing.map(|listing| listing.contents);
        self.adopted.is_some()
            || contents == Some(Unmarked::Known)
            || contents == Some(Unmarked::Empty) && view.pending_url == Some(self.settings.url)
            || conflict::is_committed(marks.generation, view)
    }

    fn token(&self, conflict: &Conflict, marks: &Marks, view: &PrefixView<'_>) -> Option<String> {
        conflict.adoption_token(marks, self.listing, view)
    }

    /// One check adopts once: a second conflict means that the other quorum is running.
    fn may_adopt(&self, conflict: &Conflict, marks: &Marks, view: &PrefixView<'_>) -> bool {
        let mut given = self.settings.adopt.split(',').map(str::trim);
        let token = self.token(conflict, marks, view);
        self.adopted.is_none() && token.is_some_and(|token| given.any(|given| given == token))
    }

    fn adopt_or_refuse(
        &mut self,
        conflict: Conflict,
        marks: &Marks,
        view: &PrefixView<'_>,
        random: Uuid,
    ) -> Effect {
        if !self.may_adopt(&conflict, marks, view) {
            let token = self.token(&conflict, marks, view);
            return Effect::Refuse(PrefixRejection { conflict, token });
        }
        let marked = marks.marker.as_ref().map(|marker| marker.store_id);
        let store_id = marked.or(view.store_id).unwrap_or(random);
        if view.has_generations {
            self.adopted = Some(conflict);
            return self.advance(store_id, marks.generation, view, random);
        }
        // Below level 3 the quorum cannot record a generation, so the bucket must forget its own.
        if view.store_id.is_none() {
            return Effect::Submit(PrefixChange::Confirm { store_id });
        }
        self.adopted = Some(conflict);
        Effect::WriteGeneration(Generation::default())
    }

    fn without_marker(&mut self, marks: &Marks, view: &PrefixView<'_>, random: Uuid) -> Effect {
        let Some(store_id) = view.store_id else {
            return Effect::Submit(PrefixChange::Claim {
                store_id: random,
                url: self.settings.url.to_owned(),
            });
        };
        if self.may_mark(marks, view) {
            return Effect::WriteMarker(StoreMarker::new(view.cluster_id.to_owned(), store_id));
        }
        self.pauses = self.pauses.saturating_add(1);
        self.marks = None;
        Effect::Pause
    }

    fn with_marker(
        &mut self,
        marker: &StoreMarker,
        found: Generation,
        view: &PrefixView<'_>,
        random: Uuid,
    ) -> Effect {
        let store_id = marker.store_id;
        if placed_id(view).is_none() {
            return Effect::Submit(PrefixChange::Confirm { store_id });
        }
        if !view.has_generations {
            return Effect::Owned;
        }
        // The quorum stays at most one generation ahead of what it has seen in the bucket.
        // Otherwise it would take the generation of another history for an old one of its own.
        let current = current(view);
        if found.number < current.number {
            self.writing = Some(current);
            return Effect::WriteGeneration(current);
        }
        let is_undisputed = view.history.is_some_and(|history| !history.is_disputed);
        if is_undisputed && (self.purpose == Purpose::Verify || self.is_new(current)) {
            return Effect::Owned;
        }
        self.advance(store_id, found, view, random)
    }

    fn advance(
        &self,
        store_id: Uuid,
        found: Generation,
        view: &PrefixView<'_>,
        random: Uuid,
    ) -> Effect {
        let replaces = current(view).number;
        // In an adoption the quorum's own generation may be higher, and about to be written.
        let previous = if found.number < replaces {
            current(view)
        } else {
            found
        };
        let history = PrefixHistory {
            current: Generation {
                number: previous.number.saturating_add(1),
                id: random,
            },
            previous,
            is_disputed: false,
        };
        Effect::Submit(PrefixChange::Advance(NewGeneration {
            replaces,
            history,
            store_id,
            newest_upload: self.listing.map_or(0, |listing| listing.newest_upload),
        }))
    }
}

fn current(view: &PrefixView<'_>) -> Generation {
    view.history.map_or_default(|h| h.current)
}

/// The store id, once a broker has seen its marker.
fn placed_id(view: &PrefixView<'_>) -> Option<Uuid> {
    view.store_id.filter(|_| view.pending_url.is_none())
}
