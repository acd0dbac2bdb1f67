//! Stores a link's deliveries at this broker. They are acknowledged only after that.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isthmus_backoff::backoff;
use isthmus_bridge::remote::Echoes;
use isthmus_bridge::{Failure, State};
use isthmus_broker::Client;
use isthmus_model::federation::{Diverted, Relay};
use isthmus_model::{Batch, BatchAnnotations, BatchBuilder, Halt, PublishRefusal};

use super::convert::{Converter, Message};
use super::poison::{self, DeadLetterQueue};
use super::recent::Recent;
use super::{Link, replies};
use crate::amqp::{Calls, Channel, Delivery, Server};

/// The first and the longest pause while this broker refuses a message.
const PAUSES: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(1)];

/// The link shows as full once its pause has grown to this. A queue that is being consumed may be
/// full for a moment with every batch.
const FULL_AT_PAUSE: Duration = Duration::from_millis(300);

/// Diverted copies are logged again after this many milliseconds without any.
const DIVERTED_QUIET_MS: u64 = 60_000;

/// Publishes a link's deliveries locally.
pub(super) struct Forwarder<'l> {
    link: &'l Link,
    client: Arc<Client>,
    converter: Converter,
    recent: &'l mut Recent,
    dead_letters: DeadLetterQueue,
    /// The tag of the last delivery that is stored and not acknowledged.
    stored_upto: Option<u64>,
}

impl<'l> Forwarder<'l> {
    pub(super) async fn new(
        link: &'l Link,
        server: &Server,
        recent: &'l mut Recent,
    ) -> Result<Forwarder<'l>, Failure> {
        let client = link.shared.client(&link.plan.upstream).await?;
        let broker = &link.shared.options.broker;
        let echoes = Echoes::new(broker, &link.plan.key.vhost);
        let converter = Converter::new(&link.plan, server, broker.encodings(), Some(echoes));
        let dead_letters = DeadLetterQueue::default();
        Ok(Forwarder { link, client, converter, recent, dead_letters, stored_upto: None })
    }

    /// Stores the deliveries that have arrived, and returns how many there were.
    pub(super) async fn store(&mut self, channel: &mut Channel) -> Result<usize, Failure> {
        let (deliveries, mut held) = channel.take();
        let count = deliveries.iter().take_while(|each| each.skipped_bytes.is_none()).count();
        let mut left = convert(self.link, &self.converter, &deliveries[..count], self.recent);
        let dropped = (count - left.len()) as u64;
        self.link.meter.update(|status| status.dropped += dropped);
        let mut pause = PAUSES[0];
        // Fetching them again instead would use up their delivery limit upstream.
        while let before @ 1.. = left.len() {
            let refusal = if left.messages.is_empty() {
                self.dead_letters.store(self.link, &mut left.dead_letters).await?
            } else {
                publish(self.link, &self.client, &self.converter.relay, &mut left, self.recent)
                    .await?
            };
            let Some(failure) = refusal else { continue };
            if left.len() < before {
                pause = PAUSES[0];
            } else if pause >= FULL_AT_PAUSE {
                self.link.fail(&failure);
                held.clear();
                if channel.connection.is_congested() {
                    // What waits behind them must not keep the connection from serving other links.
                    channel.give_up(&failure);
                }
            }
            tokio::time::sleep(pause).await;
            pause = backoff(pause, 1, PAUSES[1]);
        }
        if let Some(last) = deliveries[..count].last() {
            self.link.recover();
            self.stored_upto = Some(last.tag);
        }
        let Some(bytes) = deliveries.get(count).and_then(|next| next.skipped_bytes) else {
            return Ok(count);
        };
        self.acknowledge(channel);
        self.link.is_stuck.store(true, Ordering::Relaxed);
        Err(Failure::refused(format!(
            "a message has {bytes} bytes; raise limits.message_bytes_max, or remove the message \
             upstream and restart the link"
        )))
    }

    /// Acknowledges what is stored.
    pub(super) fn acknowledge(&mut self, channel: &Channel) {
        if let Some(tag) = self.stored_upto.take() {
            channel.acknowledge(tag);
        }
    }

    /// Cancels the consumer `tag`, and stores what is in flight, so that nothing is delivered again.
    pub(super) async fn finish(&mut self, channel: &mut Channel, tag: &str) -> Result<(), Failure> {
        channel.cancel(tag, true);
        while !channel.is_drained() {
            channel.ready().await?;
            self.store(channel).await?;
        }
        self.acknowledge(channel);
        // Its reply says that the upstream has read the acknowledgement.
        channel.look_up_exchange("amq.direct").await
    }
}

/// What is not stored yet.
struct Unstored<'d> {
    messages: Vec<Message<'d>>,
    dead_letters: Vec<Message<'d>>,
}

impl Unstored<'_> {
    fn len(&self) -> usize {
        self.messages.len() + self.dead_letters.len()
    }
}

/// Leaves out duplicates, and messages in a loop.
fn convert<'d>(
    link: &Link,
    converter: &'d Converter,
    deliveries: &'d [Delivery],
    recent: &Recent,
) -> Unstored<'d> {
    let (mut messages, mut dead_letters) = (Vec::with_capacity(deliveries.len()), Vec::new());
    for delivery in deliveries {
        let bytes = delivery.body.len() as u64;
        match converter.convert(delivery) {
            Ok(None) => {}
            Ok(Some(Message { redelivered: true, id: Some(id), .. })) if recent.contains(&id) => {}
            Ok(Some(message)) if bytes > link.shared.options.message_bytes_max => {
                let reason = format!("its {bytes} bytes exceed limits.message_bytes_max");
                dead_letters.push(poison::dead_letter(message, &reason));
            }
            Ok(Some(message)) => messages.push(message),
            Err(malformed) => dead_letters.push(poison::unreadable(delivery, malformed)),
        }
    }
    Unstored { messages, dead_letters }
}

/// Publishes `messages`, and leaves those that were refused. Returns why the first of them must wait,
/// unless it has become a dead letter.
async fn publish(
    link: &Link,
    client: &Client,
    relay: &Relay,
    Unstored { messages, dead_letters }: &mut Unstored<'_>,
    recent: &mut Recent,
) -> Result<Option<Failure>, Failure> {
    let shortage = client.shortage();
    if shortage.is_persistent() {
        link.fail(&Failure::new(State::Blocked, format!("this broker is {}", shortage.reason())));
    }
    if link.plan.upstream.is_mesh {
        replies::prepare(link, messages).await?;
    }
    let halt = Halt::default();
    let batches = batches_of(relay, Some(&halt), messages);
    let (mut refusals, mut first) = (vec![None; messages.len()], 0);
    for (batch, exceptions) in batches.iter().zip(client.publish_all(&batches).await?) {
        exceptions
            .iter()
            .for_each(|refused| refusals[first + refused.record as usize] = Some(refused.refusal));
        first += batch.records.len();
    }
    report_diverted(link, &halt.diverted());
    let first_refusal = refusals.iter().find_map(|refusal| *refusal);
    let (mut forwarded, mut bytes, mut repeated, mut refusals) = (0, 0, 0, refusals.into_iter());
    messages.retain(|message| {
        if refusals.next().flatten().is_some() {
            return true;
        }
        message.id.into_iter().for_each(|id| recent.insert(id));
        forwarded += 1;
        bytes += message.body.len() as u64;
        repeated += u64::from(message.redelivered);
        false
    });
    link.meter.update(|status| {
        status.forwarded += forwarded;
        status.bytes += bytes;
        status.repeated += repeated;
    });
    let Some(refusal) = first_refusal else { return Ok(None) };
    let failure = explain(link, refusal, &messages[0]);
    if !poison::is_at_fault(link, &messages[0], refusal).await {
        return Ok(Some(failure));
    }
    dead_letters.push(poison::dead_letter(messages.remove(0), failure.text()));
    Ok(None)
}

fn report_diverted(link: &Link, diverted: &Diverted) {
    let Some(queue) = &diverted.queue else { return };
    let (now_ms, mut before) = (link.shared.options.env.now_ms(), None);
    link.meter.update(|status| {
        status.diverted += diverted.copies;
        status.discarded += diverted.discarded;
        before = status.last_diverted.replace((now_ms, Arc::clone(queue)));
    });
    if before.is_none_or(|(at_ms, _)| now_ms >= at_ms + DIVERTED_QUIET_MS) {
        tracing::warn!(
            queue = &**queue,
            "the link no longer waits for a full queue; its copies are dead-lettered or discarded"
        );
    }
}

/// One batch for each run of messages that have the same encoding.
pub(super) fn batches_of(
    relay: &Relay,
    halt: Option<&Halt>,
    messages: &[Message<'_>],
) -> Vec<Arc<Batch>> {
    let runs = messages.chunk_by(|one, next| one.encoding == next.encoding);
    runs.map(|run| batch_of(relay, halt, run)).collect()
}

/// A batch of messages that have the same encoding.
fn batch_of(relay: &Relay, halt: Option<&Halt>, messages: &[Message<'_>]) -> Arc<Batch> {
    let bytes =
        messages.iter().map(|message| message.head.len() + message.body.len()).sum::<usize>();
    let mut batch = BatchBuilder::with_capacity(
        messages[0].encoding,
        messages.len(),
        bytes + 64 * messages.len().min(16),
    );
    for run in messages.chunk_by(|one, next| {
        (&one.routing_key, &one.exchange) == (&next.routing_key, &next.exchange)
    }) {
        let address = batch.address(&run[0].exchange, &run[0].routing_key);
        run.iter()
            .for_each(|message| batch.add(address, &message.head, message.body, message.options));
    }
    let marks = BatchAnnotations::relayed(
        relay.clone(),
        halt.cloned(),
        messages.iter().map(|message| message.annotations.clone()).collect(),
    );
    Arc::new(Batch { marks, ..batch.finish() })
}

fn explain(link: &Link, refusal: PublishRefusal, message: &Message<'_>) -> Failure {
    let (key, kind, name) = (&message.routing_key, link.plan.key.kind.name(), &link.plan.key.name);
    match refusal {
        PublishRefusal::Full | PublishRefusal::Duplicate => Failure::new(
            State::Full,
            format!(
                "a queue here for routing key '{key}' is full and refuses messages; empty it, or raise its limit"
            ),
        ),
        PublishRefusal::TooLarge => {
            Failure::refused("it exceeds the MaximumMessageSize of a queue here")
        }
        PublishRefusal::Forbidden => {
            let user = link.plan.upstream.user.as_deref().unwrap_or_default();
            Failure::refused(format!(
                "the upstream's owner '{user}' may not write to {kind} '{name}' with routing key '{key}'"
            ))
        }
        _ => Failure::temporary(format!(
            "{kind} '{name}' does not take messages here; it may have been deleted"
        )),
    }
}
