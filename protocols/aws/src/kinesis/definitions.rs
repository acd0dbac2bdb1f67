//! The sections `kinesis_settings` and `data_streams` of definitions.
//!
//! An export also has each stream's exchange, partitions and bindings, which are imported first. An
//! entry then gives them their hash keys. Without them it creates the stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_broker::{Author, Client, Environment, Settings, Unrestricted, User, decide};
use isthmus_contract::Command;
use isthmus_model::shards::{NewSuperStream, OPEN_SHARDS_MAX, Shard, ShardMap};
use isthmus_model::stream::StreamOp;
use isthmus_model::{
    Action, CommandError, Creator, QueueId, Resource, SettingKey, SettingKind, TopologyChange,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::account::{AccountSettings, CONSUMERS_MAX};
use super::arn::{is_name, stream_arn};
use super::attributes::{
    Attributes, Consumer, RECORD_KIB_MAX, RECORD_KIB_MIN, from_setting, to_setting,
};
use super::errors::invalid;
use super::lifecycle::{HOUR_MS, ON_DEMAND_SHARDS, RETENTION_HOURS, check_shard_limit, new_shards};
use super::permissions::Need;
use super::{edit, policies, settings, tags, validate};
use crate::common::encryption::Origin;
use crate::common::error::{Error, ImportErrors, Previews};
use crate::common::managed::REGION;
use crate::common::shared::Shared;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountEntry {
    vhost: String,
    commitment_started_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StreamEntry {
    vhost: String,
    name: String,
    /// For entries that are written by hand, in place of `shards`.
    #[serde(skip_serializing)]
    shard_count: Option<usize>,
    /// Null for a super stream whose shards Kinesis has never changed.
    shards: Option<Vec<ShardEntry>>,
    retention_hours: Option<u64>,
    /// Those of [`Attributes`] that are to be set.
    #[serde(default)]
    attributes: Map<String, Value>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShardEntry {
    number: u32,
    stream: String,
    /// As text, because many tools round large numbers.
    first_hash_key: String,
    last_hash_key: String,
    #[serde(default)]
    parents: Vec<u32>,
    #[serde(default)]
    opened_ms: u64,
    closed_ms: Option<u64>,
}

impl ShardEntry {
    fn of(shard: &Shard) -> ShardEntry {
        ShardEntry {
            number: shard.number,
            stream: shard.stream.to_string(),
            first_hash_key: shard.range.start().to_string(),
            last_hash_key: shard.range.end().to_string(),
            parents: shard.parents.clone(),
            opened_ms: shard.opened_ms,
            closed_ms: shard.closed_ms,
        }
    }

    fn read(&self) -> Result<Shard, Error> {
        let ShardEntry { number, opened_ms, closed_ms, .. } = *self;
        let key = |text: &str| {
            text.parse().map_err(|_| invalid(format!("shard {number}: '{text}' is no hash key")))
        };
        if self.parents.len() > 2 || self.parents.iter().any(|parent| *parent >= number) {
            return Err(invalid(format!(
                "shard {number} can have two parents, with lower numbers"
            )));
        }
        let range = key(&self.first_hash_key)?..=key(&self.last_hash_key)?;
        let (stream, parents) = (self.stream.as_str().into(), self.parents.clone());
        Ok(Shard { number, stream, id: QueueId(0), range, parents, opened_ms, closed_ms })
    }
}

fn members(value: &impl Serialize) -> Map<String, Value> {
    if let Value::Object(members) = json!(value) { members } else { Map::new() }
}

/// The settings of accounts, and the streams.
pub(crate) fn export(shared: &Shared, vhost: Option<&str>) -> [Vec<Value>; 2] {
    let settings = shared.broker.settings().borrow().clone();
    let of_kind = |kind| {
        settings.of_kind(kind).filter(move |(key, _)| vhost.is_none_or(|one| *key.vhost == *one))
    };
    let accounts = of_kind(SettingKind::KinesisAccount).map(|(key, table)| {
        let AccountSettings { commitment_started_ms } = from_setting(Some(table));
        json!(AccountEntry { vhost: key.vhost.to_string(), commitment_started_ms })
    });
    let keys = of_kind(SettingKind::ShardMap).chain(of_kind(SettingKind::DataStream));
    let names: BTreeSet<_> = keys.map(|(key, _)| (&*key.vhost, &*key.name)).collect();
    let streams = names.into_iter().map(|(vhost, name)| {
        let map = stored_shards(&settings, vhost, name);
        stream_entry(vhost, name, map.as_ref(), &Attributes::of(&settings, vhost, name))
    });
    [accounts.collect(), streams.collect()]
}

fn stored_shards(settings: &Settings, vhost: &str, name: &str) -> Option<ShardMap> {
    ShardMap::from_table(settings.get(&SettingKey::of_vhost(SettingKind::ShardMap, vhost, name))?)
}

fn stream_entry(vhost: &str, name: &str, map: Option<&ShardMap>, attributes: &Attributes) -> Value {
    json!(StreamEntry {
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        shard_count: None,
        shards: map.map(|map| map.shards.iter().map(ShardEntry::of).collect()),
        retention_hours: map.and_then(|map| map.retention_ms).map(|ms| ms.div_ceil(HOUR_MS)),
        attributes: members(attributes),
    })
}

/// What an import would make of each entry.
pub(crate) fn preview(shared: &Shared, [accounts, streams]: &[Vec<Value>; 2]) -> [Previews; 2] {
    let (settings, now_ms) = (shared.broker.settings().borrow().clone(), shared.env.now_ms());
    let account = |entry| Ok(json!(read::<AccountEntry>(entry)?).into());
    let stream = |entry| Ok(preview_stream(&settings, entry, now_ms)?.into());
    [accounts.iter().map(account).collect(), streams.iter().map(stream).collect()]
}

fn preview_stream(settings: &Settings, entry: &Value, now_ms: u64) -> Result<Value, CommandError> {
    let entry: StreamEntry = read(entry)?;
    let (vhost, name) = (&*entry.vhost, &*entry.name);
    let (stored, old) =
        (stored_shards(settings, vhost, name), Attributes::of(settings, vhost, name));
    // It is about a super stream that the other sections define.
    let is_bare = stored.is_none() && entry.shards.is_none() && entry.shard_count.is_none();
    let assumed = is_bare.then(|| new_shards(name, 1, 0));
    let existing = stored.as_ref().or(assumed.as_ref()).map(|map| (map, &old));
    let (map, attributes) = entry.plan(existing, now_ms).map_err(refused)?;
    let has_shards = !is_bare || entry.retention_hours.is_some();
    Ok(stream_entry(vhost, name, has_shards.then_some(&map), &attributes))
}

/// Deletes a stream, if it exists.
pub(crate) async fn delete(
    shared: &Shared,
    author: Option<Author>,
    vhost: &str,
    name: &str,
) -> Result<(), CommandError> {
    let (client, stream) = (client_of(shared, author, vhost).await?, Arc::<str>::from(name));
    let lock = shared.kinesis().locks.lock(vhost, name).await;
    let deleted = lock.commit(async move { client.delete_super_stream(&stream).await }).await;
    shared.kinesis().streams.forget(vhost, name);
    deleted
}

/// Checks that `user` may configure the stream of an entry, and the shards that it names.
pub(crate) async fn check_user(user: &dyn User, entry: &Value) -> Result<(), CommandError> {
    let [vhost, name] = ["vhost", "name"].map(|field| entry[field].as_str().unwrap_or_default());
    let mut access = user.enter(&vhost.into()).await?;
    Need::Configure.check(&mut *access, name, &[]).await?;
    let count = entry["shard_count"].as_u64().map_or(ON_DEMAND_SHARDS, |count| count as usize);
    let shards = match entry["shards"].as_array() {
        Some(all) => {
            Vec::from_iter(all.iter().filter_map(|it| Some(it["stream"].as_str()?.into())))
        }
        None => {
            let map = new_shards(name, count.clamp(1, OPEN_SHARDS_MAX), 0);
            map.shards.into_iter().map(|shard| shard.stream).collect()
        }
    };
    for shard in shards {
        decide(&mut *access, |it| it.check(Action::Configure, Resource::Queue(&shard))).await?;
    }
    Ok(())
}

async fn client_of(
    shared: &Shared,
    author: Option<Author>,
    vhost: &str,
) -> Result<Client, CommandError> {
    let client = shared.broker.client(vhost.into(), Box::new(Unrestricted)).await?;
    author.into_iter().for_each(|author| client.act_for(author));
    client.declare_as(Creator::Operator, true);
    Ok(client)
}

/// Declares the exchange of a stream again, which makes a stream of an earlier release the operator's.
async fn adopt(shared: &Shared, client: &Client, key: &SettingKey) -> Result<(), CommandError> {
    let SettingKey { vhost, name, .. } = key.clone();
    let found = shared.broker.inspect(move |leader| {
        leader.dispatcher().topology().exchange(&vhost, &name).ok().map(|def| (**def).clone())
    });
    let Some(def) = found.await.ok_or(CommandError::NotLeader)? else { return Ok(()) };
    let change = TopologyChange::DeclareExchange(def);
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

impl StreamEntry {
    /// The shards and the attributes that the stream has after the import.
    fn plan(
        &self,
        existing: Option<(&ShardMap, &Attributes)>,
        now_ms: u64,
    ) -> Result<(ShardMap, Attributes), Error> {
        if !is_name(&self.name) {
            return Err(invalid("the name must have 1 to 128 letters, digits, _, . or -"));
        }
        let new = Attributes { created_ms: now_ms, ..Attributes::default() };
        let mut attributes = self.attributes(existing.map_or(&new, |(_, old)| old), now_ms)?;
        let created_ms = existing.map(|(_, old)| old.created_ms).filter(|ms| *ms > 0);
        attributes.created_ms = created_ms.unwrap_or(attributes.created_ms);
        let mut map = self.shards(existing.map(|(map, _)| map), attributes.on_demand, now_ms)?;
        if let Some(hours) = self.retention_hours {
            if !RETENTION_HOURS.contains(&hours) {
                let (min, max) = RETENTION_HOURS.into_inner();
                return Err(invalid(format!("retention_hours must be from {min} to {max}")));
            }
            map.retention_ms = Some(hours * HOUR_MS);
        }
        Ok((map, attributes))
    }

    /// An import never reshards: a stream that has stored shards keeps them.
    fn shards(
        &self,
        existing: Option<&ShardMap>,
        is_on_demand: bool,
        now_ms: u64,
    ) -> Result<ShardMap, Error> {
        let Some(entries) = &self.shards else {
            let count = self.shard_count.or(is_on_demand.then_some(ON_DEMAND_SHARDS));
            return match (existing, count.filter(|count| *count > 0)) {
                (Some(map), _) => {
                    let open = map.shards.iter().filter(|shard| shard.is_open()).count();
                    if self.shard_count.is_none_or(|count| count == open) {
                        return Ok(map.clone());
                    }
                    Err(invalid(format!(
                        "the stream has {open} open shards, and an import does not reshard; \
                         reshard it first, or change or remove shard_count"
                    )))
                }
                (None, None) => Err(invalid("a new stream needs shards, or a shard_count above 0")),
                (None, Some(count)) => {
                    check_shard_limit(count).map(|()| new_shards(&self.name, count, now_ms))
                }
            };
        };
        let shards = entries.iter().map(ShardEntry::read).collect::<Result<_, _>>()?;
        let given = ShardMap { shards, ..ShardMap::default() };
        given.check().map_err(invalid)?;
        if self.shard_count.is_some() || given.shards.last().is_some_and(|last| !last.is_open()) {
            return Err(invalid("the last shard must be open, and shard_count must not be given"));
        }
        let Some(old) = existing else { return Ok(given) };
        let names: BTreeSet<_> = given.shards.iter().map(|shard| &shard.stream).collect();
        let is_known = |shard: &Shard| match old.get(shard.number) {
            Some(same) => (&same.stream, &same.range) == (&shard.stream, &shard.range),
            // It has expired since.
            None => old.shards.last().is_some_and(|last| shard.number < last.number),
        };
        match old.version {
            0 if old.shards.iter().all(|shard| names.contains(&shard.stream)) => Ok(given),
            1.. if given.shards.iter().all(is_known) => Ok(old.clone()),
            _ => {
                Err(invalid("the stream exists with other shards; reshard it, or delete it first"))
            }
        }
    }

    /// Attributes that the entry does not name stay, and so do consumers and their ARNs.
    fn attributes(&self, old: &Attributes, now_ms: u64) -> Result<Attributes, Error> {
        let mut merged = members(old);
        check_names(&self.attributes, &merged)?;
        let consumers = self.attributes.get("consumers").and_then(Value::as_object);
        for one in consumers.into_iter().flat_map(Map::values).filter_map(Value::as_object) {
            check_names(one, &members(&Consumer::default()))?;
        }
        merged.extend(self.attributes.clone());
        let mut new: Attributes =
            serde_json::from_value(merged.into()).map_err(|error| invalid(error.to_string()))?;
        for one in new.consumers.values_mut().filter(|one| one.created_s == 0) {
            one.created_s = now_ms / 1000;
        }
        for (name, one) in &old.consumers {
            new.consumers.entry(name.clone()).or_insert_with(|| one.clone()).created_s =
                one.created_s;
        }
        check_attributes(&new).map(|()| new)
    }
}

fn check_names(given: &Map<String, Value>, known: &Map<String, Value>) -> Result<(), Error> {
    let Some(name) = given.keys().find(|name| !known.contains_key(*name)) else { return Ok(()) };
    let known: Vec<_> = known.keys().map(String::as_str).collect();
    Err(invalid(format!("unknown attribute `{name}`, expected one of {}", known.join(", "))))
}

fn check_attributes(attributes: &Attributes) -> Result<(), Error> {
    let Attributes { record_kib_max, consumers, .. } = attributes;
    if !(RECORD_KIB_MIN..=RECORD_KIB_MAX).contains(record_kib_max) {
        let text = format!("record_kib_max must be from {RECORD_KIB_MIN} to {RECORD_KIB_MAX}");
        return Err(invalid(text));
    }
    if consumers.len() > CONSUMERS_MAX || !consumers.keys().all(|name| is_name(name)) {
        return Err(invalid(format!(
            "a stream can have {CONSUMERS_MAX} consumers, named with 1 to 128 letters, digits, _, . or -"
        )));
    }
    let [metrics @ .., _] = settings::METRICS;
    for metric in &attributes.shard_level_metrics {
        validate::among(metric, "shard_level_metrics", &metrics)?;
    }
    let of_consumers = consumers.values().map(|one| (&one.tags, &one.policy));
    for (tags, policy) in of_consumers.chain([(&attributes.tags, &attributes.policy)]) {
        tags::check(tags)?;
        policy.as_deref().map_or(Ok(()), policies::check)?;
    }
    settings::check_mode(attributes)
}

fn read<'e, T: Deserialize<'e>>(entry: &'e Value) -> Result<T, CommandError> {
    T::deserialize(entry).map_err(|error| CommandError::Invalid(error.to_string()))
}

fn refused(error: Error) -> CommandError {
    CommandError::Invalid(error.into_explanation())
}

/// What a broker without streams would not import of the sections of Kinesis.
pub fn preview_kinesis_definitions([accounts, streams]: &[Vec<Value>; 2]) -> ImportErrors {
    let now_ms = Environment::system().now_ms();
    let check_stream = |entry| preview_stream(&Settings::default(), entry, now_ms).map(drop);
    let failed = |results: Vec<Result<(), CommandError>>| {
        results.into_iter().enumerate().filter_map(|(at, one)| Some((at, one.err()?))).collect()
    };
    [
        failed(accounts.iter().map(|entry| read::<AccountEntry>(entry).map(drop)).collect()),
        failed(streams.iter().map(check_stream).collect()),
    ]
}

/// Imports what is valid.
pub(crate) async fn import(
    shared: &Shared,
    author: Option<Author>,
    sections: &[Vec<Value>; 2],
) -> Result<ImportErrors, CommandError> {
    let mut errors = ImportErrors::default();
    for (section, entries) in sections.iter().enumerate() {
        for (at, entry) in entries.iter().enumerate() {
            let imported = match section {
                0 => import_account(shared, author.clone(), entry).await,
                _ => import_stream(shared, author.clone(), entry).await,
            };
            match imported {
                Err(CommandError::NotLeader) => return Err(CommandError::NotLeader),
                other => errors[section].extend(other.err().map(|error| (at, error))),
            }
        }
    }
    Ok(errors)
}

async fn import_account(
    shared: &Shared,
    author: Option<Author>,
    entry: &Value,
) -> Result<(), CommandError> {
    let AccountEntry { vhost, commitment_started_ms } = read(entry)?;
    let (lock, new) =
        (shared.kinesis().locks.lock(&vhost, "").await, AccountSettings { commitment_started_ms });
    if new == AccountSettings::of(shared, &vhost) {
        return Ok(());
    }
    let key = AccountSettings::key(&vhost);
    lock.commit(edit::set(shared.broker.clone(), author, key, to_setting(&new))).await
}

async fn import_stream(
    shared: &Shared,
    author: Option<Author>,
    entry: &Value,
) -> Result<(), CommandError> {
    let entry: StreamEntry = read(entry)?;
    let key = Attributes::key(&entry.vhost, &entry.name);
    let client = client_of(shared, author.clone(), &key.vhost).await?;
    let lock = shared.kinesis().locks.lock(&key.vhost, &key.name).await;
    let old = shared.kinesis().streams.load(&client, &key.vhost, &key.name).await?;
    let existing = old.as_ref().map(|old| (&old.routes.map, &old.attributes));
    let (map, attributes) = entry.plan(existing, shared.env.now_ms()).map_err(refused)?;
    let old_attributes = existing.map(|(_, old)| old);
    let checked = settings::check_encryption(shared, old_attributes, &attributes, Origin::Import);
    let warning = checked.map_err(refused)?;
    let arn = stream_arn(REGION, &shared.accounts.of(&key.vhost), &key.name);
    let op = match existing {
        None => Some(StreamOp::CreateSuperStream(Box::new(NewSuperStream::of_shards(map)))),
        Some((old, _)) => (map != *old).then(|| StreamOp::SetShards(Box::new(map))),
    };
    let value = existing.is_none_or(|(_, old)| attributes != *old).then(|| to_setting(&attributes));
    if existing.is_some() {
        adopt(shared, &client, &key).await?;
    }
    let broker = shared.broker.clone();
    let storing = async move {
        if let Some(op) = op {
            client.ask_stream(&key.name, op).await?;
        }
        match value {
            Some(value) => edit::set(broker, author, key, value).await,
            None => Ok(()),
        }
    };
    lock.commit(storing).await.map(|()| warning.log(&arn))
}
