//! What is stored for going back in the source: for a replay, or for a database that has lost commits.
//!
//! The offsets cannot tell what PostgreSQL should have, because they also pass records that were
//! dropped, rejected or skipped. So the positions that it has confirmed are stored too.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_firehose::{Checkpoint, DatabaseState, Position, Positions, Redriven, TableIds};
use isthmus_model::QueueId;
use isthmus_model::loss::{Loss, LossId, LossReason, Subject};
use isthmus_model::stream::Offset;
use serde::{Deserialize, Serialize};

use super::backlog::ShardState;
use super::plan::{Plan, Range};

/// How many finished redrives and removed shards are remembered, to report their loss.
const FORMER_SHARDS_MAX: usize = 16;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::firehose) struct Rewind {
    /// The offsets of a replay that has not started yet, by the id of each shard's stream.
    pub(super) replay: BTreeMap<u64, Offset>,
    /// The losses that the requested or running replay repairs: the total of each row of their record.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) repairs: BTreeMap<u64, u64>,
    /// See [`Checkpoint::epoch`]; `None` before the first replay.
    epoch: Option<u64>,
    /// The destination that has confirmed `loaded`.
    target: String,
    /// By shard number.
    loaded: BTreeMap<u32, Loaded>,
    /// See [`Checkpoint::lacks_positions`].
    lacks_positions: bool,
    /// Whether a position can be in the middle of a record.
    has_sub_records: bool,
    /// Where the last replay or reload ends, by the id of each shard's stream.
    reload_ends: BTreeMap<u64, Offset>,
    /// Where the records of each redrive in `loaded` came from, by the number of their shard.
    redrives: BTreeMap<u32, BTreeMap<u32, Redriven>>,
    /// As last seen since the last replay.
    pub(super) tables: Option<TableIds>,
    #[serde(skip_serializing_if = "Notes::is_empty")]
    pub(in crate::firehose) notes: Notes,
}

/// What was noticed about the destination, beside its positions.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::firehose) struct Notes {
    #[serde(rename = "losses")]
    pub(in crate::firehose) rollback: Rollback,
    /// The schema of the offsets table that has confirmed the positions.
    schema: Option<String>,
    /// The older positions that the destination had when the delivery stream was pointed at it.
    outdated: Positions,
}

/// The last time that the database had lost commits.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::firehose) struct Rollback {
    #[serde(rename = "last_rollback_ms")]
    pub(in crate::firehose) at_ms: Option<u64>,
    pub(in crate::firehose) reloaded: u64,
}

impl Notes {
    fn is_empty(&self) -> bool {
        *self == Notes::default()
    }
}

/// The part of a shard that the database has confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Loaded {
    queue: u64,
    first: Offset,
    first_ms: u64,
    last: Position,
    replayed: Option<Replayed>,
}

/// Where the last replay of a shard began.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Replayed {
    epoch: u64,
    first: Offset,
    first_ms: u64,
}

/// What a database that is behind needs.
#[derive(Default)]
pub(super) struct Reload {
    pub(super) offsets: Vec<(Arc<str>, Option<Offset>)>,
    pub(super) records: u64,
    /// The records that the source no longer has.
    pub(super) expired: u64,
    /// The redriven records that the reload does not cover.
    pub(super) redriven: u64,
    /// Whether its positions are from before the delivery stream was pointed at it.
    pub(super) is_outdated: bool,
    /// Whether it has no positions, so that nobody knows which rows it has.
    pub(super) lacks_positions: bool,
    /// When the first record of a replay arrived that the database has lost.
    pub(super) lost_replay_ms: Option<u64>,
    /// When the first of the `redriven` records arrived in the source.
    lost_redrive_ms: Option<u64>,
}

impl Reload {
    pub(super) fn is_rollback(&self) -> bool {
        self.records + self.expired + self.redriven > 0 || self.lost_replay_ms.is_some()
    }

    /// What it cannot bring back. Counts may be zero.
    pub(super) fn losses(&self, subject: &Subject) -> [Loss; 5] {
        [
            (LossReason::PositionsMissing, self.lacks_positions.into(), None),
            (LossReason::PositionsOutdated, self.is_outdated.into(), None),
            (LossReason::DatabaseRollback, self.expired, None),
            (LossReason::RedriveRollback, self.redriven, self.lost_redrive_ms),
            (LossReason::ReplayRollback, self.lost_replay_ms.is_some().into(), self.lost_replay_ms),
        ]
        .map(|(reason, count, replay_from_ms)| Loss {
            replay_from_ms,
            ..Loss::new(subject.clone(), reason, count)
        })
    }
}

impl Rewind {
    pub(super) fn checkpoint(&self, stream_id: &str) -> Checkpoint {
        Checkpoint {
            stream_id: stream_id.to_owned(),
            epoch: self.epoch(),
            positions: self.loaded.iter().map(|(shard, loaded)| (*shard, loaded.last)).collect(),
            lacks_positions: self.lacks_positions,
            ..Checkpoint::default()
        }
    }

    fn epoch(&self) -> u64 {
        self.epoch.unwrap_or(0)
    }

    /// Whether a replay or reload has yet to pass `offset`.
    pub(super) fn rereads(&self, stream: QueueId, offset: Offset) -> bool {
        self.reload_ends.get(&stream.0).is_some_and(|end| offset < *end)
    }

    /// Notes where the `shards` are before a replay or reload.
    pub(super) fn begin_rereading(&mut self, shards: &[ShardState]) {
        let earlier = std::mem::take(&mut self.reload_ends);
        let end = |it: &ShardState| it.position().max(earlier.get(&it.id.0).copied().unwrap_or(0));
        self.reload_ends = shards.iter().map(|shard| (shard.id.0, end(shard))).collect();
    }

    /// Adds a shard to the next replay. The earlier of two requests counts.
    pub(in crate::firehose) fn request_replay(&mut self, stream: QueueId, from: Offset) {
        self.replay.entry(stream.0).and_modify(|at| *at = from.min(*at)).or_insert(from);
    }

    /// Lets the replay clear these losses when it is complete.
    pub(in crate::firehose) fn add_repairs(&mut self, losses: &[LossId]) {
        self.repairs.extend(losses.iter().map(|id| (id.row, id.total)));
    }

    /// Once the replay has ended, the losses that it has repaired: none, if one of its shards is gone.
    pub(super) fn repaired(&self, shards: &[ShardState]) -> Option<Vec<LossId>> {
        let is_reading = shards.iter().any(|it| self.rereads(it.id, it.position()));
        if self.repairs.is_empty() || !self.replay.is_empty() || is_reading {
            return None;
        }
        let found = shards.iter().filter(|it| self.reload_ends.contains_key(&it.id.0)).count();
        let repairs = self.repairs.iter().filter(|_| found == self.reload_ends.len());
        Some(repairs.map(|(&row, &total)| LossId { row, total }).collect())
    }

    /// Whether a replay can start. It waits for an unfinished plan with records outside the replay,
    /// because the destination may have those already.
    pub(super) fn replay_replaces(&self, unfinished: Option<&Plan>) -> bool {
        let covers = |it: &Range| self.replay.get(&it.id().0).is_some_and(|from| *from <= it.first);
        !self.replay.is_empty() && unfinished.is_none_or(|plan| plan.ranges.iter().all(covers))
    }

    /// The epoch is a time, so that a restored broker does not use one again.
    pub(super) fn start_epoch(&mut self, now_ms: u64) {
        self.epoch = Some(now_ms.max(self.epoch().saturating_add(1)));
        self.replay.clear();
        // A replay is how a new table gets its rows.
        self.tables = None;
    }

    pub(super) fn is_confirmed_by(&self, target: &str) -> bool {
        target == self.target
    }

    /// Whether the table of `target` was replaced while its positions stayed.
    pub(super) fn is_table_replaced(&self, target: &str, found: TableIds) -> bool {
        self.is_confirmed_by(target)
            && self.tables.is_some_and(|it| {
                it.offsets == found.offsets && it.destination != found.destination
            })
    }

    /// Notes the records of a redrive that was [confirmed](Rewind::confirm) with `ranges`.
    pub(super) fn confirm_redrive(&mut self, ranges: &[Range], records: &BTreeMap<u32, Redriven>) {
        for range in ranges {
            let origins = self.redrives.entry(range.shard).or_default();
            for (shard, records) in records {
                records.add_to(origins, *shard);
            }
        }
    }

    /// Notes the `state` of `target` after it has loaded `ranges`.
    pub(super) fn confirm(
        &mut self,
        (target, state): (&str, &DatabaseState),
        ranges: &[Range],
        has_sub_records: bool,
        is_current: impl Fn(QueueId) -> bool,
    ) {
        let positions = &state.positions;
        target.clone_into(&mut self.target);
        self.notes.schema.clone_from(&state.schema);
        self.has_sub_records |= has_sub_records;
        self.lacks_positions = false;
        for range in ranges {
            // A stream that was created again has the rows of its predecessor until it loads a record.
            let last =
                positions.get(&range.shard).filter(|last| last.arrived_ms >= range.times_ms.0);
            let Some(&last) = last else { continue };
            let (queue, first, first_ms) = (range.id().0, range.first, range.times_ms.0);
            let known = self.loaded.get(&range.shard).filter(|it| it.queue == queue).copied();
            let mut loaded =
                known.unwrap_or(Loaded { queue, first, first_ms, last, replayed: None });
            if last.epoch > loaded.last.epoch && first <= loaded.last.offset {
                loaded.replayed = Some(Replayed { epoch: last.epoch, first, first_ms });
            }
            self.loaded.insert(range.shard, Loaded { last, ..loaded });
        }
        // After an outage, a redrive advances the positions of the source too.
        for (shard, loaded) in
            self.loaded.iter_mut().filter(|(_, it)| is_current(QueueId(it.queue)))
        {
            let known = loaded.last;
            let is_ahead = |it: &&Position| {
                it.epoch == known.epoch
                    && it.offset > known.offset
                    && it.arrived_ms >= known.arrived_ms
            };
            loaded.last = positions.get(shard).filter(is_ahead).copied().unwrap_or(known);
        }
        let former = self.loaded.iter().filter(|(_, it)| !is_current(QueueId(it.queue)));
        let mut former = Vec::from_iter(former.map(|(shard, it)| (it.last.arrived_ms, *shard)));
        former.sort_unstable();
        for (_, shard) in former.iter().rev().skip(FORMER_SHARDS_MAX) {
            self.loaded.remove(shard);
        }
        self.redrives.retain(|shard, _| self.loaded.contains_key(shard));
    }

    /// Whether the positions of `target` belong to another destination, and so prove no loss: they
    /// are in another schema, or at another address and older than all that was confirmed. A promoted
    /// standby has a new address too, but shares some of the confirmed records.
    fn is_other_destination(&self, target: &str, state: &DatabaseState) -> bool {
        let precedes = |(number, loaded): (&u32, &Loaded)| {
            let first = (loaded.first_ms, loaded.first);
            state.positions.get(number).is_none_or(|it| (it.arrived_ms, it.offset) < first)
        };
        self.notes.schema.is_some() && self.notes.schema != state.schema
            || !self.is_confirmed_by(target) && self.loaded.iter().all(precedes)
    }

    /// Goes back to the positions in the `state` of `target`.
    pub(super) fn roll_back(
        &mut self,
        (target, state): (&str, &DatabaseState),
        shards: &[ShardState],
    ) -> Reload {
        let found = &state.positions;
        let by_id = BTreeMap::from_iter(shards.iter().map(|shard| (shard.id.0, shard)));
        let (epoch, mut reload) = (self.epoch(), Reload::default());
        // A replay by hand: someone has deleted the positions, and reset the offset.
        let is_reset = |loaded: &Loaded| {
            loaded.last.epoch == epoch
                && by_id.get(&loaded.queue).is_some_and(|it| it.stored <= Some(loaded.last.offset))
        };
        let Some(found_epoch) = found.values().map(|it| it.epoch).max() else {
            if target != self.target || self.loaded.values().any(is_reset) {
                self.loaded.clear();
            }
            // A migration may have dropped only the offsets table. A reload would duplicate rows.
            self.lacks_positions = !self.loaded.is_empty();
            return Reload { lacks_positions: self.lacks_positions, ..reload };
        };
        self.lacks_positions = false;
        // The later records went to another table, or to this one while it was elsewhere.
        if self.is_other_destination(target, state) {
            self.loaded.clear();
            self.notes.outdated.clone_from(found);
            return Reload { is_outdated: true, ..reload };
        }
        // A database from before the last replay ends it, unless it has yet to load anything.
        if self.loaded.values().any(|it| it.last.epoch == epoch) {
            self.epoch = Some(found_epoch);
        }
        let (has_sub_records, next_epoch) = (self.has_sub_records, self.epoch());
        // The first missing offset of each shard, and how many records each redrive lacks.
        let (mut gaps, mut lost_redrives) = (BTreeMap::new(), Vec::new());
        self.loaded.retain(|number, loaded| {
            let found = found.get(number);
            if !loaded.last.is_after(found) {
                return true;
            }
            if found.is_none() && is_reset(loaded) {
                return false;
            }
            let own = found.filter(|it| self.notes.outdated.get(number) != Some(it));
            let (mut missing, end) = (loaded.first_missing(own), loaded.last.offset + 1);
            let replayed = loaded.replayed.take_if(|it| found.is_none_or(|at| at.epoch < it.epoch));
            match replayed.filter(|it| it.first < missing) {
                // The database has the beginning of the replay in another shard.
                Some(replayed) if replayed.epoch == found_epoch => missing = replayed.first,
                // The rows that were deleted for the replay may be back, or not.
                Some(Replayed { first_ms, .. }) => {
                    reload.lost_replay_ms =
                        Some(reload.lost_replay_ms.map_or(first_ms, |ms| ms.min(first_ms)));
                }
                None => {}
            }
            gaps.insert(*number, missing);
            match by_id.get(&loaded.queue) {
                None if self.redrives.contains_key(number) => {
                    lost_redrives.push((*number, end.saturating_sub(missing)));
                }
                None => reload.expired += end.saturating_sub(missing),
                Some(shard) => {
                    reload.expired += shard.first.min(end).saturating_sub(missing);
                    // The database skips the sub-records that it has.
                    let is_partial = has_sub_records
                        && own.is_some_and(|it| it.epoch == next_epoch && it.offset < missing);
                    let from = (missing - u64::from(is_partial)).max(shard.first);
                    if from < shard.position() {
                        reload.records += shard.position() - from;
                        reload.offsets.push((Arc::clone(&shard.stream), Some(from)));
                    }
                }
            }
            loaded.last = found.copied().unwrap_or_default();
            found.is_some()
        });
        for (number, lacked) in lost_redrives {
            self.count_lost_redrive(number, lacked, &gaps, &mut reload);
        }
        reload
    }

    /// Counts those of the `lacked` records of a redrive that come before the `gaps` in their shards.
    /// The others are reloaded or counted with these gaps. It errs towards too many.
    fn count_lost_redrive(
        &self,
        number: u32,
        lacked: u64,
        gaps: &BTreeMap<u32, Offset>,
        reload: &mut Reload,
    ) {
        let mut lost = 0_u64;
        for (shard, records) in self.redrives.get(&number).into_iter().flatten() {
            let offsets = gaps.get(shard).map_or(u64::MAX, |gap| gap.saturating_sub(records.first));
            if offsets > 0 && lacked > 0 {
                lost +=
                    if self.has_sub_records { records.count } else { records.count.min(offsets) };
                reload.lost_redrive_ms =
                    reload.lost_redrive_ms.into_iter().chain([records.first_ms]).min();
            }
        }
        reload.redriven += lost.min(lacked);
    }
}

impl Loaded {
    fn first_missing(&self, found: Option<&Position>) -> Offset {
        match found {
            Some(found) if found.arrived_ms < self.first_ms => {
                self.first.min(found.offset.saturating_add(1))
            }
            Some(found) if found.offset <= self.last.offset || found.epoch < self.last.epoch => {
                found.offset.saturating_add(1)
            }
            // None, or one from before a restore of the broker.
            _ => self.first,
        }
    }
}
