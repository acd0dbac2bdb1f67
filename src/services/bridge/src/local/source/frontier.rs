//! How far a bridge may have forwarded its own queue.
//!
//! After a restart a queue flags its whole backlog as redelivered, although a bridge whose
//! destination is down has sent none of it. So the bridge stores a frontier as a note, and forwards
//! only messages with lower sequences. Those beyond the frontier that it finds are no duplicates.

use std::collections::VecDeque;
use std::future::pending;

use isthmus_broker::{Answer, Client, Unrestricted};
use isthmus_model::{CommandError, Delivery, Note, Sequence};

use crate::context::Context;
use crate::definition::{Definition, Input, Output};
use crate::local;
use crate::message::Message;

const KEY: &[u8] = b"frontier";

/// A stored upper bound on the messages that may have been forwarded.
pub(crate) struct Frontier {
    client: Client,
    queue: u64,
    /// How far the frontier is moved ahead, so that forwarding rarely waits for the log.
    lead: u64,
    /// Earlier runs have forwarded nothing from here on; `None` while that is unknown.
    inherited: Option<Sequence>,
    /// The sequence after the highest that the pump has got.
    forwarded: Sequence,
    /// The note has at least this value, also if a write in progress is lost.
    stored: Sequence,
    storing: Option<(Answer, Sequence)>,
    /// Messages that the pump has not got yet, with their sequences.
    waiting: VecDeque<(Sequence, Message)>,
}

fn session_name(cx: &Context) -> String {
    format!("{}/{}/frontier", cx.name, cx.vhost_mark)
}

impl Frontier {
    /// Whether the bridge has one. Others may consume from a queue that is not its own, and a local
    /// destination knows its duplicates exactly.
    pub(crate) fn is_kept(definition: &Definition) -> bool {
        let Definition { input, output, .. } = definition;
        matches!(input, Input::Local(..))
            && input.subscribes()
            && matches!(output, Output::Amqp091(..) | Output::Amqp10(..) | Output::Mqtt(..))
    }

    /// Deletes the stored frontier, if there is one.
    pub(crate) async fn forget(cx: &Context) -> Result<(), CommandError> {
        local::end_session(cx, &cx.vhost, &session_name(cx)).await
    }

    /// Loads the frontier of `queue`, which `source` can describe.
    pub(super) async fn load(
        cx: &Context,
        source: &Client,
        queue: &str,
    ) -> Result<Frontier, CommandError> {
        let queue = source.describe_queue(queue).await?;
        let client = cx.shared.broker.client(cx.vhost.clone(), Box::new(Unrestricted)).await?;
        let notes = client.open_bridge_session(&session_name(cx)).await?;
        let value = notes.iter().find(|note| *note.key == *KEY).and_then(|it| it.value.as_deref());
        let inherited = match *value.unwrap_or_default().as_chunks().0 {
            [id, frontier] if u64::from_be_bytes(id) == queue.id.0 => {
                Some(u64::from_be_bytes(frontier))
            }
            _ => None,
        };
        let mut this = Frontier {
            client,
            queue: queue.id.0,
            lead: cx.definition.prefetch.into(),
            inherited,
            forwarded: 0,
            stored: inherited.unwrap_or(0),
            storing: None,
            waiting: VecDeque::new(),
        };
        if inherited.is_none() && queue.ready + queue.taken + queue.delayed == 0 {
            this.write(0).await?;
            this.inherited = Some(0);
        }
        Ok(this)
    }

    fn write(&self, frontier: Sequence) -> Answer {
        let value = [self.queue, frontier].into_iter().flat_map(u64::to_be_bytes).collect();
        self.client.note(vec![Note { key: KEY.into(), value: Some(value) }])
    }

    /// Takes the message of `delivery`, and clears its flag if it has never been forwarded.
    pub(super) fn push(&mut self, delivery: &Delivery, mut message: Message) {
        if !delivery.redelivered {
            self.inherited.get_or_insert(delivery.first);
        }
        let came_marked =
            delivery.annotations.as_ref().is_some_and(|it| it.is_possible_duplicate());
        let sent_below = self.inherited.map(|inherited| inherited.max(self.forwarded));
        if !came_marked && sent_below.is_some_and(|below| delivery.first >= below) {
            message.redelivered = false;
        }
        self.waiting.push_back((delivery.first, message));
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Moves the frontier, and returns up to `room` messages that are behind it. While the
    /// destination `is_down`, the frontier has no lead.
    pub(super) fn release(&mut self, room: usize, is_down: bool) -> Vec<Message> {
        let mut released = Vec::new();
        let is_covered =
            |(at, _): &mut (Sequence, _)| self.inherited.is_none() || *at < self.stored;
        while released.len() < room
            && let Some((sequence, message)) = self.waiting.pop_front_if(is_covered)
        {
            self.forwarded = self.forwarded.max(sequence + 1);
            released.push(message);
        }
        if let Some(exact) = self.exact().filter(|_| self.storing.is_none()) {
            let needed = self.waiting.iter().map(|(sequence, _)| sequence + 1).max();
            let needed = needed.unwrap_or(0).max(self.forwarded);
            let next = match is_down && room == 0 {
                true => (exact < self.stored).then_some(exact),
                false if room == 0 || needed == 0 => None,
                false => (needed + self.lead / 2 > self.stored).then_some(needed + self.lead),
            };
            if let Some(next) = next.map(|next| next.max(exact)) {
                self.stored = self.stored.min(next);
                self.storing = Some((self.write(next), next));
            }
        }
        released
    }

    fn exact(&self) -> Option<Sequence> {
        Some(self.inherited?.max(self.forwarded))
    }

    /// Waits until the frontier has moved. Cancel safe.
    pub(super) async fn moved(&mut self) -> Result<(), CommandError> {
        let Some((answer, next)) = &mut self.storing else { return pending().await };
        let (next, result) = (*next, answer.await);
        self.storing = None;
        result?;
        self.stored = next;
        Ok(())
    }

    /// Stores exactly what the pump has got.
    pub(super) async fn close(self) -> Result<(), CommandError> {
        match self.exact() {
            Some(exact) => self.write(exact).await.map(drop),
            None => Ok(()),
        }
    }
}
