//! Turns the messages of a partition into the records and metadata that a job needs.

use std::collections::BTreeMap;

use bytes::Bytes;
use isthmus_broker::Message;
use isthmus_model::json;
use isthmus_model::publisher::PublishedBy;
use isthmus_model::stream::Offset;
use isthmus_outbound::aws::kpl::{self, UserRecord};
use isthmus_query_protocol::frame::Record;
use isthmus_query_protocol::{Endpoint, Metadata, Needs};

use crate::Shared;
use crate::sources::Source;

/// The records of an aggregate share their keys, so unpacking can multiply its size.
const UNPACKED_BYTES_MAX: usize = 16 << 20;

/// What [`Metadata`] takes beside its texts.
const METADATA_BYTES: usize = 80;

/// What a read returns of one partition; see [`isthmus_query_protocol::Partition`].
#[derive(Default)]
pub(crate) struct Records {
    pub(crate) first: Offset,
    pub(crate) count: u64,
    pub(crate) tail: Vec<u8>,
    pub(crate) unpacked: BTreeMap<Offset, usize>,
    pub(crate) metadata: Vec<Metadata>,
    metadata_bytes: usize,
}

impl Records {
    pub(crate) fn starting_at(first: Offset) -> Records {
        Records { first, ..Records::default() }
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.tail.len() + self.metadata_bytes) as u64
    }

    pub(crate) fn add(
        &mut self,
        shared: &Shared,
        (source, needs): (&Source, Needs),
        offset: Offset,
        message: &Message,
    ) {
        (self.first, self.count) = (offset - self.count, self.count + 1);
        let delivery = message.delivery();
        let moved = delivery.annotations.as_ref().and_then(|it| it.routing_key.as_deref());
        let key = moved.unwrap_or(message.routing_key());
        let is_topic = matches!(source.input.source, Endpoint::Topic { .. });
        let topic = is_topic.then(|| (shared.config.swap_topic)(key));
        let (key, body) = (topic.as_deref().unwrap_or(key), message.body());
        let time_ms = delivery.appended_at.map_or(0, |at| at.as_millis());
        if needs.unpacking
            && let Some(records) = unpack(body, key)
        {
            self.unpacked.insert(offset, records.len());
            for record in &records {
                // A topic has passed a permission check, so the body must not replace it.
                let own = str::from_utf8(&record.partition_key).ok();
                let key = own.filter(|_| source.binding.is_none()).unwrap_or(key);
                Record { time_ms, key, body: &record.data }.write(&mut self.tail);
            }
        } else {
            Record { time_ms, key, body }.write(&mut self.tail);
        }
        if needs.publisher || needs.headers {
            let metadata = metadata(shared, needs, message);
            let texts = [&metadata.client_id, &metadata.user, &metadata.headers];
            self.metadata_bytes +=
                METADATA_BYTES + texts.into_iter().flatten().map(String::len).sum::<usize>();
            self.metadata.push(metadata);
        }
    }
}

fn unpack(body: &[u8], key: &str) -> Option<Vec<UserRecord>> {
    let records = kpl::deaggregate(&kpl::has_magic(body).then(|| Bytes::copy_from_slice(body))?)?;
    let sizes = records.iter().map(|it| it.partition_key.len().max(key.len()) + it.data.len());
    (sizes.sum::<usize>() <= UNPACKED_BYTES_MAX).then_some(records)
}

fn metadata(shared: &Shared, needs: Needs, message: &Message) -> Metadata {
    let (annotations, (batch, record)) =
        (message.delivery().annotations.as_deref(), message.record());
    // A dead-lettered, delayed or moved message keeps the mark that it came with.
    let direct = annotations.filter(|it| {
        needs.publisher && it.deaths.is_empty() && !it.delay_spent && it.marked_for.is_none()
    });
    let by = direct.and_then(|it| PublishedBy::of_mark(it.mark.as_deref()?)).unwrap_or_default();
    let known = |name: &str| (!name.is_empty()).then(|| name.to_owned());
    let headers = needs.headers.then(|| {
        let encoding = shared.broker.encodings().get(batch.encoding);
        let headers = encoding.map(|encoding| encoding.properties(batch.head(record)).headers);
        json::object(&headers.unwrap_or_default()).to_string()
    });
    Metadata { client_id: known(by.client_id), user: known(by.user), headers }
}
