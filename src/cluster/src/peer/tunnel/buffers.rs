//! Bounds the memory of a node's tunnels: the more they buffer, the less each stream may add.
//!
//! The directions are counted separately, so that blocked publishers do not slow down the consumers
//! that would end an alarm.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Allows one client 256 MB/s at a round trip of 1 ms.
pub(super) const WINDOW_MAX: usize = WINDOWS[0];

/// The window of each stream, by the number of [`STEP_BYTES`] that are buffered.
const WINDOWS: [usize; 4] = [256 << 10, 64 << 10, 16 << 10, 4 << 10];

const STEP_BYTES: usize = 16 << 20;

/// The bytes in all tunnels of a node.
#[derive(Debug, Default)]
pub(in crate::peer) struct Buffers {
    pub(super) unread: AtomicUsize,
    pub(super) unsent: AtomicUsize,
}

impl Buffers {
    pub(in crate::peer) fn bytes(&self) -> usize {
        self.unread.load(Ordering::Relaxed) + self.unsent.load(Ordering::Relaxed)
    }

    /// How many unread bytes a stream may have.
    pub(super) fn receive_window(&self) -> u32 {
        window(&self.unread) as u32
    }

    /// How many unsent bytes a stream may have.
    pub(super) fn send_window(&self) -> usize {
        window(&self.unsent)
    }
}

fn window(buffered: &AtomicUsize) -> usize {
    WINDOWS[(buffered.load(Ordering::Relaxed) / STEP_BYTES).min(WINDOWS.len() - 1)]
}
