//! Requests of AWS's SDKs: nothing breaks the parsers of signatures, JSON, forms and attributes.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| isthmus_aws::fuzzing::read_request(input));
