//! Everything that reads a data stream, in any protocol, with its lag over all shards.

use std::collections::{BTreeMap, HashSet};

use isthmus_broker::client::FIREHOSE_OFFSET_PREFIX;
use serde_json::{Value, json};

use super::snapshot::{DataStream, ShardState};
use crate::api::streams::reading::lag;
use crate::mirror::now_ms;
use crate::pace;

/// Stored offsets of a shard that are included: the first by name.
const OFFSETS_MAX: usize = 1_000;

/// A consumer's name and type.
type Who<'s> = (&'s str, &'static str);

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// `None` for a registered consumer that has not read recently.
    pub(super) lag: Option<u64>,
    shards: u32,
    /// These two are known only of Kinesis clients.
    behind_ms: Option<u64>,
    idle_ms: Option<u64>,
}

impl Progress {
    fn add(&mut self, lag: u64) {
        *self.lag.get_or_insert(0) += lag;
        self.shards += 1;
    }
}

fn of_offset(name: &str) -> Who<'_> {
    match name.strip_prefix(FIREHOSE_OFFSET_PREFIX) {
        Some(name) => (name, "delivery_stream"),
        None => (name, "stored_offset"),
    }
}

fn add_shard<'s>(all: &mut BTreeMap<Who<'s>, Progress>, shard: &'s ShardState) {
    let (held, mut named) = (&shard.reading.status.description, HashSet::new());
    for reader in shard.usage.iter().flat_map(|usage| &usage.readers) {
        let kind = if reader.is_fan_out { "fan_out" } else { "polling" };
        let progress = all.entry((&*reader.name, kind)).or_default();
        progress.add(lag(held, reader.next));
        progress.behind_ms = progress.behind_ms.max(Some(reader.behind_ms));
        progress.idle_ms = progress.idle_ms.into_iter().chain([reader.idle_ms]).min();
    }
    for (consumer, reader) in shard.reading.readers() {
        let who = reader.name.as_deref().map_or((&*consumer.tag, "connected"), of_offset);
        named.extend(reader.name.as_deref());
        all.entry(who).or_default().add(reader.lag);
    }
    for (name, next) in pace::each(shard.reading.status.offsets.iter().take(OFFSETS_MAX)) {
        if !named.contains(&**name) {
            all.entry(of_offset(name)).or_default().add(lag(held, *next));
        }
    }
}

/// The consumers of enhanced fan-out, each with its `name` and `arn`.
fn registered(stream: &DataStream) -> impl Iterator<Item = &Value> {
    stream.attributes.get("registered_consumers").and_then(Value::as_array).into_iter().flatten()
}

pub(super) fn of(stream: &DataStream) -> BTreeMap<Who<'_>, Progress> {
    let names: HashSet<&str> = registered(stream).filter_map(|one| one["name"].as_str()).collect();
    let mut all = names.iter().map(|name| ((*name, "fan_out"), Progress::default())).collect();
    pace::each(&stream.shards).for_each(|shard| add_shard(&mut all, shard));
    all.retain(|(name, kind), _| *kind != "fan_out" || names.contains(name));
    all
}

pub(super) fn rows(stream: &DataStream) -> Vec<Value> {
    let now_ms = now_ms();
    let row = |((name, kind), progress): (Who<'_>, Progress)| {
        let own = registered(stream).find(|one| kind == "fan_out" && one["name"] == name);
        json!({
            "name": name,
            "type": kind,
            "arn": own.map(|one| &one["arn"]),
            "shards": progress.shards,
            "lag": progress.lag,
            "behind_ms": progress.behind_ms,
            "last_read_at": progress.idle_ms.map(|idle_ms| now_ms.saturating_sub(idle_ms)),
        })
    };
    pace::each(of(stream)).map(row).collect()
}
