//! Finds the requests whose callers wait for a reply at RabbitMQ, where no consumer here can send it.
//!
//! RabbitMQ reports neither the users of direct reply-to nor where a client publishes, so only a
//! request's `reply-to` shows this. Its name alone does not: Celery names a queue that may not exist.

use std::borrow::Cow;
use std::collections::HashMap;
use std::time::Duration;

use isthmus_amqp091::ReplyCode;
use isthmus_model::REPLY_QUEUE_PREFIX;
use isthmus_model::internal::GENERATED_PREFIX;
use percent_encoding::percent_decode_str;
use tokio::time::Instant;

use super::topology;
use crate::amqp091::calls::Calls;
use crate::amqp091::connection::Connection;
use crate::context::Context;
use crate::definition::migration::{CHECKS_REPLIES, Published};
use crate::definition::{Input, Uri, stream_argument};
use crate::end::{Cause, Failure};
use crate::message::Message;
use crate::rabbitmq;

/// How long RabbitMQ's answers are reused. It logs an error for each queue that it does not have.
const FRESH_FOR: Duration = Duration::from_secs(30);

const NAME_BYTES_MAX: usize = 255;

/// The queue that a reply address names. AMQP 1.0 and STOMP clients give it a prefix.
fn reply_queue(address: &str) -> Option<Cow<'_, str>> {
    let name = match address.strip_prefix("/queues/") {
        Some(encoded) => percent_decode_str(encoded).decode_utf8().ok()?,
        None => address.strip_prefix("/reply-queue/").unwrap_or(address).into(),
    };
    (1..=NAME_BYTES_MAX).contains(&name.len()).then_some(name)
}

/// The old broker, if `cx` is a move whose requests are checked.
fn checked_source(cx: &Context) -> Option<&[Uri]> {
    let Input::Amqp091(uris, from) = &cx.definition.input else { return None };
    let is_checked = cx.definition.migration.as_ref()?.checks_replies;
    (is_checked && stream_argument(&from.arguments).is_none()).then_some(uris)
}

async fn has_queue(connection: &mut Connection, name: &str) -> Result<bool, Failure> {
    let Err(failure) = connection.look_up_queue(name).await else { return Ok(true) };
    let exists = if connection.is_closed_with(ReplyCode::NotFound) {
        false
    } else if connection.is_closed_with(ReplyCode::ResourceLocked) {
        true
    } else if connection.is_closed_with(ReplyCode::AccessRefused) {
        [REPLY_QUEUE_PREFIX, GENERATED_PREFIX].iter().any(|prefix| name.starts_with(prefix))
    } else {
        return Err(failure);
    };
    connection.open_channel().await?;
    Ok(exists)
}

/// What happens to the replies for `queue`, and how to avoid it.
fn harm(queue: &str) -> String {
    // The rest of such a name lets anybody answer the caller.
    let place = match queue.starts_with(REPLY_QUEUE_PREFIX) {
        true => "through direct reply-to".to_owned(),
        false => format!("in queue '{queue}'"),
    };
    format!(
        "a caller waits for its reply {place} at the old broker, which consumers here cannot \
         reach; stop the callers, and start them here after the move. If they need no replies, move \
         the queue with `--option {CHECKS_REPLIES}=false`"
    )
}

/// What the old broker has recently said about reply queues.
#[derive(Default)]
pub(crate) struct ReplyQueues {
    exists: HashMap<String, bool>,
    expires_at: Option<Instant>,
}

impl ReplyQueues {
    /// For each of `queues`, whether only the old broker has it.
    async fn are_out_of_reach(
        &mut self,
        cx: &Context,
        uris: &[Uri],
        queues: &[&str],
    ) -> Result<Vec<bool>, Failure> {
        if self.expires_at.is_none_or(|at| at <= Instant::now()) {
            (self.exists, self.expires_at) = (HashMap::new(), Some(Instant::now() + FRESH_FOR));
        }
        let here = topology(&cx.shared).await?;
        let is_missing = |name: &str| here.queue(&cx.vhost, name).is_err();
        let mut connection = None;
        for name in queues.iter().copied().filter(|name| is_missing(name)) {
            if !self.exists.contains_key(name) {
                let open = match &mut connection {
                    Some(open) => open,
                    None => connection.insert(Box::new(Connection::open(cx, uris).await?)),
                };
                self.exists.insert(name.to_owned(), has_queue(open, name).await?);
            }
        }
        if let Some(open) = connection {
            open.close().await.ok();
        }
        Ok(queues.iter().map(|name| is_missing(name) && self.exists[*name]).collect())
    }

    /// The reasons to dead-letter messages of `batch`, by their index. A consumer here would process
    /// such a request, and its reply would be dropped as unroutable.
    pub(crate) async fn refusals(
        &mut self,
        cx: &Context,
        batch: &[Message],
    ) -> Result<HashMap<usize, String>, Failure> {
        let Some(uris) = checked_source(cx) else { return Ok(HashMap::new()) };
        // An operator who redrives a request wants it processed anyway.
        let new = batch.iter().enumerate().filter(|(_, message)| !message.is_redriven);
        let requests: Vec<_> = new
            .filter_map(|(at, it)| Some((at, reply_queue(it.properties.reply_to.as_deref()?)?)))
            .collect();
        // The transfers of a cutover are not stored, and their callers have been disconnected.
        if requests.is_empty() || !cx.shared.has_parameter(&cx.key()) {
            return Ok(HashMap::new());
        }
        let queues: Vec<&str> = requests.iter().map(|(_, queue)| &**queue).collect();
        let found = self.are_out_of_reach(cx, uris, &queues).await;
        let found =
            found.map_err(|it| it.at("looking up reply queues").caused_by(Cause::Outage))?;
        let refused = requests.iter().zip(found).filter(|(_, is_refused)| *is_refused);
        Ok(refused.map(|((at, queue), _)| (*at, harm(queue))).collect())
    }
}

/// Looking at a message uses up a delivery. A move that reads in both versions of AMQP does so
/// too, and is refused for a queue that would delay the message.
fn may_look(cx: &Context) -> bool {
    let reading = cx.definition.migration.as_ref().and_then(|it| it.reading.as_ref());
    reading.is_some_and(|it| {
        it.published == Published::Auto
            && it.delivery_limit.is_none_or(|limit| limit >= rabbitmq::DEFAULT_DELIVERY_LIMIT)
    })
}

/// The harm to the caller of the first request that waits for the move `cx`.
pub(super) async fn harm_to_first(cx: &Context, is_preview: bool) -> Option<String> {
    let uris = checked_source(cx)?;
    let known = &cx.shared.surveys.reply_queues;
    // Repeated refusals must not take a request to its delivery limit.
    let earlier = known.lock().remove(&cx.key());
    let is_out_of_reach = async |queue: &str| {
        let found = ReplyQueues::default().are_out_of_reach(cx, uris, &[queue]).await;
        found.is_ok_and(|all| all == [true])
    };
    let queue = match earlier {
        Some(queue) if is_out_of_reach(&queue).await => queue,
        _ if is_preview || !may_look(cx) => return None,
        _ => {
            let address = rabbitmq::first_properties(cx).await.ok()??.reply_to?;
            let queue = reply_queue(&address)?.into_owned();
            is_out_of_reach(&queue).await.then_some(queue)?
        }
    };
    let text = harm(&queue);
    known.lock().insert(cx.key(), queue);
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_address_names_a_queue() {
        for address in ["a b", "/queues/a%20b", "/reply-queue/a b"] {
            assert_eq!(reply_queue(address).as_deref(), Some("a b"));
        }
        assert_eq!([reply_queue(""), reply_queue(&"a".repeat(256))], [None, None]);
    }
}
