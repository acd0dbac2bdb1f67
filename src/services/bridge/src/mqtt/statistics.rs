//! Reads Mosquitto's statistics from `$SYS`.

use std::collections::HashSet;
use std::time::Duration;

use isthmus_mqtt::codec::{
    Packet, Properties, Qos, RetainHandling, Subscribe, Subscription, SubscriptionsBuf,
};

use super::{Connection, Role};
use crate::context::Context;
use crate::definition::MqttServer;
use crate::end::Failure;

const UPTIME: &str = "$SYS/broker/uptime";
const CONNECTED: &str = "$SYS/broker/clients/connected";
const RETAINED: &str = "$SYS/broker/retained messages/count";
const DROPPED: &str = "$SYS/broker/publish/messages/dropped";
const TOTAL: &str = "$SYS/broker/clients/total";

/// Mosquitto's default `sys_interval` is 10 s.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Clone, Copy, Default)]
pub(crate) struct Statistics {
    /// Without the connection that asks.
    pub(crate) connected: u64,
    /// Persistent sessions without a connection.
    pub(crate) offline: u64,
    /// Retained messages outside `$SYS`.
    pub(crate) retained: Option<u64>,
    /// Since its start, for all subscribers.
    pub(crate) dropped: Option<u64>,
    pub(crate) uptime_s: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// The last update, which may predate a client's connection.
    Last,
    /// Waits for the next update.
    Next,
}

pub(crate) async fn get(
    cx: &Context,
    server: &MqttServer,
    freshness: Freshness,
) -> Result<Statistics, Failure> {
    let found = tokio::time::timeout(UPDATE_TIMEOUT, read(cx, server, freshness))
        .await
        .unwrap_or(Ok(None))?;
    found.ok_or_else(|| {
        Failure::temporary("no statistics arrived; allow the move's user to read $SYS/#, and set sys_interval to 10")
    })
}

async fn read(
    cx: &Context,
    server: &MqttServer,
    freshness: Freshness,
) -> Result<Option<Statistics>, Failure> {
    let (mut connection, _) = Connection::open(cx, server, Role::Reader).await?;
    let mut subscriptions = SubscriptionsBuf::default();
    subscriptions.push(&Subscription {
        filter: "$SYS/#",
        qos: Qos::AtMostOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    })?;
    connection.send(&Packet::Subscribe(Subscribe {
        packet_id: 1,
        properties: Properties::NONE,
        subscriptions: subscriptions.as_subscriptions(),
    }))?;
    let (mut connected, mut total, mut is_updated) = (None, None, freshness == Freshness::Last);
    // Mosquitto counts its own topics among the retained messages.
    let (mut retained, mut own) = (None, HashSet::new());
    let (mut dropped, mut uptime_s) = (None, None);
    // An update begins with the uptime, and is complete before the response to a later ping.
    let (mut ping, mut pongs) = (None, 0_u64);
    while ping.is_none_or(|ping: u64| pongs < ping) {
        let polled = connection.poll(|packet| {
            match packet {
                Packet::Publish(publish) => {
                    let text = String::from_utf8_lossy(publish.payload);
                    let count = text.trim_end_matches(" seconds").parse::<u64>().ok();
                    match publish.topic {
                        CONNECTED => connected = count,
                        TOTAL => total = count,
                        RETAINED => retained = count,
                        DROPPED => dropped = count,
                        UPTIME => (uptime_s, is_updated) = (count, is_updated || !publish.retain),
                        _ => {}
                    }
                    own.insert(publish.topic.to_owned());
                }
                Packet::PingResp => pongs += 1,
                _ => {}
            }
            Ok(())
        })?;
        if is_updated && ping.is_none() {
            ping = Some(connection.wire.send_heartbeat());
        }
        if polled.is_none() {
            connection.wire.exchange(true).await?;
        }
    }
    connection.close().await?;
    Ok(connected.zip(total).map(|(connected, total)| Statistics {
        connected: connected.saturating_sub(1),
        offline: total.saturating_sub(connected),
        retained: retained.map(|all| all.saturating_sub(own.len() as u64)),
        dropped,
        uptime_s,
    }))
}
