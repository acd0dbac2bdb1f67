//! The end mark: the number and durable size of the newest segment. Without it, a deleted or
//! truncated newest segment would look like a crash.
//!
//! It is written only after what it states is durable, and segments never shrink. So a mark that is
//! outdated or lost detects less, but never reports an intact log.

use super::{record::checksum, segment::segment_name};
use crate::error::{Error, Result};

/// A lower bound of the log's end. The default accepts any log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct EndMark {
    pub(super) incarnation: u64,
    pub(super) bytes: u64,
}

impl EndMark {
    /// Both fields and their checksum, little-endian.
    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = [self.incarnation, self.bytes].map(u64::to_le_bytes).concat();
        out.extend(checksum(0, &out).to_le_bytes());
        out
    }

    pub(super) fn decode(stored: &[u8]) -> Option<Self> {
        let ([incarnation, bytes], _) = stored.as_chunks::<8>() else { return None };
        let [incarnation, bytes] = [*incarnation, *bytes].map(u64::from_le_bytes);
        Some(Self { incarnation, bytes }).filter(|mark| mark.encode() == stored)
    }

    /// Checks the number and size of the last segment that exists.
    pub(super) fn check(self, incarnation: u64, bytes: u64) -> Result<()> {
        let name = segment_name(self.incarnation);
        if incarnation < self.incarnation {
            return Err(Error::corrupt(&name, 0, "the newest log segment is missing"));
        }
        if incarnation == self.incarnation && bytes < self.bytes {
            let reason = format!("the segment is truncated: it had at least {} bytes", self.bytes);
            return Err(Error::corrupt(&name, bytes, reason));
        }
        Ok(())
    }
}
