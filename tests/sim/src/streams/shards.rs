//! A super stream whose shards are split and merged while records are put.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use futures_util::future::BoxFuture;
use isthmus_contract::Reply;
use isthmus_core::Ledger;
use isthmus_model::shards::{NewSuperStream, Shard, ShardMap, even_ranges, hash_key};
use isthmus_model::stream::{Offset, StreamOp};
use isthmus_model::{SettingKey, SettingKind};
use isthmus_storage::Storage;
use isthmus_storage::fs::Rng;

use super::{User, ask, ledgers, publishers};
use crate::client::{Client, Disconnected};
use crate::node::VHOST;
use crate::oracle::Violation;

const TRUCKS: &str = "trucks";
const KEYS: u64 = 8;

/// What the producer was told.
#[derive(Clone, Default)]
pub(super) struct ShardHistory {
    next_id: u64,
    /// The shard and the offset of each confirmed record.
    confirmed: BTreeMap<u64, (u32, Offset)>,
    /// The highest version of the shards that was seen or confirmed.
    pub(super) version: u64,
}

fn hash_key_of(id: u64) -> u128 {
    hash_key(&(id % KEYS).to_string())
}

/// Splits an open shard, or merges it with the next one.
fn reshard(mut map: ShardMap, rng: &mut Rng) -> ShardMap {
    let open: Vec<Shard> = map.open().into_iter().cloned().collect();
    let at = rng.below(open.len() as u64) as usize;
    let parents = &open[at..open.len().min(at + 1 + usize::from(rng.chance(50)))];
    let (first, last) = (*parents[0].range.start(), *parents[parents.len() - 1].range.end());
    let middle = first.midpoint(last);
    let ranges: Vec<RangeInclusive<u128>> = if parents.len() == 1 {
        vec![first..=middle, middle + 1..=last]
    } else {
        vec![RangeInclusive::new(first, last)]
    };
    let parents: Vec<u32> = parents.iter().map(|parent| parent.number).collect();
    for shard in map.shards.iter_mut().filter(|shard| parents.contains(&shard.number)) {
        shard.closed_ms = Some(1);
    }
    for (number, range) in (map.shards.len() as u32..).zip(ranges) {
        map.shards.push(Shard { parents: parents.clone(), ..Shard::new(TRUCKS, number, range, 1) });
    }
    map
}

impl User {
    /// Puts records, and now and then changes the shards. It repeats nothing.
    pub(super) fn put(&mut self, mut client: Client) -> BoxFuture<'_, Result<(), Disconnected>> {
        Box::pin(async move {
            let shards =
                (0..).zip(even_ranges(2)).map(|(n, range)| Shard::new(TRUCKS, n, range, 1));
            let new = NewSuperStream::of_shards(ShardMap {
                shards: shards.collect(),
                ..ShardMap::default()
            });
            // It is refused once the super stream exists.
            ask(&mut client, TRUCKS, StreamOp::CreateSuperStream(Box::new(new))).await.ok();
            while !self.context.stops() {
                if self.rng.chance(10) {
                    self.change_shards(&mut client).await?;
                }
                self.put_some(&mut client).await?;
                self.pause(400).await;
            }
            Ok(())
        })
    }

    async fn change_shards(&mut self, client: &mut Client) -> Result<(), Disconnected> {
        let Reply::Shards(routes) = ask(client, TRUCKS, StreamOp::Shards).await? else {
            return Err(Disconnected);
        };
        let (version, known) = (routes.map.version, self.streams.shards.lock().version);
        if version < known {
            let text = format!("the shards went back from version {known} to {version}");
            self.streams.oracle.report_violation(text);
        }
        let map = reshard(routes.map.clone(), &mut self.rng);
        ask(client, TRUCKS, StreamOp::SetShards(Box::new(map))).await?;
        self.streams.shards.lock().version = version + 1;
        Ok(())
    }

    async fn put_some(&mut self, client: &mut Client) -> Result<(), Disconnected> {
        let ids: Vec<u64> = {
            let mut history = self.streams.shards.lock();
            let first = history.next_id;
            history.next_id += 1 + self.rng.below(6);
            (first..history.next_id).collect()
        };
        let hash_keys = ids.iter().copied().map(hash_key_of).collect();
        let op = StreamOp::Put { batch: publishers::batch(TRUCKS, "", &ids), hash_keys };
        let Reply::Placed(runs) = ask(client, TRUCKS, op).await? else { return Err(Disconnected) };
        let places = runs
            .iter()
            .flat_map(|run| (run.first..run.first + u64::from(run.len)).map(|at| (run.shard, at)));
        self.streams.shards.lock().confirmed.extend(ids.into_iter().zip(places));
        Ok(())
    }
}

impl ShardHistory {
    /// Compares a node's ledger with what the producer was told.
    pub(super) fn check(&self, ledger: &Ledger, disk: &dyn Storage) -> Result<(), Violation> {
        let key = SettingKey::of_vhost(SettingKind::ShardMap, VHOST, TRUCKS);
        let Some(map) = ledger.settings().get(&key).and_then(|map| ShardMap::from_table(map))
        else {
            let is_unused = self.confirmed.is_empty() && self.version == 0;
            return if is_unused { Ok(()) } else { Err("the super stream is missing".to_owned()) };
        };
        map.check()?;
        if map.version < self.version {
            return Err(format!("version {} of the shards is lost", self.version));
        }
        let mut stored = BTreeMap::new();
        for shard in &map.shards {
            let queue = ledger.queue(shard.id).ok_or(format!("{shard:?} has no stream"))?;
            if queue.stream.as_ref().is_none_or(|s| s.control.is_closed == shard.is_open()) {
                return Err(format!("the stream of {shard:?} is not closed as the map says"));
            }
            for (offset, record) in ledgers::records(ledger, queue, disk)? {
                if !shard.range.contains(&hash_key_of(record.id))
                    || stored.insert(record.id, (shard.number, offset)).is_some()
                {
                    return Err(format!("record {} does not belong in {shard:?}", record.id));
                }
            }
        }
        // Children have higher numbers than their parents, so the places of a key must ascend.
        let mut last = BTreeMap::new();
        for (id, place) in &self.confirmed {
            if stored.get(id) != Some(place) {
                return Err(format!("record {id} was confirmed at {place:?}, and is not there"));
            }
            if last.insert(id % KEYS, place).is_some_and(|before| before >= place) {
                return Err(format!("record {id} at {place:?} is out of order"));
            }
        }
        Ok(())
    }
}
