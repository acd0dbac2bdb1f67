//! How many messages a consumer may get: by its prefetch, by pulling, or as a browser.

use std::time::Duration;

use isthmus_contract::Command as BrokerCommand;
use isthmus_model::{ConsumerId, Credit, Time, WindowId};

use super::OpenWireSession;
use super::consumer::{Consumer, Flow};
use crate::codec::{Put, types};

impl Consumer {
    pub(super) fn pulls(&self) -> bool {
        self.prefetch == 0 && !self.browses()
    }

    /// The credit of each of its sources.
    pub(super) fn credit(&self, key: usize) -> Credit {
        if self.browses() {
            Credit::Explicit { credit: self.prefetch.max(1), drain: true, deadline: Time(0) }
        } else if self.pulls() {
            let deadline = self.waits_until.unwrap_or(Time::NEVER);
            let credit = self.waits_until.is_some().into();
            Credit::Explicit { credit, drain: deadline != Time::NEVER, deadline }
        } else if self.is_composite {
            Credit::Window { limit: None, shared: Some(WindowId(key as u32)) }
        } else {
            Credit::Window { limit: Some(self.window), shared: None }
        }
    }
}

impl OpenWireSession {
    /// Gives the consumer's credit to those of its sources that `needs` it.
    fn grant(&mut self, key: usize, needs: impl Fn(Flow) -> bool) {
        let credit = self.consumers.all[key].credit(key);
        for &consumer in &self.consumers.all[key].sources {
            if let Some(source) =
                self.consumers.sources.get_mut(&consumer).filter(|s| needs(s.flow))
            {
                source.flow = Flow::Open;
                self.commands.push_back(BrokerCommand::Credit { consumer, credit });
            }
        }
    }

    /// Tells the broker if the consumer has room for another number of messages than before.
    #[inline]
    pub(super) fn update_credit(&mut self, key: usize) {
        let consumer = &mut self.consumers.all[key];
        if consumer.browses() {
            if consumer.unacked.len() <= consumer.prefetch as usize / 2 {
                self.grant(key, |flow| flow == Flow::Spent);
            }
            return;
        }
        let seen = match consumer.seen_up_to {
            0 => 0,
            tag => consumer.unacked.partition_point(|entry| entry.tag <= tag),
        };
        let extension =
            if consumer.policy.strict_prefetch { 0 } else { seen + consumer.in_transactions };
        let window = consumer.prefetch as usize + extension;
        let window = u32::try_from(window).unwrap_or(u32::MAX);
        if consumer.pulls() || std::mem::replace(&mut consumer.window, window) == window {
            return;
        }
        if consumer.is_composite {
            self.commands.push_back(BrokerCommand::Window {
                window: WindowId(key as u32),
                limit: Some(window),
            });
        } else {
            self.grant(key, |_| true);
        }
    }

    /// Takes a `ConsumerControl`. A failover client restores its consumers with a prefetch of 0 first.
    pub(super) fn set_prefetch(&mut self, id: (i64, i64), prefetch: i32) {
        let Some(key) = self.consumers.key_of(id) else { return };
        let (consumer, asked) = (&mut self.consumers.all[key], prefetch.max(0).cast_unsigned());
        let by_policy =
            consumer.policy.prefetch.filter(|_| consumer.default_prefetches.contains(&asked));
        let was_pulling = consumer.pulls();
        consumer.prefetch = by_policy.unwrap_or(asked);
        if by_policy == Some(0) {
            // The client has to know that it must pull.
            self.control_consumer(key, false);
            if was_pulling {
                return;
            }
        }
        self.update_credit(key);
        if !self.consumers.all[key].browses() {
            self.consumers.all[key].waits_until = None;
            self.grant(key, |_| true);
        }
    }

    /// Sends a `ConsumerControl` that closes the client's consumer, or else sets its prefetch to 0.
    pub(super) fn control_consumer(&mut self, key: usize, closes: bool) {
        let (consumer, version) = (&self.consumers.all[key], self.peer.version);
        self.outbox.buf().put_command(types::CONSUMER_CONTROL, |out| {
            out.put_unset(usize::from(version >= 6)); // destination
            out.push(closes.into());
            out.extend_from_slice(&consumer.wire_id);
            out.put_unset(if version >= 2 { 7 } else { 4 }); // prefetch; flush, start, stop
        });
    }

    /// Takes a `MessagePull`. A timeout of 0 waits for ever, a negative one not at all.
    pub(super) fn pull(&mut self, id: (i64, i64), timeout_ms: i64) {
        let Some(key) = self.consumers.key_of(id).filter(|key| self.consumers.all[*key].pulls())
        else {
            return;
        };
        self.consumers.all[key].waits_until = Some(match timeout_ms {
            0 => Time::NEVER,
            ms => self.now + Duration::from_millis(ms.max(0).cast_unsigned()),
        });
        self.grant(key, |_| true);
        self.tell_if_drained(key);
    }

    /// A consumer has got a message, which answers its pull.
    pub(super) fn end_pull(&mut self, key: usize, may_be_duplicate: bool) {
        let consumer = &mut self.consumers.all[key];
        if consumer.pulls()
            && let Some(until) = consumer.waits_until.take()
        {
            consumer.doubtful_pull = may_be_duplicate.then_some(until);
            if consumer.is_composite {
                self.grant(key, |_| true);
            }
        }
    }

    /// A client that has discarded a duplicate keeps waiting, and does not pull again.
    pub(super) fn repeat_pull(&mut self, key: usize) {
        let consumer = &mut self.consumers.all[key];
        if let Some(until) = consumer.doubtful_pull.take()
            && consumer.pulls()
        {
            consumer.waits_until.get_or_insert(until);
            self.grant(key, |_| true);
        }
    }

    pub(super) fn credit_ended(&mut self, source: ConsumerId, drained: bool) {
        let Some(source) = self.consumers.sources.get_mut(&source) else { return };
        source.flow = if drained { Flow::Drained } else { Flow::Spent };
        let key = source.consumer;
        self.update_credit(key);
        self.tell_if_drained(key);
    }

    /// Ends a pull or a browse with an empty dispatch, if none of the consumer's queues has more.
    pub(super) fn tell_if_drained(&mut self, key: usize) {
        let consumer = &mut self.consumers.all[key];
        let is_drained =
            |id| self.consumers.sources.get(id).is_none_or(|s| s.flow == Flow::Drained);
        let Some(until) = consumer.waits_until.filter(|_| consumer.sources.iter().all(is_drained))
        else {
            return;
        };
        if self.now < until {
            // It has no queue yet, so the broker keeps no timer for it.
            self.consumers.scan_at = self.consumers.scan_at.min(until);
            return;
        }
        consumer.waits_until = None;
        self.outbox.buf().put_command(types::MESSAGE_DISPATCH, |out| {
            out.extend_from_slice(&consumer.wire_id);
            out.put_unset(6); // destination, message, redeliveryCounter
        });
    }
}
