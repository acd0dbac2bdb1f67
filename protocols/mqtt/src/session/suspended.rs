//! Stored subscriptions that the user has lost the permission for.
//!
//! MQTT cannot tell a client that a subscription has ended, so it will not subscribe again. The
//! subscription stays in the session, and is retried until it is allowed or the client unsubscribes.
//! It keeps its binding, and its messages wait in their queue: the session declines each one that it
//! is offered. Attaching the lane again brings them back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isthmus_contract::{Command, CommandError, Delivery, Reply, Token, TopologyChange};
use isthmus_model::{ClientProblem, ConsumerId, Outcome, Time};

use super::MqttSession;
use super::connect::Phase;
use super::lanes::Lane;
use super::notes::{self, Options};
use super::packet_ids::Held;
use super::replays::is_replay;
use super::resume::Resuming;
use super::shared::queue_of;
use crate::codec::topic::Filter;
use crate::convert::topic::swapped_text;

/// Returns a message to its queue, and keeps it from this consumer.
pub(super) const DECLINE: Outcome =
    Outcome::Modify { delivery_failed: false, undeliverable_here: true };

/// Authentication backends announce no changes. Each refusal also renews the finding.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Suspended {
    /// By filter, share name included.
    by_filter: BTreeMap<Box<str>, Options>,
    /// The filters whose binding an earlier release has removed.
    pub(super) noted: BTreeSet<Box<str>>,
    /// The lanes whose consumer is being detached, to be attached again.
    restarting: Vec<Lane>,
    retry_at: Time,
}

impl Suspended {
    pub(super) fn is_empty(&self) -> bool {
        self.by_filter.is_empty() && self.noted.is_empty() && self.restarting.is_empty()
    }
}

impl MqttSession {
    /// Keeps a subscription for later retries, and reports it.
    pub(super) fn suspend(&mut self, filter: &str, options: Options) {
        let suspended = &mut self.resuming.get_or_insert_default().suspended;
        suspended.by_filter.insert(filter.into(), options);
        suspended.retry_at = self.now + RETRY_INTERVAL;
        self.report(ClientProblem::Suspended, filter);
    }

    pub(super) fn suspended(&self, filter: &str) -> Option<Options> {
        self.resuming.as_ref()?.suspended.by_filter.get(filter).copied()
    }

    pub(super) fn take_suspended(&mut self, filter: &str) -> Option<Options> {
        let suspended = &mut self.resuming.as_mut()?.suspended;
        if suspended.noted.remove(filter) {
            self.gathered.get_or_insert_default().notes.push(notes::not_suspended(filter));
        }
        suspended.by_filter.remove(filter)
    }

    pub(super) fn retries_at(&self) -> Time {
        let suspended = self.resuming.as_ref().map(|resuming| &resuming.suspended);
        suspended.filter(|it| !it.by_filter.is_empty()).map_or(Time::NEVER, |it| it.retry_at)
    }

    /// Asks for each suspended subscription again.
    pub(super) fn retry_suspended(&mut self) {
        let (Phase::Running, Some(resuming)) = (&self.phase, &mut self.resuming) else { return };
        resuming.suspended.retry_at = self.now + RETRY_INTERVAL;
        // The connection's recheck skips suspended subscriptions, so an older answer must not count.
        for what in resuming.asked.values_mut().filter(|it| matches!(it, Resuming::Retry(_))) {
            *what = Resuming::Outdated;
        }
        for (text, options) in resuming.suspended.by_filter.clone() {
            if is_replay(&text) {
                self.take_suspended(&text);
                if let Some(consumer) = self.subscriptions.replays.consumer_of(&text) {
                    self.restart_replay(consumer);
                }
            } else if let Ok(filter) = Filter::parse(&text) {
                // A group's consumer is attached only afterwards, so a refusal requeues nothing.
                let queue = match filter.group {
                    Some(_) => queue_of(&filter),
                    None => self.lane_queue(options.lane()),
                };
                // The client may be changing the subscription, and then its request decides.
                let asked = self.subscriptions.filters.asked(&text);
                if filter.group.is_some() || asked == Some(options) {
                    let change = TopologyChange::Bind(self.binding(filter.filter, queue));
                    let bind = |token| Command::Topology { token, change };
                    self.ask_again(Resuming::Retry(text.clone()), bind);
                }
            }
        }
    }

    /// Handles the result of a retry.
    pub(super) fn retry_done(&mut self, text: &str, result: &Result<Reply, CommandError>) {
        let (Some(options), Ok(filter)) = (self.suspended(text), Filter::parse(text)) else {
            return;
        };
        match (filter.group, result) {
            (None, Ok(_)) => self.activate_filter(text, options),
            // Joining creates the queue again if an operator has deleted it.
            (Some(_), Ok(_) | Err(CommandError::NotFound(_))) => {
                self.take_suspended(text);
                // The client may have subscribed again.
                if self.subscriptions.shared.get(text).is_none() {
                    self.resume_group(text, options);
                }
            }
            (_, Err(_)) => self.report(ClientProblem::Suspended, text),
        }
    }

    /// Starts an unshared subscription that is bound now. If it was suspended, its backlog follows.
    pub(super) fn activate_filter(&mut self, filter: &str, options: Options) {
        self.subscriptions.filters.activate(filter, Some(options));
        let lane = self.take_suspended(filter).map(|before| before.lane());
        let Some(lane) = lane.filter(|lane| lane.is_acknowledged()) else { return };
        if lane != options.lane() {
            let change = TopologyChange::Unbind(self.binding(filter, self.lane_queue(lane)));
            self.commands.push_back(Command::Topology { token: Token::SILENT, change });
        }
        let restarting = &mut self.resuming.get_or_insert_default().suspended.restarting;
        if !restarting.contains(&lane) {
            restarting.push(lane);
            let consumer = ConsumerId(lane.number());
            self.ask_again(Resuming::Restart(lane), |token| Command::Detach { token, consumer });
        }
    }

    /// Attaches a lane again. What its old consumer declined is back in the queue before that, so the
    /// order is kept.
    pub(super) fn lane_detached(&mut self, lane: Lane) {
        self.resuming.get_or_insert_default().suspended.restarting.retain(|it| *it != lane);
        // The connection's recheck covers only queues with a consumer, so it may have missed these.
        let filters = &self.subscriptions.filters;
        let active = filters.iter().filter(|(text, options)| {
            options.lane() == lane && filters.active(text) == Some(*options)
        });
        for (text, options) in Vec::from_iter(active.map(|(text, it)| (text.to_owned(), it))) {
            self.bind_again(&text, options);
        }
        self.attach_lane(lane);
    }

    /// Stops an unshared subscription.
    pub(super) fn suspend_filter(&mut self, filter: &str, options: Options) {
        self.subscriptions.filters.activate(filter, None);
        if self.subscriptions.filters.asked(filter).is_some() {
            self.suspend(filter, options);
        }
    }

    #[inline]
    pub(super) fn has_suspended(&self) -> bool {
        self.resuming.as_ref().is_some_and(|resuming| !resuming.suspended.is_empty())
    }

    /// Whether the message at `offset` must stay in its lane: only suspended subscriptions want it,
    /// or it would overtake the backlog of one that has just resumed.
    pub(super) fn must_wait(&mut self, delivery: &Delivery, offset: u32) -> bool {
        let lane = Lane::from_number(delivery.consumer.0).filter(|lane| lane.is_acknowledged());
        let Some((lane, resuming)) = lane.zip(self.resuming.as_ref()) else { return false };
        let key = delivery.routing_key(offset);
        let topic = swapped_text(key);
        let wants = |text: &str, options: &Options| {
            options.lane() == lane
                && Filter::parse(text).is_ok_and(|it| it.group.is_none() && it.matches(&topic))
        };
        resuming.suspended.restarting.contains(&lane)
            || resuming.suspended.by_filter.iter().any(|(text, options)| wants(text, options))
                && !self.subscriptions.filters.matches_in(lane, key)
    }

    /// Declines the messages that must wait, and delivers the others.
    #[cold]
    pub(super) fn deliver_unsuspended(&mut self, deliveries: &[Delivery]) {
        for delivery in deliveries {
            for offset in 0..delivery.len {
                let (first, record) =
                    (delivery.first + u64::from(offset), delivery.record + offset);
                if self.must_wait(delivery, offset) {
                    let held =
                        Held { queue: delivery.queue, sequence: first, epoch: delivery.epoch };
                    self.settle(held, 1, DECLINE);
                } else {
                    self.deliver_runs(&[Delivery { first, len: 1, record, ..delivery.clone() }]);
                }
            }
        }
    }

    /// Stops receiving from a group. The session still holds its queue, which keeps its backlog.
    pub(super) fn suspend_group(&mut self, text: &str, options: Options) {
        if let Some(left) = self.subscriptions.shared.leave(text) {
            self.commands
                .push_back(Command::Detach { token: Token::SILENT, consumer: left.consumer });
            self.suspend(text, options);
        }
    }
}
