//! Super streams: a direct exchange that is bound to streams, its partitions. Kinesis calls them a
//! data stream and its shards.
//!
//! Each open shard owns a range of 128-bit hash keys. A super stream that Kinesis has not created or
//! changed has no stored [`ShardMap`]; its partitions then share the hash keys evenly.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use md5::{Digest, Md5};

use crate::stream::{Offset, Partition, SUPER_STREAM};
use crate::timeline::Timeline;
use crate::{
    ExchangeDef, ExchangeKind, IdSet, Lifetime, QueueDef, QueueId, SharedOptions, Table, Value,
};

/// The most partitions of a new super stream, and the most open shards. They are created in one turn.
pub const OPEN_SHARDS_MAX: usize = 1000;
/// The most shards of a super stream, including closed ones.
pub const SHARDS_MAX: usize = 10_000;

/// What a consumer is told at the end of a closed shard.
pub const SHARD_ENDED: &str = "the shard has ended after resharding: read its child shards";

/// The hash key of a partition key or routing key: its MD5, as in Kinesis.
pub fn hash_key(key: &str) -> u128 {
    u128::from_be_bytes(Md5::digest(key).into())
}

/// `count` equal ranges that cover all hash keys, in order. The last one takes the remainder.
pub fn even_ranges(count: usize) -> impl Iterator<Item = RangeInclusive<u128>> {
    let count = count as u128;
    // 2^128 / count. It wraps only for a single range, which does not use it.
    let step = move || (u128::MAX / count).wrapping_add(count.is_power_of_two().into());
    let last = move |at: u128| if at + 1 == count { u128::MAX } else { (at + 1) * step() - 1 };
    (0..count).map(move |at| if at == 0 { 0 } else { last(at - 1) + 1 }..=last(at))
}

/// The id of a shard in Kinesis. Shards that Kinesis creates are also bound with it.
pub fn shard_id(number: u32) -> String {
    format!("shardId-{number:012}")
}

impl ExchangeDef {
    /// The exchange of a super stream.
    pub fn super_stream(name: Arc<str>) -> ExchangeDef {
        ExchangeDef {
            name,
            kind: ExchangeKind::Direct,
            delayed: false,
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: Table(vec![(SUPER_STREAM.to_owned(), Value::Bool(true))]),
        }
    }

    /// Whether it is declared as a super stream.
    pub fn is_super_stream(&self) -> bool {
        self.arguments.get(SUPER_STREAM) == Some(&Value::Bool(true))
    }
}

impl QueueDef {
    /// A stream without further arguments.
    pub fn stream(name: Arc<str>) -> QueueDef {
        QueueDef {
            name,
            lifetime: Lifetime::Durable,
            auto_delete: false,
            options: SharedOptions::default(),
            arguments: Table(vec![("x-queue-type".to_owned(), Value::String("stream".to_owned()))]),
        }
    }
}

/// A super stream that is to be created.
#[derive(Clone, Debug)]
pub struct NewSuperStream {
    /// What its partitions are declared as; the name does not matter.
    pub def: QueueDef,
    /// Its partitions, in order.
    pub partitions: Vec<Partition>,
    /// The shards of these partitions, if it routes by hash keys.
    pub shards: Option<ShardMap>,
}

impl NewSuperStream {
    /// The super stream that has these shards.
    pub fn of_shards(map: ShardMap) -> NewSuperStream {
        let partitions = map.shards.iter().map(Shard::partition).collect();
        NewSuperStream { def: QueueDef::stream(Arc::default()), partitions, shards: Some(map) }
    }
}

/// A partition of a super stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// Unique within its super stream, and higher than those of its parents.
    pub number: u32,
    /// The name of its stream.
    pub stream: Arc<str>,
    /// The id of its stream. The broker fills it in.
    pub id: QueueId,
    /// Its hash keys.
    pub range: RangeInclusive<u128>,
    /// The shard that was split, or the two that were merged. They may have been deleted since.
    pub parents: Vec<u32>,
    /// When it was opened, in Unix milliseconds; 0 if that is not known.
    pub opened_ms: u64,
    /// When it was closed. Its [successor](ShardRoutes::successors) then gets its messages.
    pub closed_ms: Option<u64>,
}

impl Shard {
    /// An open shard of `super_stream` without parents, whose stream has the usual name.
    pub fn new(super_stream: &str, number: u32, range: RangeInclusive<u128>, now_ms: u64) -> Shard {
        Shard {
            number,
            stream: format!("{super_stream}-{number}").into(),
            id: QueueId(0),
            range,
            parents: Vec::new(),
            opened_ms: now_ms,
            closed_ms: None,
        }
    }

    /// Whether it takes messages.
    pub fn is_open(&self) -> bool {
        self.closed_ms.is_none()
    }

    /// How the broker binds it when it creates its stream.
    pub fn partition(&self) -> Partition {
        Partition { stream: Arc::clone(&self.stream), routing_key: shard_id(self.number).into() }
    }

    fn to_value(&self) -> Value {
        let parents = self.parents.iter().map(|parent| Value::Uint((*parent).into()));
        Value::Map(table([
            ("number", Some(Value::Uint(self.number.into()))),
            ("stream", Some(Value::String(self.stream.to_string()))),
            ("id", Some(Value::Uint(self.id.0))),
            ("first_hash_key", Some(Value::String(self.range.start().to_string()))),
            ("last_hash_key", Some(Value::String(self.range.end().to_string()))),
            ("parents", Some(Value::List(parents.collect()))),
            ("opened_ms", Some(Value::Uint(self.opened_ms))),
            ("closed_ms", self.closed_ms.map(Value::Uint)),
        ]))
    }

    fn from_value(value: &Value) -> Option<Shard> {
        let Value::Map(shard) = value else { return None };
        let Value::List(parents) = shard.get("parents")? else { return None };
        let small = |value: &Value| u32::try_from(value.as_i64()?).ok();
        let key = |name| shard.get(name)?.as_str()?.parse::<u128>().ok();
        Some(Shard {
            number: small(shard.get("number")?)?,
            stream: shard.get("stream")?.as_str()?.into(),
            id: QueueId(number(shard, "id").unwrap_or(0)),
            range: key("first_hash_key")?..=key("last_hash_key")?,
            parents: parents.iter().map(small).collect::<Option<_>>()?,
            opened_ms: number(shard, "opened_ms").unwrap_or(0),
            closed_ms: number(shard, "closed_ms"),
        })
    }
}

fn table<const N: usize>(fields: [(&str, Option<Value>); N]) -> Table {
    Table(fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect())
}

fn number(table: &Table, name: &str) -> Option<u64> {
    table.get(name)?.as_i64()?.try_into().ok()
}

/// The shards of a super stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardMap {
    /// Grows with each change; 0 for a map that is not stored.
    pub version: u64,
    /// How long messages are kept, in milliseconds. It replaces the shards' `x-max-age`.
    pub retention_ms: Option<u64>,
    /// In the order of their numbers.
    pub shards: Vec<Shard>,
}

impl ShardMap {
    /// The shard with this number.
    pub fn get(&self, number: u32) -> Option<&Shard> {
        self.shards.get(self.shards.binary_search_by_key(&number, |shard| shard.number).ok()?)
    }

    /// The open shards, in the order of their hash keys.
    pub fn open(&self) -> Vec<&Shard> {
        let mut open: Vec<_> = self.shards.iter().filter(|shard| shard.is_open()).collect();
        open.sort_unstable_by_key(|shard| shard.range.start());
        open
    }

    /// Checks that it can be stored.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self) -> Result<(), String> {
        let open = self.open();
        if open.len() > OPEN_SHARDS_MAX || self.shards.len() > SHARDS_MAX {
            return Err(format!(
                "a stream can have {OPEN_SHARDS_MAX} open shards, and {SHARDS_MAX} in total"
            ));
        }
        let names: BTreeSet<_> = self.shards.iter().map(|shard| &shard.stream).collect();
        if names.len() < self.shards.len() || !self.shards.is_sorted_by(|a, b| a.number < b.number)
        {
            return Err("shards need ascending numbers, and a stream of their own".to_owned());
        }
        if self.retention_ms == Some(0) {
            return Err("the retention period must be greater than 0".to_owned());
        }
        // The next hash key that must be covered; `None` past the last one.
        let mut next = Some(0);
        let follows = |shard: &&Shard| {
            let first = std::mem::replace(&mut next, shard.range.end().checked_add(1));
            first == Some(*shard.range.start()) && !shard.range.is_empty()
        };
        if open.iter().all(follows) && next.is_none() {
            return Ok(());
        }
        Err("the open shards must cover every hash key from 0 to 2^128-1 exactly once".to_owned())
    }

    /// The value of its [setting](crate::SettingKind::ShardMap).
    pub fn to_table(&self) -> Table {
        table([
            ("version", Some(Value::Uint(self.version))),
            ("retention_ms", self.retention_ms.map(Value::Uint)),
            ("shards", Some(Value::List(self.shards.iter().map(Shard::to_value).collect()))),
        ])
    }

    /// Reads what [`ShardMap::to_table`] wrote.
    pub fn from_table(table: &Table) -> Option<ShardMap> {
        let Value::List(shards) = table.get("shards")? else { return None };
        Some(ShardMap {
            version: number(table, "version").unwrap_or(0),
            retention_ms: number(table, "retention_ms"),
            shards: shards.iter().map(Shard::from_value).collect::<Option<_>>()?,
        })
    }
}

/// A [`ShardMap`] with an index for routing.
#[derive(Debug)]
pub struct ShardRoutes {
    /// The shards.
    pub map: ShardMap,
    /// The first hash key of each open shard, in order, and the shard's position in the map.
    open: Vec<(u128, usize)>,
    ids: IdSet<QueueId>,
}

impl ShardRoutes {
    /// Indexes a map.
    pub fn new(map: ShardMap) -> ShardRoutes {
        let open = map.shards.iter().enumerate().filter(|(_, shard)| shard.is_open());
        let mut open: Vec<_> = open.map(|(at, shard)| (*shard.range.start(), at)).collect();
        open.sort_unstable();
        ShardRoutes { open, ids: map.shards.iter().map(|shard| shard.id).collect(), map }
    }

    /// The open shard that owns a hash key; `None` only if there are no shards.
    #[inline]
    pub fn owner(&self, hash_key: u128) -> Option<&Shard> {
        let at = self.open.partition_point(|(first, _)| *first <= hash_key).checked_sub(1)?;
        self.map.shards.get(self.open[at].1)
    }

    /// Each closed shard, and the open one that gets the messages addressed to it: the owner of its
    /// first hash key. A later successor descends from the earlier one, so they keep their order.
    pub fn successors(&self) -> impl Iterator<Item = (QueueId, QueueId)> {
        let closed = self.map.shards.iter().filter(|shard| !shard.is_open());
        closed.filter_map(|shard| Some((shard.id, self.owner(*shard.range.start())?.id)))
    }

    /// Whether this stream is one of the shards.
    #[inline]
    pub fn contains(&self, id: QueueId) -> bool {
        self.ids.contains(&id)
    }
}

/// Consecutive records of a batch that were appended to one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The shard's number.
    pub shard: u32,
    /// The id of its stream.
    pub id: QueueId,
    /// The offset of the first record.
    pub first: Offset,
    /// How many.
    pub len: u32,
    /// Their timeline.
    pub timeline: Timeline,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn even(count: usize) -> ShardMap {
        let shards = (0..).zip(even_ranges(count)).map(|(n, range)| Shard::new("s", n, range, 7));
        ShardMap { version: 1, retention_ms: Some(1), shards: shards.collect() }
    }

    #[test]
    fn even_ranges_cover_all_hash_keys_and_begin_where_those_of_kinesis_do() {
        for count in (1..70).chain([OPEN_SHARDS_MAX]) {
            assert_eq!(even(count).check(), Ok(()), "{count}");
        }
        let firsts = |count| even_ranges(count).map(|range| *range.start()).collect::<Vec<_>>();
        assert_eq!(firsts(2), [0, 1 << 127]);
        assert_eq!(firsts(3)[1], 113_427_455_640_312_821_154_458_202_477_256_070_485);
        assert!(even(0).check().is_err() && even(OPEN_SHARDS_MAX + 1).check().is_err());
    }

    #[test]
    fn gaps_and_overlaps_are_refused() {
        for range in [1..=u128::MAX >> 1, 0..=(u128::MAX >> 1) - 1, 0..=1 << 127, 0..=u128::MAX] {
            let mut map = even(2);
            map.shards[0].range = range;
            assert!(map.check().is_err(), "{map:?}");
        }
    }

    #[test]
    fn both_ends_of_a_range_belong_to_its_shard() {
        let routes = ShardRoutes::new(even(5));
        for shard in &routes.map.shards {
            assert_eq!(routes.owner(*shard.range.start()), Some(shard));
            assert_eq!(routes.owner(*shard.range.end()), Some(shard));
        }
        assert_eq!(hash_key("a"), 0x0cc1_75b9_c0f1_b6a8_31c3_99e2_6977_2661);
    }

    #[test]
    fn maps_survive_as_settings() {
        let mut map = even(3);
        (map.shards[0].closed_ms, map.shards[2].parents) = (Some(9), vec![0, 1]);
        assert_eq!(ShardMap::from_table(&map.to_table()), Some(map));
    }
}
