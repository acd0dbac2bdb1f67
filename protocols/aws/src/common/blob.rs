//! Blobs in JSON. Base64 is a large part of the cost of a record, so it uses vector instructions.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::PAD_INDIFFERENT;

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
static BASE64: LazyLock<base64::engine::Simd> =
    LazyLock::new(|| base64::engine::Simd::standard(PAD_INDIFFERENT));

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
static BASE64: LazyLock<base64::engine::GeneralPurpose> = LazyLock::new(|| {
    base64::engine::GeneralPurpose::new(&base64::alphabet::STANDARD, PAD_INDIFFERENT)
});

/// Appends the base64 of `bytes`.
pub(crate) fn encode(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    BASE64.encode_slice(bytes, &mut out[start..]).expect("the length is exact");
}

/// Appends what `text` encodes. Returns `false`, and appends nothing, if it is not base64.
pub(crate) fn decode(out: &mut Vec<u8>, text: &str) -> bool {
    let start = out.len();
    BASE64.decode_vec(text, out).inspect_err(|_| out.truncate(start)).is_ok()
}

/// The length of what `text` encodes, if it is base64.
pub(crate) fn decoded_len(text: &str) -> usize {
    text.trim_end_matches('=').len() * 3 / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_of_any_length_are_appended() {
        for len in 0..200 {
            let (bytes, mut text, mut out): (Vec<u8>, _, _) = ((0..len).collect(), vec![], vec![7]);
            encode(&mut text, &bytes);
            let text = String::from_utf8(text).expect("ASCII");
            assert!(decode(&mut out, &text));
            assert!(!decode(&mut out, &format!("{text}!!!!")));
            assert_eq!((&out[1..], decoded_len(&text)), (&bytes[..], bytes.len()));
        }
    }
}
