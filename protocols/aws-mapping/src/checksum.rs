//! The checksums that clients of SQS compare.

use md5::{Digest, Md5};

use crate::Attribute;

/// The MD5 of a body.
pub fn md5_of_text(text: &str) -> [u8; 16] {
    Md5::digest(text).into()
}

/// The MD5 of attributes; `None` if there are none.
pub fn md5_of_all<'a, 'b: 'a>(
    attributes: impl IntoIterator<Item = &'a Attribute<'b>>,
) -> Option<[u8; 16]> {
    let mut sorted: Vec<&Attribute<'_>> = attributes.into_iter().collect();
    if sorted.is_empty() {
        return None;
    }
    sorted.sort_by(|one, other| one.name.cmp(&other.name));
    let mut hash = Md5::new();
    for attribute in sorted {
        add_to(&mut hash, attribute.name.as_bytes());
        add_to(&mut hash, attribute.kind.as_bytes());
        hash.update([if attribute.is_binary() { 2 } else { 1 }]);
        add_to(&mut hash, &attribute.value);
    }
    Some(hash.finalize().into())
}

/// Adds bytes behind their number.
fn add_to(hash: &mut Md5, bytes: &[u8]) {
    hash.update(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    hash.update(bytes);
}
