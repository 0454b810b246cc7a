//! Names and wrappers that only remain because a release has exported them (ADR 72).

use strandline_metadata::controller::Command;

use crate::{Change, Quorum, SubmitError};

pub use crate::guard::{
    AuthenticatedPeer as LinkPeer, ConnectionGuard as LinkGuard, PeerAccess as LinkAccess,
    SecuredConnection as SecuredLink,
};
pub use crate::quorum::MAX_HEARTBEAT_INTERVAL as SIGN_OF_LIFE;
pub use crate::rpc::VoterChangeError as VoterRefusal;

impl Quorum {
    #[deprecated = "use `active_controller_term`"]
    pub fn office(&self) -> Option<u64> {
        self.active_controller_term()
    }

    #[deprecated = "use `submit_as_controller`"]
    pub async fn decide_in_office(
        &self,
        term: u64,
        command: Command,
    ) -> Result<Change, SubmitError> {
        self.submit_as_controller(term, command).await
    }
}
