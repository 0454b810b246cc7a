//! The environment variables that configure Cloud Storage and Azure Blob Storage.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::StoreError;
use crate::address::{Check, without_login};

/// A copy of the variables. An empty variable counts as not set.
pub(super) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub(super) fn of_process() -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok()?;
            let value = value.into_string().ok()?;
            // The login of a proxy is sent.
            let value = if name.contains("PROXY") {
                value
            } else {
                without_login(&value)
            };
            Some((name, value))
        });
        Self(variables.filter(|(_, value)| !value.is_empty()).collect())
    }

    #[cfg(test)]
    pub(super) fn of(variables: &[(&str, &str)]) -> Self {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Self(variables.iter().map(owned).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The variables with this prefix that `object_store` knows as configuration keys.
    pub(super) fn options<Key: FromStr>(&self, prefix: &str) -> Vec<(Key, &str)> {
        let variables = self.0.iter().filter(|(name, _)| name.starts_with(prefix));
        variables
            .filter_map(|(name, value)| {
                Some((name.to_ascii_lowercase().parse().ok()?, value.as_str()))
            })
            .collect()
    }

    /// Checks a variable, if it is set.
    pub(super) fn check(&self, name: &'static str, check: Check) -> Result<(), StoreError> {
        check_value(name, self.get(name), check)
    }
}

/// Checks the value of a property or variable, if there is a value.
pub(super) fn check_value(
    property: &'static str,
    value: Option<&str>,
    check: Check,
) -> Result<(), StoreError> {
    let checked = value.map_or(Ok(()), check);
    checked.map_err(|error| StoreError::Property {
        property,
        reason: error.to_string(),
    })
}

/// The spellings of "true" that `object_store` accepts.
pub(super) fn is_true(value: Option<String>) -> bool {
    let value = value.unwrap_or_default().to_ascii_lowercase();
    matches!(value.as_str(), "1" | "true" | "on" | "yes" | "y")
}
