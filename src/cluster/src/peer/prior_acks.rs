//! Remembers which entries a node had acknowledged before it restarted, with the help of its peers.
//!
//! # The problem
//!
//! A power cut may tear the last records of a log. They were not acknowledged, so recovery removes
//! them. But damage to the last acknowledged records looks the same, and a disk that reports a sync
//! too early leaves no trace at all. After a restart such a node lacks entries that it had
//! acknowledged. Together with another node that lacks them, it could elect a leader without them,
//! and confirmed messages would be lost.
//!
//! # The solution
//!
//! The node itself cannot know, but others do. A leader knows what each follower acknowledged to
//! it, and a follower knows what it received from each leader, which the leader wrote too. In every
//! handshake each side tells the other what it had ([`AckReport`]). After a restart a node
//!
//! - takes no part in elections until every other voter has reported, or until a timeout
//!   ([`PriorAcks::begin`]), by which a reachable leader has reported;
//! - then votes only for candidates (itself included) that have everything it had acknowledged. So
//!   it votes as if it still had the entries, and that is what the safety of a majority depends on.
//!
//! The leader sends the missing entries again, as to any follower that lags. From then on the
//! node's own log rejects candidates that lack them.
//!
//! # Limits
//!
//! - The member that reported the entries is running and has them or later ones, so somebody can be
//!   elected. If it is lost for good before it sends them, they may exist nowhere. Then the node
//!   votes for nobody until it is restarted.
//! - One case is excluded from that: a leader may have sent entries that its own disk did not have
//!   yet, and lose them in a power cut. If the follower that received them loses its data as well,
//!   nobody waits for them ([`PriorAcks::lost_data`]). Otherwise one lost node and one power cut
//!   would end a cluster with sound disks.
//! - If all members restart, nobody can report. The log itself still detects missing entries,
//!   except those of the last sync (see `isthmus_storage`).
//!
//! # The leader's lease
//!
//! A follower that answers its leader also promises to elect nobody else for some time. The
//! leader's lease depends on that, also if the follower loses its data in a restart. So a restarted
//! node does not vote until that time has passed ([`PriorAcks::may_vote_for`]). It delays vote
//! requests until then instead of refusing them: if all members start at the same time, refused
//! candidates would try again only much later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::BufMut;
use isthmus_storage::LogId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    identity::MemberId,
    wire::{Malformed, Reader},
};
use crate::raft::{RaftLogId, convert::id_to_log};

/// How many members are remembered: more than any cluster has.
const MEMBERS_MAX: usize = 1 << 10;

/// What one member knows about the log of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AckReport {
    /// The last entry that the other acknowledged, as a follower.
    pub(super) acknowledged: LogId,
    /// The last entry that the other sent, as a leader. It may not have been durable there.
    pub(super) sent: LogId,
}

impl AckReport {
    pub(super) fn encode(&self, out: &mut impl BufMut) {
        for LogId { term, index } in [self.acknowledged, self.sent] {
            out.put_u64_le(term);
            out.put_u64_le(index);
        }
    }

    /// Decodes a report. It may be missing, so that a node with protocol version 1 is told to upgrade.
    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        if reader.is_at_end() {
            return Ok(Self::default());
        }
        let mut id = || Ok(LogId { term: reader.u64()?, index: reader.u64()? });
        Ok(Self { acknowledged: id()?, sent: id()? })
    }

    fn raise(&mut self, other: Self) {
        self.acknowledged = self.acknowledged.max(other.acknowledged);
        self.sent = self.sent.max(other.sent);
    }
}

/// See the module's documentation. The dialling and the accepting side share it.
#[derive(Debug, Default)]
pub(super) struct PriorAcks {
    state: Mutex<State>,
    /// Notified when a report has arrived or consensus has started.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// What this process knows about the log of each member.
    members: BTreeMap<MemberId, AckReport>,
    /// The last entry that this node acknowledged, as others report.
    acknowledged: LogId,
    /// The last entry that each member received from this node, as it reports.
    sent: BTreeMap<MemberId, LogId>,
    /// The last entry that this node had when it started or has acknowledged since.
    had: LogId,
    /// An upper bound of what this node had acknowledged before its damaged log was quarantined.
    floor: Option<LogId>,
    reports: Reports,
    /// Until when this node must not vote because of its promise to the leader before the restart.
    promised_until: Option<Instant>,
    /// The members that have reported since this process started.
    reported: BTreeSet<MemberId>,
    /// The last missing entry that was logged.
    logged: LogId,
}

/// Whether the reports of the other voters are complete.
#[derive(Debug, Default)]
enum Reports {
    /// Consensus has not started, so the voters are unknown.
    #[default]
    Unknown,
    Awaited {
        voters: BTreeSet<MemberId>,
        until: Instant,
    },
    /// All voters have reported, or the timeout has passed.
    Complete,
}

impl PriorAcks {
    /// Starts waiting for reports, when consensus starts with `had` as its last entry. Waits for
    /// the other voters `voters` for at most `timeout`. For `promised` the node must not vote,
    /// because a leader may rely on its promise.
    pub(super) fn begin(
        &self,
        had: LogId,
        voters: BTreeSet<MemberId>,
        timeout: Duration,
        promised: Duration,
    ) {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.had = state.had.max(had);
        state.reports = Reports::Awaited { voters, until: now + timeout };
        state.promised_until = Some(now + promised);
        state.update();
        drop(state);
        self.changed.notify_waiters();
    }

    /// The report to send to `member`.
    pub(super) fn report_for(&self, member: MemberId) -> AckReport {
        self.state.lock().members.get(&member).copied().unwrap_or_default()
    }

    /// Notes that `member` has acknowledged the entries up to `last` to this node, its leader.
    pub(super) fn acknowledged_by(&self, member: MemberId, last: Option<&RaftLogId>) {
        let acknowledged = last.map_or(LogId::ZERO, id_to_log);
        let report = AckReport { acknowledged, ..AckReport::default() };
        self.state.lock().members.entry(member).or_default().raise(report);
    }

    /// Notes that this node acknowledges the entries up to `last` to `leader`.
    pub(super) fn acknowledged_to(&self, leader: MemberId, last: Option<&RaftLogId>) {
        let sent = last.map_or(LogId::ZERO, id_to_log);
        let mut state = self.state.lock();
        state.had = state.had.max(sent);
        state.members.entry(leader).or_default().raise(AckReport { sent, ..AckReport::default() });
    }

    /// Handles a report of `member` about this node.
    pub(super) fn handle_report(&self, member: MemberId, report: AckReport) {
        let mut state = self.state.lock();
        if state.reported.len() < MEMBERS_MAX {
            state.reported.insert(member);
        }
        state.acknowledged = state.acknowledged.max(report.acknowledged);
        if report.sent > LogId::ZERO
            && (state.sent.len() < MEMBERS_MAX || state.sent.contains_key(&member))
        {
            let sent = state.sent.entry(member).or_default();
            *sent = report.sent.max(*sent);
        }
        state.update();
        drop(state);
        self.changed.notify_waiters();
    }

    /// Handles a refused connection: the process of `member` has ended, and its knowledge with it.
    pub(super) fn not_listening(&self, member: MemberId) {
        self.handle_report(member, AckReport::default());
    }

    /// Handles the loss of a member: its node came back without data, and has a new member id or
    /// none yet.
    pub(super) fn lost_data(&self, member: MemberId) {
        let received = self.state.lock().sent.remove(&member);
        if let Some(LogId { term, index }) = received {
            tracing::info!(%member, term, index, "member lost its data; no longer waiting for its entries");
        }
    }

    /// Whether `member` has reported since this process started.
    pub(super) fn has_reported(&self, member: MemberId) -> bool {
        self.state.lock().reported.contains(&member)
    }

    /// Whether this node may vote for a candidate whose last entry is `last`. Waits until that is
    /// known. In a transfer the leader itself gives up its lease, so its promise does not count.
    pub(super) async fn may_vote_for(&self, last: Option<&RaftLogId>, is_transfer: bool) -> bool {
        self.reports_complete().await;
        if !is_transfer {
            self.leader_promise_expired().await;
        }
        self.has_required(last)
    }

    /// Waits until all voters have reported, or until the timeout.
    async fn reports_complete(&self) {
        loop {
            // Created before the check, so that no change after it is missed.
            let changed = self.changed.notified();
            let until = match &self.state.lock().reports {
                Reports::Complete => return,
                Reports::Awaited { until, .. } => Some(*until),
                Reports::Unknown => None,
            };
            match until {
                Some(until) => {
                    if timeout_at(until, changed).await.is_err() {
                        self.state.lock().reports = Reports::Complete;
                    }
                }
                None => changed.await,
            }
        }
    }

    /// Waits until no leader can rely on a promise from before the restart. Call it only after
    /// [`PriorAcks::reports_complete`], when the time is known.
    async fn leader_promise_expired(&self) {
        let until = self.state.lock().promised_until;
        if let Some(until) = until {
            sleep_until(until).await;
        }
    }

    /// Whether a candidate whose last entry is `last` has everything that this node had
    /// acknowledged.
    fn has_required(&self, last: Option<&RaftLogId>) -> bool {
        last.map_or(LogId::ZERO, id_to_log) >= self.required().max(self.floor().unwrap_or_default())
    }

    pub(super) fn floor(&self) -> Option<LogId> {
        self.state.lock().floor
    }

    pub(super) fn set_floor(&self, floor: Option<LogId>) {
        self.state.lock().floor = floor;
    }

    /// The last entry that this node had, as far as is known. A candidate needs it to get this
    /// node's vote.
    pub(super) fn required(&self) -> LogId {
        #[cfg(debug_assertions)]
        if crate::planted::forgets_prior_acks() {
            return LogId::ZERO;
        }
        let state = self.state.lock();
        state.sent.values().copied().fold(state.acknowledged, LogId::max)
    }
}

impl State {
    /// Checks whether the reports are complete, and logs missing entries.
    fn update(&mut self) {
        match &self.reports {
            Reports::Unknown => return,
            Reports::Awaited { voters, .. } if voters.is_subset(&self.reported) => {
                self.reports = Reports::Complete;
            }
            Reports::Awaited { .. } | Reports::Complete => {}
        }
        self.log_missing();
    }

    fn log_missing(&mut self) {
        let acknowledged = self.acknowledged;
        if acknowledged > self.had && acknowledged > self.logged && self.floor.is_none() {
            self.logged = acknowledged;
            tracing::error!(
                acknowledged = acknowledged.index,
                found = self.had.index,
                "entries that this node had acknowledged are missing from its log: its disk lost \
                 synced data. The leader sends them again; until then this node votes only for \
                 members that have them. Check the disk; to replace it, stop the node and start it \
                 empty"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::convert::id_from_log;

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn at(term: u64, index: u64) -> LogId {
        LogId { term, index }
    }

    fn others(numbers: &[u64]) -> BTreeSet<MemberId> {
        numbers.iter().copied().map(MemberId).collect()
    }

    fn acknowledged(id: LogId) -> AckReport {
        AckReport { acknowledged: id, ..AckReport::default() }
    }

    #[test]
    fn reports_acknowledgements_in_both_directions() {
        let acks = PriorAcks::default();
        for index in [5, 3] {
            acks.acknowledged_by(MemberId(2), id_from_log(at(1, index)).as_ref());
            acks.acknowledged_to(MemberId(3), id_from_log(at(2, index)).as_ref());
        }
        assert_eq!(acks.report_for(MemberId(2)), acknowledged(at(1, 5)));
        assert_eq!(
            acks.report_for(MemberId(3)),
            AckReport { sent: at(2, 5), ..AckReport::default() }
        );
        assert_eq!(
            acks.report_for(MemberId(65538)),
            AckReport::default(),
            "another incarnation of node 2"
        );
    }

    #[test]
    fn rejects_candidates_that_lack_acknowledged_entries() {
        let acks = PriorAcks::default();
        let has_required = |id: LogId| acks.has_required(id_from_log(id).as_ref());
        assert!(has_required(LogId::ZERO));
        acks.handle_report(MemberId(2), acknowledged(at(3, 7)));
        acks.handle_report(MemberId(3), AckReport { sent: at(2, 9), ..AckReport::default() });
        assert!(!has_required(at(3, 6)) && !has_required(at(2, 9)) && !has_required(LogId::ZERO));
        assert!(
            has_required(at(3, 7)) && has_required(at(4, 2)),
            "a later term has all committed entries"
        );
        acks.handle_report(MemberId(3), AckReport { sent: at(3, 8), ..AckReport::default() });
        assert!(!has_required(at(3, 7)));
    }

    #[test]
    fn forgets_entries_of_a_follower_that_lost_its_data() {
        let acks = PriorAcks::default();
        acks.handle_report(MemberId(2), AckReport { sent: at(3, 9), ..AckReport::default() });
        acks.handle_report(MemberId(3), AckReport { sent: at(3, 8), acknowledged: at(2, 5) });
        assert_eq!(acks.required(), at(3, 9));
        acks.lost_data(MemberId(2));
        assert_eq!(acks.required(), at(3, 8), "member 3 still has that one");
        acks.lost_data(MemberId(3));
        assert_eq!(acks.required(), at(2, 5), "this node itself had acknowledged that one");
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_reports_until_the_timeout() {
        let begun = Instant::now();
        let acks = PriorAcks::default();
        assert!(
            tokio::time::timeout(TIMEOUT, acks.reports_complete()).await.is_err(),
            "consensus has not started"
        );
        acks.begin(at(1, 1), others(&[2, 3]), TIMEOUT, Duration::ZERO);
        acks.handle_report(MemberId(2), AckReport::default());
        acks.handle_report(MemberId(4), AckReport::default());
        assert!(
            tokio::time::timeout(TIMEOUT / 2, acks.reports_complete()).await.is_err(),
            "3 is silent"
        );
        acks.not_listening(MemberId(3));
        acks.reports_complete().await;
        assert_eq!(begun.elapsed(), TIMEOUT * 3 / 2);

        let acks = PriorAcks::default();
        acks.begin(at(1, 1), others(&[2, 3]), TIMEOUT, Duration::ZERO);
        acks.reports_complete().await;
        assert_eq!(begun.elapsed(), TIMEOUT * 5 / 2);
        acks.handle_report(MemberId(2), acknowledged(at(1, 2)));
        assert!(!acks.has_required(id_from_log(at(1, 1)).as_ref()), "a late report counts too");

        let acks = PriorAcks::default();
        acks.begin(at(1, 1), others(&[]), TIMEOUT, Duration::ZERO);
        acks.reports_complete().await;
        assert_eq!(begun.elapsed(), TIMEOUT * 5 / 2, "there are no other voters");
    }

    #[tokio::test(start_paused = true)]
    async fn restarted_node_keeps_its_promise_to_the_leader() {
        let begun = Instant::now();
        let acks = PriorAcks::default();
        let promised = Duration::from_millis(400);
        acks.begin(at(1, 1), others(&[]), TIMEOUT, promised);
        acks.reports_complete().await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
        acks.leader_promise_expired().await;
        assert_eq!(begun.elapsed(), promised);
        acks.leader_promise_expired().await;
        assert_eq!(begun.elapsed(), promised, "only once");
    }

    #[test]
    fn logs_lost_entries_once() {
        let acks = PriorAcks::default();
        let logged = || acks.state.lock().logged;
        acks.handle_report(MemberId(2), acknowledged(at(1, 9)));
        assert_eq!(logged(), LogId::ZERO, "the own log is not known yet");
        acks.begin(at(1, 7), others(&[2]), TIMEOUT, Duration::ZERO);
        assert_eq!(logged(), at(1, 9));
        acks.handle_report(MemberId(2), acknowledged(at(1, 9)));
        assert_eq!(logged(), at(1, 9));

        let acks = PriorAcks::default();
        let logged = || acks.state.lock().logged;
        acks.begin(at(1, 7), others(&[2]), TIMEOUT, Duration::ZERO);
        acks.acknowledged_to(MemberId(2), id_from_log(at(1, 8)).as_ref());
        acks.handle_report(MemberId(2), acknowledged(at(1, 8)));
        acks.handle_report(MemberId(3), AckReport { sent: at(1, 99), ..AckReport::default() });
        assert_eq!(logged(), LogId::ZERO, "entries that a leader sent may not have been durable");
    }
}
