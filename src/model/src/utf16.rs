//! Files in UTF-16, which PowerShell's `>` and some Windows editors write.

/// The code units after a UTF-16 byte order mark; `None` if `bytes` does not begin with one.
pub fn utf16_units(bytes: &[u8]) -> Option<Vec<u16>> {
    match bytes.as_chunks::<2>().0 {
        [[0xff, 0xfe], rest @ ..] => Some(rest.iter().copied().map(u16::from_le_bytes).collect()),
        [[0xfe, 0xff], rest @ ..] => Some(rest.iter().copied().map(u16::from_be_bytes).collect()),
        _ => None,
    }
}
