//! The bridge's position in a stream of another broker.
//!
//! A stream keeps no position for AMQP consumers. The bridge stores its own as a note of a
//! persistent session, so that it is replicated and backed up with the messages.

use std::collections::BTreeMap;
use std::future::pending;

use isthmus_broker::{Answer, Client, Unrestricted};
pub(crate) use isthmus_model::stream::OFFSET;
use isthmus_model::{CommandError, Note, Table, Value};
use tokio::time::Instant;

use crate::context::Context;
use crate::definition::FilterValues;
use crate::local;
use crate::message::{Id, Message, Receipt, hash, text_of};

/// After a crash, up to this many prefetch windows beyond the last delivery count as redelivered.
pub(crate) const WINDOWS_IN_DOUBT: u8 = 4;

/// If the first connection comes this late, `next` starts when the bridge was defined.
const LATE_START_MS: u64 = 2_000;

/// The stored offset at which reading resumes.
pub(crate) struct Position {
    client: Client,
    /// Names the stream and the configured start: a change of either starts anew.
    key: Id,
    prefetch: u16,
    /// RabbitMQ filters whole chunks, so other values come too.
    wanted: FilterValues,
    /// Where a consumer starts until a message has been delivered.
    start: Value,
    /// When the position was created at the end of the stream, until a consumer starts there.
    created_at: Option<Instant>,
    /// The offset after the last delivery.
    next: Option<i64>,
    /// Messages before this offset may have been forwarded by an earlier connection.
    redelivered_below: i64,
    /// The same for the next connection, as it is stored. Nothing beyond is forwarded.
    marked: i64,
    /// Offsets by tag.
    unsettled: BTreeMap<u64, i64>,
    /// By offset: settled messages that would still come again.
    settled: BTreeMap<i64, Id>,
    stored: Option<i64>,
    /// With the offset and the mark.
    storing: Option<(Answer, i64, i64)>,
}

fn session_name(cx: &Context) -> String {
    format!("{}/{}/offset", cx.name, cx.vhost_mark)
}

/// Opens the session that has the bridge's position, and returns its notes.
pub(crate) async fn open_session(cx: &Context) -> Result<(Client, Vec<Note>), CommandError> {
    let client = cx.shared.broker.client(cx.vhost.clone(), Box::new(Unrestricted)).await?;
    let notes = client.open_bridge_session(&session_name(cx)).await?;
    Ok((client, notes))
}

/// Deletes the stored position, if there is one.
pub(crate) async fn forget(cx: &Context) -> Result<(), CommandError> {
    local::end_session(cx, &cx.vhost, &session_name(cx)).await
}

impl Position {
    /// Loads the position in `stream`. Without a stored one, it is the start in the consumer
    /// `arguments`, or the end.
    pub(crate) async fn load(
        cx: &Context,
        stream: &str,
        arguments: &Table,
    ) -> Result<Position, CommandError> {
        let (client, notes) = open_session(cx).await?;
        let start =
            arguments.get(OFFSET).cloned().unwrap_or_else(|| Value::String("next".to_owned()));
        let vhost = cx.definition.uris().next().map_or("", |uri| uri.vhost());
        let key = hash(&[vhost, stream, &text_of(&start)].map(str::as_bytes));
        let note = notes.iter().find(|note| *note.key == key.to_be_bytes());
        let mut this = Position {
            client,
            key,
            prefetch: cx.definition.prefetch,
            wanted: FilterValues::of(arguments),
            start,
            created_at: None,
            next: None,
            redelivered_below: 0,
            marked: 0,
            unsettled: BTreeMap::new(),
            settled: BTreeMap::new(),
            stored: None,
            storing: None,
        };
        match *note.and_then(|note| note.value.as_deref()).unwrap_or_default().as_chunks().0 {
            [offset, redelivered_below] => {
                this.next = Some(i64::from_be_bytes(offset));
                this.redelivered_below = i64::from_be_bytes(redelivered_below);
                this.marked = this.redelivered_below;
            }
            [since_ms] => this.start = Value::Timestamp(i64::from_be_bytes(since_ms)),
            // The end has no known offset until a message comes, so the time stands for it.
            _ if this.start.as_str() == Some("next") => {
                let now_ms = cx.env().now_ms();
                let is_late = now_ms >= cx.defined_ms + LATE_START_MS;
                let since_ms = if is_late { cx.defined_ms } else { now_ms }.cast_signed();
                this.write(&[since_ms]).await?;
                this.start = Value::Timestamp(since_ms);
                this.created_at = (!is_late).then(Instant::now);
            }
            _ => {}
        }
        Ok(this)
    }

    /// The value of [`OFFSET`] for a new consumer.
    pub(crate) fn start(&mut self) -> Value {
        // This is more exact than a time, unless the bridge has had to wait for its destination.
        if self.created_at.take().is_some_and(|at| at.elapsed().as_secs() == 0) {
            return Value::String("next".to_owned());
        }
        self.next.map_or_else(|| self.start.clone(), Value::Int)
    }

    /// Whether the source has shown itself to be a stream.
    pub(crate) fn has_offset(&self) -> bool {
        self.next.is_some()
    }

    fn write(&self, numbers: &[i64]) -> Answer {
        let value = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
        self.client.note(vec![Note { key: self.key.to_be_bytes().into(), value: Some(value) }])
    }

    /// Follows a delivery. If it has an offset, that gives it an id.
    pub(crate) fn deliver(&mut self, message: &mut Message) {
        let Some(offset) = message.properties.headers.get(OFFSET).and_then(Value::as_i64) else {
            return;
        };
        // A stream's offsets rise. This is a queue, and the header comes from an earlier hop.
        if self.stored.is_some() && Some(offset) < self.next {
            return;
        }
        if let Some(wanted) = self
            .next
            .filter(|next| self.stored.is_none() && *next != offset && self.wanted.is_any())
        {
            tracing::warn!(
                wanted,
                offset,
                "the stream no longer has the stored offset; check its retention"
            );
        }
        message.redelivered |= offset < self.redelivered_below;
        message.is_unwanted = !self.wanted.wants(message);
        message.receipt.id =
            Some(hash(&[&self.key.to_be_bytes(), &offset.to_be_bytes(), &message.body]));
        self.unsettled.insert(message.receipt.tag, offset);
        self.next = Some(offset.saturating_add(1));
        self.store();
    }

    /// Follows settlements. Returns the ids of messages without an offset, which the server confirms.
    pub(crate) fn accept(position: Option<&mut Position>, receipts: &[Receipt]) -> Vec<Id> {
        let Some(this) = position else {
            return receipts.iter().filter_map(|each| each.id).collect();
        };
        let mut others = Vec::new();
        for receipt in receipts {
            match this.unsettled.remove(&receipt.tag) {
                Some(offset) => this.settled.extend(receipt.id.map(|id| (offset, id))),
                None => others.extend(receipt.id),
            }
        }
        this.store();
        others
    }

    fn first_unsettled(&self) -> Option<i64> {
        self.unsettled.values().next().copied().or(self.next)
    }

    fn store(&mut self) {
        if let Some((offset, next)) = self.first_unsettled().zip(self.next)
            && self.storing.is_none()
            && (self.stored != Some(offset) || next > self.marked)
        {
            // With a filter, the offsets of one window can be far apart.
            let lead = i64::from(WINDOWS_IN_DOUBT) * i64::from(self.prefetch);
            let mark = offset.saturating_add(lead).max(next).max(self.marked);
            self.storing = Some((self.write(&[offset, mark]), offset, mark));
            self.stored = Some(offset);
        }
    }

    /// How much of `room` may be used: none while forwarding waits for the position to be stored.
    pub(crate) fn room(position: Option<&Position>, room: usize) -> usize {
        let lags = position.filter(|this| this.storing.is_some()).is_some_and(|this| {
            this.next > Some(this.marked) || this.settled.len() > 2 * usize::from(this.prefetch)
        });
        if lags { 0 } else { room }
    }

    /// Waits until a position is stored, and returns the ids of the messages before it. Cancel safe.
    pub(crate) async fn confirmed(
        position: Option<&mut Position>,
    ) -> Result<Vec<Id>, CommandError> {
        let Some(this) = position else { return pending().await };
        let Some((answer, offset, mark)) = &mut this.storing else { return pending().await };
        let (offset, mark, result) = (*offset, *mark, answer.await);
        this.storing = None;
        result?;
        this.marked = mark;
        let later = this.settled.split_off(&offset);
        this.store();
        Ok(std::mem::replace(&mut this.settled, later).into_values().collect())
    }

    /// Stores exactly what was delivered, so that nothing else is marked as a possible duplicate.
    pub(crate) async fn close(position: Option<Position>) -> Result<(), CommandError> {
        if let Some(this) = position
            && let Some((offset, next)) = this.first_unsettled().zip(this.next)
        {
            this.write(&[offset, next.max(this.redelivered_below)]).await?;
        }
        Ok(())
    }
}
