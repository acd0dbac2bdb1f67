//! Retained messages: the latest message per routing key of a topic exchange.
//!
//! The dispatcher's view includes uncommitted changes. So a message published before a recall is
//! either in the queue already or among the recalled ones, and a later one follows them. The
//! retained messages of exchanges outside the log exist only in the dispatcher.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_model::{
    Annotations, Batch, DiscardReason, ExchangeDef, ExchangeKind, Record, RecordFlags, Time,
};

use super::retained_shares::{RetainedUsage, Shares};
use super::{Router, Routing};
use crate::dispatcher::turn::Turn;
use crate::retained::{Retained, RetainedMessage};
use crate::topology::Topology;
use crate::{Fact, Ledger, MessageRun};

/// Announcements are retained under no virtual host and no exchange.
const NOWHERE: &str = "";

/// A copy of one message that does not expire.
fn without_ttl(batch: &Batch, record: u32) -> Batch {
    let mut alone = batch.compacted(record, 1);
    for record in &mut alone.records {
        record.ttl_ms = isthmus_model::NO_TTL;
    }
    alone
}

/// The dispatcher's view of retained messages.
#[derive(Debug, Default)]
pub(super) struct RetainedView {
    messages: Retained,
    /// One for each retained message that expires; replaced messages leave none behind.
    expiry: BTreeSet<Timer>,
    /// By virtual host.
    shares: HashMap<Arc<str>, Shares>,
}

/// When a retained message expires.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    /// In log time.
    at: Time,
    vhost: Arc<str>,
    exchange: Arc<str>,
    key: Arc<str>,
}

impl Timer {
    fn new(at: Time, vhost: &Arc<str>, exchange: &Arc<str>, key: &Arc<str>) -> Timer {
        let (vhost, exchange) = (Arc::clone(vhost), Arc::clone(exchange));
        Timer { at, vhost, exchange, key: Arc::clone(key) }
    }
}

/// Where a message is to be retained.
pub(crate) struct RetainTarget {
    pub(crate) vhost: Arc<str>,
    exchange: Arc<ExchangeDef>,
    is_stored: bool,
    key: Arc<str>,
}

impl RetainTarget {
    /// `None` if the exchange does not retain a message with such a key and flags.
    pub(crate) fn of(
        topology: &Topology,
        vhost: &Arc<str>,
        exchange: &Arc<ExchangeDef>,
        key: &str,
        flags: RecordFlags,
    ) -> Option<RetainTarget> {
        (flags.has(RecordFlags::RETAIN) && exchange.kind == ExchangeKind::Topic).then(|| {
            RetainTarget {
                is_stored: exchange.durable || topology.is_stored(vhost, &exchange.name),
                vhost: Arc::clone(vhost),
                exchange: Arc::clone(exchange),
                key: key.into(),
            }
        })
    }
}

impl RetainedView {
    /// The view at the beginning of a term.
    pub(crate) fn recover(ledger: &Ledger) -> RetainedView {
        let mut view =
            RetainedView { messages: ledger.retained().clone(), ..RetainedView::default() };
        for (vhost, exchange, key, message) in ledger.retained().iter() {
            view.shares.entry(Arc::clone(vhost)).or_default().add(&key, message);
            let at = message.expires_at();
            if at != Time::NEVER {
                view.expiry.insert(Timer::new(at, vhost, exchange, &key.into()));
            }
        }
        view
    }

    fn retain(&mut self, target: &RetainTarget, message: RetainedMessage) {
        let RetainTarget { vhost, exchange, key, .. } = target;
        let exchange = &exchange.name;
        let expires_at = message.expires_at();
        self.shares.entry(Arc::clone(vhost)).or_default().add(key, &message);
        let before = self.messages.insert(vhost, exchange, key, message);
        if let Some(before) = before {
            self.forget(vhost, exchange, key, &before);
        }
        if expires_at != Time::NEVER {
            self.expiry.insert(Timer::new(expires_at, vhost, exchange, key));
        }
    }

    /// Removes what is retained under a key; returns whether there was anything.
    fn remove(&mut self, vhost: &Arc<str>, exchange: &Arc<str>, key: &Arc<str>) -> bool {
        let Some(message) = self.messages.remove(vhost, exchange, key) else { return false };
        self.forget(vhost, exchange, key, &message);
        true
    }

    /// Removes the timer and the share of a message that is gone.
    fn forget(
        &mut self,
        vhost: &Arc<str>,
        exchange: &Arc<str>,
        key: &Arc<str>,
        message: &RetainedMessage,
    ) {
        if let Some(shares) = self.shares.get_mut(vhost) {
            shares.remove(key, message);
        }
        let at = message.expires_at();
        if at != Time::NEVER {
            self.expiry.remove(&Timer::new(at, vhost, exchange, key));
        }
    }

    /// Forgets a deleted exchange.
    pub(crate) fn forget_exchange(&mut self, vhost: &str, exchange: &str) {
        if let Some(shares) = self.shares.get_mut(vhost) {
            for (key, message) in self.messages.iter_from(vhost, exchange, None) {
                shares.remove(&key, message);
            }
        }
        if self.messages.forget_exchange(vhost, exchange).messages > 0 {
            self.expiry.retain(|timer| (&*timer.vhost, &*timer.exchange) != (vhost, exchange));
        }
    }

    /// Forgets a deleted virtual host.
    pub(crate) fn forget_vhost(&mut self, vhost: &str) {
        self.messages.forget_vhost(vhost);
        self.shares.remove(vhost);
        self.expiry.retain(|timer| &*timer.vhost != vhost);
    }

    /// The log time at which the next retained message expires; [`Time::NEVER`] if none does.
    pub(crate) fn next_expiry(&self) -> Time {
        self.expiry.first().map_or(Time::NEVER, |timer| timer.at)
    }
}

impl Routing {
    /// Where the retained messages of an exchange are.
    pub(crate) fn retained_of<'d>(
        &'d self,
        turn: &Turn,
        vhost: &'d str,
        exchange: &'d str,
    ) -> (&'d Retained, (&'d str, &'d str)) {
        if turn.options.own_exchange == Some(exchange) {
            (&self.announced, (NOWHERE, NOWHERE))
        } else {
            (self.retained(), (vhost, exchange))
        }
    }

    /// Retains the announcements that differ from the last one of their key, and returns them.
    pub(crate) fn retain_announcements(
        &mut self,
        turn: &Turn,
        batch: &Batch,
    ) -> Option<Arc<Batch>> {
        let nowhere: Arc<str> = NOWHERE.into();
        let before = |key: &str| self.announced.get(NOWHERE, NOWHERE, key);
        let is_news = |record: &&Record| {
            before(batch.routing_key(record))
                .is_none_or(|m| m.batch.body(&m.batch.records[0]) != batch.body(record))
        };
        let records: Vec<_> = batch.records.iter().filter(is_news).copied().collect();
        if records.is_empty() {
            return None;
        }
        let news = Batch { records, ..batch.clone() };
        let news = Arc::new(news.compacted(0, news.records.len() as u32));
        for (at, record) in news.records.iter().enumerate() {
            let key = news.routing_key(record);
            let persistent = Arc::new(without_ttl(&news, at as u32));
            let message = RetainedMessage::new(&persistent, 0, turn.clock.log, None);
            self.announced.insert(&nowhere, &nowhere, key, message);
        }
        Some(news)
    }

    /// See [`crate::Dispatcher::retained`].
    pub(crate) fn retained(&self) -> &Retained {
        &self.retained.messages
    }

    /// See [`crate::Dispatcher::nearly_full_retained_stores`].
    pub(crate) fn nearly_full_stores(&self, turn: &Turn) -> Vec<RetainedUsage> {
        let bytes_max = turn.options.retained_bytes_max;
        let full = self.retained().sizes().filter(|(_, size)| size.bytes > bytes_max / 4 * 3);
        full.map(|(vhost, size)| RetainedUsage {
            vhost: Arc::clone(vhost),
            bytes: size.bytes,
            bytes_max,
            largest: self.retained.shares.get(vhost).and_then(|shares| shares.largest(vhost)),
        })
        .collect()
    }

    /// By how many bytes a message would grow the retained store.
    pub(crate) fn retained_growth(&self, target: &RetainTarget, record: &Record) -> u64 {
        if record.body.len == 0 {
            return 0;
        }
        let RetainTarget { vhost, exchange, key, .. } = target;
        let before = self.retained().get(vhost, &exchange.name, key);
        RetainedMessage::bytes_of(record, key)
            .saturating_sub(before.map_or(0, |m| m.bytes_under(key)))
    }

    /// Whether the publisher with this mark may grow a retained store by `added` bytes.
    pub(crate) fn has_room_to_retain(
        &self,
        turn: &Turn,
        vhost: &str,
        added: u64,
        publisher: Option<&str>,
    ) -> bool {
        let total = self.retained().size_of_vhost(vhost).bytes;
        let is_within_share = |mark| match self.retained.shares.get(vhost) {
            Some(shares) => shares.allow(turn, mark, total, added),
            None => Shares::default().allow(turn, mark, total, added),
        };
        added == 0
            || total + added <= turn.options.retained_bytes_max
                && publisher.is_none_or(is_within_share)
    }

    /// Removes the retained message of a key. Returns the fact for the log, if it needs one.
    pub(crate) fn remove_retained(&mut self, target: &RetainTarget) -> Option<Fact> {
        let (vhost, exchange) = (Arc::clone(&target.vhost), Arc::clone(&target.exchange.name));
        let key = Arc::clone(&target.key);
        let is_news = self.retained.remove(&vhost, &exchange, &key) && target.is_stored;
        is_news.then_some(Fact::RemoveRetained { vhost, exchange, key })
    }

    /// Retains a message, or removes the retained one if the body is empty. Returns the fact for the
    /// log, if it needs one.
    pub(crate) fn retain_message(
        &mut self,
        turn: &Turn,
        target: &RetainTarget,
        batch: &Arc<Batch>,
        record: u32,
        annotations: Option<&Arc<Annotations>>,
        publisher: Option<Arc<str>>,
    ) -> Option<Fact> {
        if batch.records[record as usize].body.len == 0 {
            return self.remove_retained(target);
        }
        let (vhost, exchange) = (Arc::clone(&target.vhost), Arc::clone(&target.exchange.name));
        let (key, now) = (Arc::clone(&target.key), turn.clock.log);
        let mut message = RetainedMessage::new(batch, record, now, annotations.cloned());
        message.publisher.clone_from(&publisher);
        let batch = Arc::clone(&message.batch);
        let annotations = message.annotations.clone();
        self.retained.retain(target, message);
        target.is_stored.then_some(Fact::Retain {
            vhost,
            exchange,
            key,
            batch,
            record: None,
            since: now,
            annotations,
            publisher,
        })
    }
}

impl Router<'_> {
    /// Retains a dead letter or delayed message that the broker itself publishes. Its publisher has
    /// been confirmed, so it is retained even beyond the limit.
    pub(crate) fn retain_moved(
        &mut self,
        vhost: &Arc<str>,
        exchange: &str,
        key: &str,
        run: &MessageRun,
        annotations: &Arc<Annotations>,
    ) {
        let flags = run.batch.records[run.record as usize].flags;
        let Ok(def) = self.catalog.topology().exchange(vhost, exchange) else { return };
        let Some(target) = RetainTarget::of(self.catalog.topology(), vhost, def, key, flags) else {
            return;
        };
        if let Some(fact) = self.routing.retain_message(
            self.turn,
            &target,
            &run.batch,
            run.record,
            Some(annotations),
            None,
        ) {
            self.turn.log_retained(fact);
        }
    }

    /// Removes retained messages that have expired.
    pub(crate) fn expire_retained(&mut self) {
        while self.routing.retained.next_expiry() <= self.turn.clock.log
            && !self.turn.is_budget_spent()
        {
            let Some(timer) = self.routing.retained.expiry.pop_first() else { return };
            let Timer { vhost, exchange, key, .. } = timer;
            self.turn.budget.add_steps(1);
            self.stats.count_discards(DiscardReason::Expired, 1);
            self.routing.retained.remove(&vhost, &exchange, &key);
            if self.catalog.topology().is_stored(&vhost, &exchange) {
                self.turn.log_retained(Fact::RemoveRetained { vhost, exchange, key });
            }
        }
    }
}
