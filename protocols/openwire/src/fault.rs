//! Errors as clients get them: the name of a Java exception, and a message.

use isthmus_contract::jms::Destination;
use isthmus_model::{CommandError, PublishException, PublishRefusal};

use crate::codec::Malformed;

/// The exceptions that clients know. Those of Jakarta Messaging read the `javax` names too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exception {
    Jms,
    Security,
    IllegalState,
    InvalidClientId,
    InvalidDestination,
    InvalidSelector,
    MessageFormat,
    ResourceAllocation,
    RolledBack,
    Xa,
}

/// Why a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) exception: Exception,
    pub(crate) text: String,
}

impl Exception {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Exception::Jms => "javax.jms.JMSException",
            // Clients turn it into a JMSSecurityException, and do not retry a login that gets it.
            Exception::Security => "java.lang.SecurityException",
            Exception::IllegalState => "javax.jms.IllegalStateException",
            Exception::InvalidClientId => "javax.jms.InvalidClientIDException",
            Exception::InvalidDestination => "javax.jms.InvalidDestinationException",
            Exception::InvalidSelector => "javax.jms.InvalidSelectorException",
            Exception::MessageFormat => "javax.jms.MessageFormatException",
            Exception::ResourceAllocation => "javax.jms.ResourceAllocationException",
            Exception::RolledBack => "javax.jms.TransactionRolledBackException",
            Exception::Xa => "javax.transaction.xa.XAException",
        }
    }

    pub(crate) fn with(self, text: impl Into<String>) -> Fault {
        Fault { exception: self, text: text.into() }
    }
}

impl Fault {
    /// A connection has `max` of `what`, and may not have more.
    pub(crate) fn limit(max: usize, what: &str) -> Fault {
        let text = format!("a connection may have at most {max} {what}: close some first");
        Exception::ResourceAllocation.with(text)
    }
}

impl From<CommandError> for Fault {
    fn from(error: CommandError) -> Fault {
        let exception = match error {
            CommandError::NotFound(_) | CommandError::Locked(_) => Exception::InvalidDestination,
            CommandError::Refused(_) => Exception::Security,
            CommandError::Limit(_) => Exception::ResourceAllocation,
            _ => Exception::Jms,
        };
        exception.with(error.to_string())
    }
}

impl From<Malformed> for Fault {
    fn from(error: Malformed) -> Fault {
        Exception::MessageFormat.with(error.to_string())
    }
}

impl From<&PublishException> for Fault {
    fn from(PublishException { batch, record, refusal }: &PublishException) -> Fault {
        let record = &batch.records[*record as usize];
        let to = Destination::new(batch.exchange(record), batch.routing_key(record));
        match refusal {
            PublishRefusal::Unroutable => Exception::InvalidDestination
                .with(format!("{to} was deleted; the message was not stored")),
            PublishRefusal::NoExchange => Exception::InvalidDestination
                .with(format!("there is no exchange '{}': declare it first", to.exchange)),
            PublishRefusal::Full | PublishRefusal::Duplicate => Exception::ResourceAllocation
                .with(format!("a queue of {to} is full: consume from it, or raise its limits")),
            PublishRefusal::TooLarge => Exception::Jms
                .with(format!("the message exceeds the MaximumMessageSize of a queue of {to}")),
            PublishRefusal::InternalExchange | PublishRefusal::Forbidden => {
                Exception::Security.with(format!("the user may not publish to {to}"))
            }
        }
    }
}
