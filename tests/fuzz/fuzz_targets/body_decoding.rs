//! A decoded body stays within the size limit, and complete CBOR or MessagePack becomes valid JSON.

#![no_main]

use bytes::Bytes;
use isthmus_admin::decoding::{BYTES_MAX, decode};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|body: &[u8]| {
    let is_gzip = body.starts_with(&[0x1f, 0x8b]);
    for content_type in [None, Some("application/cbor"), Some("application/msgpack")] {
        let Some(decoded) = decode(&Bytes::copy_from_slice(body), content_type) else { continue };
        assert!(decoded.body.len() <= BYTES_MAX);
        if !decoded.is_partial && !is_gzip {
            serde_json::from_slice::<serde::de::IgnoredAny>(&decoded.body).expect("valid JSON");
        }
    }
});
