//! The other nodes, as the leader sees them.

use std::time::Duration;

use super::super::nodes::{HEARD_WITHIN, Member};
use super::finding::{About, Finding, GRACE, Kind, Severity};
use super::words::{counted, duration};

/// Log entries that a node may be behind the leader.
const LAG_MAX: u64 = 10_000;

/// A cluster that is being formed passes through two nodes.
const FORMING: Duration = Duration::from_secs(60);

pub(super) fn check(members: &[Member]) -> Vec<Finding> {
    let voters = members.iter().filter(|member| member.is_voter);
    let (all, running) = (voters.clone().count(), voters.filter(|one| one.is_running).count());
    let spare = running.saturating_sub(all / 2 + 1);
    let mut found = Vec::new();
    for member in members {
        if member.is_running {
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
    let finding = Finding::new(
        Kind::NodeAway,
        about(member),
        format!("Node {} is down", member.name),
        format!(
            "The leader has not heard from it{silent}. {running} of {all} nodes are running; \
             {outlook}."
        ),
        "Start the node, or check the network between the nodes.",
    );
    // A new leader has not heard from anybody yet.
    let grace = if member.silent.is_some() { Duration::ZERO } else { HEARD_WITHIN };
    finding.after(grace).graded(Severity::Warning, spare > 0 || !member.is_voter)
}

fn alarm(member: &Member, resource: &str) -> Finding {
    Finding::new(
        Kind::NodeShort,
        about(member),
        format!("Node {} has a {resource} alarm", member.name),
        "It is a standby. If it became the leader, publishers would be blocked.",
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

#[cfg(test)]
mod tests {
    use super::*;

    fn found(running: &[bool]) -> Vec<(Kind, Severity)> {
        let member = |is_running: &bool| Member {
            name: String::new(),
            is_voter: true,
            is_running: *is_running,
            silent: None,
            lag: None,
            alarms: Vec::new(),
            encryption: None,
        };
        let members: Vec<_> = running.iter().map(member).collect();
        check(&members).iter().map(|finding| (finding.kind, finding.severity)).collect()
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
