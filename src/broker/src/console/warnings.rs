//! The reasons why a response is partial. One broker that is down must not empty a page.

use std::collections::BTreeSet;
use std::fmt::Display;

use serde::Serialize;

use super::ConsoleError;

const MAX_WARNINGS: usize = 5;

#[derive(Default, Serialize)]
pub(super) struct Warnings(BTreeSet<String>);

impl Warnings {
    pub fn add(&mut self, reason: impl Display) {
        if self.0.len() < MAX_WARNINGS {
            self.0.insert(reason.to_string());
        }
    }

    /// Keeps the error, and returns the value.
    pub fn note<T>(&mut self, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|error| self.add(error)).ok()
    }

    /// For a change, which must not rest on partial knowledge.
    pub fn into_result(mut self) -> Result<(), ConsoleError> {
        self.0
            .pop_first()
            .map_or(Ok(()), |reason| Err(ConsoleError::Unavailable(reason)))
    }
}
