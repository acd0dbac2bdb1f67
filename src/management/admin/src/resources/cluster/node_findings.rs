//! The leader's own resources.

use std::time::{Duration, Instant};

use crate::Snapshot;
use crate::api::findings::finding::{About, Finding, Kind, Severity};
use crate::api::findings::trend::Growth;
use crate::api::findings::words::{bytes, counted, duration, quoted};

/// Long enough to even out the log, which grows and shrinks with each checkpoint.
const DISK_WINDOW: Duration = Duration::from_secs(150);

/// A disk that reaches its limit within this time is reported.
const DISK_HORIZON: Duration = Duration::from_secs(4 * 3_600);
const DISK_HORIZON_URGENT: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub(crate) struct Checks {
    disk_use: Growth,
}

impl Checks {
    pub(crate) fn check(&mut self, snapshot: &Snapshot, now: Instant) -> Vec<Finding> {
        let found = [
            memory(snapshot),
            self.disk(snapshot, now),
            restore(snapshot),
            old_cluster(snapshot),
            cloudwatch(snapshot),
        ];
        found.into_iter().flatten().collect()
    }

    fn disk(&mut self, snapshot: &Snapshot, now: Instant) -> Option<Finding> {
        let alarms = &snapshot.alarms;
        let (free, limit) = (alarms.disk_free_bytes?, alarms.disk_free_limit_bytes);
        self.disk_use.observe(-(free as f64), DISK_WINDOW, now);
        if alarms.disk {
            return Some(Finding::new(
                Kind::DiskAlarm,
                About::Broker,
                "Publishers are blocked by a disk alarm",
                format!("Free disk space is {}; the limit is {}.", bytes(free), bytes(limit)),
                "Free up or add disk space. Publishing resumes automatically.",
            ));
        }
        let left_s = free.saturating_sub(limit) as f64 / self.disk_use.rate(1.0)?;
        let left = Duration::try_from_secs_f64(left_s).ok().filter(|left| *left < DISK_HORIZON)?;
        let reason = format!(
            "Free disk space is {}. At the current rate, publishers will be blocked in {}.",
            bytes(free),
            duration(left)
        );
        let (title, advice) =
            ("The disk is filling up", "Check which queues are growing, or add disk space.");
        let finding = Finding::new(Kind::DiskFills, About::Node(None), title, reason, advice);
        Some(finding.graded(Severity::Urgent, left < DISK_HORIZON_URGENT))
    }
}

fn memory(snapshot: &Snapshot) -> Option<Finding> {
    snapshot.alarms.memory.then(|| {
        let limit = snapshot.alarms.memory_limit_bytes.map(bytes).unwrap_or_default();
        Finding::new(
            Kind::MemoryAlarm,
            About::Broker,
            "Publishers are blocked by a memory alarm",
            format!("The broker is using more than its limit of {limit}."),
            "Let consumers catch up, or give the broker more memory. Publishing resumes when \
             usage falls. If the queues are empty, partly received messages may hold the memory: \
             close the publishers' connections.",
        )
    })
}

fn restore(snapshot: &Snapshot) -> Option<Finding> {
    snapshot.is_paused_after_restore.then(|| {
        Finding::new(
            Kind::PausedAfterRestore,
            About::Broker,
            "Bridges and outgoing deliveries are paused",
            "This broker was restored from a backup, started on a copy of a data directory, \
             promoted from a replica, or recovered from one node. Messages are waiting in their queues.",
            "Make sure that the original broker is stopped, then resume them.",
        )
    })
}

fn old_cluster(snapshot: &Snapshot) -> Option<Finding> {
    let nodes = snapshot.cluster.as_ref()?.fenced_nodes;
    (nodes > 0).then(|| {
        Finding::new(
            Kind::OldClusterRunning,
            About::Broker,
            "The old cluster is still running",
            format!(
                "This cluster has replaced it, and has fenced {}. Their data may include messages \
                 that are missing here.",
                counted(nodes, "node")
            ),
            "Stop the old nodes, and move their data directories away before you reuse them.",
        )
    })
}

fn cloudwatch(snapshot: &Snapshot) -> Option<Finding> {
    let problem = snapshot.cloudwatch.as_ref()?.problem.as_ref()?;
    Some(Finding::new(
        Kind::CloudWatchExport,
        About::Node(None),
        "Queue metrics are missing in CloudWatch",
        format!("Alarms and scaling policies get no data: {}", quoted(problem)),
        "Check [aws.cloudwatch], the network and the permission cloudwatch:PutMetricData.",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Alarms;

    #[test]
    fn a_disk_that_keeps_filling_is_reported() {
        let start = Instant::now();
        let last = |free: [u64; 3]| {
            let mut checks = Checks::default();
            let [.., last] = [0, 1, 2].map(|step| {
                let alarms = Alarms { disk_free_bytes: Some(free[step]), ..Alarms::default() };
                let snapshot = Snapshot { alarms, ..Snapshot::default() };
                checks.disk(&snapshot, start + DISK_WINDOW * step as u32)
            });
            last
        };
        let finding = last([11_400, 9_900, 8_400]).expect("a finding");
        assert_eq!(finding.severity, Severity::Urgent);
        assert!(finding.reason.ends_with("blocked in 14 minutes."), "{}", finding.reason);
        assert_eq!(last([11_400, 8_400, 9_900]), None);
    }
}
