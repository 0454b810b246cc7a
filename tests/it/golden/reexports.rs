//! Released paths of items that another crate defines. `cargo-semver-checks` does not see them, so
//! the compiler checks them here.

#![expect(unused_imports)]

use strandline_broker::settings::{
    Endpoint, Properties, PropertySource, Roles, Settings, SettingsError, authorities, host_name,
    is_unspecified, key_of_variable, memory_defaults, open_stores,
};
use strandline_broker::{SecurityWarning, check_security, log_levels, security_warnings};
use strandline_security::Secret;
use strandline_wire::messages::{RequestKind, ResponseKind};
use strandline_wire::{ApiKey, StrBytes};
