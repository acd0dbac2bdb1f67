//! The record that is stored with an item of the trash (ADR 59).

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_model::binding::MARK;
use isthmus_model::{
    Creator, Destination, Lifetime, Note, QueueDef, QueueId, Table, Time, TopologyObject, Value,
};

use crate::topology::Topology;
use crate::{Definition, Fact, LogEntry, codec};

/// The user of the items that the broker creates by itself, as the audit log names it.
pub const BROKER: &str = "(broker)";

/// The name of the queue, or of the object that [`KIND`] names.
pub(crate) const NAME: &str = "queue";
/// What was deleted, if that was not a queue. The messages are in the other items of its [`GROUP`].
pub const KIND: &str = "kind";
/// The same number in all items that one capture has created.
pub const GROUP: &str = "group";
/// The virtual host of an item that has outlived it.
pub(crate) const VHOST: &str = "vhost";
/// Set if a changed limit has cut off the messages.
pub const IS_CUT: &str = "cut";
/// The new expiry, in milliseconds, if that has deleted the queue.
pub const EXPIRES: &str = "expires";
/// Set if the trash cannot keep the messages. They are recorded as a loss instead.
pub const IS_LOST: &str = "lost";
/// The bytes that a capture of limits may use for copies of streams.
pub const ROOM: &str = "room";
/// The definitions of a group, encoded as facts.
const DEFINITIONS: &str = "definitions";
/// The same for the queue of an item that can be restored in one step.
const DECLARATION: &str = "declaration";
/// The creators of its definitions other than clients, encoded as facts. Release 0.5 omits it.
const CREATORS: &str = "creators";
/// The persistent sessions of a group.
const SESSIONS: &str = "sessions";
/// Who purged or deleted the queue.
pub const USER: &str = "user";
/// When, in Unix milliseconds.
pub const TIME: &str = "time";
/// The approximate size of the messages at first. Only release 0.5 reads it.
pub const BYTES: &str = "bytes";
/// The queue's arguments. Only a deletion has this field and the following ones.
pub const ARGUMENTS: &str = "arguments";
/// Whether the queue was durable. Release 0.5 kept only durable queues, and omits it.
pub const DURABLE: &str = "durable";
/// Whether it was an auto-delete queue.
pub const AUTO_DELETE: &str = "auto-delete";
/// Its attributes.
pub const ATTRIBUTES: &str = "attributes";
/// Its bindings, each as a list of source, routing key and arguments.
pub const BINDINGS: &str = "bindings";
/// How many bindings it had, which may be more than [`BINDINGS_MAX`].
pub const BINDING_COUNT: &str = "binding-count";

/// The approximate size of its parked messages, which become an item of their own.
const PARKED_BYTES: &str = "parked-bytes";

/// The record is logged in one entry, and every node keeps it in memory.
pub const BINDINGS_MAX: usize = 10_000;

/// A field with a number; 0 if it is missing.
pub fn number(record: &Table, name: &str) -> u64 {
    record.get(name).and_then(Value::as_i64).map_or(0, i64::unsigned_abs)
}

/// Sets a field.
pub fn set(record: &mut Table, name: &str, value: Value) {
    record.0.retain(|(other, _)| other != name);
    record.0.push((name.to_owned(), value));
}

/// The record with the name of what was purged or deleted.
pub fn named(mut record: Table, name: &str) -> Table {
    set(&mut record, NAME, Value::String(name.to_owned()));
    record
}

/// The record of a purge.
pub fn new(user: &str, time_ms: u64, bytes: u64) -> Table {
    let fields = [
        (USER, Value::String(user.to_owned())),
        (TIME, Value::Uint(time_ms)),
        (BYTES, Value::Uint(bytes)),
    ];
    Table(fields.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Adds the size of the parked messages of a queue that is about to be deleted.
pub fn add_parked(record: &mut Table, bytes: u64) {
    record.0.push((PARKED_BYTES.to_owned(), Value::Uint(bytes)));
}

/// The record for those messages: a purge by the same user.
pub(crate) fn of_parked(deletion: &Table) -> Table {
    let field = |(name, from): (&str, &str)| Some((name.to_owned(), deletion.get(from)?.clone()));
    Table(
        [(USER, USER), (TIME, TIME), (BYTES, PARKED_BYTES), (IS_LOST, IS_LOST)]
            .into_iter()
            .filter_map(field)
            .collect(),
    )
}

/// Adds the definition and the bindings of a queue that is about to be deleted.
pub fn add_definition(
    record: &mut Table,
    topology: &Topology,
    vhost: &str,
    def: &QueueDef,
    attributes: &Table,
) {
    let destination = Destination::Queue(Arc::clone(&def.name));
    let bindings = topology.bindings_to(vhost, &destination).into_iter().flatten();
    // SNS binds the queues of its subscriptions by itself.
    let bindings = Vec::from_iter(bindings.filter(|it| it.arguments.get(MARK).is_none()));
    let stored = bindings.iter().take(BINDINGS_MAX).map(|it| {
        let [source, key] =
            [&it.source, &it.routing_key].map(|text| Value::String(text.to_string()));
        Value::List(vec![source, key, Value::Map(it.arguments.clone())])
    });
    let fields = [
        (ARGUMENTS, Value::Map(def.arguments.clone())),
        (DURABLE, Value::Bool(def.lifetime == Lifetime::Durable)),
        (AUTO_DELETE, Value::Bool(def.auto_delete)),
        (ATTRIBUTES, Value::Map(attributes.clone())),
        (BINDINGS, Value::List(stored.collect())),
        (BINDING_COUNT, Value::Uint(bindings.len() as u64)),
    ];
    record.0.extend(fields.map(|(name, value)| (name.to_owned(), value)));
    let bindings = bindings.into_iter().take(BINDINGS_MAX).cloned().map(TopologyObject::Binding);
    let objects = bindings.chain([TopologyObject::Queue(Arc::clone(&def.name))]);
    add_creators(record, topology, vhost, objects);
}

/// Adds the creators of objects that are about to be deleted.
pub fn add_creators(
    record: &mut Table,
    topology: &Topology,
    vhost: &str,
    objects: impl Iterator<Item = TopologyObject>,
) {
    let facts = objects.filter_map(|object| {
        let creator = topology.creator(vhost, &object).filter(|it| *it != Creator::Client)?;
        Some(Fact::Creator { vhost: Arc::default(), object: Box::new(object), creator })
    });
    let mut bytes = Vec::new();
    codec::encode(&LogEntry { time: Time(0), facts: facts.collect() }, &mut bytes);
    set(record, CREATORS, Value::Binary(bytes));
}

/// Who had created the definitions of an item. By default, that is unknown.
#[derive(Debug, Default)]
pub struct Creators(Option<HashMap<Vec<u8>, Creator>>);

impl Creators {
    /// The inverse of [`add_creators`].
    pub fn read(record: &Table) -> Creators {
        let Some(Value::Binary(bytes)) = record.get(CREATORS) else { return Creators(None) };
        let listed = |fact| match fact {
            Fact::Creator { object, creator, .. } => Some((Creators::key(&object), creator)),
            _ => None,
        };
        let entry = codec::decode(&bytes.clone().into()).ok();
        Creators(entry.map(|entry| entry.facts.into_iter().filter_map(listed).collect()))
    }

    /// The creator of an exchange, a queue or a binding.
    pub fn of_object(&self, object: &TopologyObject) -> Creator {
        let Some(listed) = &self.0 else { return Creator::Unknown };
        listed.get(&Creators::key(object)).copied().unwrap_or_default()
    }

    /// The arguments of a binding cannot be hashed, but their encoding can.
    fn key(object: &TopologyObject) -> Vec<u8> {
        let mut key = Vec::new();
        codec::put_object(&mut key, object);
        key
    }
}

fn encode(definitions: &[Definition]) -> Vec<u8> {
    let (mut facts, id) = (Vec::new(), QueueId(1));
    for definition in definitions.iter().cloned() {
        match definition {
            Definition::Vhost(name) => facts.push(Fact::DeclareVhost(name)),
            Definition::Exchange { vhost, def } => {
                facts.push(Fact::DeclareExchange { vhost, def: (*def).clone() });
            }
            Definition::Queue { vhost, def, attributes } => {
                facts.push(Fact::DeclareQueue { vhost, id, def });
                facts.extend(attributes.map(|attributes| Fact::QueueAttributes { id, attributes }));
            }
            Definition::Binding { vhost, def } => facts.push(Fact::Bind { vhost, def }),
            Definition::Setting { key, value } => {
                facts.push(Fact::Setting { key, value: Some(value) });
            }
        }
    }
    let mut bytes = Vec::new();
    codec::encode(&LogEntry { time: Time(0), facts }, &mut bytes);
    bytes
}

fn decode(record: &Table, field: &str) -> Vec<Definition> {
    let Some(Value::Binary(bytes)) = record.get(field) else { return Vec::new() };
    let mut all = Vec::new();
    for fact in codec::decode(&bytes.clone().into()).unwrap_or_default().facts {
        if let (
            Fact::QueueAttributes { attributes: set, .. },
            Some(Definition::Queue { attributes, .. }),
        ) = (&fact, all.last_mut())
        {
            *attributes = Some(Arc::clone(set));
        }
        all.push(match fact {
            Fact::DeclareVhost(name) => Definition::Vhost(name),
            Fact::DeclareExchange { vhost, def } => {
                Definition::Exchange { vhost, def: Arc::new(def) }
            }
            Fact::DeclareQueue { vhost, def, .. } => {
                Definition::Queue { vhost, def, attributes: None }
            }
            Fact::Bind { vhost, def } => Definition::Binding { vhost, def },
            Fact::Setting { key, value: Some(value) } => Definition::Setting { key, value },
            _ => continue,
        });
    }
    all
}

/// Adds the definitions of a group, and returns their size.
pub fn add_definitions(record: &mut Table, definitions: &[Definition]) -> usize {
    let bytes = encode(definitions);
    let size = bytes.len();
    set(record, DEFINITIONS, Value::Binary(bytes));
    size
}

/// The inverse of [`add_definitions`].
pub fn definitions(record: &Table) -> Vec<Definition> {
    decode(record, DEFINITIONS)
}

/// Adds the queue as it is, which may be one that no client could declare.
pub(crate) fn add_declaration(
    record: &mut Table,
    def: &Arc<QueueDef>,
    attributes: Option<&Arc<Table>>,
) {
    let (def, attributes) = (Arc::clone(def), attributes.cloned());
    let queue = Definition::Queue { vhost: Arc::default(), def, attributes };
    set(record, DECLARATION, Value::Binary(encode(&[queue])));
}

/// The queue of an item that can be restored in one step, and its attributes.
pub fn declaration(record: &Table) -> Option<(QueueDef, Table)> {
    let Definition::Queue { def, attributes, .. } = decode(record, DECLARATION).pop()? else {
        return None;
    };
    Some((Arc::unwrap_or_clone(def), Arc::unwrap_or_clone(attributes.unwrap_or_default())))
}

/// A persistent session without its will.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedSession {
    /// The client's identifier.
    pub client: Arc<str>,
    /// Its owner.
    pub user: Arc<str>,
    /// Milliseconds that it is kept without a connection.
    pub expiry_ms: u64,
    /// What its protocol has noted.
    pub notes: Vec<Note>,
    /// The queues that it holds.
    pub queues: Vec<Arc<str>>,
}

/// Adds the sessions of a group.
pub fn add_sessions(record: &mut Table, sessions: &[SavedSession]) {
    let text = |text: &Arc<str>| Value::String(text.to_string());
    let saved = sessions.iter().map(|session| {
        let notes = session.notes.iter().filter_map(|it| Some([&it.key, it.value.as_ref()?]));
        Value::List(vec![
            text(&session.client),
            text(&session.user),
            Value::Uint(session.expiry_ms),
            Value::List(notes.flatten().map(|bytes| Value::Binary(bytes.to_vec())).collect()),
            Value::List(session.queues.iter().map(text).collect()),
        ])
    });
    set(record, SESSIONS, Value::List(saved.collect()));
}

/// The inverse of [`add_sessions`].
pub(crate) fn sessions(record: &Table) -> Vec<SavedSession> {
    let Some(Value::List(saved)) = record.get(SESSIONS) else { return Vec::new() };
    let note = |pair: &[Value; 2]| match pair {
        [Value::Binary(key), Value::Binary(value)] => {
            Some(Note { key: key.as_slice().into(), value: Some(value.as_slice().into()) })
        }
        _ => None,
    };
    let session = |saved: &Value| {
        let Value::List(fields) = saved else { return None };
        let [client, user, expiry_ms, Value::List(notes), Value::List(queues)] = &fields[..] else {
            return None;
        };
        Some(SavedSession {
            client: client.as_str()?.into(),
            user: user.as_str()?.into(),
            expiry_ms: match expiry_ms {
                Value::Uint(ms) => *ms,
                other => other.as_i64()?.unsigned_abs(),
            },
            notes: notes.as_chunks().0.iter().filter_map(note).collect(),
            queues: queues.iter().filter_map(|name| Some(name.as_str()?.into())).collect(),
        })
    };
    saved.iter().filter_map(session).collect()
}
