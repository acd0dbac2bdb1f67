//! The filter values of a subscription.
//!
//! A chunk has consecutive offsets and costs one credit. It therefore reaches from one match to the
//! last that fits, and the client drops the other messages between them, as with RabbitMQ.

use std::collections::{BTreeSet, VecDeque};

use isthmus_contract::Delivery;
use isthmus_model::stream::{FILTER, FILTERS_CHUNKS, MATCH_UNFILTERED};
use isthmus_model::{Encodings, Record, Table, Value};

use super::deliver::{advance, records_of};

/// The names of the properties that have a wanted value begin with this.
pub(super) const PREFIX: &str = "filter.";

pub(super) struct Filter {
    values: BTreeSet<String>,
    matches_unfiltered: bool,
    encodings: Encodings,
}

impl Filter {
    /// The filter in the properties of a subscription, if any.
    pub(super) fn of(properties: &Table, encodings: Encodings) -> Option<Filter> {
        let named = properties.0.iter().filter(|(name, _)| name.starts_with(PREFIX));
        let values: BTreeSet<_> =
            named.filter_map(|(_, value)| value.as_str().map(str::to_owned)).collect();
        let matches_unfiltered =
            properties.get("match-unfiltered").and_then(Value::as_str) == Some("true");
        (!values.is_empty()).then_some(Filter { values, matches_unfiltered, encodings })
    }

    /// The consumer arguments by which the broker skips stored chunks.
    pub(super) fn arguments(&self) -> [(String, Value); 3] {
        let values = self.values.iter().cloned().map(Value::String).collect();
        [
            (FILTER.to_owned(), Value::List(values)),
            (MATCH_UNFILTERED.to_owned(), Value::Bool(self.matches_unfiltered)),
            (FILTERS_CHUNKS.to_owned(), Value::Bool(true)),
        ]
    }

    fn wants(&self, delivery: &Delivery, record: &Record) -> bool {
        let encoding = self.encodings.get(delivery.batch.encoding);
        let value = encoding.and_then(|e| e.stream_filter_value(delivery.batch.head(record)));
        value.map_or(self.matches_unfiltered, |value| self.values.contains(&value))
    }

    /// Removes the messages before the first match.
    pub(super) fn skip_to_match(&self, backlog: &mut VecDeque<Delivery>) {
        while let Some(delivery) = backlog.front_mut() {
            let found = records_of(delivery).iter().position(|r| self.wants(delivery, r));
            if let Some(skipped) = found {
                return advance(delivery, skipped as u32);
            }
            backlog.pop_front();
        }
    }

    /// Shortens the first `len` messages of the backlog so that they end with a match.
    pub(super) fn trim(&self, backlog: &VecDeque<Delivery>, len: u32) -> u32 {
        let first = backlog.front().map_or(0, |delivery| delivery.first);
        let end = first + u64::from(len);
        let joined = backlog.range(..backlog.partition_point(|delivery| delivery.first < end));
        let last = joined.rev().find_map(|delivery| {
            let mut records = records_of(delivery).iter().take((end - delivery.first) as usize);
            Some(delivery.first + records.rposition(|r| self.wants(delivery, r))? as u64)
        });
        last.map_or(len, |last| (last - first) as u32 + 1)
    }
}
