//! The local credential: a node's secret for commands on its own machine.

use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The content of the file that a node writes into its data directory at each start.
#[derive(Clone, Serialize, Deserialize)]
pub struct LocalCredential {
    /// Valid until the node stops.
    pub secret: String,
    /// The loopback listener that accepts it.
    pub address: SocketAddr,
    /// The URL of `listeners.http`, unless that is off.
    pub url: Option<String>,
}

impl LocalCredential {
    /// Its name in the data directory.
    pub const FILE: &str = "admin.secret";

    /// The request header with the secret.
    pub const HEADER: &str = "x-isthmus-local";

    /// `None` if no node has written it, or this account cannot read it.
    pub fn read(data_dir: &Path) -> Option<LocalCredential> {
        let file = File::open(data_dir.join(Self::FILE)).ok()?;
        // Another account could have planted it in the working directory, to receive commands.
        let is_own = file.metadata().ok()?.uid() == rustix::process::geteuid().as_raw();
        let credential: LocalCredential = serde_json::from_reader(file.take(4096)).ok()?;
        ((is_own || data_dir.is_absolute()) && credential.address.ip().is_loopback())
            .then_some(credential)
    }

    /// Where requests with the secret go.
    pub(crate) fn base(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Whether a command for `url` means this node. Without a URL, its listener is off.
    pub fn is_for(&self, url: Option<&str>) -> bool {
        let url = url.map(|url| url.trim_end_matches('/').replace("//localhost:", "//127.0.0.1:"));
        let own = self.url.as_ref().map(|url| url.replace("//localhost:", "//127.0.0.1:"));
        url == own || url == Some(self.base())
    }
}
