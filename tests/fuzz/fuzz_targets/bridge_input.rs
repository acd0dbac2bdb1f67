//! What bridges read: frames of other brokers, responses of AWS, and definitions.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| isthmus_bridge::fuzzing::parse(bytes));
