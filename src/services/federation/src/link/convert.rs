//! Turns deliveries into messages for this broker.

use std::borrow::Cow;
use std::sync::Arc;

use isthmus_amqp091::codec::Malformed;
use isthmus_amqp091::codec::envelope::{Envelope, MessageId};
use isthmus_amqp091::codec::fields::Fields;
use isthmus_amqp091::codec::head::Head;
use isthmus_amqp091::codec::table::{self, Entries};
use isthmus_api::federation::LinkKind;
use isthmus_bridge::remote::Echoes;
use isthmus_model::federation::{HopLimit, POSSIBLE_DUPLICATE, RECEIVED_FROM, Relay};
use isthmus_model::{Annotations, EncodingId, Encodings, RecordFlags, RecordOptions, Table, Value};

use super::bindings::{table_of, text};
use super::plan::Plan;
use crate::amqp::{Delivery, Server};

/// A message that is ready to be published.
#[derive(Clone)]
pub(super) struct Message<'d> {
    /// Its id upstream, if that is a member of the mesh.
    pub(super) id: Option<MessageId>,
    pub(super) encoding: EncodingId,
    pub(super) exchange: Cow<'d, str>,
    pub(super) routing_key: Cow<'d, str>,
    pub(super) head: Cow<'d, [u8]>,
    pub(super) body: &'d [u8],
    pub(super) options: RecordOptions,
    pub(super) annotations: Option<Arc<Annotations>>,
    pub(super) redelivered: bool,
}

/// Converts one link's deliveries to local messages.
pub(super) struct Converter {
    pub(super) relay: Relay,
    kind: LinkKind,
    /// The local exchange or queue.
    name: Arc<str>,
    encodings: Encodings,
    trusts_user_id: bool,
    limit: HopLimit,
    echoes: Option<Echoes>,
    /// This link's entry in `x-received-from`, without what differs between messages.
    origin: Table,
    /// The whole header of a message that comes straight from its publisher, and was not redelivered.
    first_hop: Vec<u8>,
    /// The annotations of a possible duplicate that had none.
    duplicate: Arc<Annotations>,
}

fn marked_as_duplicate(mut annotations: Annotations) -> Arc<Annotations> {
    annotations.headers.merge(&table_of([(POSSIBLE_DUPLICATE, Value::Bool(true))]));
    Arc::new(annotations)
}

impl Converter {
    pub(super) fn new(
        plan: &Plan,
        server: &Server,
        encodings: Encodings,
        echoes: Option<Echoes>,
    ) -> Converter {
        let (kind, name, settings) =
            (plan.key.kind, Arc::clone(&plan.key.name), &plan.upstream.settings);
        // RabbitMQ's links write the local name here, even if the one upstream differs.
        let mut origin = table_of([("uri", text(&server.uri)), (kind.name(), text(&name))]);
        if kind == LinkKind::Exchange {
            origin.merge(&table_of([
                ("cluster-name", text(&server.cluster)),
                ("vhost", text(&server.vhost)),
            ]));
        }
        let mut converter = Converter {
            relay: match kind {
                _ if !plan.upstream.is_mesh => Relay::Upstream,
                LinkKind::Exchange => Relay::MeshExchange,
                LinkKind::Queue => Relay::MeshQueue(Arc::clone(&name)),
            },
            kind,
            name,
            encodings,
            echoes,
            trusts_user_id: settings.trusts_user_id,
            limit: HopLimit {
                hops_max: settings.hops_max,
                cluster: Arc::clone(&plan.cluster),
                vhost: Arc::clone(&plan.key.vhost),
            },
            origin,
            first_hop: Vec::new(),
            duplicate: marked_as_duplicate(Annotations::default()),
        };
        converter.first_hop = converter.received_from(Vec::new(), false);
        converter
    }

    /// `None` if the message has crossed too many links, or has been here before.
    pub(super) fn convert<'d>(
        &'d self,
        delivery: &'d Delivery,
    ) -> Result<Option<Message<'d>>, Malformed> {
        let converted = if self.relay == Relay::Upstream {
            self.of_upstream(delivery)?
        } else {
            Some(self.of_member(delivery)?)
        };
        Ok(converted.map(|mut message| {
            if delivery.redelivered {
                let own = message.annotations.take().map(Arc::unwrap_or_clone);
                message.annotations =
                    Some(own.map_or_else(|| Arc::clone(&self.duplicate), marked_as_duplicate));
            }
            message
        }))
    }

    fn of_member<'d>(&'d self, delivery: &'d Delivery) -> Result<Message<'d>, Malformed> {
        let Envelope { id, encoding, mut options, exchange, routing_key, mut annotations, head } =
            Envelope::read(&delivery.head)?;
        if !self
            .encodings
            .get(encoding)
            .is_some_and(|known| known.is_well_formed(head, &delivery.body))
        {
            return Err(Malformed("message, or one of a protocol that this release does not have"));
        }
        // The first member has retained and delayed it.
        options.flags = options
            .flags
            .without(RecordFlags::RETAIN.with(RecordFlags::DELAYED).with(RecordFlags::MANDATORY));
        let (mut exchange, mut routing_key) = (Cow::from(exchange), Cow::from(routing_key));
        if self.kind == LinkKind::Exchange {
            exchange = Cow::from(&*self.name);
            // A dead letter was routed by the key that the broker gave it.
            if let Some(added) = &mut annotations {
                routing_key =
                    added.routing_key.as_deref().map_or(routing_key, |key| key.to_owned().into());
                let added = Arc::make_mut(added);
                (added.mark, added.marked_for, added.stamp) = (None, None, None);
            }
        }
        let (id, head, body, redelivered) =
            (Some(id), head.into(), &*delivery.body, delivery.redelivered);
        Ok(Message {
            id,
            encoding,
            exchange,
            routing_key,
            head,
            body,
            options,
            annotations,
            redelivered,
        })
    }

    /// Adds the headers that RabbitMQ's links add.
    fn of_upstream<'d>(&'d self, delivery: &'d Delivery) -> Result<Option<Message<'d>>, Malformed> {
        let (parsed, fields) = (Head::read(&delivery.head)?, Fields::read(&delivery.head)?);
        let Some(headers) = self.headers(fields.headers.unwrap_or_default(), delivery)? else {
            return Ok(None);
        };
        // The link acknowledges it upstream once it is confirmed here.
        let mut flags = RecordFlags::of_mode(parsed.durable, true);
        let (exchange, routing_key) = match self.kind {
            LinkKind::Exchange => {
                if parsed.more_keys && parsed.check_more_keys(&delivery.head).is_ok() {
                    flags = flags.with(RecordFlags::MORE_KEYS);
                }
                (Cow::from(&*self.name), String::from_utf8_lossy(&delivery.routing_key))
            }
            LinkKind::Queue => {
                flags = flags.with(RecordFlags::MANDATORY);
                (Cow::from(""), Cow::from(&*self.name))
            }
        };
        let user_id = fields.user_id.filter(|_| self.trusts_user_id);
        Ok(Some(Message {
            id: None,
            encoding: EncodingId::AMQP_0_9_1,
            exchange,
            routing_key,
            head: Fields { headers: Some(&headers), user_id, ..fields }.write().into(),
            body: &delivery.body,
            options: RecordOptions {
                ttl_ms: parsed.ttl_ms(&delivery.head).unwrap_or_default(),
                priority: parsed.priority,
                flags,
            },
            annotations: None,
            redelivered: delivery.redelivered,
        }))
    }

    /// The new headers; `None` if the message must not cross. The others keep their bytes, and so their types.
    fn headers(&self, old: &[u8], delivery: &Delivery) -> Result<Option<Vec<u8>>, Malformed> {
        table::validate(old)?;
        let is_queue = self.kind == LinkKind::Queue;
        let path =
            table::find(old, RECEIVED_FROM).map(|entry| table::read(entry.raw)).transpose()?;
        let path = path.and_then(|mut one| one.0.pop()).map(|(_, path)| path);
        if !is_queue && (!self.limit.allows(path.as_ref()) || self.is_echo(old, delivery)) {
            return Ok(None);
        }
        let path = if let Some(Value::List(path)) = path { path } else { Vec::new() };
        let adds_address = is_queue && path.is_empty();
        let mut new = Vec::with_capacity(old.len() + self.first_hop.len() + 80);
        for entry in Entries::new(old).map_while(Result::ok) {
            match entry.name {
                b"x-received-from" => {}
                b"x-original-exchange" | b"x-original-routing-key" if adds_address => {}
                b"CC" if is_queue => {
                    table::write_short_string(&mut new, b"x-original-cc");
                    new.extend_from_slice(&entry.raw[1 + entry.name.len()..]);
                }
                _ => new.extend_from_slice(entry.raw),
            }
        }
        let address = [
            ("x-original-exchange", &delivery.exchange),
            ("x-original-routing-key", &delivery.routing_key),
        ];
        for (name, value) in address.into_iter().filter(|_| adds_address) {
            table::write_short_string(&mut new, name.as_bytes());
            new.push(b'S');
            table::with_length(&mut new, |out| out.extend_from_slice(value));
        }
        if path.is_empty() && !delivery.redelivered {
            new.extend_from_slice(&self.first_hop);
        } else {
            new.extend(self.received_from(path, delivery.redelivered));
        }
        Ok(Some(new))
    }

    /// Whether a bridge has taken the message from the exchange that it would go to.
    fn is_echo(&self, headers: &[u8], delivery: &Delivery) -> bool {
        table::find(headers, Echoes::HEADER).is_some_and(|path| {
            let [path, key] = [path.value, &delivery.routing_key].map(String::from_utf8_lossy);
            self.echoes.as_ref().is_some_and(|echoes| echoes.is_echo(&path, &self.name, &key))
        })
    }

    /// The header with this link in front of `path`. A queue's upstream is listed once, with a count.
    fn received_from(&self, mut path: Vec<Value>, redelivered: bool) -> Vec<u8> {
        let mut entry = self.origin.clone();
        entry.0.push(("redelivered".to_owned(), Value::Bool(redelivered)));
        if self.kind == LinkKind::Queue {
            let is_own = |other: &Table| {
                self.origin.0.iter().all(|(key, value)| other.get(key) == Some(value))
            };
            let visits = match path
                .extract_if(.., |other| matches!(other, Value::Map(other) if is_own(other)))
                .last()
            {
                Some(Value::Map(earlier)) => earlier.get("visit-count").and_then(Value::as_i64),
                _ => None,
            };
            entry.0.push((
                "visit-count".to_owned(),
                Value::Int(visits.unwrap_or(0).saturating_add(1)),
            ));
        }
        path.insert(0, Value::Map(entry));
        let mut header = Vec::new();
        table::write_entry(&mut header, RECEIVED_FROM, &Value::List(path));
        header
    }
}
