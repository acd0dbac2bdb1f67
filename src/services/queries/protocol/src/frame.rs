//! Bodies of requests and responses: the length of a JSON head, that head, and a binary tail.
//!
//! A record in a tail is its time (8 bytes), the lengths of key and body (4 each), the key and the
//! body. Numbers are little-endian.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Bytes that are not what the protocol says.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed(String);

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "malformed frame: {}", self.0)
    }
}

impl std::error::Error for Malformed {}

fn truncated() -> Malformed {
    Malformed("it ends too early".into())
}

/// A frame with `head`, to which the tail can be appended.
pub fn encode(head: &impl Serialize) -> Vec<u8> {
    let mut frame = vec![0; 4];
    serde_json::to_writer(&mut frame, head).expect("heads have only string keys");
    let length = (frame.len() - 4) as u32;
    frame[..4].copy_from_slice(&length.to_le_bytes());
    frame
}

/// The head and the tail of `frame`.
///
/// # Errors
/// If it is truncated, or its head is not a `T`.
pub fn decode<T: DeserializeOwned>(frame: &[u8]) -> Result<(T, &[u8]), Malformed> {
    let (length, rest) = frame.split_first_chunk().ok_or_else(truncated)?;
    let length = u32::from_le_bytes(*length) as usize;
    let (head, tail) = rest.split_at_checked(length).ok_or_else(truncated)?;
    let head = serde_json::from_slice(head).map_err(|error| Malformed(error.to_string()))?;
    Ok((head, tail))
}

/// An input record or a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// When it arrived at the broker, as Unix time; 0 in a result.
    pub time_ms: u64,
    /// See [`Endpoint`](crate::Endpoint). Empty if there is none.
    pub key: &'a str,
    /// The message's body.
    pub body: &'a [u8],
}

impl<'a> Record<'a> {
    /// Appends it to a tail.
    pub fn write(&self, tail: &mut Vec<u8>) {
        tail.extend_from_slice(&self.time_ms.to_le_bytes());
        tail.extend_from_slice(&(self.key.len() as u32).to_le_bytes());
        tail.extend_from_slice(&(self.body.len() as u32).to_le_bytes());
        tail.extend_from_slice(self.key.as_bytes());
        tail.extend_from_slice(self.body);
    }

    /// Takes the first record off `tail`.
    ///
    /// # Errors
    /// If it is truncated, or its key is not UTF-8.
    pub fn read(tail: &mut &'a [u8]) -> Result<Record<'a>, Malformed> {
        let (time_ms, rest) = tail.split_first_chunk().ok_or_else(truncated)?;
        let (key_length, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
        let (body_length, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
        let take = |bytes: &'a [u8], length: &[u8; 4]| {
            bytes.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(truncated)
        };
        let (key, rest) = take(rest, key_length)?;
        let (body, rest) = take(rest, body_length)?;
        let key = str::from_utf8(key).map_err(|_| Malformed("a key is not UTF-8".into()))?;
        *tail = rest;
        Ok(Record { time_ms: u64::from_le_bytes(*time_ms), key, body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_read_as_written_and_refused_when_truncated() {
        let record = Record { time_ms: 7, key: "schlüssel", body: b"\0body" };
        let mut frame = encode(&["head"]);
        record.write(&mut frame);
        fn read(frame: &[u8]) -> Result<(Vec<String>, Record<'_>), Malformed> {
            let (head, mut tail) = decode(frame)?;
            Ok((head, Record::read(&mut tail)?))
        }
        assert_eq!(read(&frame), Ok((vec!["head".to_owned()], record)));
        for length in 0..frame.len() {
            assert_eq!(read(&frame[..length]), Err(truncated()));
        }
    }
}
