//! Brings the retained messages here up to date, after each connection of a move and on request.
//!
//! The copies join the move's other messages, so they cannot overtake a newer value.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use isthmus_broker::Client;
use isthmus_model::Batch;
use isthmus_mqtt::codec::{Properties, Qos};
use isthmus_mqtt::convert::stored;
use isthmus_mqtt::convert::topic::swapped_text;
use tokio::task::JoinSet;

use super::{Differences, Local, baseline_session, differences, value_of};
use crate::context::Context;
use crate::definition::Input;
use crate::end::Failure;
use crate::local::end_session;
use crate::message::{Message, Receipt};
use crate::migration::fingerprints::Fingerprints;
use crate::mqtt::source::Inbox;
use crate::wire::Wire;

/// The topics that are copied at a time.
const COPIES_MAX: usize = 500;

enum Step {
    Idle,
    /// The server's backlog for the move may have older values, so it comes first.
    Draining,
    /// Waits until the messages up to this tag are stored.
    Settling(u64),
    Comparing(JoinSet<Result<Differences, Failure>>),
    /// What was published during the comparison arrives by itself, and must not be copied too.
    CatchingUp(Differences),
    Copying(Differences),
    /// Waits until the copies up to this tag are stored.
    Finishing(u64),
}

pub(crate) struct Reconciler {
    cx: Arc<Context>,
    baseline: Fingerprints,
    client: Client,
    step: Step,
    /// The number of a ping, and how many messages were acknowledged before it.
    ping: Option<(u64, u64)>,
    /// Routing key and value of the retained messages that are not stored yet, by tag.
    unsettled: BTreeMap<u64, (String, Option<u64>)>,
    /// The routing keys whose values have arrived since the backlog ended.
    current: HashSet<String>,
}

fn deletion(key: &str) -> Arc<Batch> {
    let (topic, qos, properties) = (&*swapped_text(key), Qos::AtMostOnce, Properties::NONE);
    stored::store(&stored::Message { qos, retain: true, topic, properties, payload: &[] }, "")
}

impl Reconciler {
    pub(crate) async fn open(cx: &Arc<Context>, has_session: bool) -> Result<Reconciler, Failure> {
        let session = baseline_session(&cx.name);
        if !has_session {
            // The server may have lost its retained messages too, which is no deletion.
            end_session(cx, &cx.vhost, &session).await?;
        }
        let (baseline, client) = Fingerprints::open(&cx.shared.broker, &cx.vhost, &session).await?;
        cx.meter.lock().is_reconciling = true;
        Ok(Reconciler {
            cx: Arc::clone(cx),
            baseline,
            client,
            step: Step::Draining,
            ping: None,
            unsettled: BTreeMap::new(),
            current: HashSet::new(),
        })
    }

    /// Starts again if that was requested.
    pub(crate) fn tick(&mut self) {
        if matches!(self.step, Step::Idle) && self.cx.meter.lock().is_reconciling {
            self.step = Step::Draining;
        }
    }

    /// A server has a backlog only while its in-flight window is full, and that window is at least
    /// the peak so far.
    fn is_drained(&mut self, inbox: &Inbox, wire: &mut Wire) -> bool {
        if let Some((_, acknowledged)) = self.ping.take_if(|(ping, _)| *ping <= inbox.pongs)
            && (inbox.received - acknowledged) * 4 <= inbox.in_flight_peak * 3
        {
            return true;
        }
        if self.ping.is_none() && inbox.in_flight() * 4 <= inbox.in_flight_peak * 3 {
            self.ping = Some((wire.send_heartbeat(), inbox.received - inbox.in_flight()));
        }
        false
    }

    fn track(&mut self, inbox: &mut Inbox) {
        let is_comparing = !matches!(self.step, Step::Idle | Step::Draining | Step::Finishing(_));
        for (tag, key, value) in inbox.retained.iter_mut().flat_map(std::mem::take) {
            self.current.extend(is_comparing.then(|| key.clone()));
            self.unsettled.insert(tag, (key, value));
        }
    }

    fn advance(&mut self, inbox: &Inbox, wire: &mut Wire) {
        let oldest = self.unsettled.first_key_value().map_or(u64::MAX, |(tag, _)| *tag);
        loop {
            self.step = match std::mem::replace(&mut self.step, Step::Idle) {
                Step::Draining if self.is_drained(inbox, wire) => Step::Settling(inbox.last_tag),
                Step::Settling(tag) if tag < oldest => {
                    let (cx, mut task) = (Arc::clone(&self.cx), JoinSet::new());
                    isthmus_tasks::reported("bridge-source", async move {
                        match &cx.definition.input {
                            Input::Mqtt(server, topics) => differences(&cx, server, topics).await,
                            _ => Ok(Differences::new()),
                        }
                    })
                    .spawn_in(&mut task);
                    Step::Comparing(task)
                }
                Step::CatchingUp(all) if self.is_drained(inbox, wire) => Step::Copying(all),
                Step::Copying(rest) if rest.is_empty() => Step::Finishing(inbox.last_tag),
                Step::Finishing(tag) if tag < oldest => {
                    self.current = HashSet::new();
                    self.cx.meter.lock().is_reconciling = false;
                    Step::Idle
                }
                unchanged => {
                    self.step = unchanged;
                    return;
                }
            };
        }
    }

    /// Returns when a comparison has ended. Cancel safe.
    pub(crate) async fn compared(&mut self) -> Result<(), Failure> {
        let Step::Comparing(task) = &mut self.step else { return std::future::pending().await };
        let result = task.join_next().await.and_then(Result::ok);
        let result = result.unwrap_or_else(|| Err(Failure::temporary("it was interrupted")));
        self.step = Step::CatchingUp(result.map_err(|it| it.at("reading retained messages"))?);
        Ok(())
    }

    fn copy(&mut self, local: &Local<'_>, inbox: &mut Inbox) {
        let Step::Copying(rest) = &mut self.step else { return };
        for (key, difference) in std::iter::from_fn(|| rest.pop_first()).take(COPIES_MAX) {
            if self.current.contains(&key) {
                continue;
            }
            if difference.is_outdated && local.value(&key) == difference.here {
                inbox.push_copy(&difference.there.unwrap_or_else(|| deletion(&key)));
            } else {
                self.baseline.set(&key, difference.value());
            }
        }
        self.track(inbox);
        self.save();
    }

    /// The next messages of the move, at most `room`. Cancel safe.
    pub(crate) async fn take(
        &mut self,
        inbox: &mut Inbox,
        wire: &mut Wire,
        room: usize,
    ) -> Result<Option<Vec<Message>>, Failure> {
        let cx = Arc::clone(&self.cx);
        self.track(inbox);
        self.advance(inbox, wire);
        while matches!(self.step, Step::Copying(_)) && inbox.unread.len() < room {
            self.copy(&Local::read(&cx).await?, inbox);
            self.advance(inbox, wire);
        }
        if self.unsettled.is_empty() || inbox.unread.len().min(room) == 0 {
            return Ok(inbox.unread.take(room));
        }
        let local = Local::read(&cx).await?;
        let (mut messages, wills) = (inbox.unread.take(room), LazyCell::new(|| local.wills()));
        for message in messages.iter_mut().flatten().filter(|it| it.retain) {
            // The old connection of a client that has moved here has timed out.
            let key = message.routing_key.as_str();
            let is_stale_will = local.is_copy(key) == Some(false)
                && local.value(key) != value_of(&message.body)
                && wills.contains(&(key, &message.body[..]));
            message.is_unwanted = is_stale_will;
        }
        Ok(messages)
    }

    pub(crate) fn accept(&mut self, receipts: &[Receipt]) {
        for (key, value) in receipts.iter().filter_map(|it| self.unsettled.remove(&it.tag)) {
            self.baseline.set(&key, value);
        }
        self.save();
    }

    /// If this fails, the next comparison recognises copies by their header.
    fn save(&mut self) {
        let notes = self.baseline.take_changes();
        if !notes.is_empty() {
            drop(self.client.note(notes));
        }
    }
}
