//! Upgrades the log format on all members of a cluster together.
//!
//! Nodes exchange their supported formats in the peer handshake. The leader records these in the
//! log, and then activates the format that [`Ledger::next_format`] chooses. A standalone node
//! upgrades to the newest format at startup. So does the first leader of a new cluster, and of one whose
//! data is older than format 6; until then, such data connects only with nodes of this release.
//!
//! Release 0.5 would trim the input of what the upgrade has paused. While such input waits, the
//! leader therefore returns leadership to a node with that release, which continues to read it. If
//! none takes over before retention is due, the upgraded majority switches without those nodes.
//!
//! The data directory is marked with a format before the first checkpoint that needs it, so that
//! older releases refuse to open the directory.
//!
//! [`Ledger::next_format`]: isthmus_core::Ledger::next_format

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use isthmus_cluster::member::{Member, MemberFormats, MemberId, Role};
use isthmus_core::{FORMAT_6, FORMAT_NEWEST, Formats, FormatsHeard, KeptInput, Ledger};
use isthmus_storage::FORMAT_VERSION;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::driver::Driver;
use crate::engine::Input;
use crate::member::Membership;

/// How often the leader looks whether the members read a later format.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// How long a node with old data waits for a leader before it says what is missing, and how often it
/// repeats that.
const REPORT_AFTER: Duration = Duration::from_secs(5);
const REPORT_EVERY: Duration = Duration::from_secs(60);

// Facts and files count their formats together.
const _: () = assert!(FORMAT_NEWEST == FORMAT_VERSION);

/// The format of the log, and what keeps a later one from beginning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormatStatus {
    /// The format of the log.
    pub in_use: u32,
    /// The newest format that this node reads.
    pub newest: u32,
    /// The members that are not known to read the newest: it begins when there are none.
    pub waits_for: Vec<MemberId>,
}

impl FormatStatus {
    pub(crate) fn new(formats: &Formats, membership: Option<&Membership>) -> FormatStatus {
        let newest = membership
            .map_or(FORMAT_NEWEST, |membership| u32::from(membership.member().newest_format()));
        let members = membership.map(|membership| membership.member().formats().members);
        let mut members = members.unwrap_or_default();
        let is_logged = |member: &MemberId| formats.read_by(member.0) >= newest;
        if members.iter().any(|(member, _)| is_logged(member)) {
            members.retain(|(member, _)| !is_logged(member));
        } else {
            // A leader with an older release logs no format after its own, so handshakes decide.
            members.retain(|(_, heard)| heard.is_none_or(|heard| u32::from(heard) < newest));
        }
        let waits_for = members.into_iter().map(|(member, _)| member).collect();
        FormatStatus { in_use: formats.in_use(), newest, waits_for }
    }
}

/// The oldest format that a member with this data offers to its peers.
pub(crate) fn oldest_offered(ledger: &Ledger) -> u16 {
    let is_old = ledger.term() > 0 && ledger.format() < FORMAT_6;
    // Formats are small numbers.
    (if is_old { FORMAT_NEWEST } else { ledger.format() }) as u16
}

/// The newest format that this node and all members that it has heard from read.
pub(crate) fn readable(member: &Member) -> u32 {
    let heard = member.formats().members.into_iter().filter_map(|(_, format)| format);
    heard.fold(member.newest_format(), u16::min).into()
}

/// What a leader in format 6 does about the input of paused queries and delivery streams.
#[derive(Debug, Default)]
pub(crate) struct WaitingInput {
    wants_old_leader: AtomicBool,
    leaves_members_behind: AtomicBool,
}

impl WaitingInput {
    /// The members with release 0.5, if one of them should lead instead of this node.
    pub(crate) fn preferred_leaders(&self, member: &Member) -> Vec<MemberId> {
        if !self.wants_old_leader.load(Ordering::Relaxed) || u32::from(member.format()) > FORMAT_6 {
            return Vec::new();
        }
        let is_old = |format: Option<u16>| format.map(u32::from) == Some(FORMAT_6);
        member.formats().members.into_iter().filter(|it| is_old(it.1)).map(|it| it.0).collect()
    }

    /// Returns the members that the next format waits for.
    fn decide(
        &self,
        kept: KeptInput,
        mut heard: FormatsHeard,
        voters: &[MemberId],
    ) -> FormatsHeard {
        let is_upgraded = |(_, format): &(u64, Option<u32>)| *format > Some(FORMAT_6);
        let upgraded = heard.members.iter().filter(|it| is_upgraded(it));
        let votes = upgraded.filter(|(id, _)| voters.contains(&MemberId(*id))).count();
        let switches = kept == KeptInput::BeyondRetention && votes > voters.len() / 2;
        self.wants_old_leader.store(kept != KeptInput::Nothing && !switches, Ordering::Relaxed);
        if switches && !heard.members.iter().all(is_upgraded) {
            heard.members.retain(is_upgraded);
            if !self.leaves_members_behind.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    "upgrade: switching to the new data format, because release 0.5 would discard \
                     the input of paused queries or delivery streams. Upgrade the remaining nodes, \
                     which cannot join until then"
                );
            }
        }
        heard
    }
}

/// Lets the log go over to the newest format that all members read, for as long as the engine is there.
pub(crate) async fn agree(
    member: Member,
    driver: Weak<dyn Driver>,
    mut formats: watch::Receiver<Formats>,
    input: Arc<WaitingInput>,
) {
    let mut report_at = Instant::now() + REPORT_AFTER;
    loop {
        let (in_use, is_marked) = {
            let formats = formats.borrow_and_update();
            (formats.in_use(), formats.is_marked())
        };
        // Formats are small numbers.
        member.set_format(in_use as u16);
        if in_use < FORMAT_6 && u32::from(member.format()) > FORMAT_6 && Instant::now() >= report_at
        {
            report_at = Instant::now() + REPORT_EVERY;
            tracing::error!(
                format = in_use,
                "this node cannot join its cluster: its data is from before release 0.5, and is \
                 upgraded only when a majority of the nodes runs this release. Stop and upgrade all \
                 nodes, or upgrade each of them to 0.5 first. The data is unchanged"
            );
        }
        let is_done = is_marked && in_use >= u32::from(member.newest_format());
        tokio::select! {
            // In this order, so that a simulation replays.
            biased;
            changed = formats.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = tokio::time::sleep(LOOK_EVERY), if !is_done => {
                let Some(driver) = driver.upgrade() else { return };
                if member.role_state().borrow().role == Role::Leader {
                    let (heard, input) = (heard(member.formats()), Arc::clone(&input));
                    let voters = member.status().peers.into_iter().filter(|it| it.is_voter);
                    let voters = Vec::from_iter(voters.map(|it| it.peer.id));
                    let agree = move |engine: &mut crate::Engine| {
                        engine.agree_on_format(|kept| input.decide(kept, heard, &voters));
                    };
                    driver.submit(Input::Inspect(Box::new(agree)));
                } else {
                    input.wants_old_leader.store(false, Ordering::Relaxed);
                }
            }
        }
    }
}

fn heard(MemberFormats { members_since, members }: MemberFormats) -> FormatsHeard {
    let members = members.into_iter().map(|(member, format)| (member.0, format.map(u32::from)));
    FormatsHeard { members_since, members: members.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For three voters: how many members the format waits for, and whether an old one should lead.
    fn decide(kept: KeptInput, formats: &[Option<u32>]) -> (usize, bool) {
        let heard =
            FormatsHeard { members_since: 1, members: (1..).zip(formats.to_vec()).collect() };
        let input = WaitingInput::default();
        let awaited = input.decide(kept, heard, &[1, 2, 3].map(MemberId)).members.len();
        (awaited, input.wants_old_leader.into_inner())
    }

    #[test]
    fn only_a_majority_with_overdue_retention_leaves_members_behind() {
        let (new, old) = (Some(7), Some(6));
        assert_eq!(decide(KeptInput::Nothing, &[new, new, old]), (3, false));
        assert_eq!(decide(KeptInput::WithinRetention, &[new, new, old]), (3, true));
        assert_eq!(decide(KeptInput::BeyondRetention, &[new, new, None]), (2, false));
        assert_eq!(decide(KeptInput::BeyondRetention, &[new, old, old, new]), (4, true));
    }
}
