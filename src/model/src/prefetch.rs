//! Asks the processor to load memory that is about to be used.
//!
//! With many busy connections, the state of each has left the caches when its next turn comes. Loaded
//! line by line as the code gets there, each line costs a wait of some 0.2 µs. Prefetched, the waits
//! overlap.

/// Bytes that a processor loads at a time.
const LINE_BYTES: usize = 64;

/// Begins to load `value` into the caches, but nothing that it points to. It has no other effect.
#[inline]
pub fn prefetch<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    let before = start.addr() % LINE_BYTES;
    for offset in (0..before + size_of_val(value)).step_by(LINE_BYTES) {
        prefetch_line(start.wrapping_sub(before).wrapping_add(offset));
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch_line(at: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 processor has SSE, and a prefetch is harmless at any address.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(at.cast()) }
}

#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn prefetch_line(_: *const u8) {}
