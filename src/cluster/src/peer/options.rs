//! Options for the connections between nodes.

use std::{fmt, ops::RangeInclusive, time::Duration};

use bytes::Bytes;

use super::{handshake::Random, identity::Directory, tls::PeerTls};

/// The versions that this node supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versions {
    /// Versions of the protocol between peers.
    pub protocol: RangeInclusive<u16>,
    /// Formats of the log, which are also those of entries and snapshots on the wire.
    pub log_format: RangeInclusive<u16>,
}

impl Default for Versions {
    fn default() -> Self {
        // The format number is small, so the cast is exact.
        Self { protocol: 3..=3, log_format: 6..=isthmus_storage::FORMAT_VERSION as u16 }
    }
}

impl Local {
    /// The versions that this node offers to a peer: of the log's formats, those from the one in use on.
    pub(super) fn versions(&self) -> Versions {
        let Versions { protocol, log_format } = &self.options.versions;
        Versions { protocol: protocol.clone(), log_format: self.directory.offered(log_format) }
    }
}

/// The highest number that is in both ranges.
pub(super) fn highest_common(a: &RangeInclusive<u16>, b: &RangeInclusive<u16>) -> Option<u16> {
    let highest = *a.end().min(b.end());
    (highest >= *a.start() && highest >= *b.start()).then_some(highest)
}

/// Limits and timeouts.
#[derive(Debug, Clone)]
pub struct PeerOptions {
    /// The versions that this node supports.
    pub versions: Versions,
    /// Timeout of a handshake, including that of TLS; 10 s by default.
    pub handshake: Duration,
    /// Timeout for connecting, including the handshake; 10 s by default.
    pub dial: Duration,
    /// How many connections may be in their handshake at the same time; 64 by default. A further
    /// one waits, and closes the oldest if that is stalled.
    pub handshakes_max: usize,
    /// A connection counts as dead if appends get no answer and nothing can be written for this
    /// long; 3 s by default. Large appends get additional time, enough to write them at 16 MB/s. A
    /// disk that takes longer to sync looks like a dead connection.
    pub stall: Duration,
    /// How many bytes of appends may be unanswered on a connection; 16 MiB by default. A single
    /// larger append is allowed.
    pub window_bytes: usize,
    /// How many appends may be unanswered on a connection; 256 by default.
    pub window_requests: usize,
    /// Timeout for the answer to a control request; 30 s by default.
    pub control: Duration,
    /// After this time without use the accepting side closes a connection; 5 minutes by default.
    /// The dialling side stops using it after half of that.
    pub idle: Duration,
}

impl Default for PeerOptions {
    fn default() -> Self {
        Self {
            versions: Versions::default(),
            handshake: Duration::from_secs(10),
            dial: Duration::from_secs(10),
            handshakes_max: 64,
            stall: Duration::from_secs(3),
            window_bytes: 16 << 20,
            window_requests: 256,
            control: Duration::from_secs(30),
            idle: Duration::from_secs(300),
        }
    }
}

/// A secret that all nodes of a cluster share. Use at least 16 random bytes: if a node dials a
/// wrong address, whoever answers there gets data from which a short token could be guessed.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(pub Bytes);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// What protects the connections between nodes.
#[derive(Debug, Clone, Default)]
pub struct Security {
    /// Mutual TLS; without it connections are plain.
    pub tls: Option<PeerTls>,
    /// If given, both ends of every connection must prove that they know it.
    pub token: Option<Token>,
    /// Also valid, while `token` is being rotated.
    pub secondary_token: Option<Token>,
}

/// The configuration that both directions share.
#[derive(Clone)]
pub struct Local {
    /// The identity of this node and the known members.
    pub directory: Directory,
    /// TLS and the join token.
    pub security: Security,
    /// Limits and timeouts.
    pub options: PeerOptions,
    /// Source of random nonces; in production the operating system.
    pub random: Random,
}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local")
            .field("directory", &self.directory)
            .field("security", &self.security)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::highest_common;

    #[test]
    fn chooses_the_highest_common_version() {
        assert_eq!(highest_common(&(1..=3), &(2..=5)), Some(3));
        assert_eq!(highest_common(&(2..=5), &(1..=3)), Some(3));
        assert_eq!(highest_common(&(1..=1), &(1..=1)), Some(1));
        assert_eq!(highest_common(&(1..=2), &(3..=4)), None);
        // A reversed range, as a broken peer may send.
        #[expect(clippy::reversed_empty_ranges, reason = "it is what is tested")]
        let reversed = 4..=1;
        assert_eq!(highest_common(&reversed, &(1..=9)), None);
    }
}
