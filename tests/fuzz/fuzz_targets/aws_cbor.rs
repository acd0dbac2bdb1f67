//! CBOR bodies of Kinesis requests: any bytes are decoded or refused.
#![no_main]

use isthmus_aws::fuzzing::read_cbor;
use libfuzzer_sys::fuzz_target;

/// What stands before and behind the input, so that it reaches each reader of a type.
const FRAMES: [(&[u8], &[u8]); 4] = [
    (b"", b""),
    (b"\xbf\x67Records\x9f", b"\xff\xff"),
    (b"\xbf\x64Data", b"\xff"),
    (b"\xbf\x69Timestamp", b"\xff"),
];

fuzz_target!(|data: &[u8]| {
    for (before, behind) in FRAMES {
        read_cbor(&[before, data, behind].concat());
    }
});
