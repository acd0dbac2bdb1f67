//! The other nodes, as the leader sees them.

use std::time::Duration;

use super::nodes::{HEARD_WITHIN, Member};
use crate::api::findings::finding::{About, Finding, GRACE, Kind, Severity};
use crate::api::findings::words::{bytes, counted, duration};

/// Log entries that a node may be behind the leader.
const LAG_MAX: u64 = 10_000;

/// How far a replica may be behind. It is the data that a disaster would lose.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(30);

/// A cluster that is being formed passes through two nodes.
const FORMING: Duration = Duration::from_secs(60);

pub(crate) fn check(members: &[Member]) -> Vec<Finding> {
    let voters = members.iter().filter(|member| member.is_voter);
    let (all, running) = (voters.clone().count(), voters.filter(|one| one.is_running).count());
    let spare = running.saturating_sub(all / 2 + 1);
    let mut found = Vec::new();
    for member in members {
        if member.is_replica {
            found.extend(member.alarms.iter().map(|resource| replica_alarm(member, resource)));
            found.extend(replica(member));
        } else if member.is_running {
            found.extend(member.alarms.iter().map(|resource| alarm(member, resource)));
            found.extend(member.lag.filter(|lag| *lag > LAG_MAX).map(|lag| behind(member, lag)));
        } else {
            found.push(down(member, (running, all), spare));
        }
    }
    if all == 2 && running == 2 {
        let finding = Finding::new(
            Kind::NoFaultTolerance,
            About::Node(None),
            "The cluster cannot tolerate a node failure",
            "It has two nodes, and needs both for a majority.",
            "Add a third node.",
        );
        found.push(finding.after(FORMING));
    }
    found
}

fn about(member: &Member) -> About {
    About::Node(Some(member.name.clone()))
}

fn down(member: &Member, (running, all): (usize, usize), spare: usize) -> Finding {
    let silent = member.silent.map(|time| format!(" for {}", duration(time))).unwrap_or_default();
    let outlook = match spare {
        0 if running <= all / 2 => "that is not a majority".to_owned(),
        0 => "one more failure stops the cluster".to_owned(),
        spare => format!("the cluster tolerates {}", counted(spare as u64, "more failure")),
    };
    let (state, reason, advice) = match member.is_reachable {
        true => (
            "is not replicating",
            format!(
                "It is running, but has not responded to replication{silent}. {running} of {all} nodes are replicating"
            ),
            "Check its disk, its log and the bandwidth between the nodes.",
        ),
        false => (
            "is down or unreachable",
            format!(
                "The leader has not heard from it{silent}. {running} of {all} nodes are running"
            ),
            "Start the node. If it is running, check its log and the network between the nodes.",
        ),
    };
    let (title, reason) =
        (format!("Node {} {state}", member.name), format!("{reason}; {outlook}."));
    let finding = Finding::new(Kind::NodeAway, about(member), title, reason, advice);
    // A new leader has not heard from anybody yet, but health reports tell which nodes are there.
    let is_expected = member.silent.is_none() && member.is_reachable;
    let grace = if is_expected { HEARD_WITHIN } else { Duration::ZERO };
    finding.after(grace).graded(Severity::Warning, spare > 0 || !member.is_voter)
}

/// Publishers are blocked by the disk alarms of these standbys.
pub(crate) fn blocked_by(nodes: &[String]) -> Option<Finding> {
    (!nodes.is_empty()).then(|| {
        Finding::new(
            Kind::DiskAlarm,
            About::Broker,
            "Publishers are blocked by a disk alarm",
            format!(
                "Disk space is low on {}, and the other running nodes are not a majority.",
                nodes.join(" and ")
            ),
            "Consume or purge the backlog, add disk space, or start the nodes that are down. \
             Publishing resumes automatically.",
        )
    })
}

fn alarm(member: &Member, resource: &str) -> Finding {
    let reason = match resource {
        "disk" => "It is a standby. When its disk is full, it stops replicating.",
        _ => "It is a standby. If it became the leader, publishers would be blocked.",
    };
    Finding::new(
        Kind::NodeShort,
        about(member),
        format!("Node {} has a {resource} alarm", member.name),
        reason,
        "Free up or add capacity before it has to take over.",
    )
}

fn behind(member: &Member, lag: u64) -> Finding {
    let finding = Finding::new(
        Kind::NodeBehind,
        about(member),
        format!("Node {} is lagging", member.name),
        format!("It is {lag} log entries behind the leader."),
        "It catches up automatically. If the lag persists, check its disk and network.",
    );
    finding.after(GRACE)
}

fn replica(member: &Member) -> Option<Finding> {
    let at_risk = match member.replica_lag {
        Some(lag) if lag.time.is_zero() => "It has all committed data.".to_owned(),
        Some(lag) => format!(
            "A disaster would lose the changes of the last {} ({}).",
            duration(lag.time),
            bytes(lag.bytes)
        ),
        None if member.is_running => "It is receiving a snapshot of the data.".to_owned(),
        None => "Its lag is unknown.".to_owned(),
    };
    if !member.is_running {
        let silent = member.silent.map(|time| format!(" for {}", duration(time)));
        let finding = Finding::new(
            Kind::ReplicaUnreachable,
            about(member),
            format!("Replica {} is unreachable", member.name),
            format!("The leader has not heard from it{}. {at_risk}", silent.unwrap_or_default()),
            "Start the replica, or check the network between the sites. If it was promoted after a \
             disaster, stop this cluster.",
        );
        // A new leader has not heard from anybody yet.
        return Some(finding.after(if member.silent.is_some() { Duration::ZERO } else { GRACE }));
    }
    member.replica_lag.is_none_or(|lag| lag.time > REPLICA_LAG_MAX).then(|| {
        let finding = Finding::new(
            Kind::ReplicaBehind,
            about(member),
            format!("Replica {} is lagging", member.name),
            at_risk,
            "It catches up automatically. If the lag persists, check the bandwidth between the \
             sites and the replica's disk.",
        );
        finding.after(GRACE)
    })
}

fn replica_alarm(member: &Member, resource: &str) -> Finding {
    let finding = Finding::new(
        Kind::NodeShort,
        about(member),
        format!("Replica {} has a {resource} alarm", member.name),
        "If it were promoted, publishers would be blocked.",
        "Free up or add capacity before it has to take over.",
    );
    Finding { severity: Severity::Warning, ..finding }
}

#[cfg(test)]
mod tests {
    use isthmus_broker::cluster::member::Lag;

    use super::*;

    fn voter(is_running: bool) -> Member {
        Member {
            name: String::new(),
            is_voter: true,
            is_replica: false,
            is_running,
            is_reachable: is_running,
            silent: None,
            lag: None,
            replica_lag: None,
            alarms: Vec::new(),
            encryption: None,
        }
    }

    fn found(running: &[bool]) -> Vec<(Kind, Severity)> {
        let members: Vec<_> = running.iter().copied().map(voter).collect();
        check(&members).iter().map(|finding| (finding.kind, finding.severity)).collect()
    }

    #[test]
    fn a_replica_has_its_own_findings() {
        let kinds = |is_running, lag_s: Option<u64>| {
            let replica_lag = lag_s.map(|s| Lag { time: Duration::from_secs(s), bytes: s });
            let replica =
                Member { is_voter: false, is_replica: true, replica_lag, ..voter(is_running) };
            check(&[voter(true), replica]).iter().map(|finding| finding.kind).collect::<Vec<_>>()
        };
        assert_eq!(kinds(true, Some(2)), []);
        assert_eq!(kinds(true, Some(31)), [Kind::ReplicaBehind]);
        assert_eq!(kinds(true, None), [Kind::ReplicaBehind]);
        assert_eq!(kinds(false, Some(31)), [Kind::ReplicaUnreachable]);
    }

    #[test]
    fn a_reachable_node_is_not_called_down() {
        let slow = Member { is_reachable: true, ..voter(false) };
        assert!(check(&[voter(true), voter(true), slow])[0].title.ends_with("is not replicating"));
    }

    #[test]
    fn a_new_leader_waits_only_for_nodes_that_are_reachable() {
        let grace = |is_reachable| {
            check(&[voter(true), voter(true), Member { is_reachable, ..voter(false) }])[0].grace
        };
        assert_eq!([grace(true), grace(false)], [HEARD_WITHIN, Duration::ZERO]);
    }

    #[test]
    fn a_dead_node_is_urgent_if_the_next_failure_stops_the_cluster() {
        assert_eq!(found(&[true]), []);
        assert_eq!(found(&[true; 3]), []);
        assert_eq!(found(&[true; 2]), [(Kind::NoFaultTolerance, Severity::Warning)]);
        assert_eq!(found(&[true, true, false]), [(Kind::NodeAway, Severity::Urgent)]);
        assert_eq!(found(&[true, true, true, true, false]), [(Kind::NodeAway, Severity::Warning)]);
    }
}
