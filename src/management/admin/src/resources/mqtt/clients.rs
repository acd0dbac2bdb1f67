//! MQTT clients: those that are connected, and persistent sessions whose client is offline.
//!
//! Stored sessions come from a copy that costs the core nothing, and connected clients from the
//! roster, so no list is made in a turn.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::field;
use isthmus_api::sessions::{
    MqttClient, MqttClientConnection, MqttClientQueue, MqttShareGroup, MqttSubscription, MqttWill,
};
use isthmus_broker::clients::{Client as Stored, ClientKey, Clients, Presence};
use isthmus_broker::{QueueStats, Topology};
use isthmus_contract::{SubscriptionDescription, jms};
use isthmus_model::{
    BRIDGE_CLIENT_PREFIX, Calendar, NEVER_EXPIRES, SessionId, Time, now_ms, unix_ms,
};

use super::MqttMapping;
use crate::api::caller::Caller;
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::mirror::{Member, Queues};
use crate::pace;
use crate::resources::connections::{speaks, with_roster};
use crate::resources::sessions;

/// An MQTT client. It has a stored session, a connection, or both.
#[derive(Clone, Copy)]
pub(crate) struct Device<'a> {
    pub(crate) vhost: &'a str,
    pub(crate) id: &'a str,
    pub(crate) user: &'a str,
    pub(crate) connection: Option<&'a Member>,
    /// Also that of a clean session with a will.
    stored: Option<&'a Stored>,
    ends_at: Time,
}

impl<'a> Device<'a> {
    fn of_connection(member: &'a Member) -> Option<Device<'a>> {
        let id = member.application.as_deref().filter(|_| speaks(member.protocol, "mqtt"))?;
        let (vhost, user) = (member.vhost.as_deref()?, member.user.as_deref()?);
        Some(Device {
            vhost,
            id,
            user,
            connection: Some(member),
            stored: None,
            ends_at: Time::NEVER,
        })
    }

    /// Its session, if that outlives the connection.
    fn persistent(&self) -> Option<&'a Stored> {
        self.stored.filter(|stored| stored.expiry_ms > 0)
    }
}

/// The clients of `members`, and those with a stored session of a user for whom `sees` is true.
pub(super) fn devices<'a>(
    stored: &'a Clients,
    members: &[&'a Member],
    sees: impl Fn(&Arc<str>) -> bool,
) -> Vec<Device<'a>> {
    let connected = || pace::each(members).filter_map(|member| Device::of_connection(member));
    // During a takeover, the newer connection wins.
    let mut unstored: HashMap<(&str, &str), Device<'a>> =
        connected().map(|device| ((device.vhost, device.id), device)).collect();
    let jms_prefix = jms::session_name("");
    let mut all = Vec::with_capacity(stored.len());
    for (key, session) in pace::each(stored.iter()) {
        let (vhost, id) = (&*key.vhost, &*key.client);
        let is_mqtt = !id.starts_with(&*jms_prefix) && !id.starts_with(BRIDGE_CLIENT_PREFIX);
        if is_mqtt && sees(&session.user) {
            let connection = unstored.remove(&(vhost, id)).and_then(|device| device.connection);
            all.push(Device {
                vhost,
                id,
                user: &session.user,
                connection,
                stored: Some(session),
                ends_at: stored.ends_at(session),
            });
        }
    }
    all.extend(connected().filter_map(|device| unstored.remove(&(device.vhost, device.id))));
    all
}

/// What the rows of one request share.
struct Context<'a> {
    mqtt: &'a MqttMapping,
    topology: &'a Topology,
    queues: &'a Queues,
    calendar: &'a Calendar,
}

/// A client in a list.
struct Listed<'a> {
    device: Device<'a>,
    context: &'a Context<'a>,
}

impl Listed<'_> {
    /// Its private queues.
    fn queue_stats(&self) -> impl Iterator<Item = (Arc<str>, QueueStats)> {
        let Context { mqtt, topology, queues, .. } = self.context;
        (mqtt.own_queues)(self.device.id).into_iter().filter_map(move |name| {
            let known = queues.get(topology.queue(self.device.vhost, &name).ok()?.id);
            Some((name, known.map(|known| known.stats).unwrap_or_default()))
        })
    }

    fn queues(&self) -> impl Iterator<Item = MqttClientQueue> {
        self.queue_stats().map(|(name, stats)| MqttClientQueue {
            name,
            messages_ready: stats.ready,
            messages_unacknowledged: stats.unacked,
        })
    }

    fn messages(&self) -> u64 {
        let queued = self.queue_stats().map(|(_, stats)| stats.messages());
        queued.sum::<u64>() + self.device.stored.map_or(0, |stored| stored.notes.claims())
    }

    /// Where its subscriptions are known.
    fn subscriptions(&self) -> Subscriptions {
        match (self.device.persistent(), self.device.connection) {
            (None, Some(connection)) => Subscriptions::OfConnection(connection.id),
            _ => {
                let notes = self.device.stored.into_iter().flat_map(|stored| stored.notes.iter());
                let read = self.context.mqtt.stored_subscription;
                Subscriptions::Stored(pace::each(notes).filter_map(|note| read(&note)).collect())
            }
        }
    }
}

/// A clean session stores no subscriptions, so its connection is asked.
enum Subscriptions {
    Stored(Vec<SubscriptionDescription>),
    OfConnection(SessionId),
}

impl Row for Listed<'_> {
    type Shown = MqttClient;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.device.id)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        let Device { id, user, connection, .. } = self.device;
        filter(id) || filter(user) || connection.is_some_and(|member| filter(&member.name))
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const CLIENT_ID: &str = field!(MqttClient, client_id);
        const VHOST: &str = field!(MqttClient, vhost);
        const USER: &str = field!(MqttClient, user);
        const CONNECTED: &str = field!(MqttClient, connected);
        const PERSISTENT: &str = field!(MqttClient, persistent);
        const MESSAGES: &str = field!(MqttClient, messages);
        let device = &self.device;
        Some(match field {
            CLIENT_ID => Key::Text(device.id.into()),
            VHOST => Key::Text(device.vhost.into()),
            USER => Key::Text(device.user.into()),
            CONNECTED => Key::Other(device.connection.is_some().into()),
            PERSISTENT => Key::Other(device.persistent().is_some().into()),
            MESSAGES => Key::Number(self.messages() as f64),
            _ => return None,
        })
    }

    fn show(&self) -> MqttClient {
        let Device { vhost, id, user, connection, stored, ends_at } = self.device;
        let expiry_ms = stored.map_or(0, |stored| stored.expiry_ms);
        let ends_at = Some(ends_at).filter(|at| *at != Time::NEVER);
        let disconnected_at = stored.and_then(|stored| match stored.presence {
            // The time is in the future while a client may not know that its node has failed.
            Presence::Closed(at) | Presence::Lost(at) => {
                Some(self.context.calendar.to_unix(at).as_millis().min(now_ms()))
            }
            Presence::Connected => None,
        });
        let will = stored.and_then(|stored| stored.will.as_ref()).map(|will| {
            let key = will.batch.routing_key(&will.batch.records[0]);
            MqttWill { topic: (self.context.mqtt.swap)(key), delay_ms: will.delay_ms }
        });
        MqttClient {
            client_id: id.to_owned(),
            vhost: vhost.to_owned(),
            user: user.to_owned(),
            connected: connection.is_some(),
            persistent: expiry_ms > 0,
            expiry_ms: (expiry_ms != NEVER_EXPIRES).then_some(expiry_ms),
            ends_at: ends_at.map(|at| self.context.calendar.to_unix(at).as_millis()),
            disconnected_at,
            connection: connection.map(|member| MqttClientConnection {
                name: member.name.to_string(),
                protocol: member.protocol,
                peer_host: member.host.to_string(),
                connected_at: unix_ms(member.since),
            }),
            will,
            messages: self.messages(),
            queues: self.queues().collect(),
            subscriptions: None,
        }
    }
}

/// Runs `look` on the clients that `caller` may see, in one virtual host or in all, and with one
/// ID or with any.
async fn with_clients<T: Send + 'static>(
    api: &Api,
    caller: Caller,
    (vhost, id): (Option<String>, Option<String>),
    look: impl FnOnce(&[Listed<'_>]) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let (mqtt, sees) = (api.mqtt()?, sessions::sees(&caller));
    let copy = api.inspect(|leader| {
        (leader.dispatcher().clients().clone(), leader.dispatcher().topology().clone())
    });
    let (stored, topology) = copy.await?;
    let calendar = api.calendar().await?;
    let queues = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    with_roster(api, caller, true, move |members| {
        let context =
            &Context { mqtt: &mqtt, topology: &topology, queues: &queues, calendar: &calendar };
        let all = match (&vhost, &id) {
            (Some(vhost), Some(id)) => Vec::from_iter(one(&stored, &members, vhost, id, sees)),
            _ => devices(&stored, &members, sees),
        };
        let wanted = pace::each(all).filter(|one| vhost.as_deref().is_none_or(|v| v == one.vhost));
        look(&wanted.map(|device| Listed { device, context }).collect::<Vec<_>>())
    })
    .await
}

/// One of [`devices`], without reading all sessions.
fn one<'a>(
    stored: &'a Clients,
    members: &[&'a Member],
    vhost: &'a str,
    id: &'a str,
    sees: impl Fn(&Arc<str>) -> bool,
) -> Option<Device<'a>> {
    let mut connected = pace::each(members.iter().rev()).filter_map(|m| Device::of_connection(m));
    let connected = connected.find(|device| device.id == id && device.vhost == vhost);
    let key = ClientKey { vhost: vhost.into(), client: id.into() };
    let Some(session) = stored.get(&key).filter(|session| sees(&session.user)) else {
        return connected;
    };
    let connection = connected.and_then(|device| device.connection);
    Some(Device {
        vhost,
        id,
        user: &session.user,
        connection,
        stored: Some(session),
        ends_at: stored.ends_at(session),
    })
}

/// The rows with their number of subscriptions, which is null if a connection does not answer.
async fn counted(
    api: &Api,
    rows: Vec<(MqttClient, Subscriptions)>,
) -> Result<Vec<MqttClient>, ApiError> {
    let unknown = rows.iter().filter_map(|(_, subscriptions)| match subscriptions {
        Subscriptions::OfConnection(id) => Some(*id),
        Subscriptions::Stored(_) => None,
    });
    let unknown: Vec<SessionId> = unknown.collect();
    let described: HashMap<_, _> = api.broker()?.describe(&unknown).await.into_iter().collect();
    spawn_blocking(move || {
        let count = |(mut row, subscriptions): (MqttClient, Subscriptions)| {
            row.subscriptions = match subscriptions {
                Subscriptions::Stored(all) => Some(all.len()),
                Subscriptions::OfConnection(id) => {
                    described.get(&id).map(|d| d.subscriptions.len())
                }
            };
            row
        };
        pace::each(rows).map(count).collect()
    })
    .await
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<List<MqttClient>, ApiError> {
    let vhost = vhost.map(|Path(vhost)| vhost);
    if let Some(vhost) = &vhost {
        caller.must_see(&api, vhost).await?;
    }
    if part.looks_at(&[field!(MqttClient, subscriptions)]) {
        let text = "MQTT clients cannot be sorted or filtered by 'subscriptions'";
        return Err(ApiError::Invalid(text.to_owned()));
    }
    let chosen = with_clients(&api, caller, (vhost, None), move |all| {
        let chosen = part.choose(all)?;
        let shown =
            pace::each(&chosen.places).map(|at| (all[*at].show(), all[*at].subscriptions()));
        let shown: Vec<_> = shown.collect();
        Ok::<_, ApiError>((part, chosen, shown))
    });
    let (part, chosen, shown) = chosen.await??;
    let rows = counted(&api, shown).await?;
    spawn_blocking(move || part.answer_shown(&chosen, rows.into_iter())).await
}

async fn find(
    api: &Api,
    caller: Caller,
    (vhost, id): (String, String),
) -> Result<(MqttClient, Subscriptions), ApiError> {
    let found = with_clients(api, caller, (Some(vhost), Some(id)), |all| {
        all.first().map(|client| (client.show(), client.subscriptions()))
    });
    found.await?.ok_or(ApiError::NotFound)
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
) -> Result<Json<MqttClient>, ApiError> {
    let found = find(&api, caller, names).await?;
    counted(&api, vec![found]).await?.pop().map(Json).ok_or(ApiError::NotFound)
}

/// A subscription in a list.
struct Subscription<'a>(&'a SubscriptionDescription, &'a MqttMapping);

impl Row for Subscription<'_> {
    type Shown = MqttSubscription;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.0.filter)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const FILTER: &str = field!(MqttSubscription, filter);
        const QOS: &str = field!(MqttSubscription, qos);
        match field {
            FILTER => Some(Key::Text(self.name())),
            QOS => Some(Key::Number(self.0.qos.into())),
            _ => None,
        }
    }

    fn show(&self) -> MqttSubscription {
        let Subscription(subscription, mqtt) = self;
        let shared = (mqtt.shared_queue)(&subscription.filter);
        MqttSubscription {
            filter: subscription.filter.to_string(),
            qos: subscription.qos,
            no_local: subscription.no_local,
            retain_as_published: subscription.retain_as_published,
            retain_handling: subscription.retain_handling,
            subscription_id: subscription.id,
            shared: shared.map(|(group, queue)| MqttShareGroup { group: group.to_owned(), queue }),
        }
    }
}

pub(super) async fn subscriptions(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
    part: Part,
) -> Result<List<MqttSubscription>, ApiError> {
    let all = match find(&api, caller, names).await?.1 {
        Subscriptions::Stored(all) => all,
        Subscriptions::OfConnection(id) => {
            let described = api.broker()?.describe(&[id]).await.pop();
            described.ok_or(ApiError::NotFound)?.1.subscriptions.clone()
        }
    };
    let mqtt = api.mqtt()?;
    spawn_blocking(move || {
        part.of(&all.iter().map(|one| Subscription(one, &mqtt)).collect::<Vec<_>>())
    })
    .await?
}
