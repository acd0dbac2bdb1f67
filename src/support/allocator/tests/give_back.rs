//! This test has its own process, because other tests would reuse the freed page.

#![allow(unsafe_code, reason = "asks mimalloc about an address")]

use std::hint::black_box;

#[test]
fn a_thread_gives_back_a_page_that_another_thread_emptied() {
    let buffer = black_box(vec![1_u8; 40_000]);
    let address = buffer.as_ptr();
    // SAFETY: the function accepts any address, and does not read from it.
    let is_kept = || unsafe { libmimalloc_sys::mi_any_heap_contains(address.cast()) };
    let allocate = || drop(black_box(Vec::<u8>::with_capacity(1 << 20)));
    std::thread::spawn(|| drop(buffer)).join().expect("the thread frees the buffer");

    allocate();
    assert!(is_kept());
    isthmus_allocator::request_give_back();
    allocate();
    assert!(!is_kept());
}
