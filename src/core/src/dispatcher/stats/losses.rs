//! Writes the [record of losses](crate::losses) to the log.
//!
//! A loss that nobody asked for joins the next entry, so whatever follows it is never committed
//! without it: the removal of the messages, or a reader's new position.

use std::time::Duration;

use isthmus_model::internal::mqtt_client_of;
use isthmus_model::loss::{Loss, LossId, Subject, SubjectKind};
use isthmus_model::{Reply, SessionId, Time, Token};

use super::Stats;
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queue;
use crate::dispatcher::topology::SETTING_BYTES;
use crate::dispatcher::turn::Turn;
use crate::losses::LossRecord;

/// How long a loss waits for other facts, before it gets an entry of its own.
const LOSS_DELAY: Duration = Duration::from_millis(100);

/// How long requested discards are gathered. They may continue for ever.
const REQUESTED_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Losses {
    record: LossRecord,
    /// The reports of this turn.
    reports: Vec<Loss>,
    /// Whether the record has changes that join the next entry.
    joins_entry: bool,
    /// When the changes are written at the latest, in monotonic time.
    due: Option<Time>,
}

impl Losses {
    /// Writes the changes that are due. To be called in every turn, and before an entry is taken.
    #[inline]
    pub(crate) fn write_due(&mut self, turn: &mut Turn) {
        if !self.reports.is_empty() {
            self.add_reports(turn);
        }
        if let Some(due) = self.due
            && (due <= turn.clock.monotonic || self.joins_entry && turn.proposals.has_facts())
        {
            self.write(turn);
        }
    }

    /// A virtual host is created, and must not show the losses of an earlier one with its name.
    pub(crate) fn disown(&mut self, turn: &mut Turn, vhost: &str) {
        if !self.reports.is_empty() {
            self.add_reports(turn);
        }
        if self.record.disown(vhost) {
            self.write(turn);
        }
    }

    pub(crate) fn next_due(&self) -> Time {
        self.due.unwrap_or(Time::NEVER)
    }

    #[cold]
    fn add_reports(&mut self, turn: &Turn) {
        let now_ms = turn.unix_time().as_millis();
        for loss in std::mem::take(&mut self.reports) {
            self.joins_entry |= !loss.reason.is_requested();
            self.record.add(loss, now_ms);
        }
        let delay = if self.joins_entry { LOSS_DELAY } else { REQUESTED_DELAY };
        self.due = Some(self.next_due().min(turn.clock.monotonic + delay));
    }

    #[cold]
    fn write(&mut self, turn: &mut Turn) {
        (self.due, self.joins_entry) = (None, false);
        for fact in self.record.take_facts() {
            turn.proposals.add(fact, SETTING_BYTES);
        }
    }
}

impl Stats {
    pub(crate) fn recover(ledger: &Ledger) -> Stats {
        let losses = Losses { record: LossRecord::load(ledger.settings()), ..Losses::default() };
        Stats { losses, ..Stats::default() }
    }

    /// The one way into the record.
    #[cold]
    pub(crate) fn record_loss(&mut self, loss: Loss) {
        if loss.count > 0 {
            self.losses.reports.push(loss);
        }
    }
}

impl Queue {
    /// What its losses are recorded for: the MQTT client that it belongs to, or else itself.
    #[cold]
    pub(crate) fn subject(&self) -> Subject {
        match mqtt_client_of(&self.def.name) {
            Some(client) => Subject::new(SubjectKind::MqttClient, &self.vhost, client),
            None => Subject::new(SubjectKind::Queue, &self.vhost, &self.def.name),
        }
    }
}

impl Dispatcher {
    /// Adds the loss of a leader service to the record.
    pub fn record_loss(&mut self, loss: Loss) {
        self.stats.record_loss(loss);
    }

    /// Adds all changes of the record to the next entry, because there may be no later one.
    pub fn flush_losses(&mut self) {
        self.stats.losses.add_reports(&self.turn);
        self.stats.losses.write(&mut self.turn);
    }

    pub(crate) fn acknowledge_losses(&mut self, session: SessionId, token: Token, ids: &[LossId]) {
        self.stats.losses.record.acknowledge(ids);
        self.flush_losses();
        self.sessions.answer_committed(&mut self.turn, session, token, Ok(Reply::Ok));
    }
}
