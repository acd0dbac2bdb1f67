//! Publishes are left in the input while the node is short of something, or while the client has
//! published as much as it may for now. Clients that publish are told of a shortage
//! (connection.blocked and connection.unblocked, RabbitMQ's extension), and not of the limit.
//! At the storage quota, a channel in confirm mode gets nacks instead.

use amq_protocol::protocol::connection as class;
use isthmus_contract::Shortage;

use crate::codec::frame::{self, Frame};
use crate::codec::method;
use crate::codec::publish::BASIC_PUBLISH;

use super::Amqp091Session;
use super::connection::Phase;

/// Whether the client is to be told of shortages, and what it was told.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Blocked {
    /// The client has published, or tried to.
    publishes: bool,
    /// connection.blocked was sent last, and not connection.unblocked.
    told: bool,
}

impl Amqp091Session {
    /// The node is short of other things than before.
    pub(super) fn pressure_changed(&mut self, shortage: Shortage) {
        self.gate.set_shortage(shortage);
        self.tell_pressure();
    }

    /// Whether the frame is left in the input because it publishes. Other frames are taken: they
    /// cost next to nothing, and consuming and acknowledging end the shortage.
    pub(super) fn holds(&mut self, frame: &Frame<'_>) -> bool {
        if !matches!(self.phase, Phase::Running) {
            return false;
        }
        let begins = frame.kind == frame::METHOD
            && method::ids(frame.payload).is_ok_and(|ids| ids == BASIC_PUBLISH);
        if !begins && !matches!(frame.kind, frame::HEADER | frame::BODY) {
            return false;
        }
        self.blocked.publishes = true;
        let is_admitted = match begins {
            true => self
                .gate
                .admit_or_refuse(self.gate.is_at_quota() && self.is_confirming(frame.channel)),
            false => self.gate.admit_rest(),
        };
        if !is_admitted {
            self.tell_pressure();
        }
        !is_admitted
    }

    /// Tells a client that publishes when a shortage begins to hold it back, and when it is over.
    fn tell_pressure(&mut self) {
        let (shortage, Blocked { publishes, told }) = (self.gate.shortage(), self.blocked);
        let waits_for_quota = shortage.quota && self.gate.is_holding();
        let blocked = publishes && (shortage.without_quota().is_persistent() || waits_for_quota);
        if blocked == told || !self.peer.blocked || !matches!(self.phase, Phase::Running) {
            return;
        }
        self.blocked.told = blocked;
        self.say_connection(if blocked {
            class::AMQPMethod::Blocked(class::Blocked { reason: shortage.reason().into() })
        } else {
            class::AMQPMethod::Unblocked(class::Unblocked {})
        });
    }
}
