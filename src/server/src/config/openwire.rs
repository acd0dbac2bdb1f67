//! `[openwire]`

/// Settings for ActiveMQ's clients.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OpenWire {
    /// Their virtual host; empty for `amqp.default_vhost`.
    pub(crate) vhost: String,
    /// Consumers per connection.
    pub(crate) consumers_max: u32,
    /// Whether the queues that they create deliver by priority.
    pub(crate) prioritized_messages: bool,
    /// Whether their messages get the sender's login as `JMSXUserID`.
    pub(crate) populate_user_id: bool,
}

impl Default for OpenWire {
    fn default() -> Self {
        Self {
            vhost: String::new(),
            consumers_max: 10_000,
            prioritized_messages: false,
            populate_user_id: false,
        }
    }
}
