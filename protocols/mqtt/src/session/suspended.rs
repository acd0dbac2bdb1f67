//! Stored subscriptions that the user has lost the permission for.
//!
//! MQTT cannot tell a client that a subscription has ended, so it will not subscribe again. The
//! subscription stays in the session, and is retried until it is allowed or the client unsubscribes.
//! Only a connection retries it, so a note lets the health checks report it for an offline client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isthmus_contract::{Command, CommandError, Reply, Token, TopologyChange};
use isthmus_model::{ClientProblem, Time};

use super::MqttSession;
use super::connect::Phase;
use super::notes::{self, Options};
use super::replays::is_replay;
use super::resume::Resuming;
use super::shared::queue_of;
use crate::codec::topic::Filter;

/// Authentication backends announce no changes. Each refusal also renews the finding.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Suspended {
    /// By filter, share name included.
    by_filter: BTreeMap<Box<str>, Options>,
    /// The filters that have a [note](notes::suspended).
    pub(super) noted: BTreeSet<Box<str>>,
    retry_at: Time,
}

impl Suspended {
    pub(super) fn is_empty(&self) -> bool {
        self.by_filter.is_empty() && self.noted.is_empty()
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
            self.gathered.get_or_insert_default().notes.push(notes::suspended(filter, false));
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
            (None, Ok(_)) => {
                self.take_suspended(text);
                self.subscriptions.filters.activate(text, Some(options));
            }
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

    /// Stops an unshared subscription. Its queued messages are rejected.
    pub(super) fn suspend_filter(&mut self, filter: &str, options: Options) {
        self.subscriptions.filters.activate(filter, None);
        if options.lane().is_acknowledged() {
            self.subscriptions.filters.has_revoked = true;
            let change =
                TopologyChange::Unbind(self.binding(filter, self.lane_queue(options.lane())));
            self.commands.push_back(Command::Topology { token: Token::SILENT, change });
        }
        if self.subscriptions.filters.asked(filter).is_none() {
            return;
        }
        self.suspend(filter, options);
        if options.lane().is_acknowledged()
            && self.resuming.get_or_insert_default().suspended.noted.insert(filter.into())
        {
            self.gathered.get_or_insert_default().notes.push(notes::suspended(filter, true));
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
