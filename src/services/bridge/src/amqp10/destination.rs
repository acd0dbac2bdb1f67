//! Sends to an address of another broker, and waits for the outcome of each message.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp10::codec::frame::{Performative, TransferHead};
use isthmus_amqp10::codec::{
    Disposition, Encoded, Flow, Item, RECEIVER, Rejected, SENDER, descriptor,
};
use isthmus_amqp10::convert::{ABSOLUTE_EXPIRY, Foreign};
use isthmus_contract::jms::{self, Kind};
use isthmus_model::{EncodingId, Value};

use super::activemq;
use super::connection::{Connection, Product, failure};
use crate::context::Context;
use crate::definition::Uri;
use crate::end::{Destination, Failure, Verdict, Work};
use crate::expiry::TOLERANCE;
use crate::message::Message;
use crate::meter::{Part, State};
use crate::wire::longest_transfer;

/// After so long without credit the bridge shows as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);

struct Sender {
    cx: Arc<Context>,
    connection: Connection,
    /// The address, if it is written the way of ActiveMQ and Artemis.
    jms_destination: Option<jms::Destination>,
    message_bytes_max: u64,
    next_id: u32,
    delivery_count: u32,
    credit: u32,
    /// By delivery id: the places in their batch of messages without an outcome.
    unsettled: BTreeMap<u32, usize>,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    uris: &[Uri],
    address: &str,
) -> Result<Box<dyn Destination>, Failure> {
    let mut connection = Connection::open(cx, uris, SENDER).await?;
    // Attaching may create a queue.
    let message_bytes_max = if cx.is_test {
        0
    } else {
        connection.attach(cx, address, SENDER, &Encoded::default()).await?.1
    };
    let jms_destination = jms::Destination::parse(address, Kind::Queue).ok();
    Ok(Box::new(Sender {
        cx: Arc::clone(cx),
        connection,
        jms_destination: jms_destination.filter(|_| !address.starts_with('/')),
        message_bytes_max,
        next_id: 0,
        delivery_count: 0,
        credit: 0,
        unsettled: BTreeMap::new(),
    }))
}

/// What a delivery state means; `None` if it is no outcome.
fn verdict(state: Item<'_>) -> Result<Option<Verdict>, Failure> {
    Ok(Some(match state.described() {
        Some((descriptor::ACCEPTED, _)) => Verdict::Accepted,
        Some((descriptor::RELEASED, _)) => Verdict::Retry(Failure::new(
            State::Unroutable,
            "the server released a message: no queue accepts it",
        )),
        Some((descriptor::MODIFIED, _)) => Verdict::Retry(failure("gave a message back", None)),
        Some((descriptor::REJECTED, fields)) => {
            let error = Rejected::from_list(fields)?.error;
            let failure = failure("rejected a message", error);
            match error.map(|error| error.condition.0) {
                // RabbitMQ 4.0 gives no reason when a queue is full.
                None | Some("amqp:resource-limit-exceeded") => {
                    Verdict::Retry(Failure { state: State::Full, ..failure })
                }
                Some(
                    "amqp:decode-error"
                    | "amqp:invalid-field"
                    | "amqp:not-implemented"
                    | "amqp:link:message-size-exceeded",
                ) => Verdict::Rejected(failure.text.to_string()),
                Some(_) => Verdict::Retry(failure),
            }
        }
        _ => return Ok(None),
    }))
}

impl Sender {
    /// The `JMSExpiration` of a message from an OpenWire producer, which JMS fixes at the send.
    fn jms_expiration(&self, message: &Message) -> Option<i64> {
        let left_ms = message.properties.expiry_ms?;
        let (id, head) = message.head.as_ref().filter(|(id, _)| *id == EncodingId::OPENWIRE)?;
        let sent = self.cx.shared.broker.encodings().get(*id)?.properties(head);
        let fixed = sent.timestamp_ms?.checked_add_unsigned(sent.expiry_ms?)?;
        // A delay or the bridge's definition may have changed it.
        let actual = self.cx.env().now_ms().saturating_add(left_ms).cast_signed();
        (Duration::from_millis(fixed.abs_diff(actual)) <= 3 * TOLERANCE).then_some(fixed)
    }

    fn encode(&self, message: &Message) -> Vec<u8> {
        let (mut properties, mut reply_address) = (Cow::Borrowed(&message.properties), None);
        if let Some(at) = self.jms_expiration(message) {
            properties.to_mut().headers.0.push((ABSOLUTE_EXPIRY.to_owned(), Value::Int(at)));
        }
        if self.connection.product == Product::ActiveMq {
            activemq::simplify_headers(properties.to_mut());
            reply_address = activemq::reply_address(&properties);
        }
        let mut foreign = Foreign { reply_address, ..Foreign::new(&properties, &message.body) };
        foreign.jms_destination.clone_from(&self.jms_destination);
        match &message.head {
            Some((EncodingId::AMQP_1_0, head)) => foreign = foreign.with_original(head),
            Some((id, head)) => {
                if let Some(encoding) = self.cx.shared.broker.encodings().get(*id) {
                    foreign = foreign.with_types(encoding, head);
                }
            }
            None => {}
        }
        foreign.encode()
    }

    /// Takes the next frame, or waits for the network if there is none.
    async fn step(&mut self, verdicts: &mut [Verdict]) -> Result<(), Failure> {
        let Some(frame) = self.connection.poll()? else {
            if !self.unsettled.is_empty() {
                self.connection.wire.check_progress()?;
            }
            return self.connection.exchange(true).await;
        };
        let Performative { descriptor, fields, .. } = frame.performative()?;
        match descriptor {
            descriptor::FLOW => self.flow(&Flow::from_list(fields)?),
            descriptor::DISPOSITION => {
                self.disposition(Disposition::from_list(fields)?, verdicts)?
            }
            _ => {}
        }
        Ok(())
    }

    fn flow(&mut self, flow: &Flow) {
        self.credit = flow.credit_left(self.delivery_count).unwrap_or(self.credit);
        if flow.drain {
            self.delivery_count =
                self.delivery_count.wrapping_add(std::mem::take(&mut self.credit));
        }
        if flow.drain || flow.echo {
            self.connection.send_flow(self.delivery_count, self.credit, flow.drain);
        }
    }

    fn disposition(
        &mut self,
        told: Disposition<'_>,
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let verdict = match verdict(told.state)? {
            Some(verdict) if told.role == RECEIVER => verdict,
            None if told.settled => {
                return Err(failure("settled a message without an outcome", None));
            }
            _ => return Ok(()),
        };
        let (first, last) = (told.first, told.last.unwrap_or(told.first));
        // Ids wrap, and so may a range.
        let searched = if first <= last { first..=last } else { 0..=u32::MAX };
        let is_meant = |id: &u32, _: &mut usize| id.wrapping_sub(first) <= last.wrapping_sub(first);
        for (_, at) in self.unsettled.extract_if(searched, is_meant) {
            verdicts[at] = verdict.clone();
            self.cx.meter.note_confirmation();
            self.connection.wire.note_progress();
        }
        if !told.settled {
            self.connection.send(&Disposition { role: SENDER, settled: true, ..told });
        }
        Ok(())
    }

    /// A server that withholds credit is waited for without a limit: a new link would get none either.
    async fn wait_for_credit(&mut self, verdicts: &mut [Verdict]) -> Result<(), Failure> {
        let since = tokio::time::Instant::now();
        while self.credit == 0 || self.connection.window == 0 {
            if since.elapsed() > BLOCKED_AFTER {
                let blocked = Failure::new(State::Blocked, "the server grants no credit");
                self.cx.meter.fail(Part::Destination, &blocked, Duration::ZERO);
            }
            self.step(verdicts).await?;
        }
        Ok(())
    }

    async fn transfer(
        &mut self,
        message: &[u8],
        at: usize,
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let head =
            TransferHead { channel: 0, handle: 0, delivery_id: self.next_id, settled: false };
        self.unsettled.insert(self.next_id, at);
        verdicts[at] = Verdict::InDoubt;
        self.next_id = self.next_id.wrapping_add(1);
        self.delivery_count = self.delivery_count.wrapping_add(1);
        self.credit -= 1;
        self.connection.wire.note_progress();
        let mut pieces = message.chunks(self.connection.frame_bytes_max - TransferHead::BYTES);
        while let Some(piece) = pieces.next() {
            while self.connection.window == 0 {
                self.step(verdicts).await?;
            }
            let connection = &mut self.connection;
            head.write(&mut connection.wire.output, piece.len(), pieces.len() > 0);
            connection.wire.output.extend_from_slice(piece);
            connection.window -= 1;
            connection.next_outgoing_id = connection.next_outgoing_id.wrapping_add(1);
        }
        Ok(())
    }
}

impl Destination for Sender {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(async move {
            self.connection.wire.transfer = longest_transfer(batch);
            let began = tokio::time::Instant::now();
            for (at, message) in batch.iter().enumerate() {
                self.wait_for_credit(verdicts).await?;
                if message.has_stale_ttl(began) {
                    break;
                }
                let (bytes, max) = (self.encode(message), self.message_bytes_max);
                if bytes.len() as u64 > max {
                    verdicts[at] = Verdict::Rejected(format!(
                        "the server accepts messages of up to {max} bytes"
                    ));
                } else {
                    self.transfer(&bytes, at, verdicts).await?;
                }
            }
            while !self.unsettled.is_empty() {
                self.step(verdicts).await?;
            }
            Ok(())
        })
    }

    fn idle(&mut self) -> Work<'_> {
        // Outcomes for a batch that was cancelled have nowhere to go.
        self.unsettled.clear();
        Box::pin(async {
            loop {
                self.step(&mut []).await?;
            }
        })
    }

    fn close(self: Box<Self>) -> Work<'static> {
        Box::pin(self.connection.close())
    }
}
