//! Nodes that are repairing damaged data.

use isthmus_broker::cluster::member::PeerStatus;
use isthmus_broker::cluster::peer::Condition;

use super::nodes::name_of;
use crate::api::Api;
use crate::api::findings::finding::{About, Finding, Kind, Severity};

pub(crate) fn check(api: &Api) -> Vec<Finding> {
    let membership = api.broker().ok().and_then(|broker| broker.membership());
    let Some(membership) = membership else { return Vec::new() };
    let (status, health) = (membership.status(), membership.member().health());
    let check = |peer: &PeerStatus| {
        let condition = health.of(peer.peer.id)?.condition;
        condition.is_damaged.then(|| damaged(&name_of(&status, peer), condition))
    };
    status.peers.iter().filter_map(check).collect()
}

fn damaged(name: &str, Condition { damage, repair_error, .. }: Condition) -> Finding {
    let progress = match &repair_error {
        Some(error) => format!("The repair has failed, and is retried: {error}"),
        None => "It is copying the data from another node".to_owned(),
    };
    let finding = Finding::new(
        Kind::NodeDamaged,
        About::Node(Some(name.to_owned())),
        format!("Node {name} has damaged data"),
        format!("It reports: {}. {progress}.", damage.unwrap_or_default()),
        "Keep all nodes running, and do not empty any data directory. Check the node's disk; the \
         repair needs free space for a second copy of the data.",
    );
    finding.graded(Severity::Warning, repair_error.is_none())
}
