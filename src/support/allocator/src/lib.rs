//! mimalloc as the allocator of every program that is linked with this crate. Messages are allocated
//! on one thread and freed on another all day long, which it does at a fraction of the system
//! allocator's cost.
//!
//! The crate `mimalloc` asks for an alignment with every allocation. Where the page of a size has
//! no free block at hand, or the size is above a kilobyte, mimalloc then takes a block with room to
//! align in: of the next size, up to a quarter larger, by its slow path; and since the page of the
//! right size is never filled that way, so it goes on. All of its blocks lie at multiples of eight
//! bytes and those of 16 and more at multiples of 16, which is all that nearly everything needs. So
//! [`Allocator`] asks for an alignment only beyond that.

#![allow(unsafe_code, reason = "an allocator calls C and hands out raw memory")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};

use libmimalloc_sys as mi;

/// The alignment of every block, in bytes.
const ALIGNED_ANYHOW: usize = 8;

/// The alignment of every block that is not smaller than this, in bytes.
const ALIGNED_FROM: usize = 16;

/// Smaller allocations are too frequent to check for a request to give back memory.
const CHECKED_BYTES_MIN: usize = 8 * 1024;

/// Counts the calls of [`request_give_back`].
static REQUESTS: AtomicU32 = AtomicU32::new(0);

thread_local! {
    // Constant and without a destructor, so using it neither allocates nor panics.
    static HANDLED_REQUESTS: Cell<u32> = const { Cell::new(0) };
}

/// mimalloc.
#[derive(Clone, Copy, Debug)]
struct Allocator;

/// Here and not in the programs, which are not optimised as much as what every message passes.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Whether any block of `size` bytes is aligned to `align`.
const fn is_aligned_anyhow(size: usize, align: usize) -> bool {
    align <= ALIGNED_ANYHOW || (align == ALIGNED_FROM && size >= ALIGNED_FROM)
}

// SAFETY: mimalloc's functions give blocks of the size that is asked for, or null, to one caller
// each, and never unwind. That they are aligned as asked for without being told is said above, and
// tested.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (size, align) = (layout.size(), layout.align());
        before_allocating(size);
        // SAFETY: any size may be asked for, and an alignment that is a power of two, which that of
        // a layout is.
        unsafe {
            if is_aligned_anyhow(size, align) {
                mi::mi_malloc(size).cast()
            } else {
                mi::mi_malloc_aligned(size, align).cast()
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let (size, align) = (layout.size(), layout.align());
        before_allocating(size);
        // SAFETY: as in `alloc`.
        unsafe {
            if is_aligned_anyhow(size, align) {
                mi::mi_zalloc(size).cast()
            } else {
                mi::mi_zalloc_aligned(size, align).cast()
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller gives back what it got from here.
        unsafe { mi::mi_free(block.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let align = layout.align();
        before_allocating(size);
        // SAFETY: the caller gives back what it got from here; and as in `alloc`.
        unsafe {
            if is_aligned_anyhow(size, align) {
                mi::mi_realloc(block.cast(), size).cast()
            } else {
                mi::mi_realloc_aligned(block.cast(), size, align).cast()
            }
        }
    }
}

/// Gives memory that was just freed back to the system. The allocator does so by itself only when
/// it is next asked for something, which an idle program may not do for hours.
///
/// Pages that belong to another thread stay, even if all their blocks are free: see
/// [`request_give_back`].
pub fn give_back() {
    // mimalloc does nothing for a thread that has never allocated.
    drop(std::hint::black_box(Box::new(0_u8)));
    // SAFETY: the function takes a flag and touches the allocator's own state only; it may be
    // called at any time from any thread.
    unsafe { mi::mi_collect(true) };
}

/// Makes each thread give back its free pages at its next large allocation. Otherwise a thread that
/// reads files for others keeps several megabytes, because it rarely calls the allocator.
pub fn request_give_back() {
    REQUESTS.fetch_add(1, Ordering::Relaxed);
}

#[inline]
fn before_allocating(size: usize) {
    if size >= CHECKED_BYTES_MIN {
        give_back_if_requested();
    }
}

#[cold]
fn give_back_if_requested() {
    let requests = REQUESTS.load(Ordering::Relaxed);
    if HANDLED_REQUESTS.replace(requests) != requests {
        give_back();
    }
}

/// Sets for how many milliseconds freed pages are kept for reuse, unless `MIMALLOC_PURGE_DELAY`
/// says so. Call it before other threads are started.
pub fn keep_freed_pages_ms(ms: u16) {
    // SAFETY: the function stores a number in the allocator's table of options.
    unsafe { mi::mi_option_set_default(mi::mi_option_purge_delay, ms.into()) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_blocks_have_no_size_classes() {
        let size = 264 * 1024;
        // SAFETY: the function only calculates.
        let rounded = unsafe { mi::mi_good_size(size) };
        assert_eq!(rounded, size, "mimalloc was built without the flag in .cargo/config.toml");
    }

    /// Blocks of these layouts, several at once, so that they are not all the first of a page.
    fn with_blocks(layout: Layout, look: impl Fn(*mut u8)) {
        let blocks: Vec<*mut u8> = (0..9)
            // SAFETY: the size is not zero.
            .map(|_| unsafe { Allocator.alloc(layout) })
            .collect();
        for block in blocks {
            assert!(!block.is_null());
            look(block);
            // SAFETY: it was allocated with this layout, and is not used any more.
            unsafe { Allocator.dealloc(block, layout) };
        }
    }

    fn layout(size: usize, align: usize) -> Layout {
        Layout::from_size_align(size, align).expect("valid")
    }

    /// All sizes up to a few kilobytes, and some of each order above.
    fn sizes() -> impl Iterator<Item = usize> {
        (1..5_000).chain(
            (13..24)
                .flat_map(|log| [-9, -1, 0, 1, 7].map(|by| (1 << log) + by))
                .map(|size: isize| size.unsigned_abs()),
        )
    }

    #[test]
    fn alignment_is_respected() {
        for size in sizes() {
            for align in [1, 2, 4, 8, 16, 32, 64, 128, 4096] {
                with_blocks(layout(size, align), |block| {
                    assert!(block.addr().is_multiple_of(align), "{size} bytes, aligned to {align}");
                });
            }
        }
    }

    #[test]
    fn realloc_keeps_content_and_alignment() {
        for align in [8, 16, 64] {
            for (from, to) in [(1, 100), (8, 16), (100, 5_000), (5_000, 100), (70_000, 1 << 20)] {
                let (before, after) = (layout(from, align), layout(to, align));
                // SAFETY: the sizes are not zero, what is written lies within them, and each
                // block is given back with the layout that it has then.
                unsafe {
                    let block = Allocator.alloc(before);
                    block.write_bytes(7, from);
                    let block = Allocator.realloc(block, before, to);
                    assert!(block.addr().is_multiple_of(align));
                    let kept = std::slice::from_raw_parts(block, from.min(to));
                    assert!(kept.iter().all(|byte| *byte == 7));
                    Allocator.dealloc(block, after);
                }
            }
        }
    }

    #[test]
    fn alloc_zeroed_returns_zeros() {
        for size in sizes() {
            let layout = layout(size, 8);
            // SAFETY: as above.
            unsafe {
                let dirty = Allocator.alloc(layout);
                dirty.write_bytes(1, size);
                Allocator.dealloc(dirty, layout);
                let block = Allocator.alloc_zeroed(layout);
                assert!(std::slice::from_raw_parts(block, size).iter().all(|byte| *byte == 0));
                Allocator.dealloc(block, layout);
            }
        }
    }

    #[test]
    fn small_alignments_waste_no_memory() {
        // A size of mimalloc's own for each, of which not a byte is too much.
        for size in [80, 96, 112, 160, 192, 224, 384, 448, 640, 1_280, 2_560, 5_120] {
            with_blocks(layout(size, 8), |block| {
                // SAFETY: it is a block of mimalloc's.
                let usable = unsafe { mi::mi_usable_size(block.cast()) };
                assert_eq!(usable, size);
            });
        }
    }
}
