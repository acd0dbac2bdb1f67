//! Repairs a member's damaged data from its peers; see `docs/internals/adr/0039-repair.md`.
//!
//! - If the log can be opened, consensus continues while the engine is suspended. The member fetches
//!   a snapshot from any peer, installs it, and replays the later entries from its own log.
//! - Otherwise its data is quarantined, and the leader sends everything again.

mod damage;
pub(crate) mod position;
pub(super) mod start;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isthmus_backoff::backoff;
use isthmus_cluster::member::{Member, MemberAddress, Stage};
use isthmus_cluster::raft::{Incoming, Install, RaftLogReader};
use isthmus_storage::{Error as StorageError, LogId, Storage, pages, quarantine};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) use self::damage::Damage;
use self::position::Position;
use super::{Applier, LOOK_EVERY, Origin, failed, stopped};
use crate::blocking::blocking;
use crate::checkpointer::is_final;
use crate::engine::{Engine, Input, Integrity};

/// For how many intervals a snapshot waits until this node's log has reached it.
const CATCH_UP_INTERVALS: u32 = 20;

/// The longest pause after a failed attempt, in intervals.
const BACKOFF_INTERVALS_MAX: u32 = 16;

/// The pause after a snapshot did not fit on the disk, in intervals.
const DISK_FULL_INTERVALS: u32 = 120;

/// How often a repair that makes no progress is logged.
const LOG_EVERY: Duration = Duration::from_secs(30);

fn is_enabled() -> bool {
    cfg_select! {
        debug_assertions => !crate::planted::skips_repair(),
        _ => true,
    }
}

fn is_disk_full(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<StorageError>());
    error.kind() == io::ErrorKind::StorageFull || cause.is_some_and(StorageError::is_disk_full)
}

/// The background task that repairs a member.
pub(super) struct Repair {
    pub(super) member: Member,
    pub(super) applier: Arc<Applier>,
    pub(super) log: RaftLogReader,
    /// What was last stored.
    pub(super) position: Mutex<Position>,
    pub(super) interval: Duration,
}

impl Repair {
    /// Works until the broker stops.
    pub(super) async fn run(self: Arc<Self>) {
        self.watch_log();
        let mut stop = self.applier.stop.clone();
        tokio::select! {
            // In this order, so that a simulation replays.
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.work() => {}
        }
    }

    fn watch_log(&self) {
        let (damage, driver) = (Arc::clone(&self.applier.damage), self.applier.driver.clone());
        self.log.on_damage(Box::new(move |error, needed| {
            let driver = driver.upgrade().filter(|_| damage.is_repairable(error));
            let Some(driver) = driver else { return false };
            let (damage, error) = (Arc::clone(&damage), error.clone());
            let report = move |engine: &mut Engine| damage.report(engine, error, needed);
            driver.submit_elsewhere(Input::Inspect(Box::new(report)));
            true
        }));
    }

    async fn work(&self) {
        let damage = &self.applier.damage;
        let longest = self.interval * BACKOFF_INTERVALS_MAX;
        let (mut pause, mut log_at) = (self.interval, Instant::now());
        loop {
            sleep(pause).await;
            self.save_position().await;
            if !damage.is_present() {
                continue;
            }
            let Err(reason) = self.attempt().await else {
                pause = self.interval;
                continue;
            };
            pause = match is_disk_full(&reason) {
                true => self.interval * DISK_FULL_INTERVALS,
                false => backoff(pause, 1, longest),
            };
            if pause >= longest && Instant::now() >= log_at {
                log_at = Instant::now() + LOG_EVERY;
                tracing::warn!(%reason, "the damaged data is not repaired yet; retrying. Keep this node running, and keep its data directory");
            }
            damage.set_obstacle(Some(reason.to_string()));
        }
    }

    /// Stores the newest checkpoint's position if it has changed. Call it before the log is purged.
    pub(super) async fn save_position(&self) {
        let mut saved = self.position.lock().await;
        let status = self.member.status();
        if status.peers.is_empty() {
            return;
        }
        // While it catches up, a member passes through memberships of the past.
        let has_peers = self.member.has_vote_floor()
            || status.peers.iter().any(|peer| peer.is_voter && peer.peer.id != status.id);
        self.applier.damage.set_has_peers(has_peers);
        let current = match has_peers {
            true => Position::At(self.applier.checkpoint.get().unwrap_or_default()),
            false => Position::Alone,
        };
        if *saved == current {
            return;
        }
        let save = move |storage: &dyn Storage| position::save(storage, &current).map(|()| current);
        match self.applier.on_storage(save).await {
            Ok(current) => *saved = current,
            // As on a full disk. A start recognises an outdated position.
            Err(error) => tracing::debug!(%error, "cannot store the cluster position"),
        }
    }

    async fn attempt(&self) -> io::Result<()> {
        let applier = &self.applier;
        if let Some(error) = applier.damage.take_unnoted() {
            let note = move |storage: &dyn Storage| isthmus_storage::damage::note(storage, &error);
            applier.on_storage(note).await?;
        }
        if applier.needed().await?.is_some() {
            self.fetch().await?;
        }
        if self.replay().await? != Integrity::Intact {
            return Err(io::Error::other("more damage was found during the repair"));
        }
        if !self.member.reaches_vote_floor(self.last_stored()) {
            return match self.member.status().leader_silent {
                Some(silent) if silent < self.interval * CATCH_UP_INTERVALS => {
                    applier.damage.set_obstacle(None);
                    Ok(())
                }
                _ => {
                    Err(io::Error::other("the log must come from a leader, and none is reachable"))
                }
            };
        }
        applier.on_storage(quarantine::end).await?;
        applier.on_storage(isthmus_storage::damage::clear).await?;
        self.member.clear_vote_floor();
        self.save_position().await;
        let damage = Arc::clone(&applier.damage);
        let finish = move |engine: &mut Engine| {
            if engine.integrity() == Integrity::Intact {
                damage.clear();
            }
        };
        applier.ask(finish).await
    }

    /// The last entry that is both committed and durable in this node's log.
    fn last_stored(&self) -> LogId {
        let index = self.applier.committed.load(Ordering::Relaxed).min(self.log.durable());
        LogId { index, term: self.log.term_of(index).unwrap_or(0) }
    }

    /// Installs a snapshot from the first peer that can provide one.
    async fn fetch(&self) -> io::Result<()> {
        let status = self.member.status();
        let mut peers: Vec<_> = status.peers.iter().filter(|p| p.peer.id != status.id).collect();
        // A replica is far away, and the leader is busy with clients.
        peers.sort_by_key(|p| (!p.is_voter, Some(p.peer.id) == status.leader));
        let mut reasons = vec!["no node has provided an intact copy".to_owned()];
        for peer in peers.into_iter().map(|status| &status.peer) {
            match self.fetch_from(peer).await {
                Ok(()) => return Ok(()),
                // A snapshot from the leader has done it.
                Err(_) if self.applier.needed().await?.is_none() => return Ok(()),
                Err(error) if is_disk_full(&error) => {
                    // The log needs the space, or this node would stop acknowledging entries.
                    let _permit = self.applier.rounds.permit().await;
                    self.applier.remove_other_files().await?;
                    return Err(error);
                }
                Err(error) => reasons.push(format!("node {}: {error}", peer.id.node())),
            }
        }
        Err(io::Error::other(reasons.join("; ")))
    }

    async fn fetch_from(&self, peer: &MemberAddress) -> io::Result<()> {
        let health = self.member.health();
        if health.is_reachable(peer.id) && health.of(peer.id).is_none() {
            return Err(io::Error::other("it is starting"));
        }
        let stage: Stage<'_> = Box::new(|at, incoming| Box::pin(self.stage(peer, at, incoming)));
        self.member.fetch_snapshot(peer, stage).await?().await
    }

    async fn stage(
        &self,
        peer: &MemberAddress,
        at: LogId,
        incoming: Incoming,
    ) -> io::Result<Install> {
        // A checkpoint must not be ahead of the log.
        let deadline = Instant::now() + self.interval * CATCH_UP_INTERVALS;
        while self.last_stored().index < at.index {
            if Instant::now() >= deadline {
                return Err(io::Error::other("this node's log has not caught up with its copy"));
            }
            sleep(LOOK_EVERY).await;
        }
        if self.log.term_of(at.index) != Some(at.term) {
            return Err(io::Error::other("this node's log does not continue from its copy"));
        }
        self.applier.damage.set_obstacle(None);
        tracing::info!(
            node = peer.id.node(),
            index = at.index,
            "fetching a snapshot for the repair"
        );
        self.applier.stage(at, incoming, Origin::Repair).await
    }

    /// Applies the entries that the engine skipped while it was suspended.
    async fn replay(&self) -> io::Result<Integrity> {
        loop {
            let progress = |engine: &mut Engine| {
                engine.finish_replay();
                (engine.integrity(), engine.applied())
            };
            let (integrity, applied) = self.applier.ask(progress).await?;
            if integrity != Integrity::Replaying {
                return Ok(integrity);
            }
            let last = self.applier.committed.load(Ordering::Relaxed);
            let entries = self.log.read_committed(applied + 1, last).await?;
            if entries.first().is_none_or(|first| first.index != applied + 1) {
                // Consensus is installing a later snapshot.
                sleep(LOOK_EVERY).await;
                continue;
            }
            self.applier.submit(entries).await;
        }
    }
}

impl Applier {
    /// The entry that a snapshot must include, if the engine is suspended.
    pub(super) async fn needed(&self) -> io::Result<Option<u64>> {
        self.ask(|engine| match engine.integrity() {
            Integrity::Suspended { needed } => Some(needed.max(engine.applied())),
            Integrity::Intact | Integrity::Replaying => None,
        })
        .await
    }

    /// The page files of the current ledger, whether it is usable or not.
    pub(super) fn own_files(&self) -> BTreeSet<u64> {
        self.pager.sizes().into_keys().chain(self.lost_files.lock().iter().copied()).collect()
    }

    /// Removes all other page files. The caller holds the permit to write them.
    pub(super) async fn remove_other_files(&self) -> io::Result<()> {
        let own = self.own_files();
        self.on_storage(move |storage| {
            let files = pages::list(storage)?.into_iter();
            pages::remove(storage, files.filter(|file| !own.contains(file)))
        })
        .await
    }

    /// Does `work` where it may block. A failed sync is fatal, as everywhere.
    pub(super) async fn on_storage<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Storage) -> Result<T, StorageError> + Send + 'static,
    ) -> io::Result<T> {
        if *self.stop.borrow() {
            return Err(stopped());
        }
        let storage = Arc::clone(&self.storage);
        let result = blocking(&self.threads, "repair", move || work(&*storage)).await;
        result.ok_or_else(failed)?.map_err(|error| {
            if is_final(&error) {
                self.on_failure.call(error.clone());
            }
            io::Error::other(error)
        })
    }
}
