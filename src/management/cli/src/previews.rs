//! Shows what a change would do, and asks before one that removes messages or protection.

use clap::Args;
use isthmus_api::previews::{LossLimits, PolicyEffects, QueueEffect, ValueChange};

use crate::api_client::{ApiError, Reply};
use crate::confirm::{Confirm, counted};
use crate::table::printable;
use crate::trash::Permanent;
use crate::{Broker, ManageError, complain};

/// Queues that are listed without `--dry-run`.
const BRIEF_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct Review {
    /// Show what would happen, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Fail if the change could delete more messages, such as more than a dry run has shown
    #[arg(long, value_name = "NUMBER")]
    max_lost_messages: Option<u64>,
    #[command(flatten)]
    permanent: Permanent,
    #[command(flatten)]
    confirm: Confirm,
}

#[derive(Default)]
pub(crate) struct Summary {
    /// What only a dry run prints.
    pub(crate) details: Vec<String>,
    /// What may come as a surprise.
    pub(crate) lines: Vec<String>,
    /// What needs a confirmation, such as "delete 3 messages".
    pub(crate) harms: Vec<String>,
    /// The loss that `harms` describes.
    loss: LossLimits,
}

fn describe(queue: &QueueEffect) -> String {
    let mut parts = Vec::from_iter(
        queue
            .skipped_because
            .iter()
            .map(|why| format!("a policy does not apply to it, because {why}")),
    );
    parts.extend(queue.replaced_policy.iter().map(|name| format!("loses policy '{name}'")));
    parts.extend(queue.keys.iter().map(ValueChange::describe));
    if !queue.stops_dead_lettering.is_empty() {
        let reasons = queue.stops_dead_lettering.join(", ");
        parts.push(format!("may delete messages instead of dead-lettering them ({reasons})"));
    }
    if !queue.lost_targets.is_empty() {
        parts.push(format!(
            "its dead letters no longer reach '{}'",
            queue.lost_targets.join("', '")
        ));
    }
    for (count, before, after) in [
        (queue.discarded, "", "would be deleted"),
        (queue.dead_lettered, "", "would be dead-lettered"),
        (queue.at_risk, "up to ", "could be deleted"),
    ] {
        parts.extend((count > 0).then(|| format!("{before}{} {after}", counted(count, "message"))));
    }
    format!("queue '{}' in vhost '{}': {}", queue.name, queue.vhost, parts.join("; "))
}

impl Summary {
    pub(crate) fn of(effects: &PolicyEffects) -> Summary {
        let is_surprising = |it: &&QueueEffect| {
            it.discarded + it.dead_lettered + it.at_risk > 0
                || it.loses_target()
                || it.replaced_policy.is_some()
                || it.skipped_because.is_some()
        };
        let mut surprising = effects.queues.iter().filter(is_surprising);
        let mut summary = Summary {
            lines: surprising.by_ref().take(BRIEF_MAX).map(describe).collect(),
            harms: effects.harms(),
            loss: effects.limits(),
            ..Summary::default()
        };
        summary.details.extend(surprising.map(describe));
        let has_more = !summary.details.is_empty();
        summary.details.extend(effects.queues.iter().filter(|it| !is_surprising(it)).map(describe));
        if has_more {
            let changed = counted(effects.changed, "queue");
            summary.lines.push(format!(
                "in total, {changed} change, and a policy skips {}",
                effects.skipped
            ));
        }
        summary
    }
}

impl Review {
    /// Prints a preview. Returns the loss that it has shown, or `None` if the change is not to be made.
    pub(crate) fn decide<T>(
        &self,
        broker: &Broker,
        preview: Result<Reply<T>, ManageError>,
        summarize: impl FnOnce(&T) -> Summary,
    ) -> Result<Option<LossLimits>, ManageError> {
        let preview = match preview {
            Err(error) if self.dry_run => return Err(error),
            // The change itself reports a missing vhost.
            Err(ManageError::Api(ApiError::Refused { status: 404, .. })) => {
                return Ok(Some(LossLimits::default()));
            }
            other => other?,
        };
        let Summary { mut details, mut lines, harms, loss } = summarize(&preview);
        if self.dry_run {
            details.append(&mut lines);
            details.push("nothing was changed".to_owned());
            broker
                .show(&preview, &Vec::from_iter(details.iter().map(|it| printable(it))).join("\n"));
            return Ok(None);
        }
        lines.iter().for_each(|line| complain(&printable(line)));
        if !harms.is_empty() {
            self.confirm.ask(broker, &format!("Apply the change and {}", harms.join(" and ")))?;
        }
        Ok(Some(loss))
    }

    pub(crate) fn is_permanent(&self) -> bool {
        !self.permanent.path("").is_empty()
    }

    /// Whether the user is asked, or has agreed to everything.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.confirm.is_given()
    }

    /// Makes the change at `path`, with no greater loss than the one that was confirmed.
    pub(crate) fn send<T>(
        &self,
        broker: &Broker,
        path: &str,
        seen: LossLimits,
        send: impl Fn(&str) -> Result<T, ManageError>,
    ) -> Result<T, ManageError> {
        self.confirm.send(broker, &self.permanent.path(path), (seen, self.max_lost_messages), send)
    }
}
