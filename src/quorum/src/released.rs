//! Names and wrappers that only remain because a release has exported them (ADR 72).

use strandline_metadata::controller::Command;

use crate::{Change, Quorum, SubmitError};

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
