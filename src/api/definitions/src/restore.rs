//! Restores deleted definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_auth::iam::DELETED_SUFFIX;
use isthmus_auth::{AccessKeys, StoredAccessKey, User};
use isthmus_broker::trash_record::Creators;
use isthmus_broker::{Definition, Settings};
use isthmus_contract::ManageOp;
use isthmus_model::shards::ShardMap;
use isthmus_model::{
    Creator, Destination, QueueDef, QueueId, SettingKey, SettingKind, Table, TopologyChange,
    Value as ModelValue, users,
};
use serde_json::{Value, json};

use crate::objects::user::owner;
use crate::objects::vhost;
use crate::plan::{Change, Job, Stage};
use crate::{Definitions, Error, LeftOut, LeftOutCode, apply, export, ownership};

impl Definitions {
    /// Creates `deleted` again, as far as it is missing. Returns what cannot be restored: because a
    /// new object has its name, it belongs to something that does not exist, it would delete messages,
    /// or it is an access key that `access_keys` can no longer decrypt. A user who was created after
    /// `deleted_ms` gets nothing that belonged to its name. Exchanges, queues and bindings get their
    /// `creators` back.
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub fn restore<'a>(
        &'a self,
        deleted: Vec<Definition>,
        deleted_ms: u64,
        creators: &'a Creators,
        access_keys: &'a AccessKeys,
    ) -> BoxFuture<'a, Result<Vec<LeftOut>, Error>> {
        Box::pin(restore(self, deleted, deleted_ms, creators, access_keys))
    }
}

/// When a definition is restored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Order {
    First,
    Exchanges,
    Queues,
    Bindings,
    Last,
}

async fn restore(
    target: &Definitions,
    deleted: Vec<Definition>,
    deleted_ms: u64,
    creators: &Creators,
    access_keys: &AccessKeys,
) -> Result<Vec<LeftOut>, Error> {
    // Settings must not change between the check and the restore.
    let _guard = target.settings_lock.lock().await;
    let settings = target.inspect(|shard| shard.ledger().settings().clone()).await?;
    let deleted = Vec::from_iter(deleted.into_iter().map(without_logins));
    let users: Vec<(SettingKey, Arc<Table>)> = deleted.iter().filter_map(user).collect();
    let topics = BTreeSet::from_iter(deleted.iter().filter_map(topic));
    let is_newer = |name: &str| {
        let key = users::key(name);
        settings.get(&key).is_some_and(|user| {
            // With the same password's hash, it is the same user.
            let is_back = |(own, old): &(_, Arc<Table>)| *own == key && is_same(&key, user, old);
            users::created_ms(user) > deleted_ms && !users.iter().any(is_back)
        })
    };
    let marked = |name: &str| is_newer(name).then(|| format!("{name}{DELETED_SUFFIX}"));
    let mut left_out = Vec::new();
    let mut stages = BTreeMap::<(Order, Creator), Stage>::new();
    for definition in deleted {
        let (section, entry) = named(&definition);
        let creator = definition.object().map(|it| creators.of_object(&it)).unwrap_or_default();
        let (order, change) = match definition {
            Definition::Vhost(name) => {
                (Order::First, Change::Manage(ManageOp::DeclareVhost { name }))
            }
            // An undo that was interrupted has brought it back.
            Definition::Setting { key, value }
                if settings.get(&key).is_some_and(|present| is_same(&key, present, &value)) =>
            {
                continue;
            }
            Definition::Setting { key, value } => {
                let mut why = why_not(&settings, &key, &value, &users)
                    .or_else(|| owner(&key, &value).is_some_and(is_newer).then_some(OF_ANOTHER))
                    .or_else(|| why_orphaned(&settings, &key, &topics))
                    .or_else(|| why_duplicate(&settings, &key, &value))
                    .or_else(|| why_unusable(access_keys, &key, &value));
                if why.is_none() {
                    why = why_harmful(target, &key, &value).await?;
                }
                if let Some((code, reason, action)) = why {
                    left_out.push(LeftOut::new(section, &entry, code, reason, action));
                    continue;
                }
                let value = ownership::renamed(&key, &value, &marked).unwrap_or(value);
                let shards =
                    (key.kind == SettingKind::ShardMap).then(|| unstored(&value)).flatten();
                // These need their super stream.
                let is_last = shards.is_some() || key.kind == SettingKind::DataStream;
                let change = match shards {
                    Some(map) => Change::Shards(key, map),
                    None => Change::Manage(ManageOp::Set { key, value: Some(value) }),
                };
                (if is_last { Order::Last } else { Order::First }, change)
            }
            Definition::Exchange { vhost, def } => {
                let change = TopologyChange::DeclareExchange((*def).clone());
                (Order::Exchanges, Change::Topology(vhost, change))
            }
            Definition::Queue { vhost, def, attributes } => {
                let mut def = (*def).clone();
                keep_type(&settings, &vhost, &mut def);
                let attributes = export::without_state(attributes);
                let change = TopologyChange::DeclareQueueWith { def, attributes };
                (Order::Queues, Change::Topology(vhost, change))
            }
            Definition::Binding { vhost, def } => {
                (Order::Bindings, Change::Topology(vhost, TopologyChange::Bind(def)))
            }
        };
        stages.entry((order, creator)).or_default().push(Job { section, entry, change });
    }
    for ((_, creator), stage) in stages {
        left_out.extend(apply::apply_as(target, vec![stage], Some(creator)).await?);
    }
    Ok(left_out)
}

/// Deleted shards, for partitions that were declared again and have other ids.
fn unstored(value: &Table) -> Option<ShardMap> {
    let mut map = ShardMap::from_table(value)?;
    map.shards.iter_mut().for_each(|shard| shard.id = QueueId(0));
    Some(ShardMap { version: 0, ..map })
}

/// Says that a queue without a type is a classic one, if it would get another type by now.
fn keep_type(settings: &Settings, vhost: &str, def: &mut QueueDef) {
    const QUEUE_TYPE: &str = "x-queue-type";
    let default = vhost::default_queue_type(settings, vhost);
    if def.arguments.get(QUEUE_TYPE).is_none() && default.is_some_and(|kind| kind != "classic") {
        let classic = ModelValue::String("classic".to_owned());
        def.arguments.0.push((QUEUE_TYPE.to_owned(), classic));
    }
}

/// Keeps the console sessions of a deleted user from coming back with it.
fn without_logins(definition: Definition) -> Definition {
    let Some((key, Ok(mut user))) = user(&definition).map(|(key, value)| (key, User::read(&value)))
    else {
        return definition;
    };
    user.stamp = user.stamp.restored();
    Definition::Setting { key, value: Arc::new(user.table()) }
}

/// Whether a setting has the value that it was deleted with. A user's stamp does not count.
fn is_same(key: &SettingKey, present: &Table, deleted: &Table) -> bool {
    if key.kind == SettingKind::User
        && let (Ok(present), Ok(deleted)) = (User::read(present), User::read(deleted))
    {
        return User { stamp: deleted.stamp, ..present } == deleted;
    }
    present == deleted
}

/// The key and the value of a user.
fn user(definition: &Definition) -> Option<(SettingKey, Arc<Table>)> {
    match definition {
        Definition::Setting { key, value } if key.kind == SettingKind::User => {
            Some((key.clone(), Arc::clone(value)))
        }
        _ => None,
    }
}

fn topic(definition: &Definition) -> Option<SettingKey> {
    match definition {
        Definition::Setting { key, .. } if key.kind == SettingKind::Topic => Some(key.clone()),
        _ => None,
    }
}

/// Why a definition is left out, and what to do about it.
type WhyNot = (LeftOutCode, &'static str, &'static str);

const DELETE: &str = "delete the new one first";

const OF_ANOTHER: WhyNot = (
    LeftOutCode::Exists,
    "it belonged to an earlier user of this name",
    "grant it again if needed",
);

/// Why a setting is not set again, if so. `restored` are the users who are brought back as well.
fn why_not(
    settings: &Settings,
    key: &SettingKey,
    value: &Table,
    restored: &[(SettingKey, Arc<Table>)],
) -> Option<WhyNot> {
    if key.kind == SettingKind::Parameter {
        let action = "pause the bridges one by one";
        return Some((LeftOutCode::Invalid, "resuming after a restore cannot be undone", action));
    }
    if settings.get(key).is_some() {
        return Some((LeftOutCode::Exists, "there is a new one", DELETE));
    }
    let user = SettingKey::global(SettingKind::User, owner(key, value)?);
    let deleted = restored.iter().find(|(key, _)| *key == user).map(|(_, value)| value);
    match (settings.get(&user), deleted) {
        // Whoever has the name by now must not get what somebody else was allowed. With the same
        // password's hash it is the same user, whom an interrupted undo has brought back.
        (Some(present), Some(deleted)) if !is_same(&user, present, deleted) => {
            Some((LeftOutCode::Exists, "it belonged to another user", DELETE))
        }
        (None, None) => {
            Some((LeftOutCode::NotFound, "the user does not exist", "restore the user first"))
        }
        _ => None,
    }
}

/// Why a subscription is not restored, if so. `restored` are the topics that are brought back as well.
fn why_orphaned(
    settings: &Settings,
    key: &SettingKey,
    restored: &BTreeSet<SettingKey>,
) -> Option<WhyNot> {
    let (name, _) = key.name.split_once(':').filter(|_| key.kind == SettingKind::Subscription)?;
    let topic = SettingKey::of_vhost(SettingKind::Topic, &key.vhost, name);
    let why =
        (LeftOutCode::NotFound, "its topic does not exist", "restore or create the topic first");
    (settings.get(&topic).is_none() && !restored.contains(&topic)).then_some(why)
}

/// Refuses a subscription whose endpoint has subscribed again, and would get each message twice.
fn why_duplicate(settings: &Settings, key: &SettingKey, value: &Table) -> Option<WhyNot> {
    let (topic, _) = key.name.split_once(':').filter(|_| key.kind == SettingKind::Subscription)?;
    let prefix = format!("{topic}:");
    let all = settings.starting_at(SettingKey::of_vhost(key.kind, &key.vhost, &prefix));
    let is_same = |other: &Table| {
        ["protocol", "endpoint", "state"].iter().all(|it| other.get(it) == value.get(it))
    };
    all.take_while(|(other, _)| other.name.starts_with(&prefix))
        .any(|(_, other)| is_same(other))
        .then_some((LeftOutCode::Exists, "its endpoint has a new subscription", DELETE))
}

/// Why a policy is not restored, if so: its queues may have grown beyond its limits since.
async fn why_harmful(
    target: &Definitions,
    key: &SettingKey,
    value: &Arc<Table>,
) -> Result<Option<WhyNot>, Error> {
    if !matches!(key.kind, SettingKind::Policy | SettingKind::OperatorPolicy) {
        return Ok(None);
    }
    let effects = target.policy_effects(vec![(key.clone(), Some(Arc::clone(value)))]).await?;
    let action = "create it again from `isthmus audit-log show`, and review its preview";
    let why = (LeftOutCode::Limit, "it would delete messages, or stop dead-lettering them", action);
    Ok((effects.discarded + effects.at_risk + effects.stop_dead_lettering > 0).then_some(why))
}

/// Why an access key would not work any more, if so: the key ring may have got other keys since.
fn why_unusable(access_keys: &AccessKeys, key: &SettingKey, value: &Table) -> Option<WhyNot> {
    if key.kind != SettingKind::AccessKey {
        return None;
    }
    let stored = StoredAccessKey::read(value).ok()?;
    let is_usable = stored.is_revoked() || access_keys.is_readable(&key.name, &stored);
    let why = "the key ring no longer has the key that encrypted it";
    (!is_usable).then_some((LeftOutCode::NotFound, why, "create a new access key"))
}

/// The section that a definition has in a document, and the fields that identify it there.
fn named(definition: &Definition) -> (&'static str, Value) {
    let object = |vhost: &Arc<str>, name: &str| json!({ "vhost": &**vhost, "name": name });
    match definition {
        Definition::Vhost(name) => ("vhosts", json!({ "name": &**name })),
        Definition::Exchange { vhost, def } => ("exchanges", object(vhost, &def.name)),
        Definition::Queue { vhost, def, .. } => ("queues", object(vhost, &def.name)),
        Definition::Binding { vhost, def } => {
            let (kind, destination) = match &def.destination {
                Destination::Queue(name) => ("queue", name),
                Destination::Exchange(name) => ("exchange", name),
            };
            let entry = json!({
                "vhost": &**vhost, "source": &*def.source, "destination_type": kind,
                "destination": &**destination, "routing_key": &*def.routing_key,
            });
            ("bindings", entry)
        }
        Definition::Setting { key, .. } => {
            let of_user = || json!({ "vhost": &*key.vhost, "user": &*key.name });
            match key.kind {
                SettingKind::User | SettingKind::UserLimit => {
                    ("users", json!({ "name": &*key.name }))
                }
                SettingKind::Permission => ("permissions", of_user()),
                SettingKind::TopicPermission => ("topic_permissions", of_user()),
                SettingKind::Policy => ("policies", object(&key.vhost, &key.name)),
                SettingKind::OperatorPolicy | SettingKind::VhostLimit => {
                    ("parameters", object(&key.vhost, &key.name))
                }
                SettingKind::Topic => ("topics", object(&key.vhost, &key.name)),
                SettingKind::Subscription => {
                    let (topic, id) = key.name.split_once(':').unwrap_or_default();
                    ("subscriptions", json!({ "vhost": &*key.vhost, "topic": topic, "id": id }))
                }
                SettingKind::PlatformApplication => {
                    let (platform, name) = key.name.split_once('/').unwrap_or_default();
                    (
                        "platform_applications",
                        json!({ "vhost": &*key.vhost, "platform": platform, "name": name }),
                    )
                }
                SettingKind::PlatformEndpoint => {
                    let id = key.name.rsplit('/').next();
                    ("platform_endpoints", json!({ "vhost": &*key.vhost, "id": id }))
                }
                SettingKind::Sms => ("sms", object(&key.vhost, &key.name)),
                SettingKind::ShardMap | SettingKind::DataStream => {
                    ("data_streams", object(&key.vhost, &key.name))
                }
                SettingKind::KinesisAccount => {
                    ("kinesis_settings", json!({ "vhost": &*key.vhost }))
                }
                SettingKind::DeliveryStream => ("delivery_streams", object(&key.vhost, &key.name)),
                SettingKind::TableSchema => ("table_schemas", object(&key.vhost, &key.name)),
                SettingKind::Progress => ("progress", object(&key.vhost, &key.name)),
                SettingKind::IdentityPolicy => ("iam_users", json!({ "name": &*key.name })),
                SettingKind::Role => ("iam_roles", object(&key.vhost, &key.name)),
                SettingKind::Behaviour => ("behaviours", json!({ "name": &*key.name })),
                SettingKind::KeyRing => ("key_ring", json!({})),
                SettingKind::AccessKey => ("access_keys", json!({ "id": &*key.name })),
                SettingKind::VhostProperties => ("vhosts", json!({ "name": &*key.vhost })),
                SettingKind::ComponentParameter => {
                    let (component, name) = key.component_and_name().unwrap_or_default();
                    let vhost = &*key.vhost;
                    ("parameters", json!({ "vhost": vhost, "component": component, "name": name }))
                }
                SettingKind::Parameter | SettingKind::GlobalParameter => {
                    ("global_parameters", json!({ "name": &*key.name }))
                }
            }
        }
    }
}
