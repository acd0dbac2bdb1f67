//! The methods that a client sends and expects.

use isthmus_amqp091::codec::{frame, table};
use isthmus_model::Table;

/// Class and method.
pub(super) type MethodId = (u16, u16);

pub(super) const START: MethodId = (10, 10);
pub(super) const START_OK: MethodId = (10, 11);
pub(super) const TUNE: MethodId = (10, 30);
pub(super) const TUNE_OK: MethodId = (10, 31);
pub(super) const OPEN: MethodId = (10, 40);
pub(super) const CLOSE: MethodId = (10, 50);
pub(super) const BLOCKED: MethodId = (10, 60);
pub(super) const UNBLOCKED: MethodId = (10, 61);
pub(super) const CHANNEL_OPEN: MethodId = (20, 10);
pub(super) const CHANNEL_CLOSE: MethodId = (20, 40);
pub(super) const EXCHANGE_DECLARE: MethodId = (40, 10);
pub(super) const DECLARE: MethodId = (50, 10);
pub(super) const DECLARE_OK: MethodId = (50, 11);
pub(super) const BIND: MethodId = (50, 20);
pub(super) const DELETE: MethodId = (50, 40);
pub(super) const UNBIND: MethodId = (50, 50);
pub(super) const QOS: MethodId = (60, 10);
pub(super) const CONSUME: MethodId = (60, 20);
pub(super) const CANCEL: MethodId = (60, 30);
pub(super) const CANCEL_OK: MethodId = (60, 31);
pub(super) const PUBLISH: MethodId = (60, 40);
pub(super) const RETURN: MethodId = (60, 50);
pub(super) const DELIVER: MethodId = (60, 60);
pub(super) const ACK: MethodId = (60, 80);
pub(super) const NACK: MethodId = (60, 120);
pub(super) const CONFIRM_SELECT: MethodId = (85, 10);

/// The only channel that a bridge uses.
pub(super) const CHANNEL: u16 = 1;

/// The reserved first argument of many methods.
pub(super) const TICKET: Argument<'static> = Argument::Short(0);

/// The method that answers `method`.
pub(super) fn reply_to((class, method): MethodId) -> MethodId {
    (class, method + 1)
}

/// An argument of a method.
#[derive(Clone, Copy)]
pub(super) enum Argument<'a> {
    Bits(u8),
    Short(u16),
    Long(u32),
    Name(&'a str),
    Text(&'a str),
    Fields(&'a Table),
}

/// Appends a method frame.
pub(super) fn write(out: &mut Vec<u8>, (class, method): MethodId, arguments: &[Argument<'_>]) {
    frame::write(out, frame::METHOD, if class == START.0 { 0 } else { CHANNEL }, |out| {
        for argument in [Argument::Short(class), Argument::Short(method)].iter().chain(arguments) {
            match *argument {
                Argument::Bits(bits) => out.push(bits),
                Argument::Short(number) => out.extend_from_slice(&number.to_be_bytes()),
                Argument::Long(number) => out.extend_from_slice(&number.to_be_bytes()),
                Argument::Name(name) => table::write_short_string(out, name.as_bytes()),
                Argument::Text(text) => {
                    table::with_length(out, |out| out.extend_from_slice(text.as_bytes()))
                }
                Argument::Fields(fields) => table::write(out, fields),
            }
        }
    });
}
