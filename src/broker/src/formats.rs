//! Upgrades the log format on all members of a cluster together.
//!
//! Nodes exchange their supported formats in the peer handshake. The leader records these in the
//! log, and then activates the format that [`Ledger::next_format`] chooses. A standalone node
//! upgrades to the newest format at startup. So does the first leader of a new cluster, and of one whose
//! data is older than format 6; until then, such data connects only with nodes of this release.
//!
//! The data directory is marked with a format before the first checkpoint that needs it, so that
//! older releases refuse to open the directory.
//!
//! [`Ledger::next_format`]: isthmus_core::Ledger::next_format

use std::sync::Weak;
use std::time::Duration;

use isthmus_cluster::member::{Member, MemberFormats, MemberId, Role};
use isthmus_core::{FORMAT_6, FORMAT_NEWEST, Formats, FormatsHeard, Ledger};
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
        let members = members.into_iter().flatten().map(|(member, _)| member);
        let waits_for = members.filter(|member| formats.read_by(member.0) < newest).collect();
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

/// Lets the log go over to the newest format that all members read, for as long as the engine is there.
pub(crate) async fn agree(
    member: Member,
    driver: Weak<dyn Driver>,
    mut formats: watch::Receiver<Formats>,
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
                    let heard = heard(member.formats());
                    let agree = move |engine: &mut crate::Engine| engine.agree_on_format(&heard);
                    driver.submit(Input::Inspect(Box::new(agree)));
                }
            }
        }
    }
}

fn heard(MemberFormats { members_since, members }: MemberFormats) -> FormatsHeard {
    let members = members.into_iter().map(|(member, format)| (member.0, format.map(u32::from)));
    FormatsHeard { members_since, members: members.collect() }
}
