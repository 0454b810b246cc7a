//! Reports a leader that does not respond to a fetch. The controller decides whether to fence it.

use std::sync::Arc;
use std::time::Duration;

use strandline_quorum::Quorum;
use strandline_types::BrokerId;

/// A leader is suspected if its response is late by more than this. The value is less than half of
/// the shortest silence after which a broker is fenced.
pub(super) const MAX_RESPONSE_DELAY: Duration = Duration::from_millis(400);

/// One fetcher's suspicion of its leader. Ends with the fetcher.
pub(super) struct Suspicion {
    quorum: Arc<Quorum>,
    leader: BrokerId,
    is_raised: bool,
}

impl Suspicion {
    pub fn new(quorum: Arc<Quorum>, leader: BrokerId) -> Self {
        Self {
            quorum,
            leader,
            is_raised: false,
        }
    }

    pub fn raise(&mut self) {
        if !self.is_raised {
            self.is_raised = true;
            tracing::warn!(leader = %self.leader, "a leader does not respond to a fetch; reporting it to the controller");
            self.quorum.suspect(self.leader, true);
        }
    }

    pub fn clear(&mut self) {
        if self.is_raised {
            self.is_raised = false;
            self.quorum.suspect(self.leader, false);
        }
    }
}

impl Drop for Suspicion {
    fn drop(&mut self) {
        self.clear();
    }
}
