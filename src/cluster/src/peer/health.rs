//! Health reports, which members request from each other outside of consensus.
//!
//! A report is built from memory, so a node with a hanging disk still sends it. It travels as JSON
//! in a control request.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use isthmus_storage::Threads;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::control::Request;
use super::{Dialer, MemberId, NodeReport, Progress, Purpose, frame::Kind, space::SpaceGate};

/// The control request for a report.
pub(super) const REQUEST: &[u8] = br#""health""#;

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Node reports are larger than conditions, and change slowly.
const NODE_REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// What a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    /// How many running nodes of a replaced cluster it fences. This is not a fault of the node.
    pub fenced_nodes: usize,

    /// How its disk, its network and its log are doing.
    pub progress: Progress,

    /// Why it cannot open a new connection to a member, by member id.
    pub connect_errors: BTreeMap<u64, String>,
    /// Why it cannot resolve a member's name, by member id.
    pub lookup_errors: BTreeMap<u64, String>,

    /// Its wall clock disagrees with the majority's.
    pub has_wrong_clock: bool,

    /// Its disk alarm is raised.
    pub has_disk_alarm: bool,
    /// Its disk is so full that it accepts entries only if the leader needs it for a majority.
    pub is_disk_full: bool,
    /// The entry that it has no space for.
    pub refused_index: Option<u64>,
    /// Its disk is nearly full, so the leader should keep at most this many bytes in flight.
    pub window_bytes: Option<u64>,
    /// Its disk is nearly full, and has this much space for entries that the majority needs.
    pub log_space_bytes: Option<u64>,
    /// What it can still write before its disk alarm; negative beyond the alarm's limit.
    pub headroom_bytes: Option<i64>,
    /// It leads, blocks publishers, and has no majority without voters whose disks are full.
    pub needs_full_voters: bool,

    /// Whether it encrypts what it stores. A node does not say while it starts, or with release 0.5.
    pub encrypts: Option<bool>,

    /// It has damaged data that is not repaired yet.
    pub is_damaged: bool,
    /// Which data that is.
    pub damage: Option<String>,
    /// Why the last attempt to repair it failed.
    pub repair_error: Option<String>,
}

/// The latest report of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerHealth {
    /// What it reported.
    pub condition: Condition,
    /// Its wall clock when it responded, as Unix time.
    pub wall_clock: Duration,
    /// How long the request took.
    pub round_trip: Duration,
    /// When the response arrived.
    pub received: Instant,
}

#[derive(Serialize, Deserialize)]
struct Report {
    condition: Condition,
    unix_ms: u64,
}

/// The condition of this node, and the reports of the other members.
#[derive(Debug, Default)]
pub struct Health {
    /// The source of wall-clock time; set when the member starts.
    threads: OnceLock<Threads>,
    own: Mutex<Condition>,
    pub(crate) space: SpaceGate,
    peers: Mutex<BTreeMap<MemberId, Option<PeerHealth>>>,
    own_node_report: Mutex<Option<NodeReport>>,
    node_reports: Mutex<BTreeMap<MemberId, NodeReport>>,
    /// The members that only small packets reach.
    broken_paths: Mutex<BTreeSet<MemberId>>,
    /// The members that last reported that they do not encrypt. An outage does not change that.
    unencrypted: Mutex<BTreeSet<MemberId>>,
}

impl Health {
    /// The condition of this node.
    pub fn own(&self) -> Condition {
        self.own.lock().clone()
    }

    /// Changes the condition of this node.
    pub fn update(&self, change: impl FnOnce(&mut Condition)) {
        change(&mut self.own.lock());
    }

    /// The report of `member`; `None` if it is unreachable or is starting.
    pub fn of(&self, member: MemberId) -> Option<PeerHealth> {
        self.peers.lock().get(&member).cloned().flatten()
    }

    /// Sets the report that other members get.
    pub fn set_node_report(&self, report: NodeReport) {
        *self.own_node_report.lock() = Some(report);
    }

    pub(super) fn own_node_report(&self) -> Option<NodeReport> {
        self.own_node_report.lock().clone()
    }

    /// The report of another member; `None` in the same cases as [`Health::of`].
    pub fn node_report(&self, member: MemberId) -> Option<NodeReport> {
        self.node_reports.lock().get(&member).cloned()
    }

    /// Forgets the failed probes of a member that has connected again, moved or left.
    pub(crate) fn clear_probe_errors(&self, member: MemberId) {
        let mut own = self.own.lock();
        own.connect_errors.remove(&member.0);
        own.lookup_errors.remove(&member.0);
    }

    /// Whether `member` responded to the last request, with or without a report.
    pub fn is_reachable(&self, member: MemberId) -> bool {
        self.peers.lock().contains_key(&member)
    }

    /// Whether only small packets pass between this node and `member`.
    pub fn loses_large_packets(&self, member: MemberId) -> bool {
        self.broken_paths.lock().contains(&member)
    }

    pub(super) fn set_loses_large_packets(&self, member: MemberId, are_lost: bool) {
        let mut paths = self.broken_paths.lock();
        if are_lost {
            paths.insert(member);
        } else {
            paths.remove(&member);
        }
    }

    /// The other members that are known to store their data unencrypted.
    pub fn unencrypted_members(&self) -> BTreeSet<MemberId> {
        self.unencrypted.lock().clone()
    }

    fn note_encryption(&self, member: MemberId, encrypts: Option<bool>) {
        match encrypts {
            Some(true) => self.unencrypted.lock().remove(&member),
            Some(false) => self.unencrypted.lock().insert(member),
            None => false,
        };
    }

    /// Forgets the encryption of members that have left.
    pub(crate) fn retain_encryption(&self, is_member: impl Fn(MemberId) -> bool) {
        self.unencrypted.lock().retain(|member| is_member(*member));
    }

    pub(crate) fn start(&self, threads: Threads) {
        self.threads.get_or_init(|| threads);
    }

    pub(crate) fn forget(&self, member: MemberId) {
        self.peers.lock().remove(&member);
        self.node_reports.lock().remove(&member);
    }

    /// The response to [`REQUEST`]; `None` until the member has started.
    pub(super) fn report(&self) -> Option<Bytes> {
        let now = self.threads.get()?.wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
        let report = Report { condition: self.own(), unix_ms: now.as_millis() as u64 };
        serde_json::to_vec(&report).ok().map(Bytes::from)
    }
}

impl Dialer {
    /// Requests a report from `member` at every `interval`, until the future is dropped.
    pub(crate) async fn poll_health(self, member: MemberId, address: String, interval: Duration) {
        loop {
            if let Err(error) = self.request_reports(member, &address, interval).await {
                tracing::trace!(%member, %error, "no health report");
            }
            self.local().directory.health().forget(member);
            sleep(interval).await;
        }
    }

    async fn request_reports(
        &self,
        member: MemberId,
        address: &str,
        interval: Duration,
    ) -> io::Result<()> {
        let connecting = self.connect(address, Purpose::Control, member);
        let (mut conn, _) = timeout(TIMEOUT, connecting).await??;
        timeout(TIMEOUT, self.exchange_addresses(&mut conn, member)).await??;
        let known = self.local().directory.health();
        known.clear_probe_errors(member);
        let mut node_report_due = Instant::now();
        loop {
            let sent = Instant::now();
            let request = conn.ask(Kind::ControlRequest, REQUEST.into(), Kind::ControlAnswer);
            let response = timeout(TIMEOUT, request).await??;
            let health = serde_json::from_slice(&response).ok().map(|report: Report| PeerHealth {
                condition: report.condition,
                wall_clock: Duration::from_millis(report.unix_ms),
                round_trip: sent.elapsed(),
                received: Instant::now(),
            });
            known.note_encryption(member, health.as_ref().and_then(|it| it.condition.encrypts));
            known.peers.lock().insert(member, health);
            if sent >= node_report_due {
                node_report_due = sent + NODE_REPORT_INTERVAL;
                if let Some(report) =
                    timeout(TIMEOUT, Request::NodeReport.send(&mut conn)).await??
                {
                    known.node_reports.lock().insert(member, report);
                }
            }
            sleep(interval).await;
        }
    }
}
