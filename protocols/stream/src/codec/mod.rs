//! The wire format. A frame is its size, a key, a version and the command's fields, all big-endian.

mod compression;
mod publish;
mod read;
mod request;
mod write;

use isthmus_model::CommandError;

pub(crate) use publish::{Entry, PublishFrame, SubEntry};
pub(crate) use read::{Frame, Reader};
pub(crate) use request::{Incoming, Request, Subscribe};
pub(crate) use write::{Chunk, Writer};

/// The keys of commands.
pub(crate) mod key {
    pub(crate) const DECLARE_PUBLISHER: u16 = 1;
    pub(crate) const PUBLISH: u16 = 2;
    pub(crate) const PUBLISH_CONFIRM: u16 = 3;
    pub(crate) const PUBLISH_ERROR: u16 = 4;
    pub(crate) const QUERY_PUBLISHER_SEQUENCE: u16 = 5;
    pub(crate) const DELETE_PUBLISHER: u16 = 6;
    pub(crate) const SUBSCRIBE: u16 = 7;
    pub(crate) const DELIVER: u16 = 8;
    pub(crate) const CREDIT: u16 = 9;
    pub(crate) const STORE_OFFSET: u16 = 10;
    pub(crate) const QUERY_OFFSET: u16 = 11;
    pub(crate) const UNSUBSCRIBE: u16 = 12;
    pub(crate) const CREATE: u16 = 13;
    pub(crate) const DELETE: u16 = 14;
    pub(crate) const METADATA: u16 = 15;
    pub(crate) const METADATA_UPDATE: u16 = 16;
    pub(crate) const PEER_PROPERTIES: u16 = 17;
    pub(crate) const SASL_HANDSHAKE: u16 = 18;
    pub(crate) const SASL_AUTHENTICATE: u16 = 19;
    pub(crate) const TUNE: u16 = 20;
    pub(crate) const OPEN: u16 = 21;
    pub(crate) const CLOSE: u16 = 22;
    pub(crate) const HEARTBEAT: u16 = 23;
    pub(crate) const ROUTE: u16 = 24;
    pub(crate) const PARTITIONS: u16 = 25;
    pub(crate) const CONSUMER_UPDATE: u16 = 26;
    pub(crate) const EXCHANGE_COMMAND_VERSIONS: u16 = 27;
    pub(crate) const STREAM_STATS: u16 = 28;
    pub(crate) const CREATE_SUPER_STREAM: u16 = 29;
    pub(crate) const DELETE_SUPER_STREAM: u16 = 30;
    /// Set in the key of a response.
    pub(crate) const RESPONSE: u16 = 0x8000;
}

/// A response code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    Ok = 1,
    StreamDoesNotExist = 2,
    SubscriptionIdAlreadyExists = 3,
    SubscriptionIdDoesNotExist = 4,
    StreamAlreadyExists = 5,
    StreamNotAvailable = 6,
    SaslMechanismNotSupported = 7,
    AuthenticationFailure = 8,
    SaslError = 9,
    VhostAccessFailure = 12,
    UnknownFrame = 13,
    FrameTooLarge = 14,
    InternalError = 15,
    AccessRefused = 16,
    PreconditionFailed = 17,
    PublisherDoesNotExist = 18,
    NoOffset = 19,
    CannotChangeMechanism = 20,
    CannotChangeUsername = 21,
}

/// Why a request or a frame is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) code: Code,
    /// For the log. Only a Close frame has room for it.
    pub(crate) text: String,
}

impl Fault {
    #[cold]
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Fault {
        Fault { code, text: text.into() }
    }

    #[cold]
    pub(crate) fn malformed(text: impl Into<String>) -> Fault {
        Fault::new(Code::UnknownFrame, text)
    }

    #[cold]
    pub(crate) fn precondition(text: impl Into<String>) -> Fault {
        Fault::new(Code::PreconditionFailed, text)
    }
}

impl From<CommandError> for Fault {
    fn from(error: CommandError) -> Fault {
        let code = match error {
            CommandError::NotFound(_) => Code::StreamDoesNotExist,
            CommandError::Refused(_) => Code::AccessRefused,
            CommandError::Unavailable(_) | CommandError::NotLeader => Code::StreamNotAvailable,
            CommandError::Precondition(_)
            | CommandError::Inequivalent(_)
            | CommandError::NeedsUpgrade(_)
            | CommandError::Locked(_)
            | CommandError::Invalid(_)
            | CommandError::NotImplemented(_)
            | CommandError::Limit(_) => Code::PreconditionFailed,
        };
        Fault::new(code, error.to_string())
    }
}
