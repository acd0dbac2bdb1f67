//! Notifications to the service manager over the socket in `NOTIFY_SOCKET` (sd_notify(3)), if there
//! is one.

use std::env;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The service manager, if there is one that expects notifications.
#[derive(Debug, Default)]
pub(crate) struct ServiceManager {
    socket: Option<UnixDatagram>,
}

impl ServiceManager {
    /// The service manager that the environment names.
    pub(crate) fn from_environment() -> Self {
        let Some(path) = env::var_os("NOTIFY_SOCKET") else { return Self { socket: None } };
        let socket = connect(path.as_bytes());
        if let Err(error) = &socket {
            tracing::warn!(%error, path = %path.display(), "cannot use NOTIFY_SOCKET; the service manager is not notified");
        }
        Self { socket: socket.ok() }
    }

    /// Clients are served.
    pub(crate) fn ready(&self) {
        self.tell("READY=1\nSTATUS=serving clients");
    }

    /// The node waits for others, which the service manager may have to start next.
    pub(crate) fn waiting_for_cluster(&self) {
        self.tell("READY=1\nSTATUS=waiting for the other nodes of the cluster");
    }

    /// The node waits for its key service, for longer than a start may take.
    pub(crate) fn waiting_for_key_service(&self) {
        self.tell("READY=1\nSTATUS=waiting for the key service");
    }

    /// Certificates are being reloaded; [`ServiceManager::ready`] says that this is done.
    pub(crate) fn reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let micros = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
        self.tell(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
    }

    /// The process is stopping.
    pub(crate) fn stopping(&self) {
        self.tell("STOPPING=1\nSTATUS=closing connections");
    }

    /// The process is alive.
    pub(crate) fn alive(&self) {
        self.tell("WATCHDOG=1");
    }

    fn tell(&self, state: &str) {
        let sent = self.socket.as_ref().map(|socket| socket.send(state.as_bytes()));
        if let Some(Err(error)) = sent {
            tracing::debug!(%error, state, "cannot notify the service manager");
        }
    }
}

/// The timeout of the service manager's watchdog; `None` if there is none for this process.
pub(crate) fn watchdog() -> Option<Duration> {
    let number = |name| env::var(name).ok()?.parse::<u64>().ok();
    // The variable may have been meant for the process that started this one.
    let is_ours = env::var_os("WATCHDOG_PID").is_none()
        || number("WATCHDOG_PID") == Some(u64::from(std::process::id()));
    number("WATCHDOG_USEC").filter(|micros| is_ours && *micros > 0).map(Duration::from_micros)
}

/// Connects to a socket in the file system or, after an `@`, in the abstract name space.
fn connect(path: &[u8]) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    // A service manager that does not read must not block the server.
    socket.set_nonblocking(true)?;
    let address = match path.split_first() {
        Some((b'@', name)) => isthmus_platform::abstract_socket_address(name)?,
        _ => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(path))?,
    };
    socket.connect_addr(&address)?;
    Ok(socket)
}
