//! RabbitMQ's management node: HTTP-like requests on a pair of links to `/management`.
//!
//! Each request becomes the command that AMQP 0-9-1 sends for it, so the broker checks the same
//! permissions.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use isthmus_contract::jms::{NAME_BYTES_MAX, percent_decoded};
use isthmus_contract::{
    Command, CommandError, Credentials, Delivery, ManageOp, Reply, Secret, TopologyChange, declare,
    url_encoded,
};
use isthmus_model::{
    Batch, BindingDef, Destination, EncodingId, ExchangeDef, LeaseEpoch, Lifetime, NO_TTL,
    QueueDescription, QueueId, Record, RecordFlags, Span, Table, Time, Value,
};

use super::connect::authenticate;
use super::operation::{Goal, Task};
use super::publish::Incoming;
use super::{Amqp10Session, LinkId};
use crate::codec::{
    ACCEPTED, Compound, Decode, Described, Encode, Encoded, Item, Map, Properties, Sections,
    Strings, code, descriptor,
};
use crate::convert::value::to_table;
use crate::fault::{Fault, LIMIT_EXCEEDED, PRECONDITION_FAILED};

const REQUEST_BYTES_MAX: usize = 128 * 1024;

/// The most responses of a connection that may wait for credit.
const RESPONSES_MAX: usize = 128;

/// A request that waits for the broker.
pub(super) struct Request {
    /// The link for the response.
    link: LinkId,
    message_id: Encoded,
    next: Next,
}

/// What to do with the broker's answer.
enum Next {
    /// Respond with the number of messages, or with nothing.
    Respond,
    /// Describe this queue, with this status.
    Describe(Arc<str>, u16),
    ListBindings(BindingDef),
    /// Remove the binding whose arguments have this digest.
    Unbind(BindingDef, String),
}

fn invalid(text: impl Into<String>) -> CommandError {
    CommandError::Invalid(text.into())
}

fn key(text: &str) -> Result<Arc<str>, CommandError> {
    if text.len() > NAME_BYTES_MAX {
        return Err(invalid(format!("names and keys may have at most {NAME_BYTES_MAX} bytes")));
    }
    Ok(text.into())
}

/// The name of a queue or exchange in a path.
fn name(segment: &str) -> Result<Arc<str>, CommandError> {
    let name = percent_decoded(segment);
    if name.is_empty() || name.contains(['\r', '\n']) {
        return Err(invalid("a name must not be empty or contain line breaks"));
    }
    key(&name)
}

/// The map in the body of a request.
#[derive(Clone, Copy)]
struct Fields<'a>(Item<'a>);

impl<'a> Fields<'a> {
    fn new(body: Item<'a>, known: &[&str]) -> Result<Fields<'a>, CommandError> {
        let is_known = |key: Item<'_>| known.iter().any(|name| key.is(name));
        if !body.is_map() || !body.entries().all(|(key, _)| is_known(key)) {
            return Err(invalid(format!("the body must be a map of: {}", known.join(", "))));
        }
        Ok(Fields(body))
    }

    fn get<T: Decode<'a>>(self, name: &'static str) -> Result<Option<T>, CommandError> {
        Decode::decode(self.0.get(name)).map_err(|error| invalid(error.at(name).to_string()))
    }

    fn arguments(self) -> Result<Table, CommandError> {
        let arguments = self.0.get("arguments");
        if !arguments.is_map() && !arguments.is_null() {
            return Err(invalid("arguments: expected a map"));
        }
        let mut arguments = to_table(arguments);
        // AMQP 0-9-1 has signed numbers, and declarations of both protocols must compare equal.
        for (_, value) in &mut arguments.0 {
            if let Some(number) = value.as_i64() {
                *value = Value::Int(number);
            }
        }
        Ok(arguments)
    }
}

fn exchange_def(name: Arc<str>, body: Item<'_>) -> Result<ExchangeDef, CommandError> {
    let fields = Fields::new(body, &["type", "durable", "auto_delete", "internal", "arguments"])?;
    let arguments = fields.arguments()?;
    let (kind, delayed) =
        declare::exchange_kind(fields.get("type")?.unwrap_or("direct"), &arguments)?;
    Ok(ExchangeDef {
        name,
        kind,
        delayed,
        durable: fields.get("durable")?.unwrap_or(true),
        auto_delete: fields.get("auto_delete")?.unwrap_or(false),
        internal: fields.get("internal")?.unwrap_or(false),
        arguments,
    })
}

/// A binding from its source, destination queue, destination exchange and key.
fn binding(parts: [Option<&str>; 4], arguments: Table) -> Result<BindingDef, CommandError> {
    let (source, destination) = match parts {
        [Some(source), Some(queue), None, _] => (source, Destination::Queue(key(queue)?)),
        [Some(source), None, Some(exchange), _] => (source, Destination::Exchange(key(exchange)?)),
        _ => return Err(invalid("a binding needs a source, and one queue or exchange to lead to")),
    };
    let routing_key = key(parts[3].unwrap_or_default())?;
    Ok(BindingDef { source: key(source)?, destination, routing_key, arguments })
}

fn binding_in_body(body: Item<'_>) -> Result<BindingDef, CommandError> {
    let known = ["source", "destination_queue", "destination_exchange", "binding_key", "arguments"];
    let fields = Fields::new(body, &known)?;
    let get = |at: usize| fields.get(known[at]);
    binding([get(0)?, get(1)?, get(2)?, get(3)?], fields.arguments()?)
}

/// Reads `src=X;dstq=Q;key=K;args=DIGEST`, with another `separator` in a query.
fn binding_in_path(text: &str, separator: char) -> Result<(BindingDef, String), CommandError> {
    let get = |name: &str| {
        let mut pairs = text.split(separator);
        pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).map(percent_decoded)
    };
    let parts = ["src", "dstq", "dste", "key"].map(get);
    let def = binding(parts.each_ref().map(Option::as_deref), Table::default())?;
    Ok((def, get("args").unwrap_or_default().into_owned()))
}

/// Tells apart bindings that differ only in their arguments. Clients get it from a listing.
fn digest(arguments: &Table) -> String {
    if arguments.is_empty() {
        return String::new();
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(&Encoded::of(arguments).0);
    format!("{:x}", hasher.finish())
}

fn binding_list(def: &BindingDef, found: &[Table]) -> Encoded {
    let (field, parameter, to) = match &def.destination {
        Destination::Queue(name) => ("destination_queue", "dstq", &**name),
        Destination::Exchange(name) => ("destination_exchange", "dste", &**name),
    };
    let [source, destination, key] = [&*def.source, to, &*def.routing_key].map(url_encoded);
    let path = format!("/bindings/src={source};{parameter}={destination};key={key};args=");
    let mut body = Encoded::default();
    let mut list = Compound::list(&mut body.0);
    for arguments in found {
        list.push(&Map(&[
            ("source", &&*def.source),
            (field, &to),
            ("binding_key", &&*def.routing_key),
            ("arguments", arguments),
            ("location", &format!("{path}{}", digest(arguments)).as_str()),
        ]));
    }
    list.end();
    body
}

fn status_of(error: &CommandError) -> u16 {
    match error {
        CommandError::Invalid(_) | CommandError::Locked(_) | CommandError::NotImplemented(_) => 400,
        CommandError::Refused(_) | CommandError::Limit(_) => 403,
        CommandError::NotFound(_) => 404,
        CommandError::Precondition(_)
        | CommandError::Inequivalent(_)
        | CommandError::NeedsUpgrade(_) => 409,
        CommandError::NotLeader | CommandError::Unavailable(_) => 503,
    }
}

impl Amqp10Session {
    /// Takes a request on the link pair `pair`. It fails only if no response can be sent.
    pub(super) fn manage(&mut self, pair: &str, message: &Incoming) -> Result<(), Fault> {
        let channel = message.received.place.channel;
        let responders = || self.consumers.values().filter(|link| link.responds_to.is_some());
        let link = responders()
            .find(|link| link.place.channel == channel && link.responds_to.as_deref() == Some(pair))
            .ok_or_else(|| {
                let text = "attach a receiver from /management with the same link name first";
                Fault::new(PRECONDITION_FAILED, text)
            })?;
        if responders().map(|link| link.waiting.len()).sum::<usize>() >= RESPONSES_MAX {
            let text = format!("{RESPONSES_MAX} responses are waiting: give their link credit");
            return Err(Fault::new(LIMIT_EXCEEDED, text));
        }
        if message.bytes.len() > REQUEST_BYTES_MAX {
            let text = format!("a management request may have at most {REQUEST_BYTES_MAX} bytes");
            return Err(Fault::new(LIMIT_EXCEEDED, text));
        }
        let sections = Sections::read(&message.bytes)?;
        sections.check()?;
        let Properties { message_id, subject, to, .. } = sections.properties()?;
        let mut body = Item::NULL;
        sections.body.for_each(|value| body = value)?;
        let (link, message_id) = (link.place.id, Encoded::of(&message_id));
        let request = Request { link, message_id, next: Next::Respond };
        self.send_outcome(&message.received, ACCEPTED);
        self.finished(&message.received);
        match self.route(subject.unwrap_or_default(), to.unwrap_or_default(), body) {
            Ok((task, next)) => self.start([task], Goal::Manage(Request { next, ..request })),
            Err(error) => self.managed(request, Err(error)),
        }
        Ok(())
    }

    fn route(&self, method: &str, to: &str, body: Item<'_>) -> Result<(Task, Next), CommandError> {
        use TopologyChange as Change;
        let (path, query) = to.split_once('?').unwrap_or((to, ""));
        let change = match (method, &path.splitn(5, '/').collect::<Vec<_>>()[..]) {
            ("GET", ["", "queues", queue]) => {
                let name = name(queue)?;
                return Ok((Task::barrier(), Next::Describe(name, 200)));
            }
            ("PUT", ["", "queues", queue]) => {
                let name = name(queue)?;
                let change = self.declare_queue(Arc::clone(&name), body)?;
                return Ok((change.into(), Next::Describe(name, 200)));
            }
            ("DELETE", ["", "queues", queue]) => {
                Change::DeleteQueue { name: name(queue)?, if_unused: false, if_empty: false }
            }
            ("DELETE", ["", "queues", queue, "messages"]) => {
                let op = ManageOp::Purge { queue: name(queue)? };
                return Ok((Task::command(|token| Command::Manage { token, op }), Next::Respond));
            }
            ("PUT", ["", "exchanges", exchange]) => {
                Change::DeclareExchange(exchange_def(name(exchange)?, body)?)
            }
            ("DELETE", ["", "exchanges", exchange]) => {
                Change::DeleteExchange { name: name(exchange)?, if_unused: false }
            }
            ("POST", ["", "bindings"]) => Change::Bind(binding_in_body(body)?),
            ("GET", ["", "bindings"]) => {
                let (def, _) = binding_in_path(&query.replace('+', " "), '&')?;
                return Ok((Change::LookUpBindings(def.clone()).into(), Next::ListBindings(def)));
            }
            ("DELETE", ["", "bindings", segment]) => {
                let (def, digest) = binding_in_path(segment, ';')?;
                return Ok((Change::LookUpBindings(def.clone()).into(), Next::Unbind(def, digest)));
            }
            ("PUT", ["", "auth", "tokens"]) => {
                let token = body.as_binary().and_then(|token| str::from_utf8(token).ok());
                let token =
                    token.ok_or_else(|| invalid("the body must be the token, as binary"))?;
                let (user, password) = (self.peer.user.to_string(), Secret(token.to_owned()));
                return Ok((authenticate(Credentials::Password { user, password }), Next::Respond));
            }
            _ => return Err(invalid(format!("unknown request: subject '{method}', to '{to}'"))),
        };
        Ok((change.into(), Next::Respond))
    }

    fn declare_queue(
        &self,
        name: Arc<str>,
        body: Item<'_>,
    ) -> Result<TopologyChange, CommandError> {
        let fields = Fields::new(body, &["durable", "exclusive", "auto_delete", "arguments"])?;
        let lifetime = match (fields.get("exclusive")?, fields.get("durable")?) {
            (Some(true), _) => Lifetime::Exclusive(self.config.id),
            (_, Some(false)) => Lifetime::Volatile,
            _ => Lifetime::Durable,
        };
        let auto_delete = fields.get("auto_delete")?.unwrap_or(false);
        declare::queue(name, lifetime, auto_delete, fields.arguments()?, &self.config.vhost)
            .map(TopologyChange::DeclareQueue)
    }

    /// Responds to a request, or takes its second step.
    pub(super) fn managed(&mut self, mut request: Request, result: Result<Reply, CommandError>) {
        let (status, body) = match (std::mem::replace(&mut request.next, Next::Respond), result) {
            // A missing queue has no bindings.
            (Next::ListBindings(def), Err(CommandError::NotFound(_))) => {
                (200, binding_list(&def, &[]))
            }
            (Next::Unbind(..), Err(CommandError::NotFound(_))) => (204, Encoded::default()),
            (_, Err(error)) => (status_of(&error), Encoded::of(&error.to_string().as_str())),
            (Next::Describe(name, status), Ok(Reply::QueueDescription(queue))) => {
                (status, self.queue_info(&name, &queue))
            }
            (Next::Describe(name, status), Ok(reply)) => {
                let is_new = matches!(reply, Reply::Queue { is_new: true, .. });
                request.next = Next::Describe(Arc::clone(&name), if is_new { 201 } else { status });
                let describe = TopologyChange::DescribeQueue { name };
                return self.start([describe.into()], Goal::Manage(request));
            }
            (Next::ListBindings(def), Ok(Reply::Bindings(found))) => {
                (200, binding_list(&def, &found))
            }
            (Next::Unbind(def, wanted), Ok(Reply::Bindings(found))) => {
                let arguments = found.into_iter().find(|arguments| digest(arguments) == wanted);
                let unbind =
                    |arguments| TopologyChange::Unbind(BindingDef { arguments, ..def }).into();
                return self.start(arguments.map(unbind), Goal::Manage(request));
            }
            (_, Ok(Reply::Messages(count))) => {
                (200, Encoded::of(&Map(&[("message_count", &count)])))
            }
            (_, Ok(_)) => (204, Encoded::default()),
        };
        let (mut message, correlation_id) = (Vec::new(), request.message_id.item());
        Properties { subject: Some(&status.to_string()), correlation_id, ..Properties::default() }
            .encode(&mut message);
        Described(descriptor::APPLICATION_PROPERTIES, Map(&[("http:response", &"1.1")]))
            .encode(&mut message);
        Described(descriptor::AMQP_VALUE, body).encode(&mut message);
        self.deliver(response(request.link, message));
    }

    fn queue_info(&self, name: &str, queue: &QueueDescription) -> Encoded {
        let kind = queue.arguments.get("x-queue-type").and_then(Value::as_str);
        let node = &*self.config.node;
        // RabbitMQ's JavaScript client compares these with 1, which only this encoding gives it.
        let flag = |is_set| Item { code: code::BOOLEAN, data: if is_set { &[1] } else { &[0] } };
        Encoded::of(&Map(&[
            ("name", &name),
            ("vhost", &&*self.config.vhost),
            ("durable", &flag(queue.is_durable)),
            ("exclusive", &flag(queue.is_exclusive)),
            ("auto_delete", &flag(queue.auto_delete)),
            ("type", &kind.unwrap_or("classic")),
            ("arguments", &queue.arguments),
            ("message_count", &queue.ready),
            ("consumer_count", &queue.consumers),
            ("leader", &node),
            ("replicas", &Strings(&[node])),
        ]))
    }
}

/// A response as a delivery from no queue, so that credit and frame sizes apply as to any other.
fn response(consumer: LinkId, message: Vec<u8>) -> Delivery {
    let record = Record {
        exchange: Span::default(),
        routing_key: Span::default(),
        head: Span::new(0, message.len()),
        body: Span::default(),
        ttl_ms: NO_TTL,
        priority: 0,
        flags: RecordFlags::default(),
    };
    Delivery {
        consumer,
        queue: QueueId(0),
        first: 0,
        len: 1,
        epoch: LeaseEpoch(0),
        deadline: Time::NEVER,
        batch: Arc::new(Batch::new(EncodingId::AMQP_1_0, message.into(), vec![record])),
        record: 0,
        redelivered: false,
        delivery_count: 0,
        waited_ms: 0,
        appended_at: None,
        salt: isthmus_model::IdSalt::NONE,
        annotations: None,
    }
}
