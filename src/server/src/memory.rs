//! The allocator and its settings.

pub(crate) use isthmus_allocator::give_back;

/// How long freed pages stay resident, in milliseconds. A broker that writes a backlog to disk
/// frees 200 MB a second: with mimalloc's 1,000 ms, half of its memory was such pages.
const FREED_PAGES_KEPT_MS: u16 = 200;

/// Keeps resident memory close to what is in use. Call it before other threads are started.
pub(crate) fn configure() {
    // With huge pages a few used kilobytes keep two megabytes resident: an idle broker took 24 to
    // 30 MB instead of 19 to 22, at the same cost per message. Older kernels lack this setting.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    isthmus_allocator::keep_freed_pages_ms(FREED_PAGES_KEPT_MS);
}
