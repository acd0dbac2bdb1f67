//! How far a bridge has read each shard. It is a setting, and so is replicated and backed up.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use isthmus_model::stream::Start;
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value};
use serde::{Deserialize, Serialize};

use super::{Listing, Position};
use crate::definition::Input;
use crate::stored::Key;
use crate::supervisor::Shared;

const PREFIX: &str = "bridge/";
const FIELD: &str = "checkpoint";

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checkpoint {
    /// Names the stream and the configured start: a change of either starts over.
    pub(super) source: String,
    /// Whether the configuration file defines the bridge.
    pub(super) is_configured: bool,
    pub(super) generation: u64,
    /// Where shards without a position start, if not at their oldest record.
    pub(super) since_ms: Option<u64>,
    pub(super) shards: BTreeMap<String, Progress>,
    /// So many records after each position may have been forwarded.
    pub(super) in_doubt: usize,
    /// After a planned stop: the shortened ids of those that certainly were.
    pub(super) settled: Vec<u64>,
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

impl Checkpoint {
    fn read(table: &Table) -> Option<Checkpoint> {
        serde_json::from_str(table.get(FIELD)?.as_str()?).ok()
    }

    /// Where the bridge `key` continues in the shards of `listing`.
    pub(crate) fn load(shared: &Shared, key: &Key, input: &Input, listing: &Listing) -> Checkpoint {
        let (source, generation) = (source_of(input), listing.generation);
        let stored = shared.setting(&setting(key)).and_then(|table| Checkpoint::read(&table));
        let new = Checkpoint { source, generation, ..Checkpoint::default() };
        match stored.filter(|stored| stored.source == new.source) {
            Some(stored) if stored.generation == generation => stored,
            Some(stored) => {
                tracing::warn!(
                    "the source stream was deleted and re-created; reading the new stream"
                );
                Checkpoint { since_ms: stored.since_ms, ..new }
            }
            None => new.starting(input.sharded_start(), listing, shared.env.now_ms()),
        }
    }

    /// Pins a start that is relative to now.
    fn starting(mut self, start: Option<Start>, listing: &Listing, now_ms: u64) -> Checkpoint {
        match start {
            Some(Start::Time(ms)) => self.since_ms = Some(ms.try_into().unwrap_or(0)),
            Some(Start::Ago(ms)) => self.since_ms = Some(now_ms.saturating_sub(ms)),
            Some(Start::Next) => {
                self.pin(listing, |offsets| offsets.end);
                // Without offsets, the end has no known position until a record comes.
                if listing.shards.iter().any(|shard| shard.offsets.is_none()) {
                    self.since_ms = Some(now_ms);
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
