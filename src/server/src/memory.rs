//! The allocator and its settings.

pub(crate) use isthmus_allocator::give_back;

/// How long freed pages stay resident, in milliseconds. A broker that writes a backlog to disk
/// frees 200 MB a second: with mimalloc's 1,000 ms, half of its memory was such pages.
const FREED_PAGES_KEPT_MS: u16 = 200;

/// Runs before `main` and before mimalloc's own start, whose first allocations would take two huge
/// pages: 3 MB, or half of an idle broker's own memory.
// SAFETY: the C library calls the functions of this section with arguments that they may ignore.
// This one makes a system call, and needs nothing that is set up later.
#[unsafe(link_section = ".init_array.00001")]
#[used]
static AT_START: extern "C" fn() = disable_huge_pages;

/// With huge pages a few used kilobytes keep two megabytes resident, at the same cost per message.
extern "C" fn disable_huge_pages() {
    // Older kernels lack this setting.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Keeps resident memory close to what is in use. Call it before other threads are started.
pub(crate) fn configure() {
    isthmus_allocator::keep_freed_pages_ms(FREED_PAGES_KEPT_MS);
}
