//! Moves the messages of one task: those that were in the queue when it started.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::redrive::Sources;
use isthmus_broker::{Broker, Client, Leader, Message};
use isthmus_model::{
    AttachMode, Candidate, CommandError, Filter, Outcome, QueueId, Sequence, Settlement,
    SharedFilter,
};
use tokio::time::MissedTickBehavior;

use super::{Job, RATE_MAX, note, sources};

/// Messages that are moved at once.
const STEP_MAX: i64 = 100;

/// Returns a message to its queue without counting a failed delivery.
const UNTOUCHED: Outcome = Outcome::Modify { delivery_failed: false, undeliverable_here: false };

/// How a task ends, unless the broker refuses something.
pub(super) enum End {
    /// None of its messages is left in the queue.
    Completed,
    Cancelled,
    /// Some messages did not come from a source of the queue.
    NoSource,
}

/// Leaves later messages alone, which may be redriven ones that have failed again.
#[derive(Debug)]
struct Before(Sequence);

impl Filter for Before {
    fn wants(&self, _: &Candidate<'_>) -> bool {
        true
    }

    fn next(&self, _priority: u8, first: Sequence) -> Range<Sequence> {
        if first < self.0 { first..self.0 } else { Sequence::MAX..Sequence::MAX }
    }
}

/// The sequence that the next message of a queue gets.
pub(super) async fn next_sequence(
    broker: &Broker,
    queue: QueueId,
) -> Result<Sequence, CommandError> {
    let next = broker.inspect(move |leader| leader.dispatcher().next_sequence(queue)).await;
    next.ok_or(CommandError::NotLeader)?.ok_or_else(deleted)
}

fn deleted() -> CommandError {
    CommandError::NotFound("the queue was deleted".to_owned())
}

/// Moves messages until the task ends. It waits for those that are in flight or delayed.
pub(super) async fn work(
    broker: &Broker,
    client: &Client,
    job: &mut Job,
) -> Result<End, CommandError> {
    let Some(task) = job.tasks.first().cloned() else { return Ok(End::Completed) };
    let end = match task.end {
        Some(end) => end,
        None => next_sequence(broker, job.queue).await?,
    };
    job.tasks[0].end = Some(end);
    let destination: Option<Arc<str>> = task.destination.as_deref().map(Arc::from);
    let known = Sources::of(broker, &job.vhost, &job.source).await;
    // The task's user may write to these. A message may have died in others, too.
    let mut allowed: HashSet<_> =
        sources(broker, &job.vhost, &job.source).await?.into_iter().collect();
    allowed.extend(known.of_bridges().iter().cloned());
    let destination_of = |message: &Message| {
        let source = || known.find(message.delivery().annotations.as_deref());
        destination.clone().or_else(|| source().filter(|queue| allowed.contains(queue)))
    };
    let rate = task.rate.unwrap_or(RATE_MAX).clamp(1, RATE_MAX);
    let step = rate.min(STEP_MAX);
    let mut ticks = tokio::time::interval(Duration::from_secs_f64(step as f64 / rate as f64));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // These stay checked out until the end, so that they are not received again.
    let mut without_source = Vec::new();
    let ended = loop {
        tokio::select! {
            biased;
            _ = job.is_cancelled.wait_for(|is_cancelled| *is_cancelled) => break End::Cancelled,
            _ = ticks.tick() => {}
        }
        let messages = receive(client, &job.source, step as u32, end).await?;
        if messages.is_empty() {
            if !without_source.is_empty() {
                break End::NoSource;
            }
            if !has_messages_before(broker, job.queue, end).await? {
                break End::Completed;
            }
            continue;
        }
        let mut by_destination: BTreeMap<Arc<str>, Vec<Settlement>> = BTreeMap::new();
        for message in messages {
            let list = match destination_of(&message) {
                Some(to) => by_destination.entry(to).or_default(),
                None => &mut without_source,
            };
            list.push(message.settled(UNTOUCHED));
        }
        for (to, messages) in by_destination {
            let mut parts = vec![messages];
            while let Some(mut part) = parts.pop() {
                match known.redrive(broker, &job.vhost, client, &to, part.clone()).await {
                    Ok(count) => job.tasks[0].moved += count.cast_signed(),
                    // They are too large together.
                    Err(CommandError::Limit(_)) if part.len() > 1 => {
                        let rest = part.split_off(part.len() / 2);
                        parts.extend([rest, part]);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        note(client, job).await?;
    };
    if !without_source.is_empty() {
        client.settle(without_source).await?;
    }
    Ok(ended)
}

async fn receive(
    client: &Client,
    queue: &str,
    max: u32,
    end: Sequence,
) -> Result<Vec<Message>, CommandError> {
    let filter = SharedFilter(Arc::new(Before(end)));
    let mut found = client.look(queue, AttachMode::Consume, max, filter).await?;
    let mut messages = Vec::new();
    while let Some(message) = found.next_if_any().await? {
        messages.push(message);
    }
    Ok(messages)
}

async fn has_messages_before(
    broker: &Broker,
    queue: QueueId,
    end: Sequence,
) -> Result<bool, CommandError> {
    let first = move |leader: &Leader<'_>| {
        let dispatcher = leader.dispatcher();
        // A queue with the same name may have replaced it.
        dispatcher.next_sequence(queue)?;
        Some(dispatcher.first_sequence(leader.ledger(), queue))
    };
    let first = broker.inspect(first).await.ok_or(CommandError::NotLeader)?.ok_or_else(deleted)?;
    Ok(first.is_some_and(|first| first < end))
}
