//! What SQL workers send: frames, and the tails of commits.

#![no_main]

use isthmus_queries::protocol::{Commit, Plan, Poll, Problem, Read, Restore, Section, frame};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    frame::decode::<Poll>(bytes).ok();
    frame::decode::<Plan>(bytes).ok();
    frame::decode::<Read>(bytes).ok();
    frame::decode::<Restore>(bytes).ok();
    frame::decode::<Problem>(bytes).ok();
    isthmus_queries::fuzz_commit(bytes);
    // A valid head, which the fuzzer would take long to find.
    if let [first, second, tail @ ..] = bytes {
        let section = |output, bytes: &u8| Section { output, bytes: usize::from(*bytes) };
        let sections = vec![section(Some(usize::from(first % 3)), first), section(None, second)];
        let head = frame::encode(&Commit { sections, ..Commit::default() });
        isthmus_queries::fuzz_commit(&[&head, tail].concat());
    }
});
