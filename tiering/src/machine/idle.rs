//! Tells whether a partition has no work ahead, so that the periodic passes can skip it.

use strandline_types::TimestampMs;

use super::{Effect, Event, Observation, PartitionMachine, Role, Step};

impl Observation {
    /// Whether no step has an action before `until_ms`, as long as the observation stays the same.
    /// The caller checks [`Step::Roll`], because an observation lacks the age of the active segment.
    ///
    /// Work that is due stays due as time passes. So the steps themselves decide, at the later time.
    #[doc(hidden)]
    pub fn is_idle_until(&self, until_ms: TimestampMs) -> bool {
        // An upload also waits for the log cleaner and for disk space, which change unobserved.
        let awaits_upload = self.replica.role != Role::Follower
            && self.first_uncopied_offset() < self.replica.active_base_offset;
        let is_paused = !self.owns_prefix || self.image.recovery().pauses_retention();
        if awaits_upload || self.is_being_rewritten || is_paused {
            return false;
        }
        let steps = Step::ALL.into_iter().filter(|step| *step != Step::Roll);
        // The effects are discarded, so the seed names no upload.
        let effects =
            PartitionMachine::new([0; 32]).handle(Event::Due(steps.collect()), self, until_ms);
        effects
            .iter()
            .all(|effect| matches!(effect, Effect::Ended(_, Ok(()))))
    }
}
