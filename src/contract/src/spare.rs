//! Output buffers that this thread has just used, for the next connection that it serves.
//!
//! They are still in the processor's cache. The allocator goes through all its free blocks before it
//! reuses one.

use std::cell::RefCell;

/// Bytes of a buffer.
pub(crate) const BUFFER_BYTES: usize = 32 * 1024;

/// How many buffers a thread keeps: those of one full outbox.
const KEPT_MAX: usize = 16;

thread_local! {
    static KEPT: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// An empty buffer of [`BUFFER_BYTES`].
pub(crate) fn take() -> Vec<u8> {
    KEPT.with_borrow_mut(Vec::pop).unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
}

/// Keeps or frees a buffer.
pub(crate) fn keep(mut buffer: Vec<u8>) {
    if buffer.capacity() == BUFFER_BYTES {
        // The next user is another client.
        buffer.clear();
        KEPT.with_borrow_mut(|kept| kept.extend((kept.len() < KEPT_MAX).then_some(buffer)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_buffers_are_reused_and_come_back_empty() {
        let mut buffers: Vec<_> = (0..KEPT_MAX + 3).map(|_| take()).collect();
        buffers.iter_mut().for_each(|buffer| buffer.extend_from_slice(b"secret"));
        let last_kept = buffers[KEPT_MAX - 1].as_ptr();
        keep(vec![0; BUFFER_BYTES + 1]);
        buffers.into_iter().for_each(keep);
        assert_eq!(KEPT.with_borrow(Vec::len), KEPT_MAX);
        let buffer = take();
        assert_eq!((buffer.as_ptr(), buffer.len()), (last_kept, 0));
    }
}
