//! The leader service that deletes closed shards once they are empty and their retention has passed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::{Environment, LeaderService, Settings, Unrestricted};
use isthmus_contract::Command;
use isthmus_model::shards::{Shard, ShardMap};
use isthmus_model::stream::StreamOp;
use isthmus_model::{CommandError, SettingKey, SettingKind, TopologyChange};
use tokio::time::{Instant, timeout_at};

use crate::common::shared::Shared;

/// How often all streams are checked. One whose shards have changed is checked at once.
const INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct ShardExpiry(pub(crate) Arc<Shared>);

impl LeaderService for ShardExpiry {
    fn name(&self) -> &'static str {
        "shard-expiry"
    }

    fn lead<'a>(&'a mut self, env: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut source = self.0.broker.settings();
            let (mut seen, mut due) = (Settings::default(), Instant::now());
            loop {
                let now = source.borrow_and_update().clone();
                let changed = now.changed_since(&seen).filter(|_| Instant::now() < due);
                let keys: BTreeSet<_> = match changed {
                    Some(keys) => keys.into_iter().filter(|key| is_of_shards(key)).collect(),
                    None => {
                        due = Instant::now() + INTERVAL;
                        now.of_kind(SettingKind::ShardMap).map(|(key, _)| key).collect()
                    }
                };
                for key in keys {
                    let Some(map) = now.get(key).and_then(|table| ShardMap::from_table(table))
                    else {
                        continue;
                    };
                    if let Err(error) = expire(&self.0, key, &map, env.now_ms()).await {
                        let (vhost, stream) = (&key.vhost, &key.name);
                        tracing::debug!(%vhost, %stream, %error, "cannot delete expired shards yet");
                    }
                    tokio::task::coop::consume_budget().await;
                }
                seen = now;
                if let Ok(Err(_)) = timeout_at(due, source.changed()).await {
                    return;
                }
            }
        })
    }
}

fn is_of_shards(key: &SettingKey) -> bool {
    key.kind == SettingKind::ShardMap
}

fn is_expired(shard: &Shard, retention_ms: u64, now_ms: u64) -> bool {
    shard.closed_ms.is_some_and(|closed| closed.saturating_add(retention_ms) <= now_ms)
}

/// Deletes the expired shards of one stream, and removes them from its `stored` map.
async fn expire(
    shared: &Shared,
    SettingKey { vhost, name, .. }: &SettingKey,
    stored: &ShardMap,
    now_ms: u64,
) -> Result<(), CommandError> {
    // Without a retention period of its own, each shard's age limit decides below.
    if !stored.shards.iter().any(|one| is_expired(one, stored.retention_ms.unwrap_or(0), now_ms)) {
        return Ok(());
    }
    let client = shared.broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await?;
    let _lock = shared.kinesis().locks.lock(vhost, name).await;
    let mut map = client.shards(name).await?.map.clone();
    let mut left: BTreeSet<_> = map.shards.iter().map(|shard| shard.number).collect();
    for shard in &map.shards {
        // Consumers find a shard through its parents, so these go first.
        if shard.is_open() || shard.parents.iter().any(|parent| left.contains(parent)) {
            continue;
        }
        let held = client.describe_stream(&shard.stream).await?;
        let retention_ms = map.retention_ms.or(held.options.age_ms_max);
        if held.end == Some(held.first)
            && retention_ms.is_some_and(|ms| is_expired(shard, ms, now_ms))
        {
            let change = TopologyChange::DeleteQueue {
                name: Arc::clone(&shard.stream),
                if_unused: false,
                if_empty: false,
            };
            client.ask(|token| Command::Topology { token, change }).await?;
            left.remove(&shard.number);
            tracing::info!(%vhost, stream = %name, shard = shard.number, "deleted an expired shard");
        }
    }
    map.shards.retain(|shard| left.contains(&shard.number));
    if map.version == stored.version && map.shards.len() < stored.shards.len() {
        client.ask_stream(name, StreamOp::SetShards(Box::new(map))).await?;
    }
    Ok(())
}
