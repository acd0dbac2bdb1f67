//! Takes the messages of one round, in order and without a change.
//!
//! A quorum queue puts a returned message behind those that were returned before. So a round that
//! returns any message first takes all redeliveries.

use std::collections::{HashMap, VecDeque};

use isthmus_amqp10::codec::Sections;
use isthmus_amqp091::client::Delivery as Content;
use isthmus_amqp091::convert::to_neutral;
use tokio::time::sleep;

use super::{Delivery, REQUEUE_PAUSE, Round, Rounds};
use crate::end::{Cause, Failure};
use crate::message::{Id, Message, hash};
use crate::rabbitmq::deliveries::{Returns, returns};
use crate::rabbitmq::forms::{self, Origin};
use crate::rabbitmq::readers::{Link, MODIFIED, fetch};
use crate::rabbitmq::{NAME_THE_PROTOCOL, explain_crash, is_crash, pair};
use crate::{amqp10, amqp091};

/// The largest round of a quorum queue's redeliveries, in messages and in bytes.
const RETURNED_MAX: usize = 60_000;
const RETURNED_BYTES_MAX: usize = 256 << 20;

/// Why a message goes to the bridge's dead-letter queue.
const READ_ONCE: &str = "it was at its delivery limit, so it could be read in only one version of \
                         AMQP, and may lack table and array headers or fields of AMQP 1.0";

/// A message that a round has taken.
pub(super) struct Seen {
    delivery: Delivery,
    message: Message,
    /// Whether it needs no second read.
    is_final: bool,
    returns: Returns,
}

/// What both forms of a message have in common.
fn fingerprint(routing_key: &str, body: &[u8]) -> Id {
    hash(&[routing_key.as_bytes(), body])
}

fn halt(problem: &str) -> Failure {
    Failure::refused(format!("{problem}; {NAME_THE_PROTOCOL}")).caused_by(Cause::Message)
}

impl Seen {
    fn finish(mut self) -> (Delivery, Message) {
        if matches!(self.delivery, Delivery::Amqp10(_)) {
            forms::keep_amqp10(&mut self.message);
        }
        (self.delivery, self.message)
    }
}

impl Rounds {
    pub(super) async fn take(&mut self) -> Result<Round, Failure> {
        if self.expects_decimals {
            return self.take_with_decimals(self.size, None).await;
        }
        if self.turns.front().is_some_and(|it| !it.is_final) {
            let count = self.turns.iter().take_while(|it| !it.is_final).count();
            let turn = self.turns.drain(..count).collect();
            self.link.detach().await?;
            return self.read_again(turn).await;
        }
        let mut seen = match self.receive().await {
            Err(crash) if self.reads_twice && is_crash(&crash) => {
                self.link = Link::open(&self.cx, &self.uris, &self.queue).await?;
                self.turns.clear();
                sleep(REQUEUE_PAUSE).await;
                let count = self.size.max(self.size_max as u16);
                return self.take_with_decimals(count, Some(crash)).await;
            }
            seen => seen.map_err(explain_crash)?,
        };
        self.check_mismatch().await?;
        if !self.has_single_consumer || seen.iter().all(|it| it.is_final) {
            return self.complete(seen).await;
        }
        // The channel gets nothing while the link is attached, so they take turns.
        self.forward_ready(&mut seen).await?;
        self.turns = seen.into();
        Ok(Vec::new())
    }

    /// Waits for messages on the link.
    async fn receive(&mut self) -> Result<Vec<Seen>, Failure> {
        let turn = self.turns.iter().take_while(|it| it.is_final).count();
        let mut asked = if turn > 0 { turn } else { self.size.into() };
        self.link.grant(&self.cx, asked as u16).await?;
        while self.link.arrived.is_empty() && self.step().await? {}
        let mut seen = self.drain().await?;
        if seen.iter().all(|it| it.is_final) {
            let before = self.turns.drain(..turn.min(seen.len()));
            for (now, before) in seen.iter_mut().zip(before) {
                now.message.redelivered &=
                    before.message.redelivered || before.message.body != now.message.body;
            }
            return Ok(seen);
        }
        self.turns.clear();
        while seen.get(asked - 1).is_some_and(|last| last.returns.is_returned) {
            let bytes: usize = seen.iter().map(|it| it.message.bytes()).sum();
            if asked >= RETURNED_MAX || bytes >= RETURNED_BYTES_MAX {
                self.forward_ready(&mut seen).await?;
                return Err(halt("too many messages await redelivery to read each twice"));
            }
            let more = asked.min(super::ROUND_MAX);
            asked += more;
            self.size = asked as u16;
            self.link.grant(&self.cx, more as u16).await?;
            seen.extend(self.drain().await?);
        }
        Ok(seen)
    }

    /// What the link gets for its remaining credit.
    async fn drain(&mut self) -> Result<Vec<Seen>, Failure> {
        self.link.drain().await?;
        let arrived = std::mem::take(&mut self.link.arrived);
        Ok(arrived.into_iter().map(|(id, bytes)| self.first_form(id, bytes)).collect())
    }

    /// A delivery over AMQP 1.0.
    fn first_form(&mut self, id: u32, bytes: Vec<u8>) -> Seen {
        let Sections { header, annotations, .. } = Sections::read(&bytes).unwrap_or_default();
        let returns = returns(|it| annotations.get(it).as_i64().filter(|_| !header.first_acquirer));
        self.cx.meter.deliveries.lock().receive(returns);
        self.has_redeliveries |= !header.first_acquirer;
        let mut message = amqp10::source::message(bytes, &self.queue, true, self.cx.env().now_ms());
        // RabbitMQ flags every dead letter as acquired before.
        message.redelivered &=
            self.has_read_before || message.properties.headers.get(forms::DEATHS).is_none();
        let mut is_final = !self.reads_twice || forms::origin(&message) == Origin::Amqp10;
        if !is_final && returns.counted >= self.delivery_limit {
            forms::convert_to_amqp091(&mut message);
            (message.rejection, is_final) = (Some(READ_ONCE.to_owned()), true);
        }
        if is_final {
            message.receipt.id = message.publishers_id();
            message.check_size(self.cx.shared.message_bytes_max);
            message.start_expiry();
        }
        Seen { delivery: Delivery::Amqp10(id), message, is_final, returns }
    }

    /// A delivery over AMQP 0-9-1.
    fn second_form(&self, content: Content) -> (Delivery, Message) {
        let mut head = Vec::from(content.head);
        forms::remove_delivery_counts(&mut head);
        let message = amqp091::source::message(&self.cx, Content { head: head.into(), ..content });
        (Delivery::Amqp091(message.receipt.tag), message)
    }

    /// The same without a first form. Only AMQP 0-9-1 has decimals, so those need none.
    fn only_form(&self, content: Content) -> Seen {
        let headers = to_neutral(&content.head).headers;
        let returns = returns(|name| headers.get(name)?.as_i64().filter(|_| content.redelivered));
        self.cx.meter.deliveries.lock().receive(returns);
        let mut is_final = headers.0.iter().any(forms::is_unconvertible);
        let (delivery, mut message) = self.second_form(content);
        if !is_final && returns.counted >= self.delivery_limit {
            (message.rejection, is_final) = (Some(READ_ONCE.to_owned()), true);
        }
        Seen { delivery, message, is_final, returns }
    }

    /// Before `seen` is returned, moves its leading final messages and those that would be dropped.
    async fn forward_ready(&mut self, seen: &mut Vec<Seen>) -> Result<(), Failure> {
        let mut leads = true;
        let ready = seen.extract_if(.., |it| {
            leads &= it.is_final;
            leads || it.returns.counted >= self.delivery_limit
        });
        let round = ready.map(Seen::finish).collect();
        self.forward(round).await
    }

    /// Returns the messages that need a second read, and reads them.
    async fn complete(&mut self, seen: Vec<Seen>) -> Result<Round, Failure> {
        let returned = seen.iter().filter_map(|it| match it.delivery {
            Delivery::Amqp10(id) if !it.is_final => Some(id),
            _ => None,
        });
        let returned: Vec<u32> = returned.collect();
        if !returned.is_empty() {
            self.link.settle(&returned, MODIFIED);
            self.link.drain().await?;
        }
        self.read_again(seen).await
    }

    async fn read_again(&mut self, seen: Vec<Seen>) -> Result<Round, Failure> {
        // First forms and their places in the round, by fingerprint. An invalid message has none.
        let mut awaited: HashMap<Option<Id>, VecDeque<(usize, Message)>> = HashMap::new();
        let (mut round, mut count) = (Vec::new(), 0);
        for each in seen {
            if each.is_final {
                round.push(Some(each.finish()));
                continue;
            }
            let first = each.message;
            let key = first.head.as_ref().map(|_| fingerprint(&first.routing_key, &first.body));
            awaited.entry(key).or_default().push_back((round.len(), first));
            round.push(None);
            count += 1;
        }
        for content in fetch(&mut self.channel, &self.queue, count).await? {
            let keys = [
                Some(fingerprint(&String::from_utf8_lossy(&content.routing_key), &content.body)),
                None,
            ];
            // A first delivery cannot be a message that this round has returned.
            let found = keys.iter().filter(|_| content.redelivered).find_map(|key| {
                let alike = awaited.get_mut(key)?;
                alike.remove(alike.iter().position(|it| pair::is_match(&it.1, &content.head))?)
            });
            if let Some((at, first)) = found {
                let (delivery, mut message) =
                    self.second_form(Content { redelivered: first.redelivered, ..content });
                if let Some(sections) = forms::sections(&first) {
                    pair::join(&mut message, &sections);
                }
                round[at] = Some((delivery, message));
                continue;
            }
            // It has overtaken the awaited ones, or they have expired or gone to another consumer.
            let stray = self.only_form(content);
            if stray.returns.counted >= self.delivery_limit {
                round.push(Some(stray.finish()));
            }
        }
        if round.iter().any(Option::is_none) {
            self.has_strays = true;
            self.turns.clear();
            // Other consumers could take all of a small round, every time.
            self.size = (2 * round.len()).min(self.size_max) as u16;
        }
        Ok(round.into_iter().flatten().collect())
    }

    /// Finds the messages with decimals over AMQP 0-9-1, and lets the link take only the others.
    async fn take_with_decimals(
        &mut self,
        count: u16,
        crash: Option<Failure>,
    ) -> Result<Round, Failure> {
        let fetched = fetch(&mut self.channel, &self.queue, count).await.map_err(explain_crash)?;
        let mut found: Vec<Seen> = fetched.into_iter().map(|it| self.only_form(it)).collect();
        let (has_any, is_full) =
            (found.iter().any(|it| it.is_final), found.len() == usize::from(count));
        self.expects_decimals = has_any && is_full && self.size_max > 1;
        self.has_strays = !is_full || found.iter().any(|it| !it.is_final);
        self.forward_ready(&mut found).await?;
        if let Some(crash) = crash.filter(|_| !has_any) {
            return Err(explain_crash(crash));
        }
        if self.has_single_consumer && found.iter().any(|it| it.is_final) {
            return Err(halt(
                "it has a single active consumer, and decimal headers in some messages",
            ));
        }
        if self.has_single_consumer || self.accepted.is_closed() {
            self.expects_decimals &= found.is_empty();
            return Ok(Vec::new());
        }
        let mut seen = Vec::new();
        for run in found.chunk_by(|one, next| one.is_final == next.is_final) {
            let mut taken = if run[0].is_final {
                let fetched = fetch(&mut self.channel, &self.queue, run.len() as u16).await?;
                fetched.into_iter().map(|it| self.only_form(it)).filter(|it| it.is_final).collect()
            } else {
                self.link.grant(&self.cx, run.len() as u16).await?;
                self.drain().await?
            };
            self.has_strays |= taken.len() < run.len();
            let was_flagged = run.iter().any(|it| it.message.redelivered);
            taken.iter_mut().for_each(|it| it.message.redelivered &= was_flagged);
            seen.append(&mut taken);
        }
        self.complete(seen).await
    }
}
