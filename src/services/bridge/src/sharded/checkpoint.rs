//! How far a bridge has read each shard. It is a setting, and so is replicated and backed up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use isthmus_model::stream::Start;
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value};
use serde::{Deserialize, Serialize};

use super::{Feed, Listing, Position};
use crate::context::Context;
use crate::definition::Input;
use crate::end::Failure;
use crate::remote::Trust;
use crate::stored::Key;
use crate::supervisor::Shared;

const PREFIX: &str = "bridge/";
const FIELD: &str = "checkpoint";

/// The oldest records of a stream are always about to expire. A new bridge has this long to read them.
const START_GRACE_MS: u64 = 300_000;

/// Earlier streams whose checkpoints are kept. Every write of the checkpoint includes them.
const FORMER_MAX: usize = 4;

/// The stored read position of each shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checkpoint {
    /// Names the stream and the configured start: a checkpoint applies only to both.
    pub(super) source: String,
    /// Whether the configuration file defines the bridge.
    pub(super) is_configured: bool,
    pub(super) generation: u64,
    /// Where shards without a position start, if not at their oldest record.
    pub(super) since_ms: Option<u64>,
    pub(super) shards: BTreeMap<String, Progress>,
    /// The ending sequence numbers of finished Kinesis shards.
    pub(super) ends: BTreeMap<String, String>,
    /// In a stream without offsets, all records that arrived before this Unix time are settled.
    pub(super) watermark_ms: Option<u64>,
    /// So many records after each position may have been forwarded.
    pub(super) in_doubt: usize,
    /// After a planned stop: the shortened ids of those that certainly were.
    pub(super) settled: Vec<u64>,
    /// The other fields stay until this source has been listed, because its name may be a typo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) first_attempt: Option<FirstAttempt>,
    /// The checkpoints in earlier streams, newest first, because a change of the stream may be a mistake.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) former: Vec<Checkpoint>,
}

/// When a bridge first tried to list a new source. A relative start counts from then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FirstAttempt {
    source: String,
    at_ms: u64,
}

/// How far one shard is settled, without a gap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Progress {
    At(Position),
    Finished,
}

fn setting(Key { vhost, name }: &Key) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Progress, vhost, &format!("{PREFIX}{name}"))
}

/// The endpoint is left out: a stream stays the same behind a VPC endpoint.
fn source_of(input: &Input) -> String {
    let start = match input.sharded_start() {
        Some(Start::Next) => "next".to_owned(),
        Some(Start::Time(ms)) => format!("at {ms}"),
        Some(Start::Ago(ms)) => format!("{ms} ago"),
        _ => "first".to_owned(),
    };
    match input {
        Input::SuperStream(place, from) => format!("{start}\n{}\n{}", place.vhost, from.name),
        _ => format!("{start}\n{}", input.service().map_or("", |service| &service.resource)),
    }
}

/// The stream in a result of [`source_of`].
fn stream_of(source: &str) -> Option<&str> {
    source.split_once('\n').map(|(_, stream)| stream)
}

impl Checkpoint {
    /// Separates the checkpoint for `source` from those in other streams. One with another start in
    /// the same stream is discarded.
    fn select(mut self, source: &str) -> (Option<Checkpoint>, Vec<Checkpoint>) {
        let (mut selected, mut others) = (None, Vec::new());
        let former = std::mem::take(&mut self.former);
        for one in std::iter::once(self).chain(former) {
            if one.source == source {
                selected = Some(one);
            } else if stream_of(&one.source).is_some_and(|it| Some(it) != stream_of(source)) {
                others.push(Checkpoint { settled: Vec::new(), first_attempt: None, ..one });
            }
        }
        others.truncate(FORMER_MAX);
        (selected, others)
    }

    fn read(table: &Table) -> Option<Checkpoint> {
        serde_json::from_str(table.get(FIELD)?.as_str()?).ok()
    }

    fn stored(shared: &Shared, key: &Key) -> Option<Checkpoint> {
        shared.setting(&setting(key)).and_then(|table| Checkpoint::read(&table))
    }

    fn first_attempt_ms(&self, source: &str) -> Option<u64> {
        self.first_attempt.as_ref().filter(|it| it.source == source).map(|it| it.at_ms)
    }

    /// Keeps a relative start from moving on while the source is unreachable.
    pub(super) async fn record_attempt(cx: &Context, at_ms: u64) -> Result<(), CommandError> {
        let (input, key) = (&cx.definition.input, cx.key());
        let (source, stored) =
            (source_of(input), Checkpoint::stored(&cx.shared, &key).unwrap_or_default());
        if !matches!(input.sharded_start(), Some(Start::Next | Start::Ago(_)))
            || stored.source == source
            || stored.first_attempt_ms(&source).is_some()
        {
            return Ok(());
        }
        let (first_attempt, is_configured) =
            (Some(FirstAttempt { source, at_ms }), cx.trust == Trust::File);
        let checkpoint = Checkpoint { is_configured, first_attempt, ..stored };
        checkpoint.store(Arc::clone(&cx.shared), key).await
    }

    /// Where the bridge `key` continues in the shards of `listing`, which was requested at `listed_ms`.
    pub(crate) fn load(
        shared: &Shared,
        key: &Key,
        input: &Input,
        listing: &Listing,
        listed_ms: u64,
    ) -> Checkpoint {
        let (source, generation) = (source_of(input), listing.generation);
        let stored = Checkpoint::stored(shared, key);
        let earlier_ms = stored.as_ref().and_then(|stored| stored.first_attempt_ms(&source));
        let began_ms = earlier_ms.unwrap_or(listed_ms);
        let (stored, former) = stored.unwrap_or_default().select(&source);
        let new = Checkpoint { source, generation, ..Checkpoint::default() };
        let mut checkpoint = match stored {
            Some(stored) if stored.generation == generation => {
                Checkpoint { first_attempt: None, ..stored }
            }
            Some(stored) => {
                tracing::warn!(
                    "the source stream was deleted and re-created; reading the new stream"
                );
                Checkpoint { since_ms: stored.since_ms, ..new }
            }
            None => new.starting(input.sharded_start(), listing, began_ms, listed_ms),
        };
        checkpoint.former = former;
        if let Some(retention) = listing.retention {
            let oldest_ms = retention.horizon_ms(began_ms) + START_GRACE_MS;
            let start_ms =
                oldest_ms.max(retention.created_ms).max(checkpoint.since_ms.unwrap_or(0));
            checkpoint.watermark_ms.get_or_insert(start_ms);
        }
        checkpoint.reopen_restored(listing);
        checkpoint
    }

    /// A restore of the source can undo a reshard. A finished shard then continues from its former end,
    /// and the ids of its descendants name new shards.
    fn reopen_restored(&mut self, listing: &Listing) {
        let mut changed = BTreeSet::new();
        // Parents are listed before their children.
        for shard in &listing.shards {
            let id = &*shard.id;
            if shard.parents.iter().any(|parent| changed.contains(&**parent)) {
                self.shards.remove(id);
            } else if let Some(end) =
                self.ends.get(id).filter(|end| shard.end.as_ref() != Some(end))
            {
                tracing::warn!(
                    shard = id,
                    "the source was restored; reading a finished shard again"
                );
                let position = Position { sequence: end.clone(), part: None };
                self.shards.insert(id.to_owned(), Progress::At(position));
            } else {
                continue;
            }
            self.ends.remove(id);
            changed.insert(id);
        }
    }

    /// Replaces a start time that has passed with offsets, which reveal expired records.
    pub(super) async fn pin_time(
        &mut self,
        feed: &dyn Feed,
        listing: &Listing,
        listed_ms: u64,
    ) -> Result<(), Failure> {
        let Some(ms) = self.since_ms.filter(|ms| *ms <= listed_ms) else { return Ok(()) };
        for shard in &listing.shards {
            let Some(offsets) = &shard.offsets else { return Ok(()) };
            if !self.shards.contains_key(&*shard.id) {
                let next = feed.seek(&shard.id, ms).await?.unwrap_or(offsets.end);
                self.shards
                    .insert(shard.id.to_string(), Progress::At(Position::before_offset(next)));
            }
        }
        self.since_ms = None;
        Ok(())
    }

    /// The unfinished shards that are no longer listed.
    pub(super) fn deleted_shards(&self, listing: &Listing) -> Vec<Arc<str>> {
        let listed: BTreeSet<_> = listing.shards.iter().map(|shard| &*shard.id).collect();
        let unfinished = self.shards.iter().filter(|(_, one)| **one != Progress::Finished);
        unfinished.map(|(id, _)| &**id).filter(|id| !listed.contains(id)).map(Arc::from).collect()
    }

    /// Pins a start that is relative to `began_ms`.
    fn starting(
        mut self,
        start: Option<Start>,
        listing: &Listing,
        began_ms: u64,
        listed_ms: u64,
    ) -> Checkpoint {
        match start {
            Some(Start::Time(ms)) => self.since_ms = Some(ms.try_into().unwrap_or(0)),
            Some(Start::Ago(ms)) => self.since_ms = Some(began_ms.saturating_sub(ms)),
            Some(Start::Next) if began_ms < listed_ms => self.since_ms = Some(began_ms),
            Some(Start::Next) => {
                self.pin(listing, |offsets| offsets.end);
                // Without offsets, the end has no known position until a record comes.
                if listing.shards.iter().any(|shard| shard.offsets.is_none()) {
                    self.since_ms = Some(listed_ms);
                }
            }
            // So that only what expires from now on is reported as skipped.
            _ => self.pin(listing, |offsets| offsets.start),
        }
        self
    }

    /// Lets each shard that has offsets start at the one that `next` selects.
    fn pin(&mut self, listing: &Listing, next: fn(&Range<u64>) -> u64) {
        for shard in &listing.shards {
            if let Some(last) = shard.offsets.as_ref().and_then(|all| next(all).checked_sub(1)) {
                self.shards.insert(shard.id.to_string(), Progress::At(Position::at_offset(last)));
            }
        }
    }

    pub(super) async fn store(self, shared: Arc<Shared>, key: Key) -> Result<(), CommandError> {
        let text = serde_json::to_string(&self).expect("a checkpoint has only strings as keys");
        let (key, table) = (setting(&key), Table(vec![(FIELD.to_owned(), Value::String(text))]));
        shared.broker.operator().await?.set(key, Some(table)).await
    }
}

/// Deletes the checkpoint of a bridge, if it has one.
pub(crate) async fn remove(shared: &Shared, key: &Key) -> Result<(), CommandError> {
    let key = setting(key);
    if shared.setting(&key).is_none() {
        return Ok(());
    }
    shared.broker.operator().await?.set(key, None).await
}

/// Deletes the checkpoints of bridges whose deletion an earlier leader did not finish. Those of the
/// configuration file stay: this node's file may just be out of date.
pub(crate) async fn remove_orphans(shared: &Shared) -> Result<(), CommandError> {
    let settings = shared.broker.settings().borrow().clone();
    let owner = |(key, table): (&SettingKey, &Arc<Table>)| {
        let name = key.name.strip_prefix(PREFIX)?;
        (!Checkpoint::read(table)?.is_configured).then(|| Key::new(&key.vhost, name))
    };
    let owners: Vec<Key> = settings.of_kind(SettingKind::Progress).filter_map(owner).collect();
    for key in owners {
        if shared.plan(&key).is_none() {
            remove(shared, &key).await?;
        }
    }
    Ok(())
}
