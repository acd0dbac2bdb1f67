//! Disks, networks and logs that make no progress.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_broker::Broker;
use isthmus_broker::cluster::peer::Progress;

use super::nodes::name_of;
use crate::api::findings::finding::{About, Finding, GRACE, Kind, Severity};

pub(crate) const KINDS: [Kind; 5] =
    [Kind::NodeConnect, Kind::NodeDns, Kind::CommitsStalled, Kind::NodeNetwork, Kind::DiskSlow];

/// Longer than it takes to notice that a node has stopped or returned.
const PROBE_GRACE: Duration = Duration::from_secs(4);

pub(crate) fn check(broker: &Broker) -> Vec<Finding> {
    let own = broker.progress();
    let mut found = Vec::from_iter(own.is_stalled.then(stalled));
    let Some(membership) = broker.membership() else {
        found.extend(disk(None, &own));
        return found;
    };
    let (member, status) = (membership.member(), membership.status());
    for peer in &status.peers {
        let Some(condition) = member.condition_of(peer.peer.id) else { continue };
        let name = name_of(&status, peer);
        let is_path_broken = member.health().loses_large_packets(peer.peer.id);
        found.extend(network(&name, &condition.progress, is_path_broken));
        // A node that is down has its own finding.
        let describe = |errors: &BTreeMap<u64, String>| {
            let running =
                status.peers.iter().filter(|it| member.condition_of(it.peer.id).is_some());
            let failed = running.filter_map(|it| {
                let name = name_of(&status, it);
                let detail = format!("{name} ({})", errors.get(&it.peer.id.0)?);
                Some((name, detail))
            });
            let (names, details): (Vec<_>, Vec<_>) = failed.unzip();
            (!names.is_empty()).then(|| (names.join(" and "), details.join(", ")))
        };
        found.extend(
            describe(&condition.connect_errors).map(|(to, peers)| connect(&name, &to, &peers)),
        );
        found.extend(describe(&condition.lookup_errors).map(|(_, peers)| dns(&name, &peers)));
        found.extend(disk(Some(name), &condition.progress));
    }
    found
}

fn stalled() -> Finding {
    Finding::new(
        Kind::CommitsStalled,
        About::Broker,
        "Messages are not being confirmed",
        "The broker cannot commit its log entries.",
        "Check the disk of every node, and the network between the nodes.",
    )
}

fn disk(node: Option<String>, progress: &Progress) -> Option<Finding> {
    let seconds = progress.disk_latency.as_secs_f64();
    let (state, reason) = match (progress.has_hanging_disk, progress.has_slow_disk) {
        (true, _) => ("hanging", format!("An operation has not returned for {seconds:.0} s.")),
        (_, true) => ("slow", format!("Recent operations took {seconds:.1} s each.")),
        _ => return None,
    };
    let of_node = node.as_ref().map(|name| format!(" of node {name}")).unwrap_or_default();
    let finding = Finding::new(
        Kind::DiskSlow,
        About::Node(node),
        format!("The disk{of_node} is {state}"),
        reason,
        "Check the kernel log and the volume's I/O limits, or replace the disk.",
    );
    Some(finding.graded(Severity::Urgent, progress.has_hanging_disk))
}

fn network(name: &str, progress: &Progress, is_path_broken: bool) -> Option<Finding> {
    let finding = |reason: &str, advice| {
        let title = format!("Node {name} has a network problem");
        Finding::new(Kind::NodeNetwork, About::Node(Some(name.to_owned())), title, reason, advice)
    };
    if progress.loses_large_packets || is_path_broken {
        let reason = "Small packets pass between it and other nodes, but large ones are lost.";
        return Some(finding(reason, "Check the MTU of the interfaces and tunnels on the path."));
    }
    let reason = "It cannot connect to a majority of the nodes.";
    let advice = "Check firewalls, routes and DNS for its outgoing connections.";
    progress.is_isolated.then(|| finding(reason, advice).after(GRACE))
}

fn connect(name: &str, to: &str, peers: &str) -> Finding {
    let finding = Finding::new(
        Kind::NodeConnect,
        About::Node(Some(name.to_owned())),
        format!("New connections from node {name} to {to} fail"),
        format!("The next election or restart may fail. It cannot connect to {peers}."),
        "Check the cluster certificates, firewalls and open file limits of these nodes before you \
         restart any node.",
    );
    finding.after(PROBE_GRACE)
}

fn dns(name: &str, peers: &str) -> Finding {
    let finding = Finding::new(
        Kind::NodeDns,
        About::Node(Some(name.to_owned())),
        format!("Node {name} cannot resolve the names of other nodes"),
        format!("It keeps their last known addresses until it restarts. DNS fails for {peers}."),
        "Fix DNS before you restart or move any node.",
    );
    finding.after(GRACE)
}
