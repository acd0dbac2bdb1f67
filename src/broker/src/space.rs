//! Keeps a node and its cluster working when disks fill up; see ADR 43.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use isthmus_cluster::member::{ClusterSpace, Member, MemberId};
use isthmus_cluster::peer::Allowance;
use isthmus_core::Ledger;
use isthmus_storage::fs::{Reserve, ReserveLoan, ReserveOptions};
use isthmus_storage::{Storage, Threads};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::blocking::blocking;
use crate::checkpointer::{ENTRY_BYTES, write_entries};
use crate::pager::Pager;
use crate::pressure::Pressure;
use crate::watchdog::Watchdog;

/// How often the disk is measured and the members' reports are evaluated.
const INTERVAL: Duration = Duration::from_millis(100);

/// The pause between snapshots for a full node. Each costs the leader I/O, and most will not fit.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(5);

/// By then, the voters have heard that the leader no longer needs their reserves.
const RELEASE_DELAY: Duration = Duration::from_secs(2);

/// Below this much space, fast publishers could fill a disk within a few health reports.
const NEARLY_FULL_BYTES: u64 = 4 << 30;

/// The disk space of a node and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// This node's disk is full. That is a disk alarm, whatever the alarm's limit is.
    pub is_full: bool,
    /// On a leader: the other voters whose disk alarms block publishers.
    pub blocking: Vec<MemberId>,
    /// What is left of this node's reserve.
    pub reserve_bytes: u64,
}

#[derive(Default)]
struct State {
    status: DiskStatus,
    /// The leader has no majority without full voters.
    is_needed: bool,
    /// The last entry that a member has refused, and whether the checkpointer has yet to hear of it.
    refused_index: Option<u64>,
    is_purge_due: bool,
    last_snapshot: Option<Instant>,
    /// This node's free space above its disk alarm's limit.
    headroom_bytes: Option<i64>,
    /// When this node, as the leader, last asked full voters to use their reserves.
    needed_full_voters_at: Option<Instant>,
}

impl State {
    /// The voters that block publishers. That outlasts their alarms, because publishers would use
    /// up the reserve of a voter that still believes that it is needed.
    fn blocking(&mut self, cluster: &ClusterSpace, now: Instant) -> Vec<MemberId> {
        if cluster.needs_full_voters {
            self.needed_full_voters_at = Some(now);
        }
        let is_recent = self.needed_full_voters_at.is_some_and(|at| now < at + RELEASE_DELAY);
        if is_recent && cluster.blocking.is_empty() {
            return self.status.blocking.clone();
        }
        cluster.blocking.clone()
    }
}

pub(crate) struct Space {
    reserve: Option<Arc<Reserve>>,
    pressure: Arc<Pressure>,
    state: Mutex<State>,
}

/// How much must stay available after storing what the leader sends.
fn floor(options: ReserveOptions, is_needed: bool) -> u64 {
    if is_needed { options.bytes / 2 } else { options.bytes + options.headroom_bytes }
}

fn no_space(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, why)
}

impl Space {
    pub(crate) fn new(storage: &dyn Storage, pressure: Arc<Pressure>) -> Space {
        Space { reserve: storage.reserve().cloned(), pressure, state: Mutex::default() }
    }

    pub(crate) fn status(&self) -> DiskStatus {
        self.state.lock().status.clone()
    }

    pub(crate) fn set_headroom(&self, bytes: Option<i64>) {
        self.state.lock().headroom_bytes = bytes;
    }

    /// An entry to purge from the log, so that the member that refused it gets a snapshot instead.
    /// The entries up to a queue's purge would never fit, but the state after it does.
    pub(crate) fn take_purge(&self) -> Option<u64> {
        let mut state = self.state.lock();
        let is_due = std::mem::take(&mut state.is_purge_due);
        state.refused_index.filter(|_| is_due)
    }

    /// Measures the disk, which blocks, and then watches it until the broker stops.
    pub(crate) fn start(
        self: Arc<Self>,
        member: Option<Member>,
        pager: Arc<Pager>,
        threads: Threads,
        watchdog: &Watchdog,
    ) {
        if self.reserve.is_none() && member.is_none() {
            return;
        }
        self.update(member.as_ref(), &pager, self.reserve.as_deref().map(Reserve::available_bytes));
        let mut stop = watchdog.stop.clone();
        watchdog
            .critical("disk-space", async move {
                loop {
                    let mut available = None;
                    if let Some(reserve) = self.reserve.clone() {
                        available = blocking(&threads, "reserve", move || refill(&reserve)).await;
                    }
                    self.update(member.as_ref(), &pager, available);
                    tokio::select! {
                        biased;
                        _ = stop.wait_for(|stop| *stop) => return,
                        () = tokio::time::sleep(INTERVAL) => {}
                    }
                }
            })
            .spawn();
    }

    /// Puts this node's disk alarm into its health report.
    pub(crate) fn report_alarm(&self, member: &Member) {
        member.health().update(|own| own.has_disk_alarm = self.pressure.has_disk_alarm());
    }

    fn update(&self, member: Option<&Member>, pager: &Pager, available: Option<u64>) {
        let cluster = member.map(Member::cluster_space).unwrap_or_default();
        let is_needed = member.is_some_and(Member::is_needed_when_full);
        let blocking = self.state.lock().blocking(&cluster, Instant::now());
        let mut status = DiskStatus { blocking, ..DiskStatus::default() };
        let (mut refused_index, mut window_bytes, mut log_space_bytes) = (None, None, None);
        let mut headroom_bytes = self.state.lock().headroom_bytes;
        if let Some((reserve, available)) = self.reserve.as_ref().zip(available) {
            let options = reserve.options();
            // A full disk blocks publishers whatever the alarm's limit is.
            let until_full = available.checked_signed_diff(floor(options, false));
            headroom_bytes = headroom_bytes.into_iter().chain(until_full).min();
            let soft_bytes = available.saturating_sub(floor(options, is_needed));
            let floor_bytes = floor(options, true);
            let allowance = Allowance { soft_bytes, floor_bytes, reserve: Arc::clone(reserve) };
            refused_index = member.and_then(|member| member.allow_entries(allowance));
            status.is_full = available <= floor(options, false) || refused_index.is_some();
            // What is in flight must be stored before any purge. Entries get half of the reserve.
            let is_nearly_full = soft_bytes < NEARLY_FULL_BYTES;
            window_bytes = Some(options.bytes / 8).filter(|bytes| is_nearly_full && *bytes > 0);
            log_space_bytes = is_nearly_full.then_some(available.saturating_sub(floor_bytes));
            status.reserve_bytes = reserve.held_bytes();
        }
        self.pressure.set_window(cluster.window_bytes);
        // Publishers are blocked before full voters hear that they are needed.
        self.pressure.set_disks(status.is_full, !status.blocking.is_empty());
        if let Some(member) = member {
            self.report_alarm(member);
            member.health().update(|own| {
                own.is_disk_full = status.is_full;
                own.refused_index = refused_index;
                own.window_bytes = window_bytes;
                own.log_space_bytes = log_space_bytes;
                own.headroom_bytes = headroom_bytes;
                own.needs_full_voters = cluster.needs_full_voters;
            });
            log_space_bytes = member.log_space_bytes();
            self.pressure.set_log_space(log_space_bytes);
            headroom_bytes = member.headroom_bytes();
        }
        self.pressure.set_disk_headroom(headroom_bytes, pager.sizes().into_values().sum());
        // A quarter of the reserve is left for publishes in flight, acknowledgements and purges.
        let kept = 2 * window_bytes.max(cluster.window_bytes).unwrap_or(0);
        self.pressure.set_move_space(log_space_bytes.map(|bytes| bytes.saturating_sub(kept)));
        let mut state = self.state.lock();
        log_changes(&state.status, &status);
        state.is_purge_due |= cluster.refused_index != state.refused_index;
        state.refused_index = cluster.refused_index;
        state.is_needed = is_needed;
        state.status = status;
    }

    /// Pauses and fails if this node is full and has just tried to store a snapshot. The leader then
    /// offers a newer one.
    pub(crate) async fn admit_snapshot(&self) -> io::Result<()> {
        let until = {
            let mut state = self.state.lock();
            match state.last_snapshot.map(|at| at + SNAPSHOT_PAUSE) {
                Some(until) if state.status.is_full && Instant::now() < until => until,
                _ => {
                    state.last_snapshot = Some(Instant::now());
                    return Ok(());
                }
            }
        };
        tokio::time::sleep_until(until).await;
        Err(no_space("the disk is full"))
    }

    /// Opens the reserve to a snapshot that is to replace `own`.
    pub(crate) fn for_snapshot(&self, own: &Ledger) -> Option<SnapshotSpace> {
        let reserve = self.reserve.clone()?;
        let floor = floor(reserve.options(), self.state.lock().is_needed);
        Some(SnapshotSpace { _loan: reserve.lend(), reserve, floor, own_bytes: live_bytes(own) })
    }
}

/// Returns the available bytes.
fn refill(reserve: &Reserve) -> u64 {
    if let Err(error) = reserve.refill() {
        tracing::debug!(%error, "cannot allocate the disk reserve");
    }
    reserve.available_bytes()
}

fn log_changes(before: &DiskStatus, now: &DiskStatus) {
    if now.is_full && !before.is_full {
        tracing::warn!("the disk is full: consume or purge messages, or add disk space");
    } else if before.is_full && !now.is_full {
        tracing::info!("the disk is no longer full");
    }
    if now.blocking != before.blocking {
        let nodes: Vec<u16> = now.blocking.iter().map(|id| id.node()).collect();
        if nodes.is_empty() {
            tracing::info!("disk alarms on other nodes no longer block publishers");
        } else {
            tracing::warn!(
                ?nodes,
                "publishers are blocked: no majority of the nodes has disk space"
            );
        }
    }
}

fn live_bytes(ledger: &Ledger) -> u64 {
    ledger.unpaged_bytes() + ledger.page_files().into_values().sum::<u64>()
}

/// The space for a snapshot that is being received.
pub(crate) struct SnapshotSpace {
    reserve: Arc<Reserve>,
    floor: u64,
    own_bytes: u64,
    _loan: ReserveLoan,
}

impl SnapshotSpace {
    /// Checks that a snapshot whose page files have arrived can be installed. Blocks.
    pub(crate) fn check(&self, snapshot: &Ledger, pager: &Pager) -> io::Result<()> {
        let mut checkpoint = ByteCount(0);
        let (_, never) = watch::channel(false);
        write_entries(snapshot.entries_without_log(ENTRY_BYTES), &mut checkpoint, &never)?;
        let left = self.reserve.available_bytes().saturating_sub(checkpoint.0);
        // A failed installation would end the process.
        if left <= self.reserve.options().bytes / 8 {
            return Err(no_space("the disk has no space for the snapshot's checkpoint"));
        }
        let kept = snapshot.page_files();
        let replaced = pager.sizes().into_iter().filter(|(number, _)| !kept.contains_key(number));
        let left = left.saturating_add(replaced.map(|(_, bytes)| bytes).sum());
        // Following a growing backlog would use up the space for the snapshot that frees the disk.
        if left < self.floor && live_bytes(snapshot) > self.own_bytes {
            return Err(no_space("the disk has no space for the cluster's backlog"));
        }
        Ok(())
    }
}

struct ByteCount(u64);

impl Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publishers_stay_blocked_while_voters_may_use_their_reserves() {
        let (mut state, now, voters) = (State::default(), Instant::now(), vec![MemberId(2)]);
        let clear = ClusterSpace::default();
        let full = ClusterSpace { blocking: voters.clone(), needs_full_voters: true, ..clear };
        state.status.blocking = state.blocking(&full, now);
        assert_eq!(state.blocking(&clear, now + RELEASE_DELAY / 2), voters);
        assert_eq!(state.blocking(&clear, now + RELEASE_DELAY), []);
    }
}
