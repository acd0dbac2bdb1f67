//! Which other members could take over from this one.

use std::time::Duration;

use isthmus_cluster::member::{ClusterStatus, Member, MemberId, PeerStatus, Role};
use isthmus_cluster::peer::{Condition, Fitness, Problem};

/// How many entries the next leader may lack: those that are in flight under load.
const LAG_MAX: u64 = 64;

/// How long the next leader may have been silent.
const SILENT_MAX: Duration = Duration::from_secs(1);

/// How far apart the responses of working nodes may be.
const SILENT_SPREAD: Duration = Duration::from_millis(50);

pub(super) fn other_voters(status: &ClusterStatus) -> impl Iterator<Item = &PeerStatus> {
    status.peers.iter().filter(|peer| peer.is_voter && peer.peer.id != status.id)
}

pub(super) fn majority(status: &ClusterStatus) -> usize {
    status.peers.iter().filter(|peer| peer.is_voter).count() / 2 + 1
}

/// Whether `peer` has almost all entries up to `index`. Only the leader knows.
pub(super) fn is_near(peer: &PeerStatus, index: u64) -> bool {
    peer.matched.is_some_and(|matched| matched + LAG_MAX >= index)
}

pub(super) fn is_heard(peer: &PeerStatus) -> bool {
    peer.silent.is_some_and(|silent| silent < SILENT_MAX)
}

/// Whether `peer` has responded about as recently as any voter. A node that has just failed has not.
fn is_responsive(peer: &PeerStatus, status: &ClusterStatus) -> bool {
    let latest = other_voters(status).filter_map(|other| other.silent).min();
    peer.silent.zip(latest).is_some_and(|(own, latest)| own <= latest + SILENT_SPREAD)
}

/// The fitness of any member.
pub(super) fn fitness(member: &Member, id: MemberId) -> Fitness {
    member.condition_of(id).map_or(Fitness::Failed, |condition| condition.fitness())
}

/// Whether a leader can still commit the entries of a handover. A full disk has its reserve for that.
pub(super) fn can_hand_over(member: &Member) -> bool {
    can_commit(member.health().own(), member.lease().holds())
}

fn can_commit(mut own: Condition, has_lease: bool) -> bool {
    // Its condition can be from before its peers connected. A lease proves that it has a majority.
    own.progress.is_isolated &= !has_lease;
    own.fitness() >= Fitness::Degraded || own.problems().next() == Some(Problem::FullDisk)
}

/// Whether `peer` would acknowledge a new entry without first catching up.
pub(super) fn is_in_sync(member: &Member, status: &ClusterStatus, peer: &PeerStatus) -> bool {
    fitness(member, peer.peer.id) > Fitness::Failed
        && match member.condition_of(peer.peer.id) {
            Some(condition) => condition.progress.is_in_sync,
            None => status.role != Role::Leader || is_near(peer, status.committed),
        }
}

/// Whether the other voters can elect a leader and commit without this node.
pub(super) fn others_have_majority(member: &Member, status: &ClusterStatus) -> bool {
    form_majority(member, status, |peer| is_in_sync(member, status, peer))
}

/// The same, if voters that lag may first catch up from the next leader.
pub(super) fn others_can_elect(member: &Member, status: &ClusterStatus) -> bool {
    form_majority(member, status, |peer| fitness(member, peer.peer.id) > Fitness::Failed)
}

fn form_majority(
    member: &Member,
    status: &ClusterStatus,
    counts: impl Fn(&&PeerStatus) -> bool,
) -> bool {
    let ids: Vec<MemberId> = other_voters(status).filter(counts).map(|peer| peer.peer.id).collect();
    ids.iter().any(|id| connected(member, *id, ids.iter().copied()) >= majority(status))
}

/// With how many of `voters` a `candidate` can open new connections in both directions.
fn connected(
    member: &Member,
    candidate: MemberId,
    voters: impl Iterator<Item = MemberId>,
) -> usize {
    let fails = |id| member.cannot_connect(candidate, id) || member.cannot_connect(id, candidate);
    voters.filter(|id| !fails(*id)).count()
}

/// The best of the `candidates` for leadership.
pub(super) fn best<'a>(
    member: &Member,
    status: &ClusterStatus,
    candidates: impl Iterator<Item = &'a PeerStatus>,
) -> Option<&'a PeerStatus> {
    candidates.max_by_key(|peer| {
        let voters = other_voters(status).map(|voter| voter.peer.id).chain([status.id]);
        let is_electable = connected(member, peer.peer.id, voters) >= majority(status);
        let is_available = (is_heard(peer), is_electable, is_near(peer, status.committed));
        let is_current = (is_in_sync(member, status, peer), is_responsive(peer, status));
        // Kubernetes restarts the highest number first, so that node can keep leadership.
        (is_available, fitness(member, peer.peer.id), is_current, peer.peer.id.node())
    })
}

/// The problem that forbids a transfer to `id`. A node with a problem is acceptable only if it is
/// fitter than this one, which counts as failed once it is stopping.
pub(super) fn objection(member: &Member, id: MemberId, is_stopping: bool) -> Option<Problem> {
    let own = if is_stopping { Fitness::Failed } else { fitness(member, member.id()) };
    member.condition_of(id).filter(|condition| condition.fitness() <= own)?.problems().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_overrules_only_an_outdated_isolation() {
        let mut own = Condition::default();
        own.progress.is_isolated = true;
        assert!(can_commit(own.clone(), true));
        assert!(!can_commit(own.clone(), false));
        own.progress.has_hanging_disk = true;
        assert!(!can_commit(own, true));
    }
}
