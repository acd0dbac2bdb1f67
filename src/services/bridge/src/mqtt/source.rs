//! Subscribes to topics of an MQTT broker.
//!
//! A server answers in order, so a PINGRESP confirms the acknowledgements before its PINGREQ.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{Batch, EncodingId};
use isthmus_mqtt::ReasonCode;
use isthmus_mqtt::codec::{
    Ack, AckKind, FiltersBuf, Packet, Properties, Publish, Qos, RetainHandling, Subscribe,
    Subscription, SubscriptionsBuf, Unsubscribe, Version,
};
use isthmus_mqtt::convert::{properties, stored};

use super::retained::reconciler::Reconciler;
use super::retained::value_of;
use super::{Connection, Role, aws_iot};
use crate::context::Context;
use crate::definition::{Input, MqttServer};
use crate::end::{Failure, Received, Source, Work};
use crate::message::{Id, Message, Receipt, Unread, hash};
use crate::meter::Meter;

/// The exchange at which topics of all protocols meet.
const TOPIC_EXCHANGE: &str = "amq.topic";

/// So many acknowledgements are confirmed at once, without waiting for the next second.
const UNCONFIRMED_MAX: usize = 2_000;

struct MqttSource {
    connection: Connection,
    inbox: Inbox,
    reconciler: Option<Reconciler>,
    /// Acknowledged since the last PINGREQ that asks for confirmation.
    acknowledged: Vec<Id>,
    /// That PINGREQ's number, and what was acknowledged before it.
    confirming: Option<(u64, Vec<Id>)>,
}

/// What the server has sent.
#[derive(Default)]
pub(crate) struct Inbox {
    /// The topic filters of each SUBSCRIBE that is not answered yet, by its packet id.
    subscribing: BTreeMap<u16, Vec<String>>,
    /// Whether retained messages are old news. MQTT 3.1.1 sends them at every SUBSCRIBE.
    skips_retained: bool,
    pub(super) unread: Unread,
    pub(super) last_tag: u64,
    /// By their tags: packet id, and the receipt once the bridge has accepted the message.
    unacknowledged: BTreeMap<u64, (u16, Option<Receipt>)>,
    pub(super) pongs: u64,
    /// The QoS 1 messages so far, and the most that were unacknowledged at once.
    pub(super) received: u64,
    pub(super) in_flight_peak: u64,
    /// For a [`Reconciler`]: tag, routing key and value of the new retained messages.
    pub(super) retained: Option<Vec<(u64, String, Option<u64>)>>,
    message_bytes_max: u64,
    /// For a move, what recognises the messages that a restarted server sends again, and the prefetch.
    recent: Option<(Arc<Meter>, u16)>,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    server: &MqttServer,
    topics: &[String],
) -> Result<Box<dyn Source>, Failure> {
    let (mut connection, terms) = Connection::open(cx, server, Role::Subscriber).await?;
    let is_5 = server.version == Version::V5;
    let reconciles = cx.definition.migration.as_ref().is_some_and(|it| it.reconciles_retained);
    if reconciles && !terms.has_session {
        check_second_connection(cx, server, &mut connection).await?;
    }
    let reconciles = reconciles && !cx.is_test;
    cx.meter.lock().is_reconciling &= reconciles || cx.is_test;
    let reconciler =
        if reconciles { Some(Reconciler::open(cx, terms.has_session).await?) } else { None };
    let retain_handling = match (is_5, reconciles) {
        (true, true) => RetainHandling::DoNotSend,
        (true, false) => RetainHandling::SendIfNew,
        (false, _) => RetainHandling::Send,
    };
    let mut inbox = Inbox {
        skips_retained: (terms.has_session || reconciles) && !is_5,
        retained: reconciles.then(Vec::new),
        message_bytes_max: cx.shared.message_bytes_max,
        recent: (cx.definition.migration.as_ref())
            .map(|_| (Arc::clone(&cx.meter), cx.definition.prefetch)),
        ..Inbox::default()
    };
    if !cx.is_test {
        cx.meter.recent.lock().reconnect();
        note_session(cx, server, terms.has_session);
        if cx.definition.migration.is_some() {
            Box::pin(crate::migration::losses::note_connection(cx, server, terms.has_session))
                .await?;
        }
        for (packet_id, topics) in requests(server, topics) {
            let mut subscriptions = SubscriptionsBuf::default();
            for filter in topics {
                subscriptions.push(&Subscription {
                    filter,
                    qos: Qos::AtLeastOnce,
                    no_local: false,
                    retain_as_published: is_5,
                    retain_handling,
                })?;
            }
            connection.send(&Packet::Subscribe(Subscribe {
                packet_id,
                properties: Properties::NONE,
                subscriptions: subscriptions.as_subscriptions(),
            }))?;
            inbox.subscribing.insert(packet_id, topics.to_vec());
        }
        while !inbox.subscribing.is_empty() && inbox.unread.has_room() {
            if connection.poll(|packet| inbox.read(&packet))?.is_none() {
                connection.wire.exchange(true).await?;
            }
        }
    }
    Ok(Box::new(MqttSource {
        connection,
        inbox,
        reconciler,
        acknowledged: Vec::new(),
        confirming: None,
    }))
}

/// `topics` as they fit into SUBSCRIBE or UNSUBSCRIBE packets, with the id of each packet.
fn requests<'t, T>(server: &MqttServer, topics: &'t [T]) -> Vec<(u16, &'t [T])> {
    let max = if server.is_aws_iot() { aws_iot::FILTERS_PER_REQUEST_MAX } else { usize::MAX };
    (1..).zip(topics.chunks(max)).collect()
}

/// Fails if comparing retained messages would end the session, while that has nothing to lose.
async fn check_second_connection(
    cx: &Context,
    server: &MqttServer,
    first: &mut Connection,
) -> Result<(), Failure> {
    Connection::open(cx, server, Role::Reader).await?.0.close().await?;
    let ping = async {
        first.send(&Packet::PingReq)?;
        while first.poll(|_| Ok(()))?.is_none() {
            first.wire.exchange(true).await?;
        }
        Ok(())
    };
    ping.await.map_err(|_: Failure| {
        Failure::refused(
            "the server closed the connection when a second one was opened; if it allows one \
             client ID per user (use_username_as_clientid), add \
             --option migration-reconcile-retained=false",
        )
    })
}

/// Without its session, the server has kept nothing for the bridge. After a restart of this broker,
/// a lost session looks like the first one.
fn note_session(cx: &Context, server: &MqttServer, is_present: bool) {
    let origins: String = server.uris.iter().map(|uri| uri.origin()).collect();
    let session =
        hash(&[origins.as_bytes(), server.client_id.as_deref().unwrap_or_default().as_bytes()]);
    let is_expected = cx.meter.lock().mqtt_session.replace(session) == Some(session);
    if !is_present && is_expected {
        let text = "the MQTT server has lost the bridge's session, and with it the messages that \
                    waited or were published meanwhile; enable persistence at the server";
        // The meter may not log it so soon after the error of the connection.
        tracing::warn!("{text}");
        cx.meter.note_error(Failure::temporary(text), false, Duration::ZERO);
    } else if !is_present {
        tracing::info!("the MQTT server had no session for the bridge, and has started a new one");
    }
}

/// Unsubscribes from what the source `next` no longer wants, or ends the session.
pub(crate) async fn retire(
    cx: &Context,
    server: &MqttServer,
    topics: &[String],
    next: Option<&Input>,
) -> Result<(), Failure> {
    let Some(Input::Mqtt(_, wanted)) = next else {
        return Connection::open(cx, server, Role::Leaver).await?.0.close().await;
    };
    let unwanted: Vec<_> = topics.iter().filter(|topic| !wanted.contains(topic)).collect();
    if unwanted.is_empty() {
        return Ok(());
    }
    let (mut connection, _) = Connection::open(cx, server, Role::Subscriber).await?;
    for (packet_id, topics) in requests(server, &unwanted) {
        let mut filters = FiltersBuf::default();
        topics.iter().try_for_each(|topic| filters.push(topic))?;
        connection.send(&Packet::Unsubscribe(Unsubscribe {
            packet_id,
            properties: Properties::NONE,
            filters: filters.as_filters(),
        }))?;
        loop {
            match connection.poll(|packet| Ok(matches!(packet, Packet::UnsubAck(_))))? {
                Some(true) => break,
                Some(false) => {}
                None => connection.wire.exchange(true).await?,
            }
        }
    }
    connection.close().await
}

fn message_of(batch: &Batch) -> Message {
    let record = &batch.records[0];
    Message {
        exchange: TOPIC_EXCHANGE.to_owned(),
        routing_key: batch.routing_key(record).to_owned(),
        properties: properties::to_neutral(batch.head(record)).unwrap_or_default(),
        head: Some((EncodingId::MQTT, batch.chunk.slice_ref(batch.head(record)))),
        body: batch.chunk.slice_ref(batch.body(record)),
        ..Message::default()
    }
}

impl Inbox {
    fn read(&mut self, packet: &Packet<'_>) -> Result<(), Failure> {
        match packet {
            Packet::Publish(publish)
                if publish.qos == Qos::ExactlyOnce || publish.topic.is_empty() =>
            {
                return Err(Failure::refused(
                    "the server uses QoS 2 or topic aliases unasked; use another client id",
                ));
            }
            Packet::Publish(publish) => self.deliver(publish),
            Packet::PingResp => self.pongs += 1,
            Packet::SubAck(answer) => {
                let topics = self.subscribing.remove(&answer.packet_id).unwrap_or_default();
                let mut answers = topics.iter().zip(answer.reasons.iter().copied().map(ReasonCode));
                if let Some((topic, reason)) = answers.find(|(_, reason)| reason.is_error()) {
                    return Err(Failure::refused(format!(
                        "cannot subscribe to '{topic}': {reason}"
                    )));
                }
                if answer.reasons.contains(&Qos::AtMostOnce.bits()) {
                    return Err(Failure::refused(
                        "the server grants only QoS 0, which loses messages",
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn deliver(&mut self, publish: &Publish<'_>) {
        self.last_tag += 1;
        let is_skipped = self.skips_retained && publish.retain && !publish.dup;
        if publish.qos == Qos::AtLeastOnce {
            self.unacknowledged
                .insert(self.last_tag, (publish.packet_id, is_skipped.then(Receipt::default)));
            self.received += 1;
            self.in_flight_peak = self.in_flight_peak.max(self.in_flight());
        }
        if is_skipped {
            return;
        }
        let batch = stored::store(&stored::Message::published(publish, publish.topic), "");
        let mut message =
            Message { retain: publish.retain, redelivered: publish.dup, ..message_of(&batch) };
        let id = message.publishers_id().filter(|_| publish.qos == Qos::AtLeastOnce);
        message.receipt = Receipt { tag: self.last_tag, id };
        if let Some((meter, prefetch)) = &self.recent {
            message.redelivered |= meter.recent.lock().add(&message, *prefetch);
        }
        self.push(message);
    }

    pub(super) fn in_flight(&self) -> u64 {
        self.unacknowledged.len() as u64
    }

    /// Adds a retained message that was read on another connection.
    pub(super) fn push_copy(&mut self, batch: &Batch) {
        self.last_tag += 1;
        let receipt = Receipt { tag: self.last_tag, id: None };
        self.push(Message { receipt, retain: true, ..message_of(batch) });
    }

    fn push(&mut self, mut message: Message) {
        message.check_size(self.message_bytes_max);
        if let Some(retained) = &mut self.retained
            && message.retain
            && message.rejection.is_none()
        {
            retained.push((self.last_tag, message.routing_key.clone(), value_of(&message.body)));
        }
        message.start_expiry();
        self.unread.push(message);
    }
}

impl MqttSource {
    /// Acknowledges in the order of delivery [MQTT-4.6.0-2].
    fn acknowledge(&mut self) -> Result<(), Failure> {
        while let Some((_, &(packet_id, Some(receipt)))) =
            self.inbox.unacknowledged.first_key_value()
        {
            self.inbox.unacknowledged.pop_first();
            self.connection.send(&Packet::Ack(AckKind::PubAck, Ack::success(packet_id)))?;
            self.acknowledged.extend(receipt.id);
        }
        self.ask_for_confirmation(UNCONFIRMED_MAX);
        Ok(())
    }

    fn ask_for_confirmation(&mut self, at_least: usize) {
        if self.confirming.is_none() && self.acknowledged.len() >= at_least {
            self.confirming = Some((
                self.connection.wire.send_heartbeat(),
                std::mem::take(&mut self.acknowledged),
            ));
        }
    }
}

impl Source for MqttSource {
    /// MQTT cannot subscribe without receiving. Messages wait here unacknowledged.
    fn start(&mut self) -> Work<'_> {
        Box::pin(async { Ok(()) })
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            loop {
                while self.connection.poll(|packet| self.inbox.read(&packet))?.is_some() {}
                self.acknowledge()?;
                if let Some((_, ids)) =
                    self.confirming.take_if(|(ping, _)| *ping <= self.inbox.pongs)
                {
                    return Ok(Received::Confirmed(ids));
                }
                let wire = &mut self.connection.wire;
                let taken = match &mut self.reconciler {
                    Some(reconciler) => reconciler.take(&mut self.inbox, wire, room).await?,
                    None => self.inbox.unread.take(room),
                };
                if let Some(messages) = taken {
                    return Ok(Received::Messages(messages));
                }
                let reconciler = self.reconciler.as_mut();
                tokio::select! {
                    biased;
                    Some(result) = async { Some(reconciler?.compared().await) } => result?,
                    result = wire.exchange(self.inbox.unread.has_room()) => result?,
                }
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        if let Some(reconciler) = &mut self.reconciler {
            reconciler.accept(receipts);
        }
        for receipt in receipts {
            self.inbox
                .unacknowledged
                .entry(receipt.tag)
                .and_modify(|(_, accepted)| *accepted = Some(*receipt));
        }
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        self.ask_for_confirmation(1);
        if let Some(reconciler) = &mut self.reconciler {
            reconciler.tick();
        }
        Box::pin(async { Ok(None) })
    }

    fn close(mut self: Box<Self>) -> Work<'static> {
        Box::pin(async move {
            self.acknowledge()?;
            self.connection.close().await
        })
    }
}
