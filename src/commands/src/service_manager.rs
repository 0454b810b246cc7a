//! Notifies systemd of the process's state (`Type=notify`, sd_notify(3)).

use std::os::unix::net::{SocketAddr, UnixDatagram};

/// `READY=1` or `STOPPING=1`. Without a service manager nothing happens; a failed notification is logged.
pub fn tell(state: &str) {
    let Ok(address) = std::env::var("NOTIFY_SOCKET") else {
        return;
    };
    let sent = match address.strip_prefix('@') {
        Some(name) => strandline_platform::abstract_socket(name),
        None => SocketAddr::from_pathname(&address),
    }
    .and_then(|to| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &to));
    if let Err(error) = sent {
        tracing::warn!(%error, state, "the service manager could not be notified");
    }
}
