//! Upgrades the log format on all members of a cluster together.
//!
//! Nodes exchange their supported formats in the peer handshake. The leader records these in the
//! log, and then activates the format that [`Ledger::next_format`] chooses. A standalone node
//! upgrades to the newest format at startup.
//!
//! The data directory is marked with a format before the first checkpoint that needs it, so that
//! older releases refuse to open the directory.
//!
//! [`Ledger::next_format`]: isthmus_core::Ledger::next_format

use std::sync::Weak;
use std::time::Duration;

use isthmus_cluster::member::{Member, MemberFormats, MemberId, Role};
use isthmus_core::{FORMAT_NEWEST, Formats, FormatsHeard};
use isthmus_storage::FORMAT_VERSION;
use tokio::sync::watch;

use crate::driver::Driver;
use crate::engine::Input;
use crate::member::Membership;

/// How often the leader looks whether the members read a later format. A new cluster serves
/// clients only after three such steps.
const LOOK_EVERY: Duration = Duration::from_millis(50);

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

/// Lets the log go over to the newest format that all members read, for as long as the engine is there.
pub(crate) async fn agree(
    member: Member,
    driver: Weak<dyn Driver>,
    mut formats: watch::Receiver<Formats>,
) {
    loop {
        let (in_use, is_marked) = {
            let formats = formats.borrow_and_update();
            (formats.in_use(), formats.is_marked())
        };
        // Formats are small numbers.
        member.set_format(in_use as u16);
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
