//! Redriving and moving messages, which the broker does in a job.

use std::time::{Duration, Instant};

use clap::Args;
use isthmus_api::jobs::{
    ActOnMessages, JobPreview, JobState, JobStatus, MessageAction, SkippedMessages,
};

use crate::api_client::{Reply, segment};
use crate::confirm::counted;
use crate::table::cell;
use crate::{ApiError, Broker, ManageError, complain};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a command waits for a restart or a new leader.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(super) struct RedriveArgs {
    /// The name of the dead-letter queue, or amq.parked.QUEUE for the parked messages of a queue
    pub(super) name: String,
    /// Move the messages to this queue instead of their sources
    #[arg(long, value_name = "QUEUE")]
    to: Option<String>,
    /// Only messages that match this JMS selector
    #[arg(long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Only messages whose body contains this text
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    text: Option<String>,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn redrive(broker: &Broker, queue: &str, args: &RedriveArgs) -> Result<(), ManageError> {
    let request = ActOnMessages {
        action: if args.to.is_some() { MessageAction::Move } else { MessageAction::Return },
        to: args.to.clone(),
        sequences: None,
        selector: args.selector.clone(),
        text: args.text.clone(),
        all: true,
        dry_run: args.dry_run,
    };
    let path = format!("{queue}/messages/act");
    if args.dry_run {
        let preview = broker.post_for::<JobPreview>(&path, &request)?;
        let verb = if preview.complete { "would move" } else { "would move at least" };
        broker.show(&preview, &summary(verb, &preview.to, &preview.left));
        return Ok(());
    }
    let job = wait(broker, broker.post_for(&path, &request)?)?;
    let left = job.progress.left.as_deref().unwrap_or_default();
    let verb = if job.interrupted { "moved at least" } else { "moved" };
    broker.show(&job, &summary(verb, job.progress.done_to.iter().flatten(), left));
    outcome(&job, if args.to.is_some() { "move" } else { "redrive" })
}

/// The job once it has ended.
pub(crate) fn wait(
    broker: &Broker,
    mut job: Reply<JobStatus>,
) -> Result<Reply<JobStatus>, ManageError> {
    let (path, mut failing_since) = (format!("/api/jobs/{}", segment(&job.id)), None);
    while matches!(job.state, JobState::Running | JobState::Stopping) {
        std::thread::sleep(POLL_INTERVAL);
        let error = match broker.get(&path) {
            Ok(current) => {
                (job, failing_since) = (current, None);
                continue;
            }
            Err(error) => error,
        };
        if !is_outage(&error) || failing_since.is_some_and(|at: Instant| at.elapsed() > OUTAGE_MAX)
        {
            complain(&format!(
                "note: the job's result is unknown. A restore continues when the broker is back, \
                 and `isthmus status` reports other interrupted jobs; see also GET {path}"
            ));
            return Err(error);
        }
        if failing_since.is_none() {
            complain(&"note: the broker is unavailable; waiting for it");
            failing_since = Some(Instant::now());
        }
    }
    Ok(job)
}

fn is_outage(error: &ManageError) -> bool {
    matches!(
        error,
        ManageError::Api(ApiError::Request { .. } | ApiError::Refused { status: 502..=504, .. })
    )
}

/// Fails unless the job has moved all its messages.
pub(crate) fn outcome(job: &JobStatus, operation: &'static str) -> Result<(), ManageError> {
    let left = job.progress.left.as_deref().unwrap_or_default();
    let reason = match (job.state, &job.reason) {
        (JobState::Done, _) if left.is_empty() => return Ok(()),
        (JobState::Done, _) => "some messages remain".to_owned(),
        (_, Some(reason)) => cell(reason),
        (_, None) => "it was stopped".to_owned(),
    };
    Err(ManageError::Incomplete(operation, reason))
}

fn summary<'j>(
    verb: &str,
    moved: impl IntoIterator<Item = (&'j std::sync::Arc<str>, &'j u64)>,
    left: &[SkippedMessages],
) -> String {
    let line =
        |(to, count): (_, &u64)| format!("{verb} {} to {}", counted(*count, "message"), cell(to));
    let mut lines: Vec<String> = moved.into_iter().map(line).collect();
    if lines.is_empty() {
        lines.push(format!("{verb} 0 messages"));
    }
    for SkippedMessages { messages, reason, .. } in left {
        lines.push(format!("skipped {}: {}", counted(*messages, "message"), cell(reason)));
    }
    lines.join("\n")
}
