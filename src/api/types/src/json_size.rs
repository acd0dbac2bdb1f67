//! Bounds the memory that JSON takes once it is parsed, which can be a hundred times its length.

/// The limit for a request.
pub const REQUEST_MAX: usize = 16 << 20;

/// The limit for an import: more than 32 MiB of exported queues and bindings take.
pub const IMPORT_MAX: usize = 448 << 20;

/// The first node of a map.
const OBJECT_BYTES: usize = 640;

/// A value in a list that has just grown, or a field with its name.
const VALUE_BYTES: usize = 64;

/// Refuses `json` if its structure would take more than `max` bytes. It need not be valid.
///
/// # Errors
/// The reason, as a sentence.
pub fn check(json: &[u8], max: usize) -> Result<(), String> {
    let (mut bytes, mut is_string, mut is_escaped, mut previous) = (0, false, false, 0);
    for &byte in json {
        if is_string {
            is_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            continue;
        }
        match byte {
            b'"' if previous == b'{' => bytes += OBJECT_BYTES,
            b',' => bytes += VALUE_BYTES,
            b'[' => bytes += 2 * VALUE_BYTES,
            _ if byte.is_ascii_whitespace() => continue,
            _ => {}
        }
        (is_string, previous) = (byte == b'"', byte);
        if bytes > max {
            return Err(format!(
                "the JSON has too many objects and values: parsed, it would take more than {} MiB; \
                 split it",
                max >> 20
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(item: &str, count: usize) -> Vec<u8> {
        format!("[{}]", vec![item; count].join(",")).into_bytes()
    }

    #[test]
    fn structure_counts_and_text_does_not() {
        for item in [r#"{ "a":1}"#, "[0]", "0,0", r#""\\",{"a":1}"#] {
            assert!(check(&list(item, 1_000), REQUEST_MAX).is_ok(), "{item}");
            assert!(check(&list(item, 200_000), REQUEST_MAX).is_err(), "{item}");
        }
        let text = format!(r#""{}""#, r#"{\"a\":[1,2]},"#.repeat(200_000));
        assert!(check(text.as_bytes(), 0).is_ok());
    }

    #[test]
    fn the_largest_export_can_be_imported() {
        let queue = r#"{"arguments":{"x-queue-type":"quorum"},"auto_delete":false,"durable":true,"name":"orders.100000","type":"quorum","vhost":"/"}"#;
        let count = crate::definitions::BYTES_MAX / (queue.len() + 1);
        assert_eq!(check(&list(queue, count), IMPORT_MAX), Ok(()));
    }
}
