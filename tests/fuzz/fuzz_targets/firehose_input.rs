//! What Firehose reads: destinations, prefixes, queries, schemas, records and responses.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| isthmus_firehose::fuzzing::parse(bytes));
