//! Retained messages: topic exchanges keep the latest of each routing key.
//!
//! They are found by the patterns of topic bindings. The keys are in one persistent ordered map: a copy
//! costs nothing (checkpoints are written from one), and an interrupted search goes on from a key. They
//! are ordered by their words, so that keys with the same first words are neighbours, and a search jumps
//! over keys that cannot match with one descent from the root.

mod pattern;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use isthmus_model::publisher::PublishedBy;
use isthmus_model::{Annotations, Batch, NO_TTL, Record, Sequence, Time};
use rpds::RedBlackTreeMapSync;

pub(crate) use self::pattern::Pattern;
use self::pattern::{Look, States};
use crate::MessageRun;

/// About how many bytes a retained message takes in memory beside its key and its own bytes.
const OVERHEAD_BYTES: u64 = 256;

/// From this size on, subscribers share a retained message. Smaller ones are cheaper in batches.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// A retained message.
#[derive(Clone, Debug, PartialEq)]
pub struct RetainedMessage {
    /// The message alone.
    pub batch: Arc<Batch>,
    /// When it came, in log time.
    pub since: Time,
    /// What was written beside it.
    pub annotations: Option<Arc<Annotations>>,
    /// The [mark](PublishedBy::mark) of its publisher.
    pub(crate) publisher: Option<Arc<str>>,
}

impl RetainedMessage {
    /// A record of a batch, with no more than its own bytes.
    pub(crate) fn new(
        batch: &Arc<Batch>,
        record: u32,
        since: Time,
        annotations: Option<Arc<Annotations>>,
    ) -> RetainedMessage {
        let r = &batch.records[record as usize];
        let is_alone = batch.records.len() == 1 && batch.chunk.len() == own_bytes(r) as usize;
        let batch = if is_alone { Arc::clone(batch) } else { Arc::new(batch.compacted(record, 1)) };
        RetainedMessage { batch, since, annotations, publisher: None }
    }

    /// `None` if the broker has moved it, or a release before 0.5 has stored it.
    pub fn published_by(&self) -> Option<PublishedBy<'_>> {
        PublishedBy::of_mark(self.publisher.as_deref()?)
    }

    /// When it expires; [`Time::NEVER`] if it does not.
    pub fn expires_at(&self) -> Time {
        if self.batch.records[0].ttl_ms == NO_TTL {
            return Time::NEVER;
        }
        self.run().expires_at(0, None)
    }

    /// Whether the queues that recall it refer to its body instead of copying it.
    pub(crate) fn is_shared(&self) -> bool {
        self.batch.chunk.len() >= SHARED_BYTES_MIN
    }

    /// Its annotations in a queue that has recalled it.
    pub(crate) fn recalled_annotations(&self, subscription_id: Option<u32>) -> Arc<Annotations> {
        let mut old = self.annotations.as_deref().cloned().unwrap_or_default();
        isthmus_model::mqtt::set_recalled_for(&mut old, subscription_id);
        Arc::new(Annotations { recalled: true, ..old })
    }

    /// As message `first` of a queue that recalls it `now`. One that expires keeps its original
    /// arrival time: with a shortened TTL, it could not share its batch.
    pub(crate) fn recalled(&self, first: Sequence, now: Time) -> MessageRun {
        let enqueued_at = if self.expires_at() == Time::NEVER { now } else { self.since };
        let annotations = Some(self.recalled_annotations(None));
        MessageRun { first, enqueued_at, annotations, ..self.run() }
    }

    /// About what a record would take in memory under `key`, in bytes.
    pub(crate) fn bytes_of(record: &Record, key: &str) -> u64 {
        key.len() as u64 + u64::from(own_bytes(record)) + OVERHEAD_BYTES
    }

    /// As a message that was enqueued when it was retained.
    fn run(&self) -> MessageRun {
        MessageRun {
            first: 0,
            len: 1,
            batch: Arc::clone(&self.batch),
            record: 0,
            enqueued_at: self.since,
            delivery_count: 0,
            annotations: self.annotations.clone(),
            logged_at: 0,
        }
    }

    /// About what it takes in memory under `key`, in bytes.
    pub(crate) fn bytes_under(&self, key: &str) -> u64 {
        key.len() as u64 + self.batch.chunk.len() as u64 + OVERHEAD_BYTES
    }
}

/// The bytes of a chunk that a record needs.
fn own_bytes(r: &Record) -> u32 {
    r.exchange.len + r.routing_key.len + r.head.len + r.body.len
}

/// The retained messages of every exchange. A copy costs nothing.
#[derive(Clone, Debug, Default)]
pub struct Retained {
    vhosts: RedBlackTreeMapSync<Arc<str>, OfVhost>,
}

#[derive(Clone, Debug, Default)]
struct OfVhost {
    exchanges: RedBlackTreeMapSync<Arc<str>, OfExchange>,
    size: Size,
}

#[derive(Clone, Debug, Default)]
struct OfExchange {
    /// By their sort keys ([`sort_key`]).
    messages: RedBlackTreeMapSync<Arc<str>, RetainedMessage>,
    size: Size,
}

/// How much is retained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// How many messages.
    pub messages: u64,
    /// About what they take in memory, in bytes.
    pub bytes: u64,
}

impl Size {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
    }

    pub(crate) fn sub(&mut self, size: Size) {
        self.messages -= size.messages;
        self.bytes -= size.bytes;
    }
}

/// How far a search has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// The sort key from which it goes on.
    from: String,
    /// Whether nothing is left to find.
    pub(crate) is_done: bool,
}

impl Retained {
    /// Retains a message as the latest of its key; returns the one before.
    pub(crate) fn insert(
        &mut self,
        vhost: &Arc<str>,
        exchange: &Arc<str>,
        key: &str,
        message: RetainedMessage,
    ) -> Option<RetainedMessage> {
        let before = self.remove(vhost, exchange, key);
        if !self.vhosts.contains_key(vhost) {
            self.vhosts.insert_mut(Arc::clone(vhost), OfVhost::default());
        }
        let of_vhost = self.vhosts.get_mut(vhost)?;
        if !of_vhost.exchanges.contains_key(exchange) {
            of_vhost.exchanges.insert_mut(Arc::clone(exchange), OfExchange::default());
        }
        let bytes = message.bytes_under(key);
        of_vhost.size.add(bytes);
        let of_exchange = of_vhost.exchanges.get_mut(exchange)?;
        of_exchange.size.add(bytes);
        of_exchange.messages.insert_mut(sort_key(key).into(), message);
        before
    }

    /// Removes the retained message of a key, and returns it.
    pub(crate) fn remove(
        &mut self,
        vhost: &str,
        exchange: &str,
        key: &str,
    ) -> Option<RetainedMessage> {
        let message = self.get(vhost, exchange, key)?.clone();
        let size = Size { messages: 1, bytes: message.bytes_under(key) };
        let of_vhost = self.vhosts.get_mut(vhost)?;
        of_vhost.size.sub(size);
        let of_exchange = of_vhost.exchanges.get_mut(exchange)?;
        of_exchange.size.sub(size);
        of_exchange.messages.remove_mut(&*sort_key(key));
        Some(message)
    }

    /// Forgets the retained messages of an exchange; returns how much that was.
    pub(crate) fn forget_exchange(&mut self, vhost: &str, exchange: &str) -> Size {
        let Some(size) = self.of_exchange(vhost, exchange).map(|e| e.size) else {
            return Size::default();
        };
        if let Some(of_vhost) = self.vhosts.get_mut(vhost) {
            of_vhost.exchanges.remove_mut(exchange);
            of_vhost.size.sub(size);
        }
        size
    }

    /// Forgets the retained messages of a virtual host.
    pub(crate) fn forget_vhost(&mut self, vhost: &str) {
        self.vhosts.remove_mut(vhost);
    }

    fn of_exchange(&self, vhost: &str, exchange: &str) -> Option<&OfExchange> {
        self.vhosts.get(vhost)?.exchanges.get(exchange)
    }

    /// The retained message of a routing key.
    pub fn get(&self, vhost: &str, exchange: &str, key: &str) -> Option<&RetainedMessage> {
        self.of_exchange(vhost, exchange)?.messages.get(&*sort_key(key))
    }

    /// How much is retained in all.
    pub fn size(&self) -> Size {
        self.vhosts.values().fold(Size::default(), |sum, of_vhost| Size {
            messages: sum.messages + of_vhost.size.messages,
            bytes: sum.bytes + of_vhost.size.bytes,
        })
    }

    /// How much a virtual host retains.
    pub fn size_of_vhost(&self, vhost: &str) -> Size {
        self.vhosts.get(vhost).map(|of_vhost| of_vhost.size).unwrap_or_default()
    }

    /// How much each virtual host retains.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (&Arc<str>, Size)> {
        self.vhosts.iter().map(|(vhost, of_vhost)| (vhost, of_vhost.size))
    }

    /// How much an exchange retains.
    pub fn size_of_exchange(&self, vhost: &str, exchange: &str) -> Size {
        self.of_exchange(vhost, exchange).map(|e| e.size).unwrap_or_default()
    }

    /// All retained messages, as (virtual host, exchange, routing key, message), in this order; routing
    /// keys are ordered by their words.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>, String, &RetainedMessage)> {
        self.vhosts.iter().flat_map(|(vhost, of_vhost)| {
            of_vhost.exchanges.iter().flat_map(move |(exchange, of_exchange)| {
                let messages = of_exchange.messages.iter();
                messages.map(move |(key, message)| (vhost, exchange, routing_key(key), message))
            })
        })
    }

    /// The retained messages of an exchange whose routing keys come after `after` in the order of their
    /// words; all of them if `after` is not given.
    pub fn iter_from(
        &self,
        vhost: &str,
        exchange: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (String, &RetainedMessage)> {
        let from: Arc<str> = after.map(|key| sort_key(key) + FIRST).unwrap_or_default().into();
        let messages = self.of_exchange(vhost, exchange).map(|e| e.messages.range(from..));
        messages.into_iter().flatten().map(|(key, message)| (routing_key(key), message))
    }

    /// Goes on with a search for `work` steps at the most; a step is about the comparison of one word.
    /// Matches are given to `found` in the order of their keys, until it returns `false`.
    pub(crate) fn search(
        &self,
        (vhost, exchange): (&str, &str),
        pattern: &Pattern,
        cursor: &mut Cursor,
        work: u64,
        mut found: impl FnMut(&RetainedMessage) -> bool,
    ) {
        let Some(of_exchange) = self.of_exchange(vhost, exchange) else {
            cursor.is_done = true;
            return;
        };
        let mut states = States::default();
        let mut work_left = work;
        'jump: while !cursor.is_done {
            let from: Arc<str> = cursor.from.as_str().into();
            for (key, message) in of_exchange.messages.range(from..) {
                let look = pattern.look(key, &mut states, &mut work_left);
                let goes_on = match look {
                    Look::Matches => found(message),
                    Look::Passes => true,
                    Look::Jump(to) => {
                        cursor.from = to;
                        if work_left == 0 {
                            return;
                        }
                        continue 'jump;
                    }
                    Look::Ends => break,
                };
                if !goes_on || work_left == 0 {
                    cursor.from = format!("{key}{FIRST}");
                    return;
                }
            }
            cursor.is_done = true;
        }
    }
}

/// The first of all characters. It separates the words of sort keys; added to a sort key, it gives the
/// next possible one.
const FIRST: &str = "\0";

/// The second of all characters: added to some words, it gives a bound behind all keys that begin with
/// them.
const SECOND: &str = "\u{1}";

/// A routing key in a form that sorts by its words: dots become the first of all characters, and the
/// characters before the dot make room for that.
fn sort_key(key: &str) -> String {
    let turn = |c| match c {
        '.' => '\0',
        '\0'..'.' => char::from(c as u8 + 1),
        _ => c,
    };
    key.chars().map(turn).collect()
}

/// The routing key of a [`sort_key`].
fn routing_key(key: &str) -> String {
    let turn = |c| match c {
        '\0' => '.',
        '\u{1}'..='.' => char::from(c as u8 - 1),
        _ => c,
    };
    key.chars().map(turn).collect()
}
