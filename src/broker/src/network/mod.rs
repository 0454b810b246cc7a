//! Client listeners and their connections.
//!
//! [`SocketServer`] has the listeners, `acceptor` limits their connections, and `connection` reads
//! requests and writes responses. [`Reconfigurer`] applies dynamic changes and replaced certificates.

mod acceptor;
mod connection;
pub mod endpoints;
mod reconfiguration;
mod socket;
mod socket_server;

pub(crate) use reconfiguration::Reconfigurer;
pub(crate) use socket::BindError;
pub(crate) use socket_server::SocketServer;
