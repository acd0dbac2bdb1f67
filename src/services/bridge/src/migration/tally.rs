//! Counts and checksums of what a migration's bridge has moved.
//!
//! They are stored before the source gets its acknowledgements, in one log entry with the ids of the
//! messages. So after a crash a message is either counted and recognised, or counted when it comes
//! again.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use isthmus_api::migrations::{MoveChecksum, MoveTotals};
use isthmus_broker::{Answer, Client, Unrestricted};
use isthmus_model::{CommandError, Note};

use crate::context::Context;
use crate::discard::Discard;
use crate::end::{Failure, Received, Source, Window, Work};
use crate::local;
use crate::message::{Id, Message, POSSIBLE_DUPLICATE, Receipt};

/// The key of the note with the totals. Those of the other notes are ids.
const TOTALS: &[u8] = b"totals";

/// Ids of earlier connections that are kept. Those whose confirmation was lost never come again.
const INHERITED_MAX: usize = 70_000;

/// A number of messages, and the sum of their checksums.
#[derive(Clone, Copy, Debug, Default)]
struct Sum(u64, u64);

impl Sum {
    fn add(&mut self, checksum: u64) {
        *self = Sum(self.0 + 1, self.1.wrapping_add(checksum));
    }

    fn show(self) -> MoveChecksum {
        MoveChecksum { count: self.0, checksum: format!("{:016x}", self.1) }
    }
}

/// The totals of one direction of a move.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// Acknowledged at the source.
    taken: Sum,
    /// Confirmed by the destination.
    stored: Sum,
    /// Stored with the header of a possible duplicate.
    marked: u64,
}

impl Tally {
    fn read(notes: &[Note]) -> Tally {
        let value = notes.iter().find(|note| *note.key == *TOTALS).and_then(|n| n.value.as_deref());
        let numbers = value.unwrap_or_default().as_chunks().0.iter().copied();
        match numbers.map(u64::from_be_bytes).collect::<Vec<_>>()[..] {
            [a, b, c, d, marked, ..] => Tally { taken: Sum(a, b), stored: Sum(c, d), marked },
            _ => Tally::default(),
        }
    }

    fn note(self) -> Note {
        let Tally { taken: Sum(a, b), stored: Sum(c, d), marked } = self;
        let value = [a, b, c, d, marked].map(u64::to_be_bytes).concat();
        Note { key: TOTALS.into(), value: Some(value.into()) }
    }

    pub(super) fn taken(self) -> u64 {
        self.taken.0
    }

    pub(super) fn show(self) -> MoveTotals {
        MoveTotals {
            taken: Some(self.taken.show()),
            stored: Some(self.stored.show()),
            marked: Some(self.marked),
            ..MoveTotals::default()
        }
    }
}

fn session_name(cx: &Context) -> String {
    format!("{}/{}/tally", cx.name, cx.vhost_mark)
}

/// Opens the session that has the tally, and shows that in the bridge's status.
pub(crate) async fn load(cx: &Context) -> Result<(Client, Vec<Note>), CommandError> {
    let client = cx.shared.broker.client(cx.vhost.clone(), Box::new(Unrestricted)).await?;
    let notes = client.open_bridge_session(&session_name(cx)).await?;
    cx.meter.lock().tally = Some(Tally::read(&notes));
    Ok((client, notes))
}

/// Keeps only the totals.
pub(super) async fn forget_ids(cx: &Context) -> Result<(), CommandError> {
    let (client, mut notes) = load(cx).await?;
    notes.retain(|note| *note.key != *TOTALS);
    notes.iter_mut().for_each(|note| note.value = None);
    client.note(notes).await.map(drop)
}

pub(crate) async fn delete(cx: &Context) -> Result<(), CommandError> {
    local::end_session(cx, &cx.vhost, &session_name(cx)).await
}

/// A message that is not settled yet.
struct Held {
    checksum: u64,
    /// Whether an earlier connection has counted it.
    is_counted: bool,
    is_stored: bool,
    /// Whether it was counted as taken when it became a dead letter.
    is_redriven: bool,
}

/// A source that keeps the tally.
pub(crate) struct Tallied {
    cx: Arc<Context>,
    source: Box<dyn Source>,
    client: Client,
    tally: Tally,
    held: HashMap<u64, Held>,
    inherited: HashSet<Id>,
    /// Messages that are acknowledged once their tally is stored.
    storing: VecDeque<(Answer, Vec<Receipt>)>,
}

fn id_note(id: Id, is_set: bool) -> Note {
    Note { key: id.to_be_bytes().into(), value: is_set.then(|| [1].into()) }
}

impl Tallied {
    pub(crate) async fn open(
        cx: &Arc<Context>,
        source: Box<dyn Source>,
    ) -> Result<Box<dyn Source>, Failure> {
        let (client, notes) = load(cx).await?;
        let mut ids =
            notes.iter().filter_map(|note| Some(Id::from_be_bytes(*note.key.first_chunk()?)));
        let inherited = ids.by_ref().take(INHERITED_MAX).collect();
        client.note(ids.map(|id| id_note(id, false)).collect()).await?;
        Ok(Box::new(Tallied {
            cx: Arc::clone(cx),
            source,
            client,
            tally: Tally::read(&notes),
            held: HashMap::new(),
            inherited,
            storing: VecDeque::new(),
        }))
    }

    fn hold(&mut self, message: &Message) {
        let hashed = digest(&SHA256, &message.body);
        let checksum = hashed.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes);
        let is_counted = (message.redelivered || message.may_be_unflagged)
            && message.receipt.id.is_some_and(|id| self.inherited.remove(&id));
        let held =
            Held { checksum, is_counted, is_stored: false, is_redriven: message.is_redriven };
        self.held.insert(message.receipt.tag, held);
    }
}

impl Source for Tallied {
    fn start(&mut self) -> Work<'_> {
        self.source.start()
    }

    fn set_window(&mut self, window: Window) {
        self.source.set_window(window);
    }

    fn stop_intake(&mut self) -> bool {
        self.source.stop_intake()
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            let received = loop {
                let storing = self.storing.front_mut();
                tokio::select! {
                    biased;
                    Some(answer) = async { Some((&mut storing?.0).await) } => {
                        let receipts = self.storing.pop_front().map(|(_, receipts)| receipts);
                        answer?;
                        self.source.accept(&receipts.unwrap_or_default());
                    }
                    received = self.source.next(room) => break received?,
                }
            };
            match &received {
                Received::Messages(messages) => messages.iter().for_each(|each| self.hold(each)),
                Received::Confirmed(ids) if ids.is_empty() => {}
                // If this fails, the next connection inherits the ids.
                Received::Confirmed(ids) => {
                    drop(self.client.note(ids.iter().map(|id| id_note(*id, false)).collect()));
                }
            }
            Ok(received)
        })
    }

    fn note_stored(&mut self, message: &Message, is_new: bool) {
        self.held.entry(message.receipt.tag).and_modify(|held| held.is_stored = true);
        let is_marked = message.properties.headers.get(POSSIBLE_DUPLICATE).is_some();
        self.tally.marked += u64::from(is_new && is_marked);
    }

    /// An echo, or a message for a topic without subscribers, is not counted.
    fn note_dropped(&mut self, message: &Message, reason: Discard) {
        if reason != Discard::Expired {
            self.held.remove(&message.receipt.tag);
        }
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        let held = receipts.iter().filter_map(|receipt| self.held.remove(&receipt.tag));
        for Held { checksum, is_stored, is_redriven, .. } in held.filter(|held| !held.is_counted) {
            if !is_redriven {
                self.tally.taken.add(checksum);
            }
            if is_stored {
                self.tally.stored.add(checksum);
            }
        }
        let ids = receipts.iter().filter_map(|receipt| Some(id_note(receipt.id?, true)));
        let answer = self.client.note(ids.chain([self.tally.note()]).collect());
        self.storing.push_back((answer, receipts.to_vec()));
        self.cx.meter.lock().tally = Some(self.tally);
    }

    fn return_expired(&mut self, receipts: &[Receipt]) -> bool {
        let is_returned = self.source.return_expired(receipts);
        for receipt in receipts.iter().filter(|_| is_returned) {
            self.held.remove(&receipt.tag);
        }
        is_returned
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        self.source.tick()
    }

    fn was_found_empty(&self) -> Option<bool> {
        self.source.was_found_empty()
    }

    fn lag(&self) -> Option<Duration> {
        self.source.lag()
    }

    fn close(mut self: Box<Self>) -> Work<'static> {
        Box::pin(async move {
            while let Some((answer, receipts)) = self.storing.pop_front() {
                if answer.await.is_ok() {
                    self.source.accept(&receipts);
                }
            }
            self.source.close().await
        })
    }
}
