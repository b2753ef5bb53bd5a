//! Tells systemd that a service with `Type=notify` has started.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;

use rustix::net::{AddressFamily, SendFlags, SocketAddrUnix, SocketType, sendto, socket};

/// Sends `READY=1` if systemd has asked for it. A failure is only logged.
pub(crate) fn notify_ready() {
    if let Some(address) = std::env::var_os("NOTIFY_SOCKET").filter(|address| !address.is_empty())
        && let Err(error) = send(&address, b"READY=1")
    {
        tracing::warn!(%error, "cannot notify systemd at NOTIFY_SOCKET");
    }
}

fn send(address: &OsStr, message: &[u8]) -> io::Result<()> {
    let address = match address.as_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddrUnix::new_abstract_name(name)?,
        _ => SocketAddrUnix::new(address)?,
    };
    let socket = socket(AddressFamily::UNIX, SocketType::DGRAM, None)?;
    sendto(socket, message, SendFlags::DONTWAIT, &address)?;
    Ok(())
}
