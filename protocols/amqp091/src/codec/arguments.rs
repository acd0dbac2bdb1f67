//! Writes a method from a list of its arguments.
#![allow(missing_docs)] // the names are the specification's

use isthmus_model::Table;

use super::{frame, table};

/// Class and method.
pub type MethodId = (u16, u16);

/// An argument of a method.
#[derive(Clone, Copy)]
pub enum Argument<'a> {
    Bits(u8),
    Short(u16),
    Long(u32),
    LongLong(u64),
    Name(&'a str),
    Text(&'a str),
    Fields(&'a Table),
}

/// Appends a method frame for `channel`.
pub fn write_on(
    out: &mut Vec<u8>,
    channel: u16,
    (class, method): MethodId,
    arguments: &[Argument<'_>],
) {
    frame::write(out, frame::METHOD, channel, |out| {
        for argument in [Argument::Short(class), Argument::Short(method)].iter().chain(arguments) {
            match *argument {
                Argument::Bits(bits) => out.push(bits),
                Argument::Short(number) => out.extend_from_slice(&number.to_be_bytes()),
                Argument::Long(number) => out.extend_from_slice(&number.to_be_bytes()),
                Argument::LongLong(number) => out.extend_from_slice(&number.to_be_bytes()),
                Argument::Name(name) => table::write_short_string(out, name.as_bytes()),
                Argument::Text(text) => {
                    table::with_length(out, |out| out.extend_from_slice(text.as_bytes()))
                }
                Argument::Fields(fields) => table::write(out, fields),
            }
        }
    });
}
