//! Jobs that a restart or a change of leader has left unfinished.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_api::jobs::{JobState, JobStatus, MessageAction};
use isthmus_broker::Topology;

use super::record::Record;
use crate::api::Api;
use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::findings::words::{counted, quoted};

/// How long an interruption is reported.
const REPORTED_MS: u64 = 24 * 3_600_000;

pub(super) fn is_recent_interruption(record: &Record, now_ms: u64) -> bool {
    let JobStatus { state, interrupted, ended_at, .. } = record.status;
    let is_recent = ended_at.is_some_and(|at| now_ms.saturating_sub(at) < REPORTED_MS);
    state == JobState::Failed && interrupted && is_recent
}

/// Those that nobody has repeated or stopped, and whose source still exists.
pub(crate) fn check(api: &Api, topology: &Topology, now_ms: u64) -> Vec<Finding> {
    let (records, mut found, mut reported) =
        (api.jobs.known().records(), Vec::new(), HashSet::new());
    for (at, record) in records.iter().enumerate().rev() {
        let task = &record.status.task;
        let repeats = |later: &Record| {
            later.is_on(&task.vhost, &task.queue) && later.status.task.action == task.action
        };
        if is_recent_interruption(record, now_ms)
            && !records[at + 1..].iter().any(repeats)
            && topology.queue(&task.vhost, &task.queue).is_ok()
        {
            // An object has one finding of a kind.
            found.extend(Some(finding(record)).filter(|it| reported.insert(it.about.clone())));
        }
    }
    found
}

fn finding(record: &Record) -> Finding {
    const REPEAT: &str = "Repeat it for the messages that remain in the queue. To leave them \
                          there, stop the job with DELETE /api/jobs/ID.";
    let JobStatus { id, task, progress, reason, .. } = &record.status;
    let (what, advice) = match task.action {
        _ if record.is_restore => (
            "restore to",
            "Fix the cause, and run `isthmus trash restore` again before the other messages expire \
             in the trash.",
        ),
        MessageAction::Move => ("move from", REPEAT),
        MessageAction::Return => ("redrive from", REPEAT),
        MessageAction::Delete => ("deletion of messages from", REPEAT),
        MessageAction::Copy => (
            "copy from",
            "Check the target queue, because repeating it copies the first messages again. To end \
             it here, stop the job with DELETE /api/jobs/ID.",
        ),
    };
    let queue = task.to.as_ref().filter(|_| record.is_restore).unwrap_or(&task.queue);
    let cause = reason.as_deref().filter(|_| record.is_restore);
    let reason = format!(
        "A restart or a change of leader interrupted job {id} after at least {}.{}",
        counted(progress.done, "message"),
        cause.map(|why| format!(" It could not continue: {}", quoted(why))).unwrap_or_default(),
    );
    let about = About::Queue((task.vhost.as_str().into(), Arc::clone(queue)));
    let title = format!("A {what} queue {queue} is incomplete");
    Finding::new(Kind::JobInterrupted, about, title, reason, advice)
}
