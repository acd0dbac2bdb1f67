//! The messages of a read. The broker unpacks a KPL aggregate into records with one offset.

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
    pub offset: u64,
    pub metadata: Option<&'a Metadata>,
}

/// Records of one partition, each with its envelope.
pub struct Messages<'a> {
    pub records: Vec<Record<'a>>,
    envelopes: Vec<Envelope<'a>>,
}

impl<'a> Messages<'a> {
    /// Takes the messages of `partition` off `tail`, and keeps at most `allowance` of them.
    pub fn read(
        partition: &'a Partition,
        tail: &mut &'a [u8],
        allowance: Option<u64>,
    ) -> Result<Self, Malformed> {
        let (mut records, mut envelopes) = (Vec::new(), Vec::new());
        for at in 0..partition.count {
            let (offset, metadata) = (partition.first + at, partition.metadata.get(at as usize));
            for _ in 0..partition.unpacked.get(&offset).copied().unwrap_or(1) {
                let record = Record::read(tail)?;
                if allowance.is_none_or(|count| at < count) {
                    records.push(record);
                    envelopes.push(Envelope { offset, metadata });
                }
            }
        }
        Ok(Messages { records, envelopes })
    }

    /// Parts of about `count` records. A position cannot be inside a message, so none is split.
    pub fn steps(&self, count: usize) -> impl Iterator<Item = (&[Record<'a>], &[Envelope<'a>])> {
        let (mut records, mut envelopes) = (&self.records[..], &self.envelopes[..]);
        std::iter::from_fn(move || {
            let last = envelopes.get(count - 1).or(envelopes.last())?.offset;
            let end = envelopes.partition_point(|it| it.offset <= last);
            records.split_off(..end).zip(envelopes.split_off(..end))
        })
    }
}
