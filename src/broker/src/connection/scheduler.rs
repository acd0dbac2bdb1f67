//! Requests to `ActiveMQ.Scheduler.Management`.

use std::sync::Arc;

use isthmus_contract::jms::Destination;
use isthmus_model::jobs::{JOB_ID, JOBS_MAX, JobOp};
use isthmus_model::{Action, Command, CommandError, ManageOp, Reply, Table, Value};

use super::requests::Requester;
use crate::access::Access;
use crate::scheduler::{JobFilter, Manage, Scheduler};

const ACTION: &str = "AMQ_SCHEDULER_ACTION";
const START_TIME: &str = "ACTION_START_TIME";
const END_TIME: &str = "ACTION_END_TIME";

/// Bytes of bodies that a browse copies before it checks the memory alarm again.
const COPIED_BYTES_ENOUGH: u64 = 4 << 20;

impl Manage for Requester {
    async fn manage(&mut self, op: ManageOp) -> Result<Reply, CommandError> {
        self.ask(|token| Command::Manage { token, op }).await
    }
}

pub(super) async fn serve(
    mut requester: Requester,
    mut access: Box<dyn Access>,
) -> Result<(), CommandError> {
    let (request, vhost) = (requester.request.clone(), Arc::clone(&requester.vhost));
    let headers = &request.headers;
    let filter = JobFilter::between(time(headers, START_TIME)?, time(headers, END_TIME)?);
    let action = headers.get(ACTION).and_then(Value::as_str);
    if action == Some("BROWSE") {
        requester.ensure_reply_queue(&mut *access).await?;
    }
    let mut scheduler = Scheduler::new(requester, access, vhost);
    let missing = |text: &str| CommandError::Invalid(text.to_owned());
    match action {
        Some("BROWSE") => {
            let reply_to = request.reply_to.as_deref().filter(|to| !to.is_empty());
            let reply_to = reply_to.ok_or_else(|| missing("BROWSE needs a reply-to address"))?;
            browse(&mut scheduler, &filter, Destination::from_reply_to(reply_to)).await
        }
        Some("REMOVE") => {
            let id = headers.get(JOB_ID).and_then(Value::as_str);
            let id = id.ok_or_else(|| missing("REMOVE needs the property 'scheduledJobId'"))?;
            // A job that does not exist may just have fired for the last time.
            scheduler.remove(id).await.map(drop)
        }
        Some("REMOVEALL") => scheduler.remove_all(&filter).await.map(drop),
        _ => Err(CommandError::Invalid(format!(
            "property '{ACTION}' must be BROWSE, REMOVE or REMOVEALL"
        ))),
    }
}

fn time(headers: &Table, name: &str) -> Result<Option<u64>, CommandError> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    match value.as_i64().or_else(|| value.as_str()?.trim().parse().ok()) {
        Some(ms) => Ok(Some(ms.max(0).cast_unsigned())),
        None => Err(CommandError::Invalid(format!(
            "property '{name}' must be a number of milliseconds since 1970"
        ))),
    }
}

/// Sends a copy of each job to `to`, in the order of their next firings.
async fn browse(
    scheduler: &mut Scheduler<Requester>,
    filter: &JobFilter,
    to: Destination,
) -> Result<(), CommandError> {
    if !scheduler.may(Action::Write, &to).await? {
        let text = format!("BROWSE needs the permission to send to its reply-to address, {to}");
        return Err(CommandError::Refused(text));
    }
    let (mut found, mut next) = (Vec::new(), Some(0));
    while let Some(from) = next {
        let jobs;
        (jobs, next) = scheduler.page(Action::Read, filter, from).await?;
        found.extend(jobs.iter().map(|job| (job.due, job.id, u64::from(job.body_bytes))));
    }
    found.sort_unstable_by_key(|(due, id, _)| (*due, id.sequence));
    let mut found = found.into_iter().peekable();
    while found.peek().is_some() {
        if scheduler.session.common.pressure.shortage().memory {
            return Err(CommandError::Limit(format!(
                "the broker is low on memory: browse fewer jobs, with {START_TIME} and {END_TIME}"
            )));
        }
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        while let Some((_, id, body_bytes)) =
            found.next_if(|_| jobs.len() < JOBS_MAX && bytes < COPIED_BYTES_ENOUGH)
        {
            jobs.push(id);
            bytes += body_bytes;
        }
        let (exchange, routing_key) = (Arc::clone(&to.exchange), Arc::clone(&to.key));
        scheduler.execute(JobOp::Copy { jobs, exchange, routing_key }).await?;
    }
    Ok(())
}
