//! Counts what a piece of code allocates, and what it keeps.

#![allow(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// Per thread, because the test harness allocates on other threads.
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
    /// What this thread has allocated, without what it has freed.
    static LIVE_BYTES: Cell<isize> = const { Cell::new(0) };
}

/// The system allocator with a counter. A test that uses [`allocations`] must make it the global
/// allocator.
#[derive(Debug)]
pub struct Counting;

// SAFETY: every call is passed on to the system's allocator as it came; the counts beside it are
// thread-local `Cell`s with constant initialisers and no destructors, which do not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        LIVE_BYTES.set(LIVE_BYTES.get() + layout.size() as isize);
        // SAFETY: the caller keeps `alloc`'s contract, which is the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        LIVE_BYTES.set(LIVE_BYTES.get() - layout.size() as isize);
        // SAFETY: `at` came from `alloc` above, so from the system's allocator, with `layout`.
        unsafe { System.dealloc(at, layout) }
    }
}

/// How often `run` allocates on this thread.
///
/// # Panics
/// If [`Counting`] is not the global allocator, so that nothing is counted.
pub fn allocations(run: impl FnOnce()) -> usize {
    let before = ALLOCATIONS.get();
    drop(std::hint::black_box(Box::new(0)));
    let begun = ALLOCATIONS.get();
    assert_ne!(begun, before, "Counting is not the global allocator");
    run();
    ALLOCATIONS.get() - begun
}

/// Bytes that this thread has allocated and not freed: less than nothing if it has freed more of
/// what others have allocated. The difference of two is what was kept between them.
///
/// [`Counting`] must be the global allocator; otherwise this is always 0.
#[must_use]
pub fn live_bytes() -> isize {
    LIVE_BYTES.get()
}
