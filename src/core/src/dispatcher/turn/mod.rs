//! What every part needs in a turn: the clocks, the options, the work budget, and the next log entry.
//!
//! [`Turn`] borrows nothing.

mod budget;
mod facts;
mod formats;
mod headroom;
mod move_budget;
mod proposals;
mod shares;

use std::sync::Arc;

use isthmus_model::{
    Batch, BindingFilters, Calendar, CronZone, Encodings, FilterContext, LeaseEpoch, RabbitMqRules,
    Time,
};

use self::budget::Budget;
use self::headroom::Headroom;
use self::move_budget::MoveBudget;
use super::quotas::Quotas;
use crate::filtering::{Chance, Readers, Routed};
use crate::{HandoverOptions, Ledger, MessageRun};

pub(crate) use self::facts::Runs;
pub use self::formats::KeptInput;
pub(crate) use self::formats::check_nesting;
pub(crate) use self::headroom::{MARGIN_BYTES_MAX, margin_for};
pub use self::move_budget::SPACE_REPORT_DELAY;
pub(crate) use self::proposals::{Effect, Mark, Proposals};
pub(crate) use self::shares::Holder;
pub use self::shares::{MemoryLevel, ShareOptions};

/// Moved messages whose entry is not committed yet, at the most.
const UNCOMMITTED_MOVES_MAX: u64 = 20_000;

/// The context of the current turn.
pub(crate) struct Turn {
    pub(crate) options: DispatcherOptions,
    pub(crate) term: u64,
    pub(crate) clock: Clock,
    pub(crate) calendar: Arc<Calendar>,
    pub(crate) budget: Budget,
    pub(crate) proposals: Proposals,
    /// The format of the log.
    format: u32,
    move_budget: MoveBudget,
    headroom: Headroom,
    /// Counts routed messages from the term's salt on: the source of chance for random exchanges.
    pub(crate) routings: u64,
    /// Whether a memory or disk alarm blocks publishers.
    pub(crate) has_alarm: bool,
    pub(crate) quotas: Quotas,
    pub(crate) memory_level: MemoryLevel,
    /// The number of the current epoch within the term.
    epoch: u64,
    /// Whether memory is too short to move messages between queues.
    holds_moves: bool,
    /// Whether memory is too short for the stored copies of fan-outs.
    pub(crate) holds_fan_outs: bool,
    /// Whether a stream has been kept beyond its retention in this term.
    pub(crate) has_deferred_retention: bool,
    /// The last jump of log time that may have come from a wrong clock.
    pub(crate) time_jump: Option<std::ops::Range<Time>>,
}

impl Turn {
    pub(crate) fn new(options: DispatcherOptions, ledger: &Ledger, clock: Clock) -> Turn {
        Turn {
            options,
            term: ledger.term(),
            clock: Clock { log: clock.log.max(ledger.time()), ..clock },
            calendar: Arc::clone(ledger.calendar()),
            budget: Budget::default(),
            proposals: Proposals::default(),
            format: ledger.format(),
            move_budget: MoveBudget::default(),
            headroom: Headroom::default(),
            routings: options.salt(ledger.term()).0,
            has_alarm: false,
            quotas: Quotas::default(),
            memory_level: MemoryLevel::Normal,
            epoch: 1,
            holds_moves: false,
            holds_fan_outs: false,
            has_deferred_retention: false,
            time_jump: ledger.time_jump(),
        }
    }

    /// Reads the format of the log, and how much of it is not paged.
    pub(crate) fn follow(&mut self, ledger: &Ledger) {
        self.format = ledger.format();
        self.headroom.unpaged_bytes = ledger.unpaged_bytes();
    }

    /// The epoch of deliveries that are made now.
    pub(crate) fn epoch(&self) -> LeaseEpoch {
        LeaseEpoch::new(self.term, self.epoch)
    }

    pub(crate) fn begin_epoch(&mut self) {
        self.epoch += 1;
    }

    /// Begins an epoch for a take. It is even: the odd one above it marks transient messages.
    pub(crate) fn begin_even_epoch(&mut self) -> LeaseEpoch {
        self.epoch = (self.epoch | 1) + 1;
        self.epoch()
    }

    /// Holds moves or lets them continue; returns whether they were held.
    pub(crate) fn hold_moves(&mut self, is_held: bool) -> bool {
        std::mem::replace(&mut self.holds_moves, is_held)
    }

    /// Whether messages may be moved to other queues now.
    pub(crate) fn may_move(&self) -> bool {
        !self.holds_moves && self.proposals.moves() < UNCOMMITTED_MOVES_MAX
    }

    /// See [`crate::Dispatcher::set_clock`].
    pub(crate) fn set_clock(&mut self, clock: Clock) {
        self.clock.monotonic = self.clock.monotonic.max(clock.monotonic);
        self.clock.log = self.clock.log.max(clock.log);
    }

    /// The timestamp of this turn.
    pub(crate) fn unix_time(&self) -> Time {
        self.calendar.to_unix(self.clock.log)
    }

    pub(crate) fn begin_slice(&mut self) {
        self.budget.begin_slice(self.proposals.bytes());
    }

    /// Begins a slice in which queues are served.
    pub(crate) fn begin_serving(&mut self) {
        self.begin_slice();
        self.budget.begin_serving();
    }

    /// Whether this slice may serve another queue.
    pub(crate) fn may_serve(&self) -> bool {
        !self.is_budget_spent() && !self.budget.has_served_enough()
    }

    /// Whether the budget of this slice is spent: the rest is left for the next turn.
    pub(crate) fn is_budget_spent(&self) -> bool {
        self.budget.is_spent(self.proposals.bytes())
    }

    /// Messages that come in now, without a sequence.
    pub(crate) fn new_run(&self, batch: &Arc<Batch>, record: u32, len: u32) -> MessageRun {
        MessageRun {
            first: 0,
            len,
            batch: Arc::clone(batch),
            record,
            enqueued_at: self.clock.log,
            delivery_count: 0,
            annotations: None,
            logged_at: 0,
        }
    }

    /// The message at `record` of `batch`, for routing.
    pub(crate) fn routed<'m>(&self, batch: &'m Batch, record: u32) -> Routed<'m> {
        let (encodings, filters) = (self.options.encodings, self.options.filters);
        let context = self.filter_context(self.clock.log);
        let mut message = Readers { encodings, filters, context }.message(batch, record);
        message.chance = Chance::Fresh(self.routings);
        message
    }

    /// What filters know of a message that arrived at this log time.
    pub(crate) fn filter_context(&self, arrived_at: Time) -> FilterContext {
        FilterContext { arrived_at: self.calendar.to_unix(arrived_at) }
    }
}

/// The two clocks of a turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// The node's monotonic time, in which sessions give deadlines.
    pub monotonic: Time,
    /// Log time, in which messages age. It never goes back; [`Calendar`] converts it to Unix time.
    pub log: Time,
}

/// What a dispatcher is made with.
#[derive(Clone, Copy)]
pub struct DispatcherOptions {
    /// How the properties of messages are read.
    pub encodings: Encodings,
    /// How the filters of bindings are compiled.
    pub filters: BindingFilters,
    /// Bytes that may wait in a session's outbox before its consumers get no more.
    pub outbox_bytes_max: u64,
    /// The same for a client that is not fast.
    pub slow_outbox_bytes_max: u64,
    /// A publish to more queues is sliced, and a slice has at most this many stored copies.
    pub fan_out_slice: u32,
    /// Bytes of pages that are kept in memory.
    pub page_bytes_max: u64,
    /// Bytes that the exchanges of a virtual host may retain ([`RecordFlags::RETAIN`]), about.
    ///
    /// [`RecordFlags::RETAIN`]: isthmus_model::RecordFlags::RETAIN
    pub retained_bytes_max: u64,
    /// Bytes of memory for all open and prepared transactions.
    pub transaction_bytes_max: u64,
    /// Whether a quorum queue can be redeclared as a classic one.
    pub relaxes_redeclaration: bool,
    /// Whether queues with cache arguments also compare with their messages, instead of a cache.
    pub deduplicates_while_queued: bool,
    /// Which RabbitMQ the queues follow.
    pub rabbitmq: RabbitMqRules,
    /// The time zone of cron schedules.
    pub cron_zone: CronZone,
    /// The key that names are made with: random, so that clients cannot guess each other's.
    pub name_seed: [u8; 32],
    /// The topic exchange of each virtual host that the broker publishes its own announcements to
    /// ([`crate::Dispatcher::announce`]), if it publishes any.
    pub own_exchange: Option<&'static str>,
    /// The virtual host of `amq.rabbitmq.event`, if that exchange is enabled.
    pub event_vhost: Option<&'static str>,
    /// Whether offline MQTT sessions collect QoS 0 messages.
    pub queues_offline_qos0: bool,
    /// Whether a full MQTT queue drops its newest messages instead of its oldest.
    pub mqtt_drops_newest: bool,
    /// What a change of leader may cost.
    pub handover: HandoverOptions,
    /// The limits of what clients share.
    pub shares: ShareOptions,
}
