//! The worker goes back in its source: for a replay, or for a database that has lost commits.
//!
//! Both remove the plan, move the offsets, and only then store that they are done. So the next leader
//! can repeat them, and no earlier plan moves the offsets past the records again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_backoff::backoff;
use isthmus_firehose::{DatabaseState, Redriven};
use isthmus_model::loss::{Loss, LossReason};
use tokio::time::{Instant, timeout};

use super::{Input, SLEEP_MAX, Worker};
use crate::common::error::Error;
use crate::firehose::delivery::backlog::ShardState;
use crate::firehose::delivery::plan::{Plan, Progress, Range};
use crate::firehose::delivery::rewind::{Rewind, Rollback};
use crate::firehose::missing::{self, Missing};

/// The pause before an idle delivery stream checks its database. It doubles up to the second value,
/// because a failover loses recent commits, and a serverless database should be able to sleep.
const CHECK_PAUSES: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(3_600));

/// New records wait for a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// How long positions must be missing before deliveries continue without them. A restore from a
/// script cannot be recognized until it has created the offsets table.
const RESTORE_GRACE: Duration = Duration::from_secs(10);

/// When the database is checked next, if no delivery does that.
pub(super) struct DatabaseChecks {
    due: Instant,
    pause: Duration,
    /// Since when every check has found no positions.
    missing_since: Option<Instant>,
}

impl DatabaseChecks {
    pub(super) fn new() -> DatabaseChecks {
        DatabaseChecks::after(CHECK_PAUSES.0)
    }

    fn after(pause: Duration) -> DatabaseChecks {
        DatabaseChecks { due: Instant::now() + pause, pause, missing_since: None }
    }
}

impl Worker {
    pub(super) fn rewind(&self) -> Rewind {
        self.stream.rewind(&self.shared)
    }

    /// Returns whether a replay was requested, and has started now.
    pub(super) async fn start_replay(
        &mut self,
        shards: &[ShardState],
        unfinished: Option<&Plan>,
    ) -> Result<bool, Error> {
        let rewind = self.rewind();
        if !rewind.replay_replaces(unfinished) {
            return Ok(false);
        }
        let offsets = shards.iter().filter_map(|shard| {
            let from = rewind.replay.get(&shard.id.0).filter(|from| **from < shard.position())?;
            Some((Arc::clone(&shard.stream), Some(shard.first.max(*from))))
        });
        let offsets = Vec::from_iter(offsets);
        self.store_plan(None).await?;
        self.edit_progress(|progress| progress.rewind.begin_rereading(shards)).await?;
        self.store_offsets(offsets).await?;
        let unknown = Missing::of(&self.shared, &self.stream.key)
            .ids(|row| missing::UNKNOWN.contains(&row.loss.reason));
        let is_overtaken = shards
            .iter()
            .any(|shard| rewind.replay.get(&shard.id.0).is_some_and(|from| *from < shard.first));
        let now_ms = self.shared.env.now_ms();
        self.edit_progress(|progress| {
            match is_overtaken {
                true => progress.rewind.repairs.clear(),
                false => progress.rewind.add_repairs(&unknown),
            }
            // Otherwise another request has arrived, and the next step starts both.
            if progress.rewind.replay == rewind.replay {
                progress.rewind.start_epoch(now_ms);
            }
        })
        .await?;
        let (vhost, name) = (&*self.stream.key.vhost, &*self.stream.key.name);
        tracing::info!(vhost, name, "Firehose replay started");
        Ok(true)
    }

    /// Clears the losses that a replay covers, once it has delivered all its records.
    pub(super) async fn finish_replay(&self, shards: &[ShardState]) -> Result<(), Error> {
        let Some(repaired) = self.rewind().repaired(shards) else { return Ok(()) };
        self.shared.broker.acknowledge_losses(repaired).await?;
        self.edit_progress(|Progress { rewind, .. }| {
            // Otherwise another request has added its own.
            if rewind.replay.is_empty() {
                rewind.repairs.clear();
            }
        })
        .await
    }

    /// Notes that a running replay cannot bring all its rows back, so that it clears no losses.
    pub(super) async fn keep_losses(&self) -> Result<(), Error> {
        if self.rewind().repairs.is_empty() {
            return Ok(());
        }
        self.edit_progress(|progress| progress.rewind.repairs.clear()).await
    }

    pub(super) fn record_loss(&self, reason: LossReason, count: u64) {
        self.shared.broker.record_loss(Loss::new(
            missing::subject(&self.stream.key),
            reason,
            count,
        ));
    }

    /// Reports a table of the database `target` that has replaced the loaded one.
    pub(super) async fn note_database(
        &self,
        target: &str,
        state: &DatabaseState,
    ) -> Result<(), Error> {
        let rewind = self.rewind();
        let Some(tables) = state.tables.filter(|it| Some(*it) != rewind.tables) else {
            return Ok(());
        };
        if rewind.is_table_replaced(target, tables) {
            self.record_loss(LossReason::TableReplaced, 1);
            self.keep_losses().await?;
            let (vhost, name) = (&*self.stream.key.vhost, &*self.stream.key.name);
            tracing::warn!(
                vhost,
                name,
                "the PostgreSQL table was replaced; nothing is reloaded, so replay the delivery \
                 stream if rows are missing"
            );
        }
        self.edit_progress(|progress| progress.rewind.tables = Some(tables)).await
    }

    /// Stores what the database `target` has confirmed.
    pub(super) async fn store_positions(
        &mut self,
        target: &str,
        ranges: &[Range],
        state: &DatabaseState,
        redriven: &BTreeMap<u32, Redriven>,
        has_sub_records: bool,
    ) -> Result<(), Error> {
        self.checks = DatabaseChecks::new();
        let shards = self.look(ranges).await.map(|(shards, _)| shards).unwrap_or_default();
        let current = BTreeSet::from_iter(shards.iter().map(|shard| shard.id));
        self.edit_progress(|Progress { rewind, .. }| {
            rewind.confirm((target, state), ranges, has_sub_records, |id| current.contains(&id));
            if self.input == Input::ErrorQueue {
                rewind.confirm_redrive(ranges, redriven);
            }
        })
        .await
    }

    /// Moves the offsets back to the positions that were `found` in the database `target`.
    pub(super) async fn reload(
        &mut self,
        target: &str,
        found: &DatabaseState,
    ) -> Result<(), Error> {
        let (shards, _) = self.look(&[]).await?;
        let reload = self.rewind().roll_back((target, found), &shards);
        if reload.lacks_positions {
            let due = *self.checks.missing_since.get_or_insert_with(Instant::now) + RESTORE_GRACE;
            if Instant::now() < due {
                (self.retry_at, self.checks.due) = (due, due);
                return Ok(());
            }
        }
        self.checks.missing_since = None;
        if !reload.offsets.is_empty() {
            self.store_plan(None).await?;
            self.edit_progress(|progress| progress.rewind.begin_rereading(&shards)).await?;
            self.store_offsets(reload.offsets.clone()).await?;
        }
        let now_ms = self.shared.env.now_ms();
        self.edit_progress(|Progress { rewind, .. }| {
            let reload = rewind.roll_back((target, found), &shards);
            for loss in reload.losses(&missing::subject(&self.stream.key)) {
                if loss.count > 0 {
                    rewind.repairs.clear();
                }
                self.shared.broker.record_loss(loss);
            }
            if reload.is_rollback() {
                rewind.notes.rollback = Rollback { at_ms: Some(now_ms), reloaded: reload.records };
            }
        })
        .await?;
        let (reloaded, lost) = (reload.records, reload.expired + reload.redriven);
        let (vhost, name) = (&*self.stream.key.vhost, &*self.stream.key.name);
        if reload.lacks_positions {
            tracing::warn!(
                vhost,
                name,
                "PostgreSQL has no positions in isthmus_firehose_offsets; nothing is reloaded, so \
                 replay the delivery stream if rows are missing"
            );
        }
        if reload.is_outdated {
            tracing::warn!(
                vhost,
                name,
                "the new PostgreSQL destination has older positions; nothing is reloaded, so \
                 replay the delivery stream if rows are missing"
            );
        }
        if reload.is_rollback() {
            tracing::warn!(
                vhost,
                name,
                reloaded,
                lost,
                lost_replay = reload.lost_replay_ms.is_some(),
                "PostgreSQL lost committed records; reloading those that the source still has"
            );
            let mut report = self.stream.activity.report.lock();
            report.counts.reloaded += reloaded;
            report.counts.unrecoverable += lost;
            report.counts.received += lost;
            report.counts.lost += lost;
        }
        Ok(())
    }

    /// Finds lost commits while no records arrive. Returns how long to sleep.
    pub(super) async fn check_database(&mut self) -> Result<Duration, Error> {
        let (shared, stream) = (Arc::clone(&self.shared), Arc::clone(&self.stream));
        if stream.destination.kind() != "postgresql" {
            return Ok(SLEEP_MAX);
        }
        let wait = self.checks.due.saturating_duration_since(Instant::now());
        if !wait.is_zero() {
            return Ok(wait);
        }
        let checkpoint = self.rewind().checkpoint(&stream.def.id);
        let destination = stream.def.open_destination(&*shared.keys)?;
        let reading = shared.firehose().sinks.database_state(&destination, &checkpoint);
        let pause = backoff(self.checks.pause, 1, CHECK_PAUSES.1);
        // An outage is no failure while there is nothing to deliver, but a failover may follow it.
        let Ok(Ok(mut state)) = timeout(CHECK_TIMEOUT, reading).await else {
            self.checks = DatabaseChecks::after(pause.min(SLEEP_MAX));
            return Ok(Duration::ZERO);
        };
        // Otherwise the previous table would look replaced when an unused update is reverted.
        state.tables.take_if(|_| !self.rewind().is_confirmed_by(&destination.target()));
        self.note_database(&destination.target(), &state).await?;
        let missing_since = self.checks.missing_since.filter(|_| state.is_behind);
        self.checks = DatabaseChecks { missing_since, ..DatabaseChecks::after(pause) };
        if state.is_behind {
            self.reload(&destination.target(), &state).await?;
        }
        Ok(Duration::ZERO)
    }
}
