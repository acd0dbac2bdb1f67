//! Redriving and moving messages, which the broker does in a job.

use std::time::Duration;

use clap::Args;
use isthmus_api::jobs::{
    ActOnMessages, JobPreview, JobState, JobStatus, MessageAction, SkippedMessages,
};

use crate::api_client::{Reply, segment};
use crate::confirm::counted;
use crate::table::cell;
use crate::{Broker, ManageError};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    broker.show(&job, &summary("moved", job.progress.done_to.iter().flatten(), left));
    outcome(&job, if args.to.is_some() { "move" } else { "redrive" })
}

/// The job once it has ended.
pub(crate) fn wait(
    broker: &Broker,
    mut job: Reply<JobStatus>,
) -> Result<Reply<JobStatus>, ManageError> {
    while matches!(job.state, JobState::Running | JobState::Stopping) {
        std::thread::sleep(POLL_INTERVAL);
        job = broker.get(&format!("/api/jobs/{}", segment(&job.id)))?;
    }
    Ok(job)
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
