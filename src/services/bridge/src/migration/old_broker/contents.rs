//! What the old broker holds, and who is connected to it. Counts are current, never statistics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::try_join_all;
use isthmus_api::migrations::{MoveKind, OldClientRole};
use isthmus_contract::jms::is_pattern;
use isthmus_model::federation::PURPOSE;
use isthmus_model::internal::Internal;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

use super::{Alignment, OldBroker, SCHEDULER, Side, TEMPLATE};
use crate::context::Context;
use crate::definition::migration::PROTOCOL;
use crate::end::Failure;
use crate::migration::compare::OldConnection as Connection;
use crate::migration::compare::align::{Listed, align};
use crate::migration::start::MQTT_SUBSCRIPTIONS;
use crate::migration::survey::permissions::unable_to_retry;
use crate::migration::survey::{Management, Survey, rabbitmq};
use crate::migration::{bridge_name, names};
use crate::rabbitmq::{DELIVERY_LIMIT_MIN, delays_returns};

/// A channel of RabbitMQ asks one queue at a time, so several connections share a long list.
const SHARES_MAX: usize = 4;
const SHARE_MIN: usize = 500;

/// A queue, a stream, the durable subscriptions of a client ID, or a scheduler.
#[derive(Clone, Debug, Default)]
pub struct OldQueue {
    /// As a move would be named.
    pub name: String,
    /// A delayed-message exchange of RabbitMQ counts as a scheduler.
    pub kind: MoveKind,
    /// Without those that RabbitMQ has delivered to a consumer.
    pub messages: u64,
    /// Those of applications and of transfers.
    pub consumers: u32,
    /// What the latest statistics say, if there are any: all its messages.
    pub reported_messages: u64,
    /// The same for their bytes.
    pub reported_bytes: u64,
    /// The same for whether it has ever delivered a message.
    pub was_read: bool,
    /// Whether it cannot be read in both versions of AMQP, and no option names one.
    pub needs_protocol: bool,
}

/// A client's consumer or producer at ActiveMQ.
pub struct QueueUse {
    /// As ActiveMQ knows it.
    pub user: String,
    /// The queue's name.
    pub queue: String,
    /// Otherwise it produces.
    pub consumes: bool,
}

/// A client ID that has durable subscriptions.
pub struct Subscriber {
    /// Without a prefix.
    pub client_id: String,
    /// The user that it is connected as.
    pub user: Option<String>,
}

/// One virtual host of the old broker.
#[derive(Default)]
pub struct Contents {
    /// Those whose messages can move. Empty if this broker is in charge.
    pub queues: Vec<OldQueue>,
    /// What cannot move, in words.
    pub immovable: Vec<String>,
    /// The differences between both brokers that remain, in words.
    pub drift: Vec<String>,
    /// The names of its streams.
    pub streams: BTreeSet<String>,
    /// If this broker is in charge: the queues of its services, which stay here.
    pub service_queues: BTreeSet<Arc<str>>,
    /// RabbitMQ does not report them without statistics, and its permissions are compared instead.
    pub uses: Vec<QueueUse>,
    /// Those of ActiveMQ.
    pub subscribers: Vec<Subscriber>,
    /// What ActiveMQ has reported.
    pub(super) survey: Option<Survey>,
}

/// A connection that is not a transfer's, as far as the old broker tells.
pub struct OldConnection {
    /// The client's end, as the old broker sees it.
    pub address: Option<SocketAddr>,
    /// For operators.
    pub text: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListedQueue {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    exclusive: bool,
    auto_delete: bool,
    durable: bool,
    arguments: Map<String, Json>,
    effective_policy_definition: Json,
    messages: Option<u64>,
    message_bytes: Option<u64>,
    message_stats: Option<Deliveries>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Deliveries {
    deliver_get: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListedExchange {
    name: String,
    messages_delayed: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListedConnection {
    /// `ADDRESS:PORT -> ADDRESS:PORT`, except for shovels and federation links.
    name: String,
    user: String,
    client_properties: Json,
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

fn typed<T: DeserializeOwned>(items: Vec<Json>) -> Result<Vec<T>, String> {
    serde_json::from_value(items.into()).map_err(|error| format!("unexpected response: {error}"))
}

pub(super) async fn list<T: DeserializeOwned>(
    api: &Management<'_>,
    path: &str,
) -> Result<Vec<T>, String> {
    typed(rabbitmq::list(api, path).await?)
}

fn shown(failure: Failure) -> String {
    let Failure { text, .. } = failure;
    format!("the old broker: {text}")
}

fn socket_address(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.rsplit_once(':')?;
    let ip: std::net::IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
    Some(SocketAddr::new(ip.to_canonical(), port.parse().ok()?))
}

/// The ready messages and the consumers of RabbitMQ's queues, and its major version.
type Counts = (Vec<Option<(u32, u32)>>, Option<u32>);

async fn count_share(cx: &Context, names: &[&str]) -> Result<Counts, String> {
    let Connection::RabbitMq(mut connection) = Connection::open(cx).await.map_err(shown)? else {
        return Err("it is not RabbitMQ".to_owned());
    };
    let counted = (connection.count_queues(names).await.map_err(shown)?, connection.rabbitmq());
    connection.close().await.ok();
    Ok(counted)
}

async fn count(cx: &Context, names: &[&str]) -> Result<Counts, String> {
    let shares = names.chunks(names.len().div_ceil(SHARES_MAX).max(SHARE_MIN));
    let counted = try_join_all(Vec::from_iter(shares.map(|it| count_share(cx, it)))).await?;
    let version = counted.first().and_then(|it| it.1);
    Ok((counted.into_iter().flat_map(|it| it.0).collect(), version))
}

impl ListedQueue {
    /// Why it would stay behind with this many `messages` and `consumers`.
    fn why_immovable(&self, messages: u32, consumers: u32) -> Option<String> {
        let class = Internal::of_name(&self.name);
        let outlives_client = self.durable && !self.auto_delete;
        let what = match class {
            Some(Internal::MqttSession) if outlives_client => "the MQTT session in queue",
            Some(Internal::StompSubscription) if outlives_client => {
                "the STOMP subscription in queue"
            }
            _ if messages == 0 || self.auto_delete && consumers > 0 => return None,
            _ => "the temporary or internal queue",
        };
        Some(format!("{what} '{}' (messages: {messages})", self.name))
    }

    /// Whether a message that is returned to it is delayed, or may be dropped.
    fn punishes_returns(&self) -> bool {
        let values = |key: &str| {
            let by_policy = self.effective_policy_definition.get(key);
            self.arguments.get(&format!("x-{key}")).into_iter().chain(by_policy)
        };
        self.kind == "quorum"
            && (values("delayed-retry-type").any(|it| delays_returns(it.as_str()))
                || values("delivery-limit")
                    .any(|it| it.as_u64().is_some_and(|it| it < DELIVERY_LIMIT_MIN)))
    }

    fn is_movable(&self) -> bool {
        !self.auto_delete
            && !self.name.starts_with("amq.")
            && !self.arguments.contains_key(PURPOSE)
            && Internal::of_name(&self.name).is_none()
    }
}

async fn add_rabbitmq(
    all: &mut Contents,
    cx: &Context,
    listed: Listed,
    from: Side,
    reads_twice: bool,
) -> Result<(), String> {
    let mut queues: Vec<ListedQueue> = typed(listed.queues)?;
    all.streams =
        queues.iter().filter(|it| it.kind == "stream").map(|it| it.name.clone()).collect();
    if from == Side::Here {
        return Ok(());
    }
    // They end with their connections at any broker.
    queues.retain(|it| !it.exclusive);
    let (counts, version) =
        count(cx, &Vec::from_iter(queues.iter().map(|it| it.name.as_str()))).await?;
    for (queue, counts) in queues.into_iter().zip(counts) {
        let Some((messages, consumers)) = counts else { continue };
        if !queue.is_movable() {
            all.immovable.extend(queue.why_immovable(messages, consumers));
            continue;
        }
        all.queues.push(OldQueue {
            kind: if queue.kind == "stream" { MoveKind::Stream } else { MoveKind::Queue },
            needs_protocol: reads_twice && version >= Some(4) && queue.punishes_returns(),
            name: queue.name,
            messages: messages.into(),
            consumers,
            reported_messages: queue.messages.unwrap_or(0),
            reported_bytes: queue.message_bytes.unwrap_or(0),
            was_read: queue.message_stats.is_some_and(|it| it.deliver_get > 0),
        });
    }
    for ListedExchange { name, messages_delayed } in typed(listed.exchanges)? {
        let scheduler = |messages| OldQueue {
            name,
            kind: MoveKind::Scheduled,
            messages,
            ..OldQueue::default()
        };
        all.queues.extend(messages_delayed.map(scheduler));
    }
    Ok(())
}

fn add_activemq(all: &mut Contents, survey: &Survey) -> Result<(), String> {
    let consumers = |name: &str| {
        let clients = survey.clients.get(name).into_iter().flatten();
        clients.filter(|it| it.role == OldClientRole::Consumer).count() as u32
    };
    for (name, queue) in &survey.queues {
        let missing = || format!("Jolokia does not report the QueueSize of '{name}'");
        let messages = queue.messages.ok_or_else(missing)?;
        if is_pattern(name) || name.contains(',') {
            all.immovable
                .extend((messages > 0).then(|| format!("queue '{name}' (messages: {messages})")));
            continue;
        }
        let consumers = consumers(name);
        all.queues.push(OldQueue {
            name: name.clone(),
            messages,
            consumers,
            ..OldQueue::default()
        });
        for client in survey.clients.get(name).into_iter().flatten() {
            let consumes = client.role == OldClientRole::Consumer;
            all.uses.extend(client.user.clone().map(|user| QueueUse {
                user,
                queue: name.clone(),
                consumes,
            }));
        }
    }
    let mut clients = BTreeMap::<&str, Vec<_>>::new();
    survey.subscriptions.iter().for_each(|it| clients.entry(&it.client_id).or_default().push(it));
    for (client_id, own) in clients {
        let messages = own.iter().map(|it| it.messages).sum();
        if own.iter().any(|it| MQTT_SUBSCRIPTIONS.iter().any(|prefix| it.name.starts_with(prefix)))
        {
            all.immovable.push(format!("the MQTT session of '{client_id}' (messages: {messages})"));
            continue;
        }
        let (name, kind) = (format!("{}{client_id}", names::CLIENT), MoveKind::Subscriptions);
        all.queues.push(OldQueue {
            consumers: consumers(&name),
            name,
            kind,
            messages,
            ..OldQueue::default()
        });
        let user = own.iter().find_map(|it| it.user.clone());
        all.subscribers.push(Subscriber { client_id: client_id.to_owned(), user });
    }
    // Releases that do not count their jobs may have some.
    let (name, messages) = (SCHEDULER.to_owned(), survey.scheduled.unwrap_or(0));
    all.queues.push(OldQueue { name, kind: MoveKind::Scheduled, messages, ..OldQueue::default() });
    if survey.scheduled.is_none() {
        all.immovable.push("scheduled messages, which this release does not count".to_owned());
    }
    Ok(())
}

async fn rabbitmq_connections(
    api: &Management<'_>,
    with_names: bool,
) -> Result<Vec<OldConnection>, String> {
    // This list is current, while the one with statistics is seconds late.
    let all: Vec<ListedConnection> =
        list(api, "connections?disable_stats=true&columns=name,user").await?;
    let mut names = BTreeMap::new();
    if with_names {
        for it in
            list::<ListedConnection>(api, "connections?columns=name,client_properties").await?
        {
            let name = it.client_properties["connection_name"].as_str().map(str::to_owned);
            names.extend(name.map(|name| (it.name, name)));
        }
    }
    let own = [false, true].map(|is_back| format!("Bridge {}", bridge_name(TEMPLATE, is_back)));
    let connection = |ListedConnection { name, user, .. }| {
        let label = names.get(&name);
        if label.is_some_and(|label| own.iter().any(|it| label.starts_with(it))) {
            return None;
        }
        let label = label.map(|it| format!(" ({it})")).unwrap_or_default();
        let at = name.split(" -> ").next().unwrap_or_default();
        // RabbitMQ names its internal connections after their processes.
        let text = match at.starts_with('<') {
            true => format!("a shovel, link or plugin of the old broker{label}"),
            false => format!("user '{user}' at {at}{label}"),
        };
        Some(OldConnection { address: socket_address(at), text })
    };
    Ok(all.into_iter().filter_map(connection).collect())
}

fn activemq_connections(survey: &Survey) -> Vec<OldConnection> {
    let active: BTreeSet<&str> =
        survey.clients.values().flatten().map(|it| it.name.as_str()).collect();
    let all = survey.connections.values().filter_map(|client| {
        let address = client.address.as_deref().unwrap_or("vm://");
        // Its web console keeps such a connection.
        if address.starts_with("vm://") && !active.contains(client.name.as_str()) {
            return None;
        }
        let at = address.split_once("://").map_or(address, |it| it.1);
        let user = client.user.as_ref().map(|it| format!("user '{it}' ")).unwrap_or_default();
        Some(OldConnection {
            address: socket_address(at),
            text: format!("{user}at {at} ({})", client.name),
        })
    });
    all.collect()
}

impl OldBroker {
    /// Its virtual hosts.
    ///
    /// # Errors
    /// Also if the management user does not see all of them.
    pub async fn vhosts(&self) -> Result<Vec<String>, String> {
        if self.address.is_activemq {
            return Ok(vec![self.address.vhost.clone()]);
        }
        let (api, path) = (&self.api()?, "vhosts?columns=name&disable_stats=true");
        let (user, vhosts) = self
            .of_api(tokio::try_join!(api.ask("api", "whoami", None), list::<Named>(api, path)))?;
        let is_administrator = match &user["tags"] {
            Json::Array(tags) => tags.iter().any(|tag| tag == "administrator"),
            // Before RabbitMQ 3.9.
            tags => tags.as_str().unwrap_or_default().split(',').any(|tag| tag == "administrator"),
        };
        if !is_administrator {
            return Err(
                "the management user needs the tag administrator to see all queues".to_owned()
            );
        }
        Ok(vhosts.into_iter().map(|it| it.name).collect())
    }

    /// Its connections. RabbitMQ tells those of transfers from others only `with_names`, and only
    /// from its statistics.
    ///
    /// # Errors
    /// If its management API fails.
    pub async fn connections(&self, with_names: bool) -> Result<Vec<OldConnection>, String> {
        match self.address.is_activemq {
            true => Ok(activemq_connections(&self.survey().await?)),
            false => self.of_api(rabbitmq_connections(&self.api()?, with_names).await),
        }
    }

    /// The users of RabbitMQ that could not retry a message which a rollback has returned.
    ///
    /// # Errors
    /// If its management API fails.
    pub async fn users_unable_to_retry(&self) -> Result<BTreeSet<String>, String> {
        if self.address.is_activemq {
            return Ok(BTreeSet::new());
        }
        Ok(unable_to_retry(&self.of_api(rabbitmq::list(&self.api()?, "permissions").await)?))
    }

    /// Reads `vhost`, and aligns the definitions of the other broker with those of `from`.
    ///
    /// # Errors
    /// If either broker fails.
    pub async fn contents(
        &self,
        vhost: &str,
        from: Side,
        alignment: Alignment,
    ) -> Result<Contents, String> {
        let cx = self.template(vhost).await?;
        let aligned =
            self.of_api(align(&cx, (&self.api()?, &self.owner.0), from, alignment).await)?;
        let mut all = Contents {
            drift: aligned.drift,
            service_queues: aligned.service_queues,
            ..Contents::default()
        };
        if let Some(listed) = aligned.listed {
            let reads_twice = self.address.options.get(PROTOCOL).is_none_or(|it| it == "auto");
            add_rabbitmq(&mut all, &cx, listed, from, reads_twice).await?;
            return Ok(all);
        }
        let survey = self.survey().await?;
        if from == Side::Old {
            add_activemq(&mut all, &survey)?;
            if let Connection::ActiveMq(mut control) = Connection::open(&cx).await.map_err(shown)? {
                let prepared = control.prepared_transactions().await.map_err(shown)?;
                all.immovable.extend(
                    (prepared > 0).then(|| format!("prepared XA transactions ({prepared})")),
                );
                control.close().await.ok();
            }
        }
        all.survey = Some(survey);
        Ok(all)
    }

    /// The messages and the consumers that these queues of `vhost` have now.
    ///
    /// # Errors
    /// If the old broker fails.
    pub async fn count(&self, vhost: &str, names: &[&str]) -> Result<Vec<(u64, u32)>, String> {
        if !self.address.is_activemq {
            let counts = count(&self.template(vhost).await?, names).await?.0.into_iter();
            return Ok(counts.map(|it| it.map_or((0, 0), |it| (it.0.into(), it.1))).collect());
        }
        let mut all = Contents::default();
        add_activemq(&mut all, &self.survey().await?)?;
        let found: BTreeMap<_, _> =
            all.queues.iter().map(|it| (&*it.name, (it.messages, it.consumers))).collect();
        Ok(names.iter().map(|name| found.get(name).copied().unwrap_or_default()).collect())
    }
}

impl Contents {
    /// The queues here that belong to ActiveMQ's durable subscriptions.
    pub fn subscription_queues(&self) -> BTreeSet<Arc<str>> {
        let all = self.survey.iter().flat_map(|it| &it.subscriptions);
        all.filter_map(crate::migration::subscribers::queues_of).flatten().collect()
    }
}
