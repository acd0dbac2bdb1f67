//! A QoS 0 subscription in a clean session: the server keeps nothing after its connection.

use std::time::Duration;

use isthmus_mqtt::ReasonCode;
use isthmus_mqtt::codec::{
    Packet, Properties, Publish, Qos, RetainHandling, Subscribe, Subscription, SubscriptionsBuf,
};
use tokio::time::{Instant, timeout_at};

use super::{Connection, Role};
use crate::context::Context;
use crate::definition::MqttServer;
use crate::end::Failure;

/// The server's queue may have no limit. A ping's response waits in it, and so measures the lag.
const LAG_MAX: Duration = Duration::from_secs(10);
const PING_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Tap(Connection);

impl Tap {
    pub(crate) async fn open(
        cx: &Context,
        server: &MqttServer,
        filters: &[String],
    ) -> Result<Tap, Failure> {
        let (mut connection, _) = Connection::open(cx, server, Role::Publisher).await?;
        let mut subscriptions = SubscriptionsBuf::default();
        for filter in filters {
            subscriptions.push(&Subscription {
                filter,
                qos: Qos::AtMostOnce,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::Send,
            })?;
        }
        connection.send(&Packet::Subscribe(Subscribe {
            packet_id: 1,
            properties: Properties::NONE,
            subscriptions: subscriptions.as_subscriptions(),
        }))?;
        connection.wire.flush().await?;
        Ok(Tap(connection))
    }

    /// Shows `visit` the retained messages, and then the live ones.
    pub(crate) async fn read(
        mut self,
        until: Instant,
        mut visit: impl FnMut(&Publish<'_>),
    ) -> Result<(), Failure> {
        let mut read = |packet: Packet<'_>| {
            match packet {
                Packet::Publish(publish) => visit(&publish),
                Packet::SubAck(ack) if ack.reasons.iter().any(|it| ReasonCode(*it).is_error()) => {
                    return Err(Failure::refused("the old broker refused a filter; check its ACL"));
                }
                Packet::PingResp => return Ok(true),
                _ => {}
            }
            Ok(false)
        };
        let (mut ping, mut pongs, mut pinged_at) = (0, 0, Instant::now());
        while Instant::now() < until {
            if pinged_at.elapsed() > LAG_MAX {
                return Err(Failure::temporary("the tap fell behind; name narrower filters"));
            }
            if pongs >= ping && pinged_at.elapsed() >= PING_INTERVAL {
                (ping, pinged_at) = (self.0.wire.send_heartbeat(), Instant::now());
            }
            let deadline = until.min(Instant::now() + PING_INTERVAL);
            timeout_at(deadline, self.0.wire.exchange(true)).await.unwrap_or(Ok(()))?;
            while let Some(is_pong) = self.0.poll(&mut read)? {
                pongs += u64::from(is_pong);
            }
        }
        self.0.close().await
    }
}
