//! DeleteMessage, ChangeMessageVisibility, and both for batches.

use std::borrow::Cow;

use isthmus_broker::Environment;
use isthmus_model::{LeaseAnswer, LeaseChange, LeaseEnd};

use super::handle::{Handle, Opener};
use super::lookup::Named;
use crate::common::answer::Answer;
use crate::common::batch;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::queue::Queue;
use crate::common::stats::add;
use crate::common::value::Fields;

/// The longest time from the receipt of a message until it is visible again, in seconds.
const VISIBILITY_MAX_S: i64 = 43_200;

/// What is done to messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Delete,
    Change,
}

/// What one entry asks for.
struct Request<'v> {
    handle: Cow<'v, str>,
    change: LeaseChange,
}

fn invalid_handle(handle: &str) -> Error {
    let text = format!("The input receipt handle \"{handle}\" is not a valid receipt handle.");
    Error::new(Code::ReceiptHandleIsInvalid, text)
}

impl Action {
    /// Reads an entry with its handle.
    fn read<'v>(
        self,
        env: &Environment,
        fields: Fields<'v, '_>,
        opened: Option<Handle>,
        queue: &Queue,
    ) -> Result<Request<'v>, Error> {
        let handle = fields.required("ReceiptHandle")?;
        let opened = opened.filter(|opened| opened.queue == queue.id);
        let opened = opened.ok_or_else(|| invalid_handle(&handle))?;
        let to = match self {
            Action::Delete => LeaseEnd::Delete,
            Action::Change => LeaseEnd::VisibleAfter(visibility(env, fields, &opened)? * 1_000),
        };
        let Handle { queue, sequence, salt, epoch, .. } = opened;
        Ok(Request { handle, change: LeaseChange { queue, sequence, salt, epoch, to } })
    }

    /// What the client is told.
    fn result(self, answer: LeaseAnswer, handle: &str, is_in_batch: bool) -> Result<(), Error> {
        match (self, answer) {
            (_, LeaseAnswer::Done) | (Action::Delete, LeaseAnswer::Gone) => Ok(()),
            (_, LeaseAnswer::Ended | LeaseAnswer::TakenSince) if is_in_batch => {
                Err(Error::new(Code::ReceiptHandleIsInvalid, "The receipt handle has expired"))
            }
            (_, LeaseAnswer::Ended | LeaseAnswer::TakenSince) => {
                Err(Error::value(handle, "ReceiptHandle", "The receipt handle has expired."))
            }
            (Action::Change, LeaseAnswer::Gone) => Err(Error::value(
                handle,
                "ReceiptHandle",
                "Message does not exist or is not available for visibility timeout change.",
            )),
        }
    }
}

/// The new timeout of a message, in seconds.
fn visibility(env: &Environment, fields: Fields<'_, '_>, handle: &Handle) -> Result<u64, Error> {
    let name = "VisibilityTimeout";
    let seconds = fields.number(name)?.ok_or_else(|| Error::missing(name))?;
    if !(0..=VISIBILITY_MAX_S).contains(&seconds) {
        let reason = "VisibilityTimeout must be an integer between 0 and 43200.";
        return Err(Error::value(&seconds.to_string(), name, reason));
    }
    let held_s = (env.now_s() - i64::from(handle.received_s)).max(0);
    if held_s + seconds > VISIBILITY_MAX_S {
        let reason = "Total VisibilityTimeout for the message is beyond the limit [43200 seconds].";
        return Err(Error::value(&seconds.to_string(), name, reason));
    }
    Ok(seconds.unsigned_abs())
}

/// The handles of entries; `None` for each that this broker has not made.
fn opened(call: &Call<'_>, entries: &[Fields<'_, '_>]) -> Vec<Option<Handle>> {
    let mut opener = Opener::new(&*call.connection.shared.handles);
    let open = |entry: &Fields<'_, '_>| {
        let handle = entry.text("ReceiptHandle").ok().flatten()?;
        opener.open(&handle)
    };
    entries.iter().map(open).collect()
}

/// The queue of a request. One that was declared anew within the last second has other handles than
/// the one that is remembered.
async fn queue(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    handles: &[Option<Handle>],
) -> Result<Named, Error> {
    let named = call.queue(fields).await?;
    let is_other = handles.iter().flatten().any(|handle| handle.queue != named.queue.id);
    if is_other { call.queue_now(fields).await } else { Ok(named) }
}

async fn one(call: &Call<'_>, fields: Fields<'_, '_>, action: Action) -> Result<Answer, Error> {
    let handles = opened(call, &[fields]);
    let Named { account, queue } = queue(call, fields, &handles).await?;
    let handle = handles.into_iter().next().flatten();
    let Request { handle, change } = action.read(call.env(), fields, handle, &queue)?;
    for answer in account.client.change_leases(&queue.name, vec![change]).await? {
        action.result(answer, &handle, false)?;
    }
    count(call, action, 1);
    Ok(call.answer(0))
}

async fn all(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    action: Action,
    (entry, result): (&'static str, &'static str),
) -> Result<Answer, Error> {
    let entries = batch::entries(fields, entry)?;
    let each: Vec<Fields<'_, '_>> = entries.iter().map(|(_, entry)| *entry).collect();
    let handles = opened(call, &each);
    let Named { account, queue } = queue(call, fields, &handles).await?;
    let requests: batch::Results<'_, Request<'_>> = entries
        .into_iter()
        .zip(handles)
        .map(|((id, entry), handle)| (id, action.read(call.env(), entry, handle, &queue)))
        .collect();
    let changes: Vec<LeaseChange> =
        requests.iter().filter_map(|(_, request)| Some(request.as_ref().ok()?.change)).collect();
    let mut answers = match changes.is_empty() {
        true => Vec::new(),
        false => account.client.change_leases(&queue.name, changes).await?,
    }
    .into_iter();
    let mut results = Vec::with_capacity(requests.len());
    for (id, request) in requests {
        let result = request.and_then(|request| {
            // There is an answer for each change.
            let answer = answers.next().unwrap_or(LeaseAnswer::Gone);
            action.result(answer, &request.handle, true)
        });
        results.push((id, result));
    }
    let succeeded = results.iter().filter(|(_, result)| result.is_ok()).count();
    count(call, action, succeeded);
    let mut answer = call.answer(32 * results.len());
    batch::write(&mut answer, result, &results, |_, ()| {});
    // Unlike SendMessageBatch, these operations have both lists in their response.
    if succeeded == results.len() {
        answer.empty_list("Failed");
    } else if succeeded == 0 {
        answer.empty_list("Successful");
    }
    Ok(answer)
}

fn count(call: &Call<'_>, action: Action, messages: usize) {
    if action == Action::Delete {
        add(&call.connection.shared.counts.deleted, messages as u64);
    }
}

/// DeleteMessage
pub(crate) async fn delete(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    one(call, fields, Action::Delete).await
}

/// DeleteMessageBatch
pub(crate) async fn delete_batch(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let names = ("DeleteMessageBatchRequestEntry", "DeleteMessageBatchResultEntry");
    all(call, fields, Action::Delete, names).await
}

/// ChangeMessageVisibility
pub(crate) async fn change(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    one(call, fields, Action::Change).await
}

/// ChangeMessageVisibilityBatch
pub(crate) async fn change_batch(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let names =
        ("ChangeMessageVisibilityBatchRequestEntry", "ChangeMessageVisibilityBatchResultEntry");
    all(call, fields, Action::Change, names).await
}
