//! `[openwire]`

use isthmus_model::CronZone;

use super::checks::{empty_or, vhost_name};
use super::declare::settings;
use super::value::{Setting, Value};

settings! {
    struct OpenWire in "openwire" {
        /// The virtual host of ActiveMQ's clients; amqp.default_vhost if empty.
        vhost: String = "", check(|name| empty_or(name, vhost_name));
        /// Consumers per connection. The same limit applies to its sessions and its temporary
        /// destinations.
        consumers_max: u32 = 10000, range(2..=1_000_000);
        /// Connections that stay open beyond limits.handshake_timeout without a login: these
        /// clients log in at first use. Never more than a quarter of limits.connections_max or of
        /// the open file limit. Beyond it, the oldest connection of the address with the most is
        /// closed. 0 allows none.
        idle_connections_max: u32 = 10000, range(0..=1_000_000);
        /// Whether the queues that these clients create deliver by JMSPriority, like ActiveMQ's
        /// prioritizedMessages.
        prioritized_messages: bool = false;
        /// Whether messages from OpenWire and STOMP's "activemq" dialect get their sender's login as
        /// JMSXUserID, like ActiveMQ's populateJMSXUserID.
        populate_user_id: bool = false;
        /// The time zone of AMQ_SCHEDULED_CRON, also over STOMP and AMQP 1.0: a name such as
        /// "Europe/Berlin". Give every node the same one.
        cron_time_zone: CronZone = "UTC";
    }
}

impl Setting for CronZone {
    fn read(value: &Value) -> Result<Self, String> {
        CronZone::named(&String::read(value)?)
    }
}
