//! What a deletion takes along: the queues with its messages, and the definitions that a restore needs.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_api::trash::TrashKind;
use isthmus_broker::clients::{Client, ClientKey, Clients};
use isthmus_broker::retained::Retained;
use isthmus_broker::topology::HOLDING_PREFIX;
use isthmus_broker::trash_record::SavedSession;
use isthmus_broker::{Definition, Settings, Topology};
use isthmus_definitions::objects::parameter::BRIDGE_COMPONENT;
use isthmus_model::internal::{
    MQTT_SHARED_PREFIX, QUERY_INPUT_PREFIX, SNS_MOBILE_PREFIX, firehose_buffer, firehose_errors,
    sns_archive, sns_intake, sns_outbox,
};
use isthmus_model::shards::ShardMap;
use isthmus_model::{
    BRIDGE_CLIENT_PREFIX, BindingDef, Destination, Lifetime, QueueId, SettingKey, SettingKind,
    Table, binding,
};

use super::routes::Object;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::pace;

/// The names in a request's path.
#[derive(Clone, Debug)]
pub(super) struct Names(pub(super) HashMap<String, String>);

impl Names {
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Whether the path has this value, if it has the name at all.
    fn allows(&self, name: &str, value: &str) -> bool {
        self.0.get(name).is_none_or(|given| given == value)
    }
}

/// An object that is about to be deleted.
#[derive(Debug, Default)]
pub(super) struct Subject {
    pub(super) vhost: Arc<str>,
    /// Its kind and name. Without them, each of its queues becomes an item of its own.
    pub(super) identity: Option<(TrashKind, String)>,
    /// The queues that may go with it. Some may not exist.
    pub(super) queues: Vec<Arc<str>>,
    /// Those of them that a service empties before it deletes them.
    pub(super) drained: Vec<Arc<str>>,
    /// Whether a service deletes those after the request.
    pub(super) is_deferred: bool,
    /// Without the queues, whose attributes only the dispatcher has.
    pub(super) definitions: Vec<Definition>,
    pub(super) sessions: Vec<SavedSession>,
    /// Its retained messages, which the trash does not keep.
    pub(super) retained: u64,
    /// Its own virtual host, if its queues are in another.
    pub(super) home: Option<Arc<str>>,
}

/// A snapshot of one virtual host.
struct Finder {
    vhost: Arc<str>,
    topology: Topology,
    settings: Settings,
    clients: Clients,
    retained: Retained,
    /// The virtual host and the name of the buffer of the bridge that is being deleted.
    buffer: Option<(String, String)>,
}

impl Api {
    /// What a route deletes, as far as it holds messages.
    pub(super) async fn subjects(
        &self,
        object: Object,
        names: &Names,
    ) -> Result<Vec<Subject>, ApiError> {
        let (mut finder, names) = (self.finder(names.get("vhost")).await?, names.clone());
        let bridges = self.bridges().ok().filter(|_| object == Object::Bridge);
        finder.buffer = bridges.and_then(|it| it.buffer((&finder.vhost, names.get("name"))));
        // Deleting a queue is frequent, and its handler sees to the queue itself.
        if object == Object::Queue {
            return Ok(finder.find(object, &names));
        }
        spawn_blocking(move || finder.find(object, &names)).await
    }

    /// The archive of an SNS topic.
    pub(super) async fn archive(&self, names: &Names) -> Result<Subject, ApiError> {
        let finder = self.finder(names.get("vhost")).await?;
        let id = finder.id_of(SettingKind::Topic, names.get("name"));
        Ok(finder.unnamed(id.map(|id| sns_archive(id).into())))
    }

    async fn finder(&self, vhost: &str) -> Result<Finder, ApiError> {
        let vhost = vhost.into();
        self.inspect(move |leader| Finder {
            vhost,
            topology: leader.dispatcher().topology().clone(),
            settings: leader.ledger().settings().clone(),
            clients: leader.ledger().clients().clone(),
            retained: leader.dispatcher().retained().clone(),
            buffer: None,
        })
        .await
    }
}

impl Finder {
    fn find(&self, object: Object, names: &Names) -> Vec<Subject> {
        let name = names.get("name");
        let one = match object {
            Object::Queue => {
                let end = Destination::Queue(name.into());
                let bindings = self.topology.bindings_to(&self.vhost, &end).into_iter().flatten();
                let mut sources = Vec::from_iter(bindings.map(|binding| &*binding.source));
                sources.sort_unstable();
                sources.dedup();
                return sources.into_iter().filter_map(|it| self.auto_deleted(it)).collect();
            }
            Object::Bridge
                if names.allows("component", BRIDGE_COMPONENT)
                    && names.allows("action", "delete") =>
            {
                self.bridge(name)
            }
            Object::Bridge => None,
            Object::Exchange => self.exchange(name),
            Object::Binding => self.auto_deleted(names.get("source")),
            Object::SuperStream => Some(self.super_stream(TrashKind::SuperStream, name)),
            Object::DataStream => Some(self.super_stream(TrashKind::DataStream, name)),
            Object::DeliveryStream => {
                let streams = firehose_errors(name).into_iter().chain([firehose_buffer(name)]);
                let mut subject = self.named(TrashKind::DeliveryStream, name, streams);
                subject.definitions.extend(self.setting(SettingKind::DeliveryStream, name));
                Some(subject)
            }
            Object::Session => self.session(names.get("client")),
            Object::Topic => Some(self.topic(name)),
            Object::Subscription => {
                let (id, key) = (names.get("id"), format!("{name}:{}", names.get("id")));
                let mut subject =
                    self.named(TrashKind::Subscription, &key, [sns_outbox(id).into()]);
                self.add_subscription(&mut subject, &key);
                Some(subject)
            }
            Object::Application => {
                let key = format!("{}/{name}", names.get("platform"));
                let id = self.id_of(SettingKind::PlatformApplication, &key);
                Some(self.unnamed(id.map(|id| format!("{SNS_MOBILE_PREFIX}{id}").into())))
            }
            Object::Query => Some(self.unnamed(self.queue_names().filter(|queue| {
                let rest = queue.strip_prefix(QUERY_INPUT_PREFIX);
                rest.and_then(|rest| rest.split_once('.')).is_some_and(|(_, query)| query == name)
            }))),
            Object::Vhost => Some(self.whole()),
        };
        Vec::from_iter(one)
    }

    fn unnamed(&self, queues: impl IntoIterator<Item = Arc<str>>) -> Subject {
        let (vhost, queues) = (Arc::clone(&self.vhost), Vec::from_iter(queues));
        Subject { vhost, queues, is_deferred: true, ..Subject::default() }
    }

    /// With the bindings of its queues.
    fn named(
        &self,
        kind: TrashKind,
        name: &str,
        queues: impl IntoIterator<Item = Arc<str>>,
    ) -> Subject {
        let mut subject =
            Subject { identity: Some((kind, name.to_owned())), ..self.unnamed(queues) };
        for queue in &subject.queues {
            let end = Destination::Queue(Arc::clone(queue));
            let bindings = self.topology.bindings_to(&self.vhost, &end).into_iter().flatten();
            subject.definitions.extend(bindings.filter_map(|def| self.binding(def)));
        }
        subject
    }

    fn queue_names(&self) -> impl Iterator<Item = Arc<str>> {
        let queues = self.topology.unsorted_queues(&self.vhost).into_iter().flatten();
        pace::each(queues).map(|queue| Arc::clone(&queue.def.name))
    }

    /// `None` for the bindings that a service or a connection makes again by itself.
    fn binding(&self, def: &BindingDef) -> Option<Definition> {
        let is_own = match &def.destination {
            Destination::Queue(name) => {
                let queue = self.topology.queue(&self.vhost, name).ok()?;
                name.starts_with("amq.") || matches!(queue.def.lifetime, Lifetime::Exclusive(_))
            }
            Destination::Exchange(_) => false,
        };
        (!is_own && def.arguments.get(binding::MARK).is_none())
            .then(|| Definition::Binding { vhost: Arc::clone(&self.vhost), def: def.clone() })
    }

    fn setting(&self, kind: SettingKind, name: &str) -> Option<Definition> {
        let key = SettingKey::of_vhost(kind, &self.vhost, name);
        let value = Arc::clone(self.settings.get(&key)?);
        Some(Definition::Setting { key, value })
    }

    fn table(&self, kind: SettingKind, name: &str) -> Option<&Arc<Table>> {
        self.settings.get(&SettingKey::of_vhost(kind, &self.vhost, name))
    }

    /// The ID that SNS has given a topic or an application.
    fn id_of(&self, kind: SettingKind, name: &str) -> Option<&str> {
        self.table(kind, name)?.get("id")?.as_str()
    }

    fn exchange_definition(&self, name: &str) -> Option<Definition> {
        let def = self.topology.exchange(&self.vhost, name).ok()?;
        (!name.is_empty() && !name.starts_with("amq."))
            .then(|| Definition::Exchange { vhost: Arc::clone(&self.vhost), def: Arc::clone(def) })
    }

    fn exchange(&self, name: &str) -> Option<Subject> {
        let definition = self.exchange_definition(name)?;
        let holding = format!("{HOLDING_PREFIX}{name}").into();
        let mut subject = self.named(TrashKind::Exchange, name, [holding]);
        let end = Destination::Exchange(name.into());
        let from = self.topology.bindings_from(&self.vhost, name).into_iter().flatten();
        let to = self.topology.bindings_to(&self.vhost, &end).into_iter().flatten();
        subject.definitions.push(definition);
        subject.definitions.extend(from.chain(to).filter_map(|def| self.binding(def)));
        subject.retained = self.retained.size_of_exchange(&self.vhost, name).messages;
        Some(Subject { is_deferred: false, ..subject })
    }

    /// A delayed exchange that goes with its last binding.
    fn auto_deleted(&self, name: &str) -> Option<Subject> {
        let def = self.topology.exchange(&self.vhost, name).ok()?;
        (def.auto_delete && def.delayed).then(|| self.exchange(name)).flatten()
    }

    fn super_stream(&self, kind: TrashKind, name: &str) -> Subject {
        let shards =
            self.table(SettingKind::ShardMap, name).and_then(|it| ShardMap::from_table(it));
        let shards = shards.into_iter().flat_map(|map| map.shards).map(|shard| shard.stream);
        let bindings = self.topology.bindings_from(&self.vhost, name).into_iter().flatten();
        let mut streams = Vec::from_iter(shards.chain(bindings.filter_map(|binding| {
            let Destination::Queue(name) = &binding.destination else { return None };
            let queue = self.topology.queue(&self.vhost, name).ok()?;
            queue.def.is_stream().then(|| Arc::clone(name))
        })));
        streams.sort_unstable();
        streams.dedup();
        let mut subject = self.named(kind, name, streams);
        subject.definitions.extend(self.exchange_definition(name));
        let kinds = [SettingKind::ShardMap, SettingKind::DataStream];
        subject.definitions.extend(kinds.into_iter().filter_map(|kind| self.setting(kind, name)));
        subject
    }

    /// The bridge with its buffer, which is in the virtual host that it reads from.
    fn bridge(&self, name: &str) -> Option<Subject> {
        let key = SettingKey::parameter(&self.vhost, BRIDGE_COMPONENT, name);
        let (setting, kind) = (self.setting(key.kind, &key.name)?, TrashKind::Bridge);
        let (vhost, queue) = self.buffer.as_ref()?;
        let mut subject = if **vhost == *self.vhost {
            self.named(kind, name, [queue.as_str().into()])
        } else {
            // The bridge binds it again.
            Subject {
                vhost: vhost.as_str().into(),
                home: Some(Arc::clone(&self.vhost)),
                identity: Some((kind, name.to_owned())),
                ..self.unnamed([queue.as_str().into()])
            }
        };
        subject.definitions.push(setting);
        Some(subject)
    }

    fn topic(&self, name: &str) -> Subject {
        let prefix = format!("{name}:");
        let first = SettingKey::of_vhost(SettingKind::Subscription, &self.vhost, &prefix);
        let all = self.settings.starting_at(first);
        let subscriptions =
            Vec::from_iter(all.take_while(|(key, _)| key.name.starts_with(&prefix)));
        let outboxes = subscriptions.iter().filter_map(|(key, _)| key.name.rsplit(':').next());
        let own = self.id_of(SettingKind::Topic, name).map(|id| [sns_intake(id), sns_archive(id)]);
        let queues = outboxes.map(sns_outbox).chain(own.into_iter().flatten()).map(Arc::from);
        let mut subject = self.named(TrashKind::Topic, name, queues);
        subject.definitions.extend(self.setting(SettingKind::Topic, name));
        subscriptions.iter().for_each(|(key, _)| self.add_subscription(&mut subject, &key.name));
        subject
    }

    fn add_subscription(&self, subject: &mut Subject, key: &str) {
        subject.drained.extend(key.rsplit(':').next().map(|id| sns_outbox(id).into()));
        subject.definitions.extend(self.setting(SettingKind::Subscription, key));
    }

    fn saved(
        key: &ClientKey,
        client: &Client,
        names: &HashMap<QueueId, Arc<str>>,
    ) -> Option<SavedSession> {
        (client.expiry_ms > 0 && !key.client.starts_with(BRIDGE_CLIENT_PREFIX)).then(|| {
            SavedSession {
                client: Arc::clone(&key.client),
                user: Arc::clone(&client.user),
                expiry_ms: client.expiry_ms,
                notes: client.notes.iter().collect(),
                queues: client.held.iter().filter_map(|id| names.get(id)).cloned().collect(),
            }
        })
    }

    fn session(&self, name: &str) -> Option<Subject> {
        let key = ClientKey { vhost: Arc::clone(&self.vhost), client: name.into() };
        let client = self.clients.get(&key)?;
        let queues = pace::each(self.topology.unsorted_queues(&self.vhost).ok()?);
        let held = queues.filter(|queue| client.held.contains(&queue.id));
        let names = HashMap::from_iter(held.map(|queue| (queue.id, Arc::clone(&queue.def.name))));
        let mut subject = self.named(TrashKind::Session, name, names.values().cloned());
        subject.sessions.extend(Finder::saved(&key, client, &names));
        // The queue of a shared subscription may stay for other members.
        subject.is_deferred = !subject.queues.iter().any(|it| it.starts_with(MQTT_SHARED_PREFIX));
        Some(subject)
    }

    fn whole(&self) -> Subject {
        let (vhost, topology) = (&self.vhost, &self.topology);
        let queues = topology.queues_with_holding(vhost).unwrap_or_default();
        let names = HashMap::from_iter(queues.iter().map(|it| (it.id, Arc::clone(&it.def.name))));
        let mut definitions = vec![Definition::Vhost(Arc::clone(vhost))];
        let exchanges = topology.exchanges(vhost).unwrap_or_default();
        definitions.extend(exchanges.iter().filter_map(|def| self.exchange_definition(&def.name)));
        let bindings = pace::each(topology.bindings(vhost).into_iter().flatten());
        definitions.extend(bindings.filter_map(|def| self.binding(def)));
        // Progress refers to queues by their IDs, which a restore changes.
        let is_definition =
            |kind: &SettingKind| kind.is_of_vhost() && *kind != SettingKind::Progress;
        for kind in SettingKind::ALL.into_iter().filter(is_definition) {
            let all = pace::each(self.settings.starting_at(SettingKey::of_vhost(kind, vhost, "")));
            definitions.extend(all.filter_map(|(key, _)| self.setting(kind, &key.name)));
        }
        let clients = pace::each(self.clients.iter()).filter(|(key, _)| key.vhost == *vhost);
        Subject {
            vhost: Arc::clone(vhost),
            identity: Some((TrashKind::Vhost, vhost.to_string())),
            queues: queues.iter().map(|queue| Arc::clone(&queue.def.name)).collect(),
            definitions,
            sessions: clients.filter_map(|(key, it)| Finder::saved(key, it, &names)).collect(),
            retained: self.retained.size_of_vhost(vhost).messages,
            ..Subject::default()
        }
    }
}
