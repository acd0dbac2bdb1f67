//! The messages of a read. The broker unpacks a KPL aggregate into records with one offset.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use isthmus_query_protocol::frame::{Malformed, Record};
use isthmus_query_protocol::{Metadata, Partition};
use serde_json::Value;

/// Metadata that the broker sends only on request.
#[derive(Clone, Debug, PartialEq)]
pub enum Property {
    ClientId,
    User,
    Headers,
    Header(String),
}

impl Property {
    pub fn named(key: &str) -> Option<Property> {
        match key {
            "client-id" => Some(Property::ClientId),
            "user" => Some(Property::User),
            "headers" => Some(Property::Headers),
            _ => key.strip_prefix("headers.").map(|name| Property::Header(name.to_owned())),
        }
    }

    pub fn is_of_publisher(&self) -> bool {
        matches!(self, Property::ClientId | Property::User)
    }

    pub fn column(&self, envelopes: &[Envelope<'_>]) -> ArrayRef {
        Arc::new(envelopes.iter().map(|it| self.of(it.metadata?)).collect::<StringArray>())
    }

    fn of(&self, metadata: &Metadata) -> Option<String> {
        match self {
            Property::ClientId => metadata.client_id.clone(),
            Property::User => metadata.user.clone(),
            Property::Headers => metadata.headers.clone(),
            Property::Header(name) => {
                match serde_json::from_str::<Value>(metadata.headers.as_ref()?).ok()?.get(name)? {
                    Value::Null => None,
                    Value::String(text) => Some(text.clone()),
                    other => Some(other.to_string()),
                }
            }
        }
    }
}

/// What the records of one message share.
#[derive(Clone, Copy)]
pub struct Envelope<'a> {
    pub partition: &'a str,
    pub offset: u64,
    pub metadata: Option<&'a Metadata>,
}

/// Records that are decoded together.
#[derive(Default)]
pub struct Batch<'a> {
    pub records: Vec<Record<'a>>,
    /// One for each record.
    pub envelopes: Vec<Envelope<'a>>,
}

/// A position cannot be inside a message, so its records are always read together.
#[derive(Clone)]
pub struct Message {
    pub arrival_ms: u64,
    pub records: usize,
    pub bytes: Range<usize>,
}

/// The messages that one read has returned for a partition.
pub struct Messages {
    name: String,
    first: u64,
    index: Vec<Message>,
    bytes: Vec<u8>,
    metadata: Vec<Metadata>,
    /// The index of the first one that was not processed.
    pub next: usize,
}

impl Messages {
    /// Takes the messages of `partition` off `tail`, and keeps at most `allowance` of them.
    pub fn read(
        partition: Partition,
        tail: &mut &[u8],
        allowance: Option<u64>,
    ) -> Result<Messages, Malformed> {
        let Partition { name, first, count, unpacked, metadata, .. } = partition;
        let (all, mut index, mut arrival_ms) = (*tail, Vec::new(), 0);
        for offset in first..first + count {
            let (start, records) = (all.len() - tail.len(), *unpacked.get(&offset).unwrap_or(&1));
            for _ in 0..records {
                arrival_ms = Record::read(tail)?.time_ms;
            }
            index.push(Message { arrival_ms, records, bytes: start..all.len() - tail.len() });
        }
        index.truncate(allowance.unwrap_or(count).min(count) as usize);
        let bytes = all[..index.last().map_or(0, |last| last.bytes.end)].to_vec();
        Ok(Messages { name, first, index, bytes, metadata, next: 0 })
    }

    pub fn get(&self, at: usize) -> Option<&Message> {
        self.index.get(at)
    }

    /// The messages that were not processed.
    pub fn rest(&self) -> &[Message] {
        &self.index[self.next..]
    }

    /// The offset of the first of them.
    pub fn position(&self) -> u64 {
        self.first + self.next as u64
    }

    /// The offset after the last of them.
    pub fn end(&self) -> u64 {
        self.first + self.index.len() as u64
    }

    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Whether less than a quarter is left.
    pub fn is_low(&self) -> bool {
        4 * self.rest().len() < self.index.len()
    }

    /// Appends the records of the messages in `range`.
    pub fn copy_to<'a>(&'a self, range: Range<usize>, batch: &mut Batch<'a>) {
        for at in range {
            let (offset, metadata) = (self.first + at as u64, self.metadata.get(at));
            let mut bytes = &self.bytes[self.index[at].bytes.clone()];
            while !bytes.is_empty() {
                batch.records.push(Record::read(&mut bytes).expect("it was read before"));
                batch.envelopes.push(Envelope { partition: &self.name, offset, metadata });
            }
        }
    }
}
