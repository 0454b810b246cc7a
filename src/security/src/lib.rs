//! The identity of a client, and the client's rights: TLS, SASL, principals, the authorizer. The broker keeps the state of each
//! connection; credentials and access control entries are in the metadata quorum.

pub mod authority;
pub mod authorizer;
mod client_security;
pub mod delegation;
mod files;
pub mod http;
pub mod jaas;
mod links;
mod msk_iam;
mod principal;
mod protocol;
pub mod references;
pub mod sasl;
pub mod sealed;
mod stream;
pub mod tls;
pub mod token;

#[doc(hidden)]
pub use client_security::NoToken;
pub use client_security::{ClientSecurity, ClientSecurityError};
pub use links::LinkSecurity;
pub use principal::{ANONYMOUS, Principal};
pub use protocol::SecurityProtocol;
pub use strandline_types::Secret;
pub use stream::{ReadHalf, Stream, WriteHalf};
