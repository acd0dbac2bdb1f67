//! Which messages a consumer of a stream wants, and which chunks cannot have any.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{Calendar, Candidate, Encoding, Encodings, FilterContext, SharedFilter};

use crate::MessageRun;

/// The filter values in a chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bloom {
    /// Whether a message has no filter value.
    pub(crate) has_unfiltered: bool,
    /// Two bits for each value; empty if there is none.
    pub(crate) bits: Vec<u8>,
}

impl Bloom {
    /// The bytes and masks of a value. They are stored, so the hash (FNV-1a) must never change.
    fn places(&self, value: &str) -> [(usize, u8); 2] {
        let hash = value.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        let bits = self.bits.len() as u64 * 8;
        [hash % bits, (hash >> 32) % bits].map(|bit| ((bit / 8) as usize, 1 << (bit % 8)))
    }

    /// Adds the value of a message to a filter of `bytes`.
    pub(super) fn add(&mut self, value: Option<&str>, bytes: u8) {
        let Some(value) = value else { return self.has_unfiltered = true };
        self.bits.resize(bytes.max(1).into(), 0);
        for (byte, mask) in self.places(value) {
            self.bits[byte] |= mask;
        }
    }

    fn may_have(&self, value: &str) -> bool {
        !self.bits.is_empty()
            && self.places(value).iter().all(|(byte, mask)| self.bits[*byte] & mask != 0)
    }
}

/// The conditions of a consumer. A message must meet all of them.
#[derive(Debug)]
pub(crate) struct Selection {
    /// The wanted filter values; `None` for any.
    pub(crate) values: Option<BTreeSet<String>>,
    /// Whether it gets all messages of the chunks that may have a wanted value.
    pub(crate) skips_only_chunks: bool,
    /// Whether messages without a value are wanted too.
    pub(crate) matches_unfiltered: bool,
    /// A selector or an AMQP 1.0 filter.
    pub(crate) filter: Option<SharedFilter>,
    pub(crate) calendar: Arc<Calendar>,
    pub(crate) encodings: Encodings,
}

impl Selection {
    /// False if a chunk has no wanted message.
    pub(super) fn may_want(&self, bloom: &Bloom) -> bool {
        self.values.as_ref().is_none_or(|values| {
            self.matches_unfiltered && bloom.has_unfiltered
                || values.iter().any(|value| bloom.may_have(value))
        })
    }

    /// Adds the wanted messages of `run` to `wanted`.
    pub(super) fn select(&self, run: &MessageRun, wanted: &mut Vec<MessageRun>) {
        let encoding = self.encodings.get(run.batch.encoding);
        let mut at = 0;
        while at < run.len {
            let len = (at..run.len).take_while(|at| self.wants(encoding, run, *at)).count() as u32;
            if len > 0 {
                wanted.push(run.part(run.first + u64::from(at), len.into()));
            }
            at += len + 1;
        }
    }

    fn wants(&self, encoding: Option<&dyn Encoding>, run: &MessageRun, at: u32) -> bool {
        let record = &run.batch.records[(run.record + at) as usize];
        let has_value = |values: &BTreeSet<String>| {
            let value = encoding.and_then(|e| e.stream_filter_value(run.batch.head(record)));
            value.map_or(self.matches_unfiltered, |value| values.contains(&value))
        };
        let passes = |filter: &SharedFilter| {
            filter.0.wants(&Candidate {
                batch: &run.batch,
                record,
                redelivered: false,
                delivery_count: 0,
                annotations: run.annotations.as_deref(),
                context: FilterContext { arrived_at: self.calendar.to_unix(run.enqueued_at) },
            })
        };
        self.values.as_ref().is_none_or(has_value) && self.filter.as_ref().is_none_or(passes)
    }
}
