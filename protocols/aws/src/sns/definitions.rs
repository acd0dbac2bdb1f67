//! The sections `topics` and `subscriptions` of definitions.
//!
//! The management API checks that their virtual hosts and users exist. Permissions are not checked at an
//! import, because every delivery checks those of the subscriber.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_broker::{Author, Environment, secrets};
use isthmus_model::{CommandError, SettingKey, Table};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::attributes::Attributes;
use super::catalog::{Catalog, SLICE, Scan, Selection};
use super::changes::{
    Change, FILTERS_MAX, SUBSCRIPTIONS, TOPICS, check_encryption, tagged,
    validate_dead_letter_queue, validate_endpoint,
};
use super::management::{command_error, texts};
use super::subscription::{FILTER_POLICY, Protocol, REDRIVE, State, Subscription, queue_of};
use super::topic::{DEFAULT_REGION, Topic, no_topic};
use super::{Changed, SnsOptions, delivery, invalid, mobile};
use crate::common::access::{Subscriber, SubscriberDefinition};
use crate::common::address::{Accounts, arn};
use crate::common::creator;
use crate::common::encryption::Origin;
use crate::common::error::{Error, ImportErrors, Previews};
use crate::common::head::parse_uuid;
use crate::common::shared::{Options, Shared};
use crate::firehose;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicEntry {
    vhost: String,
    name: String,
    region: Option<String>,
    #[serde(default)]
    attributes: Map<String, Value>,
    #[serde(default)]
    tags: Attributes,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SubscriptionEntry {
    vhost: String,
    topic: String,
    id: Option<String>,
    protocol: String,
    endpoint: String,
    /// The account that it was exported from. Queues and delivery streams of that account follow
    /// the topic into another.
    account: Option<String>,
    state: Option<String>,
    /// Null if the user or the role was deleted.
    subscriber: Option<SubscriberDefinition>,
    #[serde(default)]
    attributes: Map<String, Value>,
}

fn values(attributes: &Attributes) -> Map<String, Value> {
    attributes.iter().map(|(name, text)| (name.clone(), text.as_str().into())).collect()
}

/// Topics and subscriptions, without the secrets of links.
pub(crate) fn export(shared: &Shared, vhost: Option<&str>) -> [Vec<Value>; 2] {
    let is_wanted = |key: &SettingKey| vhost.is_none_or(|vhost| *key.vhost == *vhost);
    let topics: Vec<_> = shared.sns().catalog().topics.values().cloned().collect();
    let mut scan = Scan::new(vhost.map_or(Selection::All, |vhost| Selection::Vhost(vhost.into())));
    let mut subscriptions = Vec::new();
    while !scan.is_done() {
        subscriptions.extend(scan.next(&shared.sns().catalog(), SLICE));
    }
    let topics = topics.iter().filter(|topic| is_wanted(&topic.key));
    let subscriptions = subscriptions.iter().filter(|one| one.state != State::Unsubscribed);
    [
        topics.map(|topic| topic_entry(topic)).collect(),
        subscriptions.map(|one| subscription_entry(shared, one)).collect(),
    ]
}

fn topic_entry(topic: &Topic) -> Value {
    json!(TopicEntry {
        vhost: topic.key.vhost.to_string(),
        name: topic.key.name.to_string(),
        region: Some(topic.region().to_owned()),
        attributes: values(&topic.attributes),
        tags: topic.tags.clone(),
    })
}

fn subscription_entry(shared: &Shared, one: &Subscription) -> Value {
    json!(SubscriptionEntry {
        vhost: one.key.vhost.to_string(),
        topic: one.topic().to_owned(),
        id: Some(one.id().to_owned()),
        protocol: one.protocol.name().to_owned(),
        endpoint: one.endpoint.clone(),
        account: Some(shared.accounts.of(&one.key.vhost).into_owned()),
        state: Some(one.state.name().to_owned()),
        subscriber: Subscriber::read(&one.subscriber).and_then(|who| who.export(shared)),
        attributes: values(&one.attributes),
    })
}

/// What an import would make of each entry.
pub(crate) fn preview(shared: &Shared, [topics, subscriptions]: &[Vec<Value>; 2]) -> [Previews; 2] {
    let mut planner =
        Planner::new(&shared.env, Some(shared), &shared.accounts, &shared.sns().options);
    planner.is_preview = true;
    let topic = |entry| planner.add_topic(entry).map(|topic| topic_entry(&topic).into());
    let topics = topics.iter().map(topic).collect();
    let subscription =
        |entry| planner.add_subscription(entry).map(|one| subscription_entry(shared, &one).into());
    [topics, subscriptions.iter().map(subscription).collect()]
}

/// Imports what is valid, and waits until it is routed. Other changes can be made between the slices.
pub(crate) async fn import(
    shared: &Arc<Shared>,
    author: Option<Author>,
    sections: &[Vec<Value>; 2],
) -> Result<ImportErrors, CommandError> {
    let mut errors = ImportErrors::default();
    for (section, entries) in sections.iter().enumerate() {
        for (number, entries) in entries.chunks(SLICE).enumerate() {
            let mut slice: [Vec<Value>; 2] = Default::default();
            slice[section] = entries.to_vec();
            let imported = import_slice(shared, author.clone(), slice).await;
            let refused = std::mem::take(&mut imported.map_err(command_error)?[section]);
            let in_section = |(at, error)| (number * SLICE + at, error);
            errors[section].extend(refused.into_iter().map(in_section));
        }
    }
    Ok(errors)
}

async fn import_slice(
    shared: &Arc<Shared>,
    author: Option<Author>,
    entries: [Vec<Value>; 2],
) -> Result<ImportErrors, Error> {
    let (change, owned) = (Change::begin(shared, author).await, Arc::clone(shared));
    let planning = shared.broker.blocking("sns", move || {
        let Shared { env, accounts, .. } = &*owned;
        Planner::new(env, Some(&owned), accounts, &owned.sns().options).plan(&entries)
    });
    let Plan { settings, unconfirmed, errors } = planning.await.ok_or(CommandError::NotLeader)?;
    change.write(settings).await?;
    shared.sns().reconciler.catch_up(Changed::Settings).await?;
    let confirmations = unconfirmed.iter().map(|one| delivery::send_confirmation(shared, one));
    futures_util::future::try_join_all(Vec::from_iter(confirmations)).await?;
    Ok(errors)
}

/// What a broker with these options and without topics would not import.
pub fn preview_definitions(
    options: Options,
    sns: &SnsOptions,
    sections: &[Vec<Value>; 2],
) -> ImportErrors {
    let accounts = Accounts::new(options.default_vhost, options.accounts);
    Planner::new(&Environment::system(), None, &accounts, sns).plan(sections).errors
}

#[derive(Default)]
struct Plan {
    /// Only what changes, topics first.
    settings: Vec<(SettingKey, Option<Table>)>,
    /// New subscriptions whose endpoint is asked to confirm.
    unconfirmed: Vec<Subscription>,
    errors: ImportErrors,
}

struct Planner<'p> {
    env: &'p Environment,
    /// Has what exists already; `None` without a broker.
    shared: Option<&'p Shared>,
    /// A preview assumes that roles exist, and logs nothing.
    is_preview: bool,
    /// The entries so far.
    planned: Catalog,
    accounts: &'p Accounts,
    options: &'p SnsOptions,
    /// How many topics and subscriptions there will be.
    topic_count: usize,
    subscription_count: usize,
    /// The number of filter policies by topic, counted when first needed.
    filters: HashMap<SettingKey, usize>,
    /// The endpoints of a topic's webhooks by their masked form, read when first needed.
    webhooks: HashMap<SettingKey, HashMap<String, Vec<Arc<Subscription>>>>,
    plan: Plan,
}

impl<'p> Planner<'p> {
    fn new(
        env: &'p Environment,
        shared: Option<&'p Shared>,
        accounts: &'p Accounts,
        options: &'p SnsOptions,
    ) -> Planner<'p> {
        let sns = shared.map(Shared::sns);
        Planner {
            env,
            shared,
            is_preview: shared.is_none(),
            planned: Catalog::empty(),
            accounts,
            options,
            topic_count: sns.map_or(0, |sns| sns.catalog().topics.len()),
            subscription_count: sns.map_or(0, |sns| sns.catalog().subscriptions.len()),
            filters: HashMap::new(),
            webhooks: HashMap::new(),
            plan: Plan::default(),
        }
    }

    /// Looks something up among the entries so far, and then among what exists.
    fn find<T>(&self, look: impl Fn(&Catalog) -> Option<T>) -> Option<T> {
        look(&self.planned).or_else(|| look(&self.shared?.sns().catalog()))
    }

    fn find_topic(&self, key: &SettingKey) -> Option<Arc<Topic>> {
        self.find(|catalog| catalog.topics.get(key).cloned())
    }

    fn plan(mut self, [topics, subscriptions]: &[Vec<Value>; 2]) -> Plan {
        for (at, entry) in topics.iter().enumerate() {
            let added = self.add_topic(entry);
            self.plan.errors[0].extend(added.err().map(|error| (at, error)));
        }
        for (at, entry) in subscriptions.iter().enumerate() {
            let added = self.add_subscription(entry);
            self.plan.errors[1].extend(added.err().map(|error| (at, error)));
        }
        self.plan
    }

    /// The topic that an entry defines. An existing one keeps its ARN.
    fn topic(&self, entry: &Value) -> Result<Topic, Error> {
        let TopicEntry { vhost, name, region, attributes, tags } =
            TopicEntry::deserialize(entry).map_err(invalid)?;
        let region = region.as_deref().unwrap_or(DEFAULT_REGION);
        let mut topic =
            Topic::new(self.env, Topic::key(&vhost, &name), region, &self.accounts.of(&vhost))?;
        let old = self.find_topic(&topic.key);
        topic.creator = creator::imported(old.as_ref().map(|old| old.creator));
        if let Some(old) = &old {
            (topic.id, topic.arn) = (old.id.clone(), old.arn.clone());
        }
        tagged(&topic.with(&texts(attributes))?.dated(old.as_deref(), self.env.now_s()), tags)
    }

    fn add_topic(&mut self, entry: &Value) -> Result<Topic, CommandError> {
        let topic = self.topic(entry).map_err(command_error)?;
        let (table, old) = (topic.table(), self.find_topic(&topic.key));
        let checked = self
            .shared
            .map(|shared| check_encryption(shared, old.as_deref(), &topic, Origin::Import));
        let warning = checked.transpose().map_err(command_error)?;
        match old {
            Some(old) if old.table() == table => return Ok(topic),
            Some(_) => {}
            None => {
                check_room(self.topic_count, self.options.topics_max, TOPICS)?;
                self.topic_count += 1;
            }
        }
        warning
            .filter(|_| !self.is_preview)
            .into_iter()
            .for_each(|warning| warning.log(&topic.arn));
        self.planned.set_topic(&topic.key, Some(&table));
        self.plan.settings.push((topic.key.clone(), Some(table)));
        Ok(topic)
    }

    /// The subscription that an entry defines. An existing one of its endpoint keeps its ARN and links.
    fn subscription(&mut self, entry: &Value) -> Result<Subscription, Error> {
        let entry = SubscriptionEntry::deserialize(entry).map_err(invalid)?;
        let topic =
            self.find_topic(&Topic::key(&entry.vhost, &entry.topic)).ok_or_else(no_topic)?;
        let (protocol, account) =
            (Protocol::parse(&entry.protocol)?, self.accounts.of(&entry.vhost));
        let relocated = |queue: &str| {
            let (of, name) = queue_of(queue)?;
            (Some(of) == entry.account.as_deref() && of != account)
                .then(|| arn(topic.region(), &account, name))
        };
        let endpoint = if protocol == Protocol::Sqs && !entry.endpoint.starts_with("arn:") {
            arn(topic.region(), &account, &entry.endpoint)
        } else if protocol.is_web_hook() && entry.endpoint.contains(secrets::MASK) {
            self.unmasked(&topic, &entry)?
        } else if protocol.is_mobile() {
            let from = entry.account.as_deref().unwrap_or_default();
            let moved = mobile::relocated(&entry.endpoint, from, &account);
            moved.unwrap_or_else(|| mobile::normalized(protocol, &entry.endpoint))
        } else if let Some(to) = firehose::Arn::parse(&entry.endpoint)
            && Some(to.account) == entry.account.as_deref()
            && to.account != account
        {
            firehose::Arn { account: &account, ..to }.to_string()
        } else {
            relocated(&entry.endpoint).unwrap_or(entry.endpoint)
        };
        validate_endpoint(self.options, &topic, protocol, &endpoint)?;
        let id = self.subscription_id(entry.id, &topic, &endpoint)?;
        let subscriber = self.subscriber(entry.subscriber)?;
        let mut new = Subscription::new(self.env, &topic, &id, protocol, &endpoint, subscriber)
            .with(&texts(entry.attributes))?
            .replaying_anew(self.env);
        if new.replay().is_some() && !topic.is_fifo() {
            return Err(invalid("ReplayPolicy: only FIFO topics have an archive"));
        }
        if let Some(target) = new.dead_letter_queue() {
            validate_dead_letter_queue(&topic, &target)?;
            let policy = relocated(&target).map(|arn| json!({ "deadLetterTargetArn": arn }));
            new.attributes.extend(policy.map(|policy| (REDRIVE.to_owned(), policy.to_string())));
        }
        match (entry.state.as_deref().map(State::from_name), protocol.needs_confirmation()) {
            (None, _) | (Some(Some(State::Pending)), true) => {}
            (Some(Some(state)), _) if state.is_active() => new.state = state,
            _ => {
                return Err(invalid(
                    "state must be confirmed or authenticated, or pending for web hooks and mail",
                ));
            }
        }
        let old = self.find(|catalog| catalog.of_endpoint(&topic, protocol, &endpoint));
        new.creator = creator::imported(old.as_ref().map(|old| old.creator));
        let Some(old) = old else { return Ok(new) };
        let state = if old.state == State::Pending { new.state } else { old.state };
        let is_same_replay = old.replay() == new.replay();
        Ok(Subscription {
            state,
            replay_id: if is_same_replay { old.replay_id.clone() } else { new.replay_id },
            creator: new.creator,
            subscriber: new.subscriber,
            attributes: new.attributes,
            ..(*old).clone()
        })
    }

    /// The URL of the existing webhook whose secrets an entry has masked.
    fn unmasked(&mut self, topic: &Topic, entry: &SubscriptionEntry) -> Result<String, Error> {
        let is_meant = |one: &Subscription| secrets::is_masked_form(&entry.endpoint, &one.endpoint);
        let by_id = |catalog: &Catalog| {
            let key = Subscription::key(&entry.vhost, &entry.topic, entry.id.as_ref()?);
            catalog.subscriptions.get(&key).filter(|one| is_meant(one)).cloned()
        };
        if let Some(one) = self.find(by_id) {
            return Ok(one.endpoint.clone());
        }
        let shared = self.shared;
        let of_topic = self.webhooks.entry(topic.key.clone()).or_insert_with(|| {
            let (mut scan, mut all) =
                (Scan::new(Selection::Topic(topic.key.clone())), HashMap::new());
            while let Some(shared) = shared.filter(|_| !scan.is_done()) {
                let slice = scan.next(&shared.sns().catalog(), SLICE);
                for one in slice.into_iter().filter(|one| one.protocol.is_web_hook()) {
                    all.entry(secrets::masked_api_url(&one.endpoint))
                        .or_insert_with(Vec::new)
                        .push(one);
                }
            }
            all
        });
        let similar = of_topic.get(&secrets::masked_api_url(&entry.endpoint)).into_iter().flatten();
        match Vec::from_iter(similar.filter(|one| is_meant(one)).take(2)).as_slice() {
            [one] => Ok(one.endpoint.clone()),
            [_, ..] => Err(invalid("endpoint: several subscriptions have this URL; add the id")),
            [] => Err(invalid(format!(
                "endpoint: it has {} instead of a secret, and no subscription has this URL; replace \
                 the asterisks with the secret",
                secrets::MASK
            ))),
        }
    }

    /// The given id, so that the ARN stays the same, unless it is in use.
    fn subscription_id(
        &mut self,
        given: Option<String>,
        topic: &Topic,
        endpoint: &str,
    ) -> Result<String, Error> {
        match given {
            Some(id) if parse_uuid(&id).is_none() => {
                Err(invalid("id must be a UUID in lower case"))
            }
            // Each id names an outbox.
            Some(id) if self.find(|catalog| catalog.of_id(&topic.key.vhost, &id)).is_none() => {
                Ok(id)
            }
            _ => Ok(match self.shared {
                Some(shared) => {
                    shared.sns().catalog().new_subscription_id(self.env, topic, endpoint)
                }
                None => self.planned.new_subscription_id(self.env, topic, endpoint),
            }),
        }
    }

    fn subscriber(&self, given: Option<SubscriberDefinition>) -> Result<String, Error> {
        let given = given.ok_or_else(|| invalid("subscriber is missing"))?;
        let created_ms = |vhost: &str, name: &str| {
            let role = self.shared.and_then(|shared| shared.keys.role(vhost, name));
            role.map(|role| role.created_ms).or(self.is_preview.then_some(0))
        };
        Ok(Subscriber::import(given, created_ms)?.text())
    }

    fn add_subscription(&mut self, entry: &Value) -> Result<Subscription, CommandError> {
        let new = self.subscription(entry).map_err(command_error)?;
        let (table, old) = (new.table(), self.find(|all| all.subscriptions.get(&new.key).cloned()));
        match &old {
            Some(old) if old.state == State::Unsubscribed => {
                let why = "the endpoint has unsubscribed by its link; subscribe it again with SNS";
                return Err(CommandError::Precondition(why.to_owned()));
            }
            Some(old) if old.table() == table => return Ok(new),
            Some(_) => {}
            None => {
                check_room(self.subscription_count, self.options.subscriptions_max, SUBSCRIPTIONS)?
            }
        }
        let filters_of = |one: &Subscription| usize::from(one.get(FILTER_POLICY).is_some());
        let filters = self.filters.entry(Topic::key(&new.key.vhost, new.topic()));
        let filters = filters.or_insert_with_key(|topic| {
            self.shared.map_or(0, |shared| shared.sns().catalog().filter_count(topic))
        });
        let others = *filters - old.as_deref().map_or(0, filters_of);
        if filters_of(&new) > 0 {
            check_room(others, FILTERS_MAX, "filter policies for a topic")?;
        }
        *filters = others + filters_of(&new);
        self.subscription_count += usize::from(old.is_none());
        self.planned.set_subscription(&new.key, Some(&table));
        self.plan.settings.push((new.key.clone(), Some(table)));
        if old.is_none() && new.state == State::Pending {
            self.plan.unconfirmed.push(new.clone());
        }
        Ok(new)
    }
}

fn check_room(count: usize, max: usize, what: &str) -> Result<(), CommandError> {
    if count < max {
        Ok(())
    } else {
        Err(CommandError::Limit(format!("the limit is {max} {what}")))
    }
}
