//! Errors as clients see them: a condition (2.8.15 to 2.8.18, 4.5.8) and a description.

use std::fmt;

use isthmus_model::{CloseReason, CommandError};

use crate::codec::frame::FramingError;
use crate::codec::{Encoded, Error, Malformed, Rejected, Symbol};

pub(crate) const DECODE_ERROR: &str = "amqp:decode-error";
pub(crate) const FRAME_TOO_SMALL: &str = "amqp:frame-size-too-small";
pub(crate) const ILLEGAL_STATE: &str = "amqp:illegal-state";
pub(crate) const INVALID_FIELD: &str = "amqp:invalid-field";
pub(crate) const LIMIT_EXCEEDED: &str = "amqp:resource-limit-exceeded";
pub(crate) const NOT_FOUND: &str = "amqp:not-found";
pub(crate) const NOT_IMPLEMENTED: &str = "amqp:not-implemented";
pub(crate) const PRECONDITION_FAILED: &str = "amqp:precondition-failed";
pub(crate) const RESOURCE_DELETED: &str = "amqp:resource-deleted";
pub(crate) const RESOURCE_LOCKED: &str = "amqp:resource-locked";
pub(crate) const UNAUTHORIZED: &str = "amqp:unauthorized-access";
pub(crate) const FORCED: &str = "amqp:connection:forced";
pub(crate) const FRAMING_ERROR: &str = "amqp:connection:framing-error";
pub(crate) const HANDLE_IN_USE: &str = "amqp:session:handle-in-use";
pub(crate) const UNATTACHED_HANDLE: &str = "amqp:session:unattached-handle";
pub(crate) const DETACH_FORCED: &str = "amqp:link:detach-forced";
pub(crate) const MESSAGE_TOO_LARGE: &str = "amqp:link:message-size-exceeded";
pub(crate) const TRANSFER_LIMIT: &str = "amqp:link:transfer-limit-exceeded";
pub(crate) const ROLLBACK: &str = "amqp:transaction:rollback";
pub(crate) const UNKNOWN_TRANSACTION: &str = "amqp:transaction:unknown-id";

/// The longest description. With it an error still fits into the smallest frame.
const DESCRIPTION_BYTES_MAX: usize = 360;

/// An error of a connection, a session, a link or a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) condition: &'static str,
    pub(crate) description: String,
    /// A map with details, or null.
    pub(crate) info: Encoded,
}

impl Fault {
    #[cold]
    pub(crate) fn new(condition: &'static str, description: impl Into<String>) -> Fault {
        let mut description = description.into();
        description.truncate(description.floor_char_boundary(DESCRIPTION_BYTES_MAX));
        Fault { condition, description, info: Encoded::default() }
    }

    pub(crate) fn too_large(bytes: usize, max: usize) -> Fault {
        let text = format!(
            "the message needs {bytes} bytes or more; the maximum is {max} \
             (limits.message_bytes_max)"
        );
        Fault::new(MESSAGE_TOO_LARGE, text)
    }

    pub(crate) fn error(&self) -> Error<'_> {
        let (condition, info) = (Symbol(self.condition), self.info.item());
        Error { condition, description: Some(&self.description), info }
    }

    /// The outcome of a message that caused it.
    pub(crate) fn rejected(&self) -> Encoded {
        Encoded::of(&Rejected { error: Some(self.error()) })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error().fmt(f)
    }
}

impl From<Malformed> for Fault {
    fn from(error: Malformed) -> Fault {
        Fault::new(DECODE_ERROR, error.to_string())
    }
}

impl From<FramingError> for Fault {
    fn from(error: FramingError) -> Fault {
        Fault::new(FRAMING_ERROR, error.to_string())
    }
}

impl From<CommandError> for Fault {
    fn from(error: CommandError) -> Fault {
        let condition = match error {
            CommandError::NotFound(_) => NOT_FOUND,
            CommandError::Precondition(_)
            | CommandError::Inequivalent(_)
            | CommandError::NeedsUpgrade(_) => PRECONDITION_FAILED,
            CommandError::Locked(_) => RESOURCE_LOCKED,
            CommandError::Refused(_) => UNAUTHORIZED,
            CommandError::Invalid(_) => INVALID_FIELD,
            CommandError::NotImplemented(_) => NOT_IMPLEMENTED,
            CommandError::Limit(_) => LIMIT_EXCEEDED,
            CommandError::NotLeader | CommandError::Unavailable(_) => FORCED,
        };
        Fault::new(condition, error.to_string())
    }
}

impl From<CloseReason> for Fault {
    /// Clients reconnect after [`FORCED`].
    fn from(reason: CloseReason) -> Fault {
        let (condition, text) = match reason {
            CloseReason::Shutdown => (FORCED, "the broker is shutting down"),
            CloseReason::NotLeader => (
                FORCED,
                "this node is no longer the leader: reconnect and resend unsettled messages",
            ),
            CloseReason::Forced => (FORCED, "an operator closed the connection"),
            CloseReason::TakenOver => {
                (RESOURCE_LOCKED, "another connection took over this container-id")
            }
            CloseReason::Expired => (UNAUTHORIZED, "the credentials have expired"),
            CloseReason::Revoked => (UNAUTHORIZED, "the certificate has been revoked"),
            CloseReason::PermissionRevoked => (UNAUTHORIZED, "a permission has been revoked"),
            CloseReason::VhostDeleted => (RESOURCE_DELETED, "the virtual host was deleted"),
        };
        Fault::new(condition, text)
    }
}
