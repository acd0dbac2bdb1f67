//! `amq.rabbitmq.event`: connections, consumers, queues and users, with the routing keys and headers
//! of RabbitMQ's plugin. While the exchange has no binding, an event costs the test of a flag.

use std::net::IpAddr;
use std::sync::Arc;

use isthmus_model::presence::{Disconnect, EVENT_EXCHANGE};
use isthmus_model::{
    Attach, AttachMode, Credit, IdMap, Lifetime, Properties, QueueId, REPLY_QUEUE_PREFIX,
    SessionId, SettingKind, Table, Value,
};

use super::{Connection, message};
use crate::Ledger;
use crate::dispatcher::consumers::Consumer;
use crate::dispatcher::queues::{Queue, Queues};
use crate::dispatcher::sessions::Session;
use crate::dispatcher::{Definition, DefinitionChange, Dispatcher};

/// RabbitMQ's name for the broker as the author of a change.
const BROKER: &str = "rmq-internal";

type Headers = Vec<(&'static str, Value)>;

enum Author {
    Broker,
    User(Arc<str>),
    /// It may act for a user of the management API, whom the core does not know.
    Session(SessionId),
}

/// Events that are not published yet.
#[derive(Default)]
pub(crate) struct Events {
    /// Whether the exchange may have bindings. The first event that finds none clears it.
    pub(crate) is_watched: bool,
    /// The session whose change of the topology is being executed.
    pub(crate) acting: Option<SessionId>,
    pending: Vec<(&'static str, Author, Headers)>,
    /// The names of deleted queues whose consumers are still being cancelled.
    deleted: IdMap<QueueId, Arc<str>>,
}

fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

/// Identifies a connection where RabbitMQ has the ID of a process.
fn pid(session: SessionId) -> Value {
    Value::String(format!("<{session}>"))
}

/// An address as Erlang prints it, like `{127,0,0,1}`.
fn host(address: IpAddr) -> Value {
    let parts = match address.to_canonical() {
        IpAddr::V4(v4) => v4.octets().map(|part| part.to_string()).join(","),
        IpAddr::V6(v6) => v6.segments().map(|part| part.to_string()).join(","),
    };
    Value::String(format!("{{{parts}}}"))
}

/// The name of a direct reply queue is a secret.
fn is_reported(queue: &Queue) -> bool {
    queue.is_listed() && !queue.def.name.starts_with(REPLY_QUEUE_PREFIX)
}

fn consumer_headers(session: &Session, id: SessionId, queue: &str, tag: &str) -> Headers {
    vec![
        ("vhost", text(&session.vhost)),
        ("queue", text(queue)),
        ("consumer_tag", text(tag)),
        ("channel", pid(id)),
    ]
}

fn user(definitions: &[Definition]) -> Option<(&str, &Table)> {
    definitions.iter().find_map(|definition| match definition {
        Definition::Setting { key, value } if key.kind == SettingKind::User => {
            Some((&*key.name, &**value))
        }
        _ => None,
    })
}

impl Events {
    #[inline]
    pub(crate) fn are_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn note_connection(
        &mut self,
        vhost: &str,
        connection: &Connection<'_>,
        end: Option<Disconnect>,
    ) {
        if !self.is_watched {
            return;
        }
        let Connection { id, client_id, user, address, protocol } = *connection;
        let mut headers = vec![
            // As in the management API.
            ("name", Value::String(format!("{address}-{id}"))),
            ("pid", pid(id)),
            ("type", text("network")),
            ("vhost", text(vhost)),
            ("user", text(user)),
            ("peer_host", host(address.ip())),
            ("peer_port", Value::Int(address.port().into())),
            ("protocol", text(if protocol == "AMQP 0-9-1" { "{0,9,1}" } else { protocol })),
        ];
        headers.extend(client_id.map(|id| ("client_id", text(id))));
        headers.extend(end.map(|reason| ("reason", text(reason.name()))));
        let key = if end.is_some() { "connection.closed" } else { "connection.created" };
        self.pending.push((key, Author::User(user.into()), headers));
    }

    pub(crate) fn note_new_queue(&mut self, queue: &Queue) {
        if self.is_watched && is_reported(queue) {
            self.note_queue("queue.created", queue);
        }
    }

    pub(crate) fn note_deleted_queue(&mut self, queue: &Queue) {
        if self.is_watched && is_reported(queue) {
            self.note_queue("queue.deleted", queue);
            if !queue.consumers.is_empty() {
                self.deleted.insert(queue.id, Arc::clone(&queue.def.name));
            }
        }
    }

    fn note_queue(&mut self, key: &'static str, queue: &Queue) {
        let def = &queue.def;
        let owner = if let Lifetime::Exclusive(owner) = def.lifetime { Some(owner) } else { None };
        let headers = vec![
            ("name", text(&def.name)),
            ("vhost", text(&queue.vhost)),
            ("type", text(def.rabbitmq_type())),
            ("durable", Value::Bool(def.lifetime == Lifetime::Durable)),
            ("auto_delete", Value::Bool(def.auto_delete)),
            ("exclusive", Value::Bool(owner.is_some())),
            ("owner_pid", owner.map_or_else(|| text(""), pid)),
        ];
        self.pending.push((key, self.acting.map_or(Author::Broker, Author::Session), headers));
    }

    pub(crate) fn note_new_consumer(
        &mut self,
        session: &Session,
        id: SessionId,
        queue: &Queue,
        attach: &Attach,
    ) {
        if !self.is_watched || !is_reported(queue) {
            return;
        }
        let prefetch = if let Credit::Window { limit, .. } = attach.credit { limit } else { None };
        let mut headers = consumer_headers(session, id, &queue.def.name, &attach.tag);
        headers.extend([
            ("exclusive", Value::Bool(attach.exclusive)),
            ("ack_required", Value::Bool(attach.mode == AttachMode::Consume)),
            ("prefetch_count", Value::Int(prefetch.unwrap_or(0).into())),
        ]);
        self.pending.push(("consumer.created", Author::User(Arc::clone(&session.user)), headers));
    }

    pub(crate) fn note_ended_consumer(
        &mut self,
        session: &Session,
        queues: &Queues,
        consumer: &Consumer,
    ) {
        if !self.is_watched {
            return;
        }
        let queue = queues.get(consumer.queue).filter(|queue| is_reported(queue));
        let name = queue.map(|queue| &queue.def.name).or_else(|| self.deleted.get(&consumer.queue));
        let Some(name) = name else { return };
        let headers = consumer_headers(session, consumer.session, name, &consumer.tag);
        self.pending.push(("consumer.deleted", Author::User(Arc::clone(&session.user)), headers));
    }

    /// Notes what a committed change has done to a user.
    pub(crate) fn note_user(&mut self, change: &DefinitionChange) {
        if !self.is_watched {
            return;
        }
        let (old, new) = (user(&change.removed), user(&change.added));
        let Some((name, _)) = old.or(new) else { return };
        let mut note = |key: &'static str, mut headers: Headers| {
            headers.push(("name", text(name)));
            self.pending.push((key, Author::Session(change.session), headers));
        };
        let Some((_, new)) = new else { return note("user.deleted", Vec::new()) };
        let changed = |field: &str| {
            new.get(field).filter(|value| old.and_then(|(_, old)| old.get(field)) != Some(*value))
        };
        match changed("password_hash").and_then(Value::as_str) {
            _ if old.is_none() => note("user.created", Vec::new()),
            Some("") => note("user.password.cleared", Vec::new()),
            Some(_) => note("user.password.changed", Vec::new()),
            None => {}
        }
        if let Some(tags) = changed("tags") {
            note("user.tags.set", vec![("tags", tags.clone())]);
        }
    }
}

impl Dispatcher {
    /// Checks whether the event exchange has bindings, and returns its virtual host if so.
    pub(crate) fn watch_events(&mut self) -> Option<&'static str> {
        let is_bound =
            |vhost: &&str| self.catalog.topology().binding_count(vhost, EVENT_EXCHANGE) > 0;
        let vhost = self.turn.options.event_vhost.filter(is_bound);
        self.stats.events.is_watched = vhost.is_some();
        vhost
    }

    /// Publishes to `amq.rabbitmq.event`. `author_of` gives the user that a session acts for. To be
    /// called before [`Dispatcher::dispatch`].
    pub fn publish_events(
        &mut self,
        ledger: &Ledger,
        author_of: &dyn Fn(SessionId) -> Option<Arc<str>>,
    ) {
        if !self.stats.events.are_pending() {
            return;
        }
        let pending = std::mem::take(&mut self.stats.events.pending);
        if !self.has_deleted_queues() {
            self.stats.events.deleted.clear();
        }
        let Some(vhost) = self.watch_events() else { return };
        let now_ms = i64::try_from(self.turn.unix_time().as_millis()).unwrap_or(i64::MAX);
        for (key, author, mut headers) in pending {
            let user = match author {
                Author::Broker => None,
                Author::User(user) => Some(user).filter(|user| !user.is_empty()),
                Author::Session(session) => author_of(session),
            };
            headers.push(("user_who_performed_action", text(user.as_deref().unwrap_or(BROKER))));
            headers.push(("timestamp_in_ms", Value::Int(now_ms)));
            let headers = headers.into_iter().map(|(name, value)| (name.to_owned(), value));
            let properties = Properties {
                durable: true,
                timestamp_ms: Some(now_ms - now_ms % 1000),
                headers: Table(headers.collect()),
                ..Properties::default()
            };
            let batch = message::persistent(&self.turn, (EVENT_EXCHANGE, key), &properties, &[]);
            self.ingress().announce_in(ledger, vhost, EVENT_EXCHANGE, &Arc::new(batch));
        }
    }
}
