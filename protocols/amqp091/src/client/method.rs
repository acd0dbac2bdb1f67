//! The methods of AMQP 0-9-1 that a client sends and expects.
#![allow(missing_docs)] // the names are the specification's

pub use crate::codec::arguments::{Argument, MethodId, write_on};

pub const START: MethodId = (10, 10);
pub const START_OK: MethodId = (10, 11);
pub const TUNE: MethodId = (10, 30);
pub const TUNE_OK: MethodId = (10, 31);
pub const OPEN: MethodId = (10, 40);
pub const OPEN_OK: MethodId = (10, 41);
pub const CLOSE: MethodId = (10, 50);
pub const CLOSE_OK: MethodId = (10, 51);
pub const BLOCKED: MethodId = (10, 60);
pub const UNBLOCKED: MethodId = (10, 61);
pub const CHANNEL_OPEN: MethodId = (20, 10);
pub const CHANNEL_CLOSE_OK: MethodId = (20, 41);
pub const CHANNEL_CLOSE: MethodId = (20, 40);
pub const EXCHANGE_DECLARE: MethodId = (40, 10);
pub const EXCHANGE_DELETE: MethodId = (40, 20);
pub const EXCHANGE_BIND: MethodId = (40, 30);
pub const EXCHANGE_UNBIND: MethodId = (40, 40);
pub const DECLARE: MethodId = (50, 10);
pub const DECLARE_OK: MethodId = (50, 11);
pub const BIND: MethodId = (50, 20);
pub const DELETE: MethodId = (50, 40);
pub const UNBIND: MethodId = (50, 50);
pub const QOS: MethodId = (60, 10);
pub const CONSUME: MethodId = (60, 20);
pub const CANCEL: MethodId = (60, 30);
pub const CANCEL_OK: MethodId = (60, 31);
pub const PUBLISH: MethodId = (60, 40);
pub const RETURN: MethodId = (60, 50);
pub const DELIVER: MethodId = (60, 60);
pub const ACK: MethodId = (60, 80);
pub const NACK: MethodId = (60, 120);
pub const CONFIRM_SELECT: MethodId = (85, 10);

/// The channel of a client that needs only one.
pub const CHANNEL: u16 = 1;

/// The reserved first argument of many methods.
pub const TICKET: Argument<'static> = Argument::Short(0);

/// The bit of `queue.declare` and `exchange.declare` that only asks.
pub const PASSIVE: u8 = 1;

/// The method that answers `method`.
pub fn reply_to((class, method): MethodId) -> MethodId {
    (class, method + 1)
}

/// Appends a method frame for the connection or for [`CHANNEL`].
pub fn write(out: &mut Vec<u8>, method: MethodId, arguments: &[Argument<'_>]) {
    write_on(out, if method.0 == START.0 { 0 } else { CHANNEL }, method, arguments);
}
