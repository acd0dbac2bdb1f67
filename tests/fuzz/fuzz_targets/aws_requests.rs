//! Requests to the AWS endpoint: HTTP, signatures, JSON and forms.
#![no_main]

use isthmus_aws::fuzzing::read_request;
use libfuzzer_sys::fuzz_target;

/// What stands before and behind the input, so that it reaches each parser.
const FRAMES: [(&str, &str); 6] = [
    ("", ""),
    ("GET /", " HTTP/1.1\r\n\r\n"),
    ("POST / HTTP/1.1\r\n", "\r\n\r\n"),
    ("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n", ""),
    ("POST / HTTP/1.1\r\nX-Amz-Target: AmazonSQS.SendMessage\r\n\r\n", ""),
    (
        "POST / HTTP/1.1\r\nX-Amz-Date: 20300101T000000Z\r\nAuthorization: AWS4-HMAC-SHA256 \
         Signature=0000000000000000000000000000000000000000000000000000000000000000,Credential=",
        "/aws4_request,SignedHeaders=host\r\n\r\n",
    ),
];

fuzz_target!(|data: &[u8]| {
    for (before, behind) in FRAMES {
        read_request(&[before.as_bytes(), data, behind.as_bytes()].concat());
    }
});
