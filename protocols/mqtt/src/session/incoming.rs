//! What clients publish (section 3.3, 4.3): runs of whole packets where they lie, and those whose
//! topic only an alias tells, or is reserved.

use std::sync::Arc;

use isthmus_contract::Input;
use isthmus_model::mqtt::Reserved;
use isthmus_model::{Batch, ClientProblem, DiscardReason, RecordFlags};
use sha2::{Digest as _, Sha256};

use super::MqttSession;
use super::aliases::ClientAliases;
use super::gather::Answer;
use super::in_use::InUse;
use super::notes::{self, Digest};
use super::packet_ids::ById;
use crate::ReasonCode;
use crate::codec::{Ack, AckKind, Kind, Publish, Qos, Sender, Shapes, Version, frame};
use crate::convert::stored::{Draft, Message, seal, store};
use crate::fault::{Fault, Problem};

/// Bytes of input that become one chunk at the most: offsets into it have 32 bits.
const CHUNK_BYTES_MAX: usize = 1 << 30;

/// What is known of a client's publishes.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    /// Publishes of this connection that are not answered to the end (section 4.9).
    pub(super) outstanding: u32,
    /// Once there is anything to know: most clients publish nothing, or with QoS 0.
    known: Option<Box<Known>>,
}

/// What is known of single packet identifiers, and of aliases.
#[derive(Debug, Default)]
struct Known {
    /// Publishes of QoS 2 that are not released.
    received: ById<Received>,
    /// Packet identifiers of publishes of QoS 1 that are not answered.
    unanswered: InUse,
    aliases: ClientAliases,
}

/// A publish of QoS 2 that is not released.
#[derive(Clone, Copy, Debug)]
struct Received {
    /// Whether it came on this connection, and so is among [`Incoming::outstanding`].
    is_counted: bool,
    digest: Option<Digest>,
}

fn digest(topic: &str, payload: &[u8]) -> Digest {
    // No topic contains U+0000.
    let hash = Sha256::new().chain_update(topic).chain_update([0]).chain_update(payload).finalize();
    std::array::from_fn(|at| hash[at])
}

impl Incoming {
    fn known(&mut self) -> &mut Known {
        self.known.get_or_insert_default()
    }

    fn received(&self, id: u16) -> Option<Received> {
        self.known.as_ref()?.received.get(&id).copied()
    }

    pub(super) fn digest_of(&self, id: u16) -> Option<Digest> {
        self.received(id)?.digest
    }

    /// Restores a publish of QoS 2 that an earlier connection has not released.
    pub(super) fn received_before(&mut self, id: u16, digest: Option<Digest>) {
        self.known().received.insert(id, Received { is_counted: false, digest });
    }

    /// Whether a publish of QoS 2 repeats one that is not released. A client that has crashed
    /// reuses the identifiers of its earlier connection for other messages. DUP cannot tell the two
    /// apart: it is also set on a new message whose first attempt was lost.
    fn is_repeated(&self, publish: &Publish<'_>, topic: &str) -> bool {
        self.received(publish.packet_id).is_some_and(|before| {
            before.is_counted || before.digest.is_none_or(|it| it == digest(topic, publish.payload))
        })
    }

    /// Forgets a packet identifier of QoS 2; returns whether it was among
    /// [`Incoming::outstanding`].
    pub(super) fn release(&mut self, id: u16) -> Option<bool> {
        Some(self.known.as_mut()?.received.remove(&id)?.is_counted)
    }

    /// Whether a publish of QoS 1 with this packet identifier is not answered.
    fn is_unanswered(&self, id: u16) -> bool {
        self.known.as_ref().is_some_and(|known| known.unanswered.contains(id))
    }

    /// A publish of QoS 1 is answered.
    pub(super) fn answered(&mut self, id: u16) {
        if let Some(known) = &mut self.known {
            known.unanswered.remove(id);
        }
    }

    /// The topic that an alias stands for.
    fn topic(&self, alias: u16) -> Option<&str> {
        self.known.as_ref()?.aliases.topic(alias)
    }
}

/// A batch in the making.
#[derive(Default)]
struct Run {
    /// Bytes of input.
    len: usize,
    drafts: Vec<Draft>,
    /// Records to be retained.
    retained: Vec<usize>,
    answers: Vec<Answer>,
}

fn deletes_retained(publish: &Publish<'_>) -> bool {
    publish.retain && publish.payload.is_empty()
}

impl MqttSession {
    /// Takes the publishes that `input` begins with into one batch; returns whether there were any.
    /// An incomplete packet ends the run, and so does a publish for [`MqttSession::publish_one`].
    pub(super) fn publish_run(&mut self, input: &mut Input) -> Result<bool, Fault> {
        let mut run = Run::default();
        // The topic is that of the last draft.
        let (mut failed, mut topic, mut shapes) = (Ok(()), "", Shapes::default());
        while run.len < CHUNK_BYTES_MAX {
            let bytes = &input.bytes()[run.len..];
            if bytes.first().is_none_or(|first| Kind::of(*first) != Kind::Publish) {
                break;
            }
            if self.gate.is_at_quota() {
                // `publish_one` takes what is admitted.
                self.gate.admit_or_refuse(self.passes_quota(bytes));
                break;
            }
            if !self.gate.admit() {
                break;
            }
            let next = frame::next(bytes, self.config.packet_bytes_max);
            let Ok(Some(frame)) = next else {
                failed = next.map(|_| ());
                break;
            };
            let read =
                Publish::read_after(&frame, self.version(), Sender::Client, topic, &mut shapes);
            let publish = match read {
                Ok(publish) if publish.topic.is_empty() || is_system(publish.topic) => break,
                Ok(publish) if self.is_too_large(&publish) => break,
                Ok(publish) => publish,
                Err(fault) => {
                    failed = Err(fault);
                    break;
                }
            };
            failed = self.check_publish(&publish);
            if failed.is_err() {
                break;
            }
            let record = run.drafts.len() as u32;
            if self.is_new(&publish, publish.topic, record, &mut run.answers) {
                if publish.retain {
                    run.retained.push(run.drafts.len());
                }
                // A known topic is read as that very text.
                let is_known = std::ptr::eq(topic, publish.topic);
                run.drafts.push(Draft::new(&publish, &frame, run.len).sharing_key(is_known));
                topic = publish.topic;
            }
            run.len += frame.wire_len();
        }
        // Messages before a fault are published.
        let any = run.len > 0;
        if run.drafts.is_empty() {
            input.skip(run.len);
            self.gathered.get_or_insert_default().answers.extend(run.answers);
        } else {
            let batch = seal(input.take(run.len), &self.config.exchange, run.drafts);
            self.publish(Arc::new(retaining(batch, &run.retained)), run.answers);
        }
        failed.map(|()| any)
    }

    /// Whether the publish that `bytes` begin with need not wait for the storage quota: it can be
    /// refused, it deletes a retained message, or it cannot be read yet.
    fn passes_quota(&self, bytes: &[u8]) -> bool {
        let Ok(Some(frame)) = frame::next(bytes, self.config.packet_bytes_max) else { return true };
        let (version, mut shapes) = (self.version(), Shapes::default());
        Publish::read_after(&frame, version, Sender::Client, "", &mut shapes)
            .map_or(true, |publish| self.is_refusable(&publish) || deletes_retained(&publish))
    }

    fn is_refusable(&self, publish: &Publish<'_>) -> bool {
        self.version() == Version::V5 && publish.qos != Qos::AtMostOnce
    }

    /// Takes a publish whose topic is an alias or is reserved, whose payload is too large, or that
    /// arrives at the storage quota.
    pub(super) fn publish_one(&mut self, publish: &Publish<'_>) -> Result<(), Fault> {
        self.check_publish(publish)?;
        let known;
        let topic = if publish.topic.is_empty() {
            let alias = publish.properties.topic_alias().unwrap_or_default();
            let Some(topic) = self.incoming.topic(alias) else {
                // Section 3.3.2.3.4: the mapping must have been made.
                let problem = Problem::Value(u64::from(alias));
                return Err(Fault::protocol(Kind::Publish, "Topic Alias", problem));
            };
            known = topic.to_owned();
            &known
        } else {
            publish.topic
        };
        if is_system(topic) {
            self.deny(publish, ReasonCode::NOT_AUTHORIZED);
            return Ok(());
        }
        if self.is_too_large(publish) {
            self.report(ClientProblem::TooLarge, topic);
            self.deny(publish, ReasonCode::PACKET_TOO_LARGE);
            return Ok(());
        }
        // The repetition of a stored message gets its usual answer.
        if self.gate.is_at_quota()
            && !deletes_retained(publish)
            && self.is_refusable(publish)
            && self.known_as(publish, topic).is_none()
        {
            self.deny(publish, ReasonCode::QUOTA_EXCEEDED);
            return Ok(());
        }
        let mut answers = Vec::new();
        if self.is_new(publish, topic, 0, &mut answers) {
            let batch = store(&Message::published(publish, topic), &self.config.exchange);
            let retained: &[usize] = if publish.retain { &[0] } else { &[] };
            let batch = retaining(Arc::unwrap_or_clone(batch), retained);
            self.publish(Arc::new(batch), answers);
        } else {
            self.gathered.get_or_insert_default().answers.extend(answers);
        }
        Ok(())
    }

    fn is_too_large(&self, publish: &Publish<'_>) -> bool {
        publish.payload.len() > self.config.payload_bytes_max as usize
    }

    /// Checks the limits that the CONNACK has told, and remembers what an alias stands for.
    fn check_publish(&mut self, publish: &Publish<'_>) -> Result<(), Fault> {
        // [MQTT-3.3.4-7]; before 5.0 clients are told no limit.
        let is_known = self.incoming.received(publish.packet_id).is_some();
        if publish.qos != Qos::AtMostOnce
            && self.version() == Version::V5
            && self.incoming.outstanding >= u32::from(self.config.receive_max)
            && !(publish.qos == Qos::ExactlyOnce && is_known)
        {
            let problem = Problem::TooMany { max: u64::from(self.config.receive_max) };
            let reason = ReasonCode::RECEIVE_MAXIMUM_EXCEEDED;
            return Err(Fault::because(reason, Kind::Publish, "Packet Identifier", problem));
        }
        let Some(alias) = publish.properties.topic_alias() else { return Ok(()) };
        if alias > self.config.topic_alias_max {
            let problem = Problem::Value(u64::from(alias));
            let reason = ReasonCode::TOPIC_ALIAS_INVALID;
            return Err(Fault::because(reason, Kind::Publish, "Topic Alias", problem));
        }
        if !publish.topic.is_empty() {
            self.incoming.known().aliases.set(alias, publish.topic);
        }
        Ok(())
    }

    /// Whether `publish`, which becomes `record` of its batch, has not come before
    /// [MQTT-4.3.3-10]; adds its answer.
    fn is_new(
        &mut self,
        publish: &Publish<'_>,
        topic: &str,
        record: u32,
        answers: &mut Vec<Answer>,
    ) -> bool {
        let &Publish { qos, packet_id, .. } = publish;
        if qos != Qos::AtMostOnce {
            if let Some((kind, reason)) = self.known_as(publish, topic) {
                answers.push(Answer::Say { kind, packet_id, reason, ends: false });
                return false;
            }
            if qos == Qos::ExactlyOnce {
                let digest = self.client.lasts.then(|| digest(topic, publish.payload));
                self.incoming
                    .known()
                    .received
                    .insert(packet_id, Received { is_counted: true, digest });
            } else if self.version() == Version::V5 {
                self.incoming.known().unanswered.insert(packet_id);
            }
            self.incoming.outstanding += 1;
            answers.push(Answer::Taken { batch: 0, record, packet_id, qos });
        }
        self.gate.count();
        true
    }

    /// The answer to a publish whose packet identifier is in use. With QoS 2 it is the same message
    /// again; any other use is reported in 5.0 [MQTT-2.2.1-3]. Earlier versions let clients repeat
    /// publishes at any time.
    fn known_as(&self, publish: &Publish<'_>, topic: &str) -> Option<(AckKind, ReasonCode)> {
        let &Publish { qos, packet_id, .. } = publish;
        let kind = match qos {
            Qos::ExactlyOnce if self.incoming.is_repeated(publish, topic) => {
                return Some((AckKind::PubRec, ReasonCode::SUCCESS));
            }
            Qos::ExactlyOnce => AckKind::PubRec,
            _ => AckKind::PubAck,
        };
        self.is_in_use(packet_id).then_some((kind, ReasonCode::PACKET_IDENTIFIER_IN_USE))
    }

    /// Whether a packet identifier is in use, which only 5.0 reports. Those of earlier connections
    /// do not count: a client that has crashed never releases them.
    pub(super) fn is_in_use(&self, packet_id: u16) -> bool {
        self.version() == Version::V5
            && (self.incoming.received(packet_id).is_some_and(|it| it.is_counted)
                || self.incoming.is_unanswered(packet_id)
                || self.subscriptions.is_asking(packet_id))
    }

    /// Drops a publish that is too large, or to a reserved topic. 5.0 has a reason code for
    /// it. Earlier versions allow to acknowledge such a publish or to close the connection
    /// [MQTT-3.3.5-2 of 3.1.1]. It is acknowledged, as by other brokers: otherwise a client would
    /// reconnect and repeat it for ever.
    fn deny(&mut self, publish: &Publish<'_>, reason: ReasonCode) {
        self.report_discard(DiscardReason::Refused);
        let kind = match publish.qos {
            Qos::AtMostOnce => return,
            Qos::AtLeastOnce => AckKind::PubAck,
            Qos::ExactlyOnce => AckKind::PubRec,
        };
        let reason = match self.version() {
            Version::V5 => reason,
            _ => ReasonCode::SUCCESS,
        };
        let packet_id = publish.packet_id;
        self.gathered.get_or_insert_default().answers.push(Answer::Say {
            kind,
            packet_id,
            reason,
            ends: false,
        });
    }

    /// Takes a PUBREL: the packet identifier may be forgotten [MQTT-4.3.3-11].
    pub(super) fn released(&mut self, ack: &Ack<'_>) {
        let (kind, packet_id) = (AckKind::PubComp, ack.packet_id);
        let known = self.incoming.release(packet_id);
        let reason = match known {
            None if self.version() == Version::V5 => ReasonCode::PACKET_IDENTIFIER_NOT_FOUND,
            _ => ReasonCode::SUCCESS,
        };
        if known.is_some() && self.client.lasts {
            self.gathered.get_or_insert_default().notes.push(notes::released(packet_id));
        }
        let ends = known == Some(true);
        self.gathered.get_or_insert_default().answers.push(Answer::Say {
            kind,
            packet_id,
            reason,
            ends,
        });
    }
}

/// Whether `topic` is one of the broker's own (section 4.7.2).
pub(super) fn is_system(topic: &str) -> bool {
    Reserved::of_topic(topic).is_some()
}

/// `batch`, of which the records `retained` are to be kept by the exchange.
pub(super) fn retaining(mut batch: Batch, retained: &[usize]) -> Batch {
    for at in retained {
        let flags = &mut batch.records[*at].flags;
        *flags = flags.with(RecordFlags::RETAIN);
    }
    batch
}
