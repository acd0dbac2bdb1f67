//! Finds out whether settlements have arrived at the server.
//!
//! Few brokers confirm a settlement or answer `echo`. But all read frames in order, so the bridge
//! begins and ends a second session: the server's `end` shows that earlier settlements have arrived.
//!
//! RabbitMQ 3 may stop a session before it has written that session's frames (one session in 500 with
//! 3.10). So `end` waits for the server's `begin`, and a probe whose `end` gets no answer is repeated.

use std::time::Duration;

use isthmus_amqp10::codec::descriptor;
use tokio::time::Instant;

use super::connection::Connection;
use crate::message::Id;

/// So many settlements are probed at once, without waiting for the next second.
const UNPROBED_MAX: usize = 2_000;

/// How long the server's `end` may take. Repeating the probe does no harm if it was only slow.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    Idle,
    Beginning,
    /// The server's channel tells its answer from a late one to an earlier probe.
    Ending {
        servers_channel: u16,
        since: Instant,
    },
}

/// A round trip that confirms earlier settlements.
#[derive(Default)]
pub(super) struct Probe {
    phase: Phase,
    /// The channel of the last probe.
    channel: u16,
    /// Settled before the probe that is under way began.
    probed: Vec<Id>,
    unprobed: Vec<Id>,
}

impl Probe {
    /// The settlements of `ids` have been sent.
    pub(super) fn add(&mut self, connection: &mut Connection, ids: impl Iterator<Item = Id>) {
        self.unprobed.extend(ids);
        if matches!(self.phase, Phase::Idle) && self.unprobed.len() >= UNPROBED_MAX {
            self.begin(connection);
        }
    }

    pub(super) fn tick(&mut self, connection: &mut Connection) {
        let is_due = match self.phase {
            Phase::Idle => !self.unprobed.is_empty(),
            Phase::Beginning => false,
            Phase::Ending { since, .. } => since.elapsed() >= REPEAT_AFTER,
        };
        if is_due {
            self.begin(connection);
        }
    }

    /// Follows a performative of the server. Returns the ids whose settlements it confirms.
    pub(super) fn follow(
        &mut self,
        connection: &mut Connection,
        channel: u16,
        performative: u64,
    ) -> Option<Vec<Id>> {
        match (self.phase, performative) {
            (Phase::Beginning, descriptor::BEGIN) => {
                connection.send_end(self.channel);
                self.phase = Phase::Ending { servers_channel: channel, since: Instant::now() };
                None
            }
            (Phase::Ending { servers_channel, .. }, descriptor::END)
                if channel == servers_channel =>
            {
                self.phase = Phase::Idle;
                Some(std::mem::take(&mut self.probed))
            }
            _ => None,
        }
    }

    fn begin(&mut self, connection: &mut Connection) {
        // Two channels take turns. RabbitMQ 4.0 hands a `begin` to the session that has just ended on
        // its channel, and never answers.
        self.channel = if self.channel == 1 && connection.channel_max > 1 { 2 } else { 1 };
        connection.send_begin(self.channel);
        self.probed.append(&mut self.unprobed);
        self.phase = Phase::Beginning;
    }
}
