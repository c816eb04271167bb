//! Tells systemd how the host is, if its unit has `Type=notify` (`sd_notify(3)`).

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// What a supervisor can be told.
#[derive(Clone, Copy, Debug)]
pub(crate) enum State {
    /// The host is waiting for its cluster, so its start must not time out.
    Waiting,
    /// The host serves.
    Ready,
    /// Another program takes over, and says `Ready` again.
    Restarting,
    /// The host ends.
    Stopping,
}

/// Tells the supervisor, if there is one that wants to know.
pub(crate) fn tell(state: State) {
    let state = match state {
        State::Waiting => "EXTEND_TIMEOUT_USEC=60000000",
        State::Ready => "READY=1",
        State::Restarting => "RELOADING=1",
        State::Stopping => "STOPPING=1",
    };
    if let Err(error) = send(state) {
        tracing::warn!(%error, state, "cannot notify the service manager through NOTIFY_SOCKET");
    }
}

fn send(state: &str) -> io::Result<()> {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let address = match socket.as_bytes() {
        // A name without a file.
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}
