//! The commands that switch to a replica or a surviving node, and their lines in `status`.

use std::time::{Duration, Instant};

use isthmus_api::cluster::{
    ClusterDrain, ClusterMember, ClusterMemberRole, ClusterRecovery, ClusterView, OldSiteDrained,
    PromoteReplica, RecoverCluster, ReplicaPromotion, ResumeCluster,
};
use isthmus_api::common::Object;

use super::{ClusterCliError, Node, PAUSE, SILENT_MS_MAX, name, say};
use crate::api_client::Reply;

/// How long a node may take to serve clients after a promotion or a drain. It reads its log first.
const SERVING_WITHIN: Duration = Duration::from_secs(600);

const PAUSED: &str = "bridges and outgoing deliveries are paused until `isthmus resume-outgoing`";

const NOT_REPLICATED: &str = "as in a rolling restart, exclusive queues are lost, and so are \
    transient messages with the policy transient-messages=memory";

impl Node<'_> {
    /// Stops all clients, and waits until the running replicas have everything.
    pub(super) fn drain(&self, timeout: Duration) -> Result<(), ClusterCliError> {
        self.post("/drain", &Object::new())?;
        say(&format!(
            "clients are stopped; waiting up to {} s for the replicas",
            timeout.as_secs()
        ));
        say(NOT_REPLICATED);
        let ready = wait(timeout, || caught_up(&self.view("/leader")?));
        let ready = ready.ok_or(ClusterCliError::Unfinished(
            "the cluster is being drained, but a replica is still behind: run this command again, \
             or `isthmus cluster resume` to serve clients",
        ))?;
        say(&format!("the cluster is drained; ready for `isthmus cluster promote`: {ready}"));
        Ok(())
    }

    /// Ends a drain.
    pub(super) fn resume(&self, force: bool) -> Result<(), ClusterCliError> {
        self.post("/resume", &ResumeCluster { force })?;
        let is_serving = || self.view("/leader").filter(|now| now.serving);
        wait(SERVING_WITHIN, is_serving).ok_or(ClusterCliError::Unfinished(
            "the drain has ended, but the leader does not serve clients yet: see its log",
        ))?;
        say("the cluster serves clients");
        Ok(())
    }

    /// Promotes this node, and waits until it serves clients.
    pub(super) fn promote(
        &self,
        is_confirmed: bool,
        force: bool,
        trust_clock: bool,
    ) -> Result<(), ClusterCliError> {
        if !is_confirmed {
            return Err(ClusterCliError::Unconfirmed);
        }
        let promoted =
            self.post("/promote", &PromoteReplica { confirm: true, force, trust_clock })?;
        let ReplicaPromotion { cluster, drained, fences } =
            Reply::decode(&self.base, promoted)?.body;
        self.wait_until_serving(&cluster)?;
        say(&format!("promoted: this node leads the new cluster {cluster} and serves clients"));
        say(match drained {
            OldSiteDrained::Confirmed => {
                "the old cluster is drained, so no confirmed persistent message is missing"
            }
            OldSiteDrained::Unconfirmed => {
                "the old cluster was drained when this replica last heard from it: if it was \
                 resumed after that, the later changes are missing"
            }
            OldSiteDrained::No => {
                "the old cluster was not drained: changes within the replica's lag are missing"
            }
        });
        say(match drained {
            OldSiteDrained::No => "transient messages that were only in memory are lost",
            _ => NOT_REPLICATED,
        });
        say(match fences {
            true => "the old cluster is fenced as soon as it reaches this node",
            false => "the old cluster is not fenced, and may continue to serve clients",
        });
        say(PAUSED);
        Ok(())
    }

    /// Recovers the cluster from this node, and waits until it serves clients.
    pub(super) fn recover(&self, confirm: bool, trust_clock: bool) -> Result<(), ClusterCliError> {
        let recovered = self.post("/recover", &RecoverCluster { confirm, trust_clock })?;
        let ClusterRecovery { cluster, warning } = Reply::decode(&self.base, recovered)?.body;
        say(&warning);
        self.wait_until_serving(&cluster)?;
        say(&format!("recovered: this node leads the new cluster {cluster} and serves clients"));
        say("to restore redundancy, start the other nodes with empty data directories");
        say(PAUSED);
        Ok(())
    }

    fn wait_until_serving(&self, cluster: &str) -> Result<(), ClusterCliError> {
        let is_serving =
            || self.view("").filter(|now| now.serving && now.cluster.as_deref() == Some(cluster));
        wait(SERVING_WITHIN, is_serving).map(drop).ok_or(ClusterCliError::Unfinished(
            "the new cluster is stored, but the node does not serve clients yet: see its log, and \
             start it if it is not running",
        ))
    }
}

fn wait<T>(timeout: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let found = check();
        if found.is_some() || start.elapsed() >= timeout {
            return found;
        }
        std::thread::sleep(PAUSE);
    }
}

/// The running replicas of a drained cluster, once there are some and all have the leader's log.
fn caught_up(leader: &ClusterView) -> Option<String> {
    let members = (leader.drain == ClusterDrain::Complete).then_some(&leader.members)?;
    let is_running = |one: &&ClusterMember| one.silent_ms.is_some_and(|ms| ms < SILENT_MS_MAX);
    let running = members.iter().filter(|one| one.replica).filter(is_running);
    let names = running.map(|one| (one.lag == Some(0)).then(|| name(one, members)));
    let names: Vec<String> = names.collect::<Option<_>>()?;
    (!names.is_empty()).then(|| names.join(", "))
}

/// Whether the status is that of a replica that has lost contact with the leader.
pub(super) fn is_cut_off(status: &ClusterView) -> bool {
    status.role == ClusterMemberRole::Replica
        && status.leader_silent_ms.is_none_or(|ms| ms >= SILENT_MS_MAX)
}

/// The lines of `status` about replicas and a drain.
pub(super) fn lines(status: &ClusterView) -> Vec<String> {
    let members = &status.members;
    let lag = |one: &ClusterMember| {
        let (seconds, bytes) = (one.lag_seconds?, one.lag_bytes?);
        Some(format!("replica {}: lag {seconds:.1} s, {bytes} bytes", name(one, members)))
    };
    let mut lines: Vec<String> = members.iter().filter_map(lag).collect();
    if is_cut_off(status) {
        lines.push(match status.leader_silent_ms {
            Some(ms) => format!("this replica has not heard from a leader for {} s", ms / 1000),
            None => "this replica has not heard from a leader since it started".to_owned(),
        });
    }
    if status.fenced_nodes > 0 {
        lines.push(format!("fenced nodes of the old cluster: {}", status.fenced_nodes));
    }
    if let Some(node) = status.fenced_by {
        lines.push(format!(
            "the cluster is fenced and serves no clients: node {node} was promoted or recovered, \
             and has replaced it"
        ));
    } else if status.drain != ClusterDrain::Off {
        let text = "the cluster is drained and serves no clients until `isthmus cluster resume`";
        lines.push(text.to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_waits_for_all_running_replicas() {
        let replica = |node, lag, ms| ClusterMember {
            node,
            replica: true,
            lag: Some(lag),
            silent_ms: Some(ms),
            ..ClusterMember::default()
        };
        let ready = |drain, members: &[ClusterMember]| {
            caught_up(&ClusterView { drain, members: members.to_vec(), ..ClusterView::default() })
        };
        assert_eq!(ready(ClusterDrain::Requested, &[replica(4, 0, 10)]), None);
        assert_eq!(ready(ClusterDrain::Complete, &[replica(4, 0, 10), replica(5, 1, 10)]), None);
        assert_eq!(ready(ClusterDrain::Complete, &[replica(4, 0, 9_000)]), None);
        let one_is_down = [replica(4, 0, 10), replica(5, 7, 9_000)];
        assert_eq!(ready(ClusterDrain::Complete, &one_is_down).as_deref(), Some("node 4"));
    }
}
