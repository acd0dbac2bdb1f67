//! A query holds back the retention that no user has set: that of the delivery streams that it reads,
//! and the default one of Kinesis data streams. It stores its position in their streams, because a new
//! leader trims them before this service starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::try_join_all;
use isthmus_broker::{Client, DEFAULT_RETENTION_MS, Settings};
use isthmus_model::internal::{QUERY_OFFSET_PREFIX, firehose_buffer};
use isthmus_model::shards::ShardMap;
use isthmus_model::stream::{Offset, StreamOp};
use isthmus_model::{CommandError, SettingKey, SettingKind};
use isthmus_query_protocol::Endpoint;

use crate::Error;
use crate::board::Board;
use crate::query::Locked;
use crate::sources::Source;
use crate::stored::{Key, Progress};
use crate::term::Term;

fn offset_name(key: &Key) -> Arc<str> {
    format!("{QUERY_OFFSET_PREFIX}{}", key.name).into()
}

fn shard_map(settings: &Settings, vhost: &str, name: &str) -> Option<ShardMap> {
    ShardMap::from_table(settings.get(&SettingKey::of_vhost(SettingKind::ShardMap, vhost, name))?)
}

/// The streams of a source in which the query keeps its position.
fn held_streams(settings: &Settings, vhost: &str, source: &Source) -> Vec<Arc<str>> {
    if source.delivery_stream().is_some() {
        return vec![Arc::clone(&source.stream)];
    }
    let map = shard_map(settings, vhost, &source.stream);
    let map = map.filter(|map| map.retention_ms == Some(DEFAULT_RETENTION_MS));
    map.into_iter().flat_map(|map| map.shards).map(|shard| shard.stream).collect()
}

/// A stream that a query may hold.
struct Held {
    stream: Arc<str>,
    /// The id that its positions are stored under.
    partition: String,
    first: Offset,
    hold: Option<Offset>,
}

impl Locked<'_> {
    /// Those of `streams` that exist.
    async fn held(&self, streams: Vec<Arc<str>>) -> Result<Vec<Held>, Error> {
        if streams.is_empty() {
            return Ok(Vec::new());
        }
        let (vhost, name) = (Arc::clone(&self.query.key.vhost), offset_name(&self.query.key));
        let found = self.term.shared.broker.inspect(move |leader| {
            let held = streams.into_iter().filter_map(|stream| {
                let id = leader.dispatcher().topology().queue(&vhost, &stream).ok()?.id;
                let status = leader.dispatcher().stream_status(leader.ledger(), id)?;
                let (first, hold) = (status.description.first, status.offsets.get(&*name).copied());
                Some(Held { stream, partition: id.0.to_string(), first, hold })
            });
            held.collect()
        });
        Ok(found.await.ok_or(CommandError::NotLeader)?)
    }

    async fn set_hold(
        &self,
        client: &Client,
        held: &Held,
        next: Option<Offset>,
    ) -> Result<(), Error> {
        if held.hold == next {
            return Ok(());
        }
        let hold = StreamOp::ResetOffset(offset_name(&self.query.key), next);
        match client.ask_stream(&held.stream, hold).await {
            Ok(_) | Err(CommandError::NotFound(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Moves the holds on `sources` to the last checkpoint, or ends them if the query has finished.
    pub(crate) async fn advance_holds(
        &self,
        client: &Client,
        sources: &[Source],
    ) -> Result<(), Error> {
        let Some(checkpoint) = self.query.live.lock().checkpoint.clone() else { return Ok(()) };
        let (vhost, settings) = (&self.query.key.vhost, self.term.settings());
        let mut holds: BTreeMap<Arc<str>, (Held, Offset)> = BTreeMap::new();
        for source in sources {
            let Some(positions) = checkpoint.positions.get(&source.id) else { continue };
            for held in self.held(held_streams(&settings, vhost, source)).await? {
                let next = positions.get(&held.partition).copied().unwrap_or(held.first);
                let (_, least) = holds.entry(Arc::clone(&held.stream)).or_insert((held, next));
                *least = next.min(*least);
            }
        }
        let mut changes = Vec::new();
        for (held, next) in holds.values() {
            changes.push(self.set_hold(client, held, (!checkpoint.is_finished).then_some(*next)));
        }
        try_join_all(changes).await.map(drop)
    }

    /// Holds the streams that the query reads, and no others.
    pub(crate) async fn review_holds(&self) -> Result<(), Error> {
        let (term, key) = (self.term, &self.query.key);
        let Some(progress) = Progress::of(&term.settings(), key) else { return Ok(()) };
        let sources = progress.sources(&term.shared.config, key)?;
        let client = term.client(&key.vhost).await?;
        self.advance_holds(&client, &sources).await?;
        self.release_holds(&client, &sources).await
    }

    /// Ends the holds on all streams but those of `kept`.
    pub(crate) async fn release_holds(
        &self,
        client: &Client,
        kept: &[Source],
    ) -> Result<(), Error> {
        let (vhost, settings) = (&self.query.key.vhost, self.term.settings());
        let all = |kind| settings.starting_at(SettingKey::of_vhost(kind, vhost, ""));
        let mut streams = BTreeSet::new();
        streams.extend(all(SettingKind::DeliveryStream).map(|(it, _)| firehose_buffer(&it.name)));
        for map in all(SettingKind::ShardMap).filter_map(|(_, it)| ShardMap::from_table(it)) {
            streams.extend(map.shards.into_iter().map(|shard| shard.stream));
        }
        for stream in kept.iter().flat_map(|source| held_streams(&settings, vhost, source)) {
            streams.remove(&stream);
        }
        for held in self.held(streams.into_iter().collect()).await? {
            self.set_hold(client, &held, None).await?;
        }
        Ok(())
    }
}

impl Term {
    /// Reviews the holds of the queries whose data streams have changed, because a query that is paused
    /// or has no worker makes no commits.
    pub(crate) fn follow_shards(self: &Arc<Self>, board: &mut Board, settings: &Settings) {
        let before = std::mem::take(&mut board.shard_maps);
        let mut changed = BTreeSet::new();
        for vhost in BTreeSet::from_iter(board.queries.keys().map(|key| &key.vhost)) {
            for (key, map) in
                settings.starting_at(SettingKey::of_vhost(SettingKind::ShardMap, vhost, ""))
            {
                if before.get(key).is_none_or(|old| !Arc::ptr_eq(old, map)) {
                    changed.insert((&*key.vhost, &*key.name));
                }
                board.shard_maps.insert(key.clone(), Arc::clone(map));
            }
        }
        for (key, query) in board.queries.iter().filter(|_| !changed.is_empty()) {
            let inputs = Progress::of(settings, key).map(|it| it.plan.inputs).unwrap_or_default();
            let is_affected = inputs.iter().any(|input| match &input.source {
                Endpoint::Stream { name } => changed.contains(&(&*key.vhost, name.as_str())),
                _ => false,
            });
            if is_affected {
                let (term, query) = (Arc::clone(self), Arc::clone(query));
                isthmus_tasks::restarting("query-holds", move || {
                    let (term, query) = (Arc::clone(&term), Arc::clone(&query));
                    async move {
                        // After a failure, the next commit or leader does it.
                        if let Ok(locked) = query.lock(&term).await {
                            locked.review_holds().await.ok();
                        }
                    }
                })
                .spawn();
            }
        }
    }
}
