//! Compares what nodes report with what the simulation knows.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};

use tokio::time::{Instant, sleep};

use crate::cluster::Running;
use crate::node::Node;
use crate::oracle::Oracle;
use crate::runtime::wall_clock;

const INTERVAL: Duration = Duration::from_millis(100);

/// How long a node may be ready although it commits nothing, while clients publish.
const DETECTION_MAX: Duration = Duration::from_secs(20);

/// How far log time may be ahead of the true time.
const AHEAD_MAX: Duration = Duration::from_secs(10);

/// One start of a node.
struct Process {
    node: Weak<Node>,
    /// What the cluster had committed well before it.
    must_have: u64,
    committed: u64,
    /// When it last committed an entry, or admitted a problem.
    truthful_at: Instant,
}

pub(super) async fn watch(running: Running, oracle: Oracle) {
    let mut processes: BTreeMap<usize, Process> = BTreeMap::new();
    // The highest commit index at each of the last checks. A new leader may lag behind the latest.
    let mut commits = [0; 10];
    loop {
        commits.rotate_left(1);
        commits[9] = commits[8];
        for (number, node) in running.all() {
            let (now, weak) = (Instant::now(), Arc::downgrade(&node));
            let known = processes.remove(&number).filter(|it| it.node.ptr_eq(&weak));
            let new = Process { node: weak, must_have: commits[0], committed: 0, truthful_at: now };
            let process = processes.entry(number).or_insert(known.unwrap_or(new));
            let (status, is_ready) =
                (node.membership().status(), node.membership().readiness().is_ok());
            // A full standby stores nothing, but still passes its clients through.
            if !is_ready
                || status.committed > process.committed
                || node.broker.disk_status().is_full
            {
                (process.committed, process.truthful_at) = (status.committed, now);
            }
            commits[9] = commits[9].max(status.committed);
            if is_ready && status.last < process.must_have {
                oracle.report_violation(format!("node {number} is ready before it has caught up"));
            }
            if now - process.truthful_at > DETECTION_MAX {
                let nodes = describe(&running);
                oracle.report_violation(format!(
                    "node {number} is ready, but commits nothing: {nodes}"
                ));
            }
            let log_time = node.look(|engine| engine.ledger().time().0).await.unwrap_or(0);
            if UNIX_EPOCH + Duration::from_nanos(log_time) > wall_clock() + AHEAD_MAX {
                oracle.report_violation(format!("the log time of node {number} is ahead"));
            }
        }
        sleep(INTERVAL).await;
    }
}

/// The state of all nodes, for the report of a violation.
pub(super) fn describe(running: &Running) -> String {
    let line = |(number, node): (usize, Arc<Node>)| {
        let (status, readiness) = (node.membership().status(), node.membership().readiness());
        let problems: Vec<_> = node.membership().member().health().own().problems().collect();
        let (role, term, committed, last) =
            (status.role, status.term, status.committed, status.last);
        format!(
            "node {number}: {role:?} in term {term}, {committed}/{last}, {readiness:?}, {problems:?}"
        )
    };
    running.all().into_iter().map(line).collect::<Vec<_>>().join("; ")
}
