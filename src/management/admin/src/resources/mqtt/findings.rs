//! The clients that the broker limits to protect the others, and sessions that strand messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_broker::clients::{Client, ClientKey, Presence};
use isthmus_broker::{ClientName, Culprit, RetainedUsage};
use isthmus_model::ClientProblem;

use super::MqttMapping;
use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::findings::words::{bytes, counted, messages, quoted};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::pace;

/// Time for a member of a shared subscription to reconnect.
const STRANDED_GRACE: Duration = Duration::from_secs(10);

/// A scan reads every session, so the next one waits this long for each: a minute for 100,000.
const PAUSE_PER_SESSION: Duration = Duration::from_micros(600);

const RETAINED_ADVICE: &str = "Find the messages with `isthmus retained list --publisher USER`, and \
                               delete those that nobody needs. Or raise limits.retained_bytes and \
                               the memory limit.";

pub(crate) async fn check(api: &Api) -> Result<Vec<Finding>, ApiError> {
    let (culprits, stores) = api
        .inspect(|leader| {
            (leader.dispatcher().culprits(), leader.dispatcher().nearly_full_retained_stores())
        })
        .await?;
    let exchange = api.mqtt().map_or_else(|_| "amq.topic".into(), |mqtt| mqtt.exchange);
    let of_stores = stores.iter().map(|usage| of_store(usage, &exchange));
    Ok(culprits.iter().map(of_culprit).chain(of_stores).collect())
}

/// Finds the offline sessions that strand or miss messages.
#[derive(Debug, Default)]
pub(crate) struct Stranded {
    /// Those of the last scan. They are checked again in every evaluation.
    suspects: Vec<ClientKey>,
    next_scan: Option<Instant>,
}

impl Stranded {
    pub(crate) async fn check(
        &mut self,
        api: &Api,
        now: Instant,
    ) -> Result<Vec<Finding>, ApiError> {
        let Ok(mqtt) = api.mqtt() else { return Ok(Vec::new()) };
        let sessions = api.inspect(|leader| leader.dispatcher().clients().clone()).await?;
        let mut this = std::mem::take(self);
        let (this, found) = spawn_blocking(move || {
            if this.next_scan.is_none_or(|due| now >= due) {
                let all = pace::each(sessions.iter());
                let suspects = all.filter(|(_, session)| {
                    session.notes.claims() > 0 || session.notes.first_suspended().is_some()
                });
                this.suspects = suspects.map(|(key, _)| key.clone()).collect();
                this.next_scan = Some(now + PAUSE_PER_SESSION.mul_f64(sessions.len() as f64));
            }
            let found = pace::each(&this.suspects)
                .filter_map(|key| Some((key, sessions.get(key)?)))
                .filter(|(_, session)| session.presence != Presence::Connected)
                .flat_map(|(key, session)| {
                    [of_claims(key, session, &mqtt), of_suspended(key, session)]
                })
                .flatten()
                .collect();
            (this, found)
        })
        .await?;
        *self = this;
        Ok(found)
    }
}

/// Reports an offline member of a shared subscription that holds QoS 2 messages.
fn of_claims(key: &ClientKey, session: &Client, mqtt: &MqttMapping) -> Option<Finding> {
    let count = Some(session.notes.claims()).filter(|count| *count > 0)?;
    let mut subscriptions =
        session.notes.iter().filter_map(|note| (mqtt.stored_subscription)(&note));
    let shared = subscriptions.find(|it| (mqtt.shared_queue)(&it.filter).is_some())?;
    let finding = Finding::new(
        Kind::SharedStranded,
        About::MqttClient((Arc::clone(&key.vhost), Arc::clone(&key.client))),
        format!("Client {} is offline and holds messages of a shared subscription", key.client),
        format!(
            "{} sent to it with QoS 2, so MQTT forbids giving them to another member of {}.",
            messages(count, "was", "were"),
            quoted(&shared.filter)
        ),
        "Reconnect a client with this ID before its session ends, or the messages are discarded. \
         With QoS 1, other members take over such messages.",
    );
    Some(finding.after(STRANDED_GRACE))
}

fn of_suspended(key: &ClientKey, session: &Client) -> Option<Finding> {
    let filter = quoted(session.notes.first_suspended()?);
    Some(Finding::new(
        Kind::SubscriptionSuspended,
        About::MqttClient((Arc::clone(&key.vhost), Arc::clone(&key.client))),
        format!("Client {} is offline and has a suspended subscription", key.client),
        format!(
            "{filter} was forbidden at its last connection. Messages for it are not queued until \
             the client reconnects, even if the permission has been restored."
        ),
        "Grant the permission, and publish the messages again after the client has reconnected. If \
         the restriction is intended, remove the subscription from the client, or delete its session.",
    ))
}

fn who(ClientName { user, client, .. }: &ClientName) -> String {
    match (&**user, &**client) {
        ("", "") => "A client".to_owned(),
        (user, "") => format!("User {user}"),
        (user, client) => format!("Client {client} (user {user})"),
    }
}

fn of_culprit(Culprit { problem, name, subject, count }: &Culprit) -> Finding {
    let (latest, were) = (quoted(subject), messages(*count, "was", "were"));
    let (kind, what, reason, advice) = match problem {
        ClientProblem::SlowSubscriber => (
            Kind::SlowSubscriber,
            "is not reading its messages fast enough",
            format!(
                "{were} dropped from {subject}, because that queue was full or memory was low. Low \
                 memory can also end a connection, whose backlog is then in the trash."
            ),
            "Fix or block the client, or narrow its subscriptions.",
        ),
        ClientProblem::RetainedLimit => (
            Kind::RetainedStore,
            "has no room for more retained messages",
            format!("{were} not retained. The latest topic: {latest}"),
            RETAINED_ADVICE,
        ),
        ClientProblem::SessionLimit => (
            Kind::SessionLimit,
            "has too many persistent sessions",
            format!("{} refused. The latest client ID: {latest}", counted(*count, "new session")),
            "Give its clients stable IDs, and set mqtt.session_expiry_max to remove abandoned \
             sessions. If the fleet needs them all, raise the memory limit.",
        ),
        ClientProblem::SessionConflict => (
            Kind::SessionConflict,
            "cannot connect, because another user's session has its client ID",
            format!(
                "{} refused. The session belongs to user {latest}",
                counted(*count, "connection")
            ),
            "If it is the same device, give it the session and its queued messages with `isthmus \
             devices transfer-session CLIENT --to USER --vhost VHOST`, or discard them with DELETE \
             /api/sessions/VHOST/CLIENT. Otherwise, change the client's ID.",
        ),
        ClientProblem::SubscriptionLimit => (
            Kind::SessionLimit,
            "has too many subscriptions",
            format!("{} refused.", counted(*count, "new subscription")),
            "Check that the client unsubscribes from topics that it no longer needs. The limit is \
             mqtt.subscriptions_max, or 100 while memory is low.",
        ),
        ClientProblem::MissingAck => (
            Kind::MissingAck,
            "has skipped an acknowledgement",
            "Deliveries continue, but each unacknowledged message stays queued and counts towards \
             the client's in-flight limit."
                .to_owned(),
            "Make the client acknowledge every message, even one that it cannot process. It gets \
             the message again when it reconnects.",
        ),
        ClientProblem::Suspended => (
            Kind::SubscriptionSuspended,
            "has a suspended or refused subscription",
            format!(
                "It receives nothing from it, for lack of permission. The latest filter: {latest}"
            ),
            "Grant the permission. If the client still receives nothing, close its connection so \
             that it subscribes again. If the restriction is intended, remove the subscription \
             from the client, or delete its session.",
        ),
        ClientProblem::Forbidden => (
            Kind::PublishesDropped,
            "is publishing without permission",
            format!("{were} dropped. The latest topic: {latest}"),
            "Grant the permission, or fix the client's topic.",
        ),
        ClientProblem::TooLarge => (
            Kind::PublishesDropped,
            "is publishing payloads that are too large",
            format!("{were} dropped. The latest topic: {latest}"),
            "Raise mqtt.payload_bytes_max, or fix the client.",
        ),
        ClientProblem::PacketTooLarge => (
            Kind::PublishesDropped,
            "is disconnected for a packet that is too large",
            format!(
                "It was disconnected {}. A client that resends the packet cannot publish anything \
                 else. The latest: {subject}.",
                counted(*count, "time")
            ),
            "Remove the message from the client's queue, and limit its message size, for example \
             with message_size_limit on a Mosquitto bridge. Or raise mqtt.packet_bytes_max and \
             limits.message_bytes_max; MQTT packets can have up to 16 MiB.",
        ),
    };
    let vhost = Arc::clone(&name.vhost);
    let about = match (&*name.user, &*name.client) {
        ("", "") if *problem == ClientProblem::SlowSubscriber => {
            About::Queue((vhost, Arc::clone(subject)))
        }
        (_, "") => About::UserInVhost((vhost, Arc::clone(&name.user))),
        _ => About::MqttClient((vhost, Arc::clone(&name.client))),
    };
    Finding::new(kind, about, format!("{} {what}", who(name)), reason, advice)
}

fn of_store(usage: &RetainedUsage, exchange: &Arc<str>) -> Finding {
    let (used, max) = (bytes(usage.bytes), bytes(usage.bytes_max));
    let mut reason = format!("It has {used} of {max}.");
    if let Some((name, size)) = &usage.largest {
        reason += &format!(" {} has retained {}.", who(name), bytes(*size));
    }
    let about = About::Exchange((Arc::clone(&usage.vhost), Arc::clone(exchange)));
    let title = "The retained store is nearly full";
    Finding::new(Kind::RetainedStore, about, title, reason, RETAINED_ADVICE)
}
