//! Writes CBOR and MessagePack as JSON. No tree is built, so announced lengths allocate nothing,
//! and integers, key order and repeated keys are preserved.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::IgnoredAny;

use super::BYTES_MAX;
use crate::pace;

/// The writer is recursive.
const DEPTH_MAX: u8 = 64;

/// A scalar, or the start of a collection.
pub(super) enum Item<'b> {
    Null,
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text(Cow<'b, str>),
    Binary(Cow<'b, [u8]>),
    /// Without a length, it ends at [`Item::End`].
    Array(Option<u64>),
    Map(Option<u64>),
    End,
    /// CBOR's tag of the next item.
    Tag(u64),
    /// MessagePack's extension type, and its data.
    Extension(i8, &'b [u8]),
}

impl Item<'_> {
    pub(super) fn is_collection(&self) -> bool {
        matches!(self, Item::Array(_) | Item::Map(_))
    }
}

/// Takes the next item from the input; `None` if it is malformed.
pub(super) type ReadItem = for<'b> fn(&mut &'b [u8]) -> Option<Item<'b>>;

/// `None` unless `input` is exactly one value.
pub(super) fn convert(mut input: &[u8], read: ReadItem) -> Option<Writer> {
    let mut json = Writer::default();
    json.value(read(&mut input)?, &mut input, read, DEPTH_MAX)?;
    input.is_empty().then_some(json)
}

/// JSON text, truncated at [`BYTES_MAX`].
#[derive(Default)]
pub(super) struct Writer {
    out: Vec<u8>,
    is_full: bool,
}

impl Writer {
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(super) fn into_bytes(self) -> Bytes {
        self.out.into()
    }

    pub(super) fn raw(&mut self, json: &str) {
        let length = json.len().min(BYTES_MAX - self.out.len());
        self.is_full |= length < json.len();
        self.out.extend_from_slice(&json.as_bytes()[..length]);
    }

    fn text(&mut self, text: &str) {
        // Escapes can multiply the length, so what cannot fit is left out first.
        let text: String = text.chars().take(BYTES_MAX).collect();
        self.raw(&serde_json::Value::String(text).to_string());
    }

    fn binary(&mut self, bytes: &[u8]) {
        self.raw(&format!("\"base64:{}\"", STANDARD.encode(&bytes[..bytes.len().min(BYTES_MAX)])));
    }

    pub(super) fn text_or_binary(&mut self, bytes: &[u8]) {
        match std::str::from_utf8(bytes) {
            Ok(text) => self.text(text),
            Err(_) => self.binary(bytes),
        }
    }

    /// Writes JSON unchanged, and anything else as a string.
    pub(super) fn embed(&mut self, bytes: &[u8]) {
        match std::str::from_utf8(bytes) {
            Ok(json) if serde_json::from_str::<IgnoredAny>(json).is_ok() => self.raw(json),
            _ => self.text_or_binary(bytes),
        }
    }

    fn key(&mut self, item: Item<'_>) -> Option<()> {
        match item {
            Item::Text(text) => self.text(&text),
            Item::Binary(bytes) => self.text_or_binary(&bytes),
            Item::Null => self.text("null"),
            Item::Bool(value) => self.text(&value.to_string()),
            Item::Integer(number) => self.text(&number.to_string()),
            Item::Float(number) => self.text(&format!("{number:?}")),
            _ => return None,
        }
        Some(())
    }

    fn value(
        &mut self,
        item: Item<'_>,
        input: &mut &[u8],
        read: ReadItem,
        depth: u8,
    ) -> Option<()> {
        pace::step();
        let (depth, is_map) = (depth.checked_sub(1)?, matches!(item, Item::Map(_)));
        match item {
            Item::Null => self.raw("null"),
            Item::Bool(value) => self.raw(&value.to_string()),
            Item::Integer(number) => self.raw(&number.to_string()),
            Item::Float(number) if number.is_finite() => self.raw(&format!("{number:?}")),
            Item::Float(number) => self.text(&number.to_string()),
            Item::Text(text) => self.text(&text),
            Item::Binary(bytes) => self.binary(&bytes),
            Item::Array(length) | Item::Map(length) => {
                self.raw(if is_map { "{" } else { "[" });
                for index in 0..length.unwrap_or(u64::MAX) {
                    let mut next = read(input)?;
                    if length.is_none() && matches!(next, Item::End) {
                        break;
                    }
                    self.raw(if index == 0 { "" } else { "," });
                    if is_map {
                        self.key(next)?;
                        self.raw(":");
                        next = read(input)?;
                    }
                    self.value(next, input, read, depth)?;
                }
                self.raw(if is_map { "}" } else { "]" });
            }
            Item::End => return None,
            Item::Tag(tag) => {
                self.raw(&format!("{{\"tag\":{tag},\"value\":"));
                self.value(read(input)?, input, read, depth)?;
                self.raw("}");
            }
            Item::Extension(kind, data) => {
                self.raw(&format!("{{\"extension\":{kind},\"data\":"));
                self.binary(data);
                self.raw("}");
            }
        }
        Some(())
    }
}
