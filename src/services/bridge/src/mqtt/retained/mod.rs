//! Compares the retained messages of an old MQTT broker with those of this one.
//!
//! MQTT has no timestamps. So a move stores a *baseline*, the fingerprint of the payload that it
//! last saw for each topic at the old broker, which shows on which side a value has changed.

mod reader;
pub(super) mod reconciler;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::clients::{Clients, Presence};
use isthmus_broker::retained::Retained;
use isthmus_contract::jms::TOPIC_EXCHANGE;
use isthmus_model::{Batch, CommandError, RecordFlags, Value};
use isthmus_mqtt::codec::Qos;
use isthmus_mqtt::codec::topic::Filter;
use isthmus_mqtt::convert::topic::swapped_text;

use self::reader::Reader;
use crate::context::Context;
use crate::definition::MqttServer;
use crate::end::Failure;
use crate::migration::fingerprints::{Fingerprints, fingerprint};
use crate::migration::import::RETAINED_SESSION;
use crate::transform::PATH;

pub(crate) const TRUNCATED: &str =
    "the old broker sends only part of its retained messages; set max_queued_messages 0 there";

/// The session with the baseline of the bridge `name`.
pub(crate) fn baseline_session(name: &str) -> String {
    format!("{name}/retained")
}

/// `None` for an empty payload, which deletes a retained message.
pub(crate) fn value_of(payload: &[u8]) -> Option<u64> {
    (!payload.is_empty()).then(|| fingerprint(payload))
}

/// The payload of a batch of one message.
pub(crate) fn payload(batch: &Batch) -> &[u8] {
    batch.body(&batch.records[0])
}

/// The state of this broker at one moment.
struct Local<'a> {
    cx: &'a Context,
    retained: Retained,
    clients: Clients,
}

impl<'a> Local<'a> {
    async fn read(cx: &'a Context) -> Result<Local<'a>, CommandError> {
        let state = cx.shared.broker.inspect(|leader| {
            (leader.dispatcher().retained().clone(), leader.dispatcher().clients().clone())
        });
        let (retained, clients) = state.await.ok_or(CommandError::NotLeader)?;
        Ok(Local { cx, retained, clients })
    }

    fn exchange(&self) -> &str {
        self.cx.definition.changes.fixed_exchange().unwrap_or(TOPIC_EXCHANGE)
    }

    fn get(&self, key: &str) -> Option<&Batch> {
        self.retained.get(&self.cx.vhost, self.exchange(), key).map(|it| &*it.batch)
    }

    fn value(&self, key: &str) -> Option<u64> {
        value_of(payload(self.get(key)?))
    }

    /// Whether the move has stored the value; `None` if there is none.
    fn is_copy(&self, key: &str) -> Option<bool> {
        let batch = self.get(key)?;
        let encoding = self.cx.shared.broker.encodings().get(batch.encoding)?;
        let headers = encoding.properties(batch.head(&batch.records[0])).headers;
        let path = headers.get(PATH).and_then(Value::as_str).unwrap_or_default();
        Some(path.contains(&self.cx.mark))
    }

    /// The routing keys and payloads of the retained wills of connected clients.
    fn wills(&self) -> HashSet<(&str, &[u8])> {
        let all = self.clients.iter();
        all.filter(|(key, it)| key.vhost == self.cx.vhost && it.presence == Presence::Connected)
            .filter_map(|(_, client)| Some(&*client.will.as_ref()?.batch))
            .filter(|batch| batch.records[0].flags.has(RecordFlags::RETAIN))
            .map(|batch| (batch.routing_key(&batch.records[0]), payload(batch)))
            .collect()
    }
}

/// A topic whose value here, or whose baseline, is not the old broker's.
struct Difference {
    /// `None` if the old broker has deleted it.
    there: Option<Arc<Batch>>,
    here: Option<u64>,
    /// Whether it has changed only at the old broker.
    is_outdated: bool,
}

impl Difference {
    fn value(&self) -> Option<u64> {
        self.there.as_deref().map(payload).and_then(value_of)
    }
}

/// By routing key.
type Differences = BTreeMap<String, Difference>;

/// The result of comparing topics and payloads.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The retained messages that the old broker has sent.
    pub(crate) there: u64,
    /// Whether it has dropped others.
    pub(crate) is_truncated: bool,
    /// Those of them that are also in an imported file.
    pub(crate) imported: u64,
    /// Topics that are missing or out of date here.
    pub(crate) outdated: Vec<String>,
    /// Topics that differ because they were published or deleted here.
    pub(crate) kept: Vec<String>,
}

async fn survey(
    cx: &Context,
    reader: &mut Reader,
    filters: &[String],
) -> Result<(Comparison, Differences), Failure> {
    let (mut there, is_truncated) = reader.list(filters).await?;
    let local = Local::read(cx).await?;
    let baseline = Fingerprints::read(&local.clients, &cx.vhost, &baseline_session(&cx.name));
    let imported = Fingerprints::read(&local.clients, &cx.vhost, RETAINED_SESSION);
    let filters: Vec<_> = filters.iter().filter_map(|it| Filter::parse(it).ok()).collect();
    let here = local.retained.iter_from(&cx.vhost, local.exchange(), None).map(|(key, _)| key);
    let mut gone: Vec<String> = here
        .filter(|key| !is_truncated && !there.contains_key(key) && baseline.get(key).is_some())
        .filter(|key| filters.iter().any(|filter| filter.matches(&swapped_text(key))))
        .collect();
    // A truncation that was not detected must not delete anything here.
    there.extend(reader.get(&gone, Qos::AtMostOnce).await?);
    gone.retain(|key| !there.contains_key(key));
    let mut comparison =
        Comparison { there: there.len() as u64, is_truncated, ..Comparison::default() };
    let mut differences = Differences::new();
    let mut all: Vec<_> = there.into_iter().map(|(key, batch)| (key, Some(batch))).collect();
    all.extend(gone.into_iter().map(|key| (key, None)));
    for (key, there) in all {
        let (here, seen, from_file) = (local.value(&key), baseline.get(&key), imported.get(&key));
        comparison.imported += u64::from(there.is_some() && from_file.is_some());
        let mut difference = Difference { there, here, is_outdated: false };
        let (there, base) = (difference.value(), seen.or(from_file));
        if here != there {
            difference.is_outdated = match local.is_copy(&key) {
                Some(is_copy) => is_copy || here == base,
                None => there != base,
            };
            let Comparison { outdated, kept, .. } = &mut comparison;
            (if difference.is_outdated { outdated } else { kept }).push(swapped_text(&key));
        }
        if difference.is_outdated || seen != there {
            differences.insert(key, difference);
        }
        tokio::task::consume_budget().await;
    }
    Ok((comparison, differences))
}

/// Compares the retained messages that match `filters`, and changes nothing.
pub(crate) async fn compare(
    cx: &Context,
    server: &MqttServer,
    filters: &[String],
) -> Result<Comparison, Failure> {
    let mut reader = Reader::open(cx, server).await?;
    let (comparison, _) = survey(cx, &mut reader, filters).await?;
    reader.close().await?;
    Ok(comparison)
}

async fn differences(
    cx: &Context,
    server: &MqttServer,
    filters: &[String],
) -> Result<Differences, Failure> {
    let mut reader = Reader::open(cx, server).await?;
    let (comparison, mut all) = survey(cx, &mut reader, filters).await?;
    if comparison.is_truncated {
        cx.meter.note_error(Failure::temporary(TRUNCATED), false, Duration::ZERO);
    }
    // The list has not shown the QoS that they were published with.
    let outdated = all.iter().filter(|(_, it)| it.is_outdated).map(|(key, _)| key.clone());
    let outdated: Vec<String> = outdated.collect();
    for (key, batch) in reader.get(&outdated, Qos::AtLeastOnce).await? {
        all.entry(key).and_modify(|difference| difference.there = Some(batch));
    }
    reader.close().await?;
    Ok(all)
}
