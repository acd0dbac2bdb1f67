//! `[openwire]`

use isthmus_model::CronZone;

use super::value::{Setting, Value};

/// Settings for ActiveMQ's clients.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OpenWire {
    /// Their virtual host; empty for `amqp.default_vhost`.
    pub(crate) vhost: String,
    /// Consumers per connection.
    pub(crate) consumers_max: u32,
    /// Connections that may wait to log in beyond `limits.handshake_timeout`.
    pub(crate) idle_connections_max: u32,
    /// Whether the queues that they create deliver by priority.
    pub(crate) prioritized_messages: bool,
    /// Whether their messages get the sender's login as `JMSXUserID`.
    pub(crate) populate_user_id: bool,
    /// The time zone of cron schedules, also those of STOMP and AMQP 1.0.
    pub(crate) cron_time_zone: CronZone,
}

impl Default for OpenWire {
    fn default() -> Self {
        Self {
            vhost: String::new(),
            consumers_max: 10_000,
            idle_connections_max: 10_000,
            prioritized_messages: false,
            populate_user_id: false,
            cron_time_zone: CronZone::default(),
        }
    }
}

impl Setting for CronZone {
    fn read(value: &Value) -> Result<Self, String> {
        CronZone::named(&String::read(value)?)
    }
}
