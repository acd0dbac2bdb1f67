//! Topic permissions that are checked at delivery instead of at subscription.
//!
//! A subscriber's queue then holds messages that its user may not read. So reading such a queue in
//! any other way needs the permission for all topics.

use std::sync::Arc;

use isthmus_core::policy::NameSet;
use isthmus_model::{Action, CommandError, Resource};

use super::{Access, Denied};

/// Where read permissions are checked at delivery.
#[derive(Debug)]
pub struct DeliveryChecks {
    /// The exchanges at which a [`TopicSubscriber`](isthmus_contract::TopicSubscriber) may bind any
    /// pattern.
    pub exchanges: Vec<String>,
    /// The prefixes of the queues of such subscribers.
    pub queue_prefixes: &'static [&'static str],
}

/// `access` under the rules of `checks`, if there are any.
pub(crate) fn with_delivery_checks(
    checks: Option<&Arc<DeliveryChecks>>,
    access: Box<dyn Access>,
    is_subscriber: bool,
) -> Box<dyn Access> {
    match checks {
        Some(checks) => Box::new(AtDelivery { access, checks: Arc::clone(checks), is_subscriber }),
        None => access,
    }
}

struct AtDelivery {
    access: Box<dyn Access>,
    checks: Arc<DeliveryChecks>,
    /// Whether the connection checks each delivery.
    is_subscriber: bool,
}

impl AtDelivery {
    fn check_all_topics(&mut self, queue: &str) -> Result<(), Denied> {
        let mut exchanges = self.checks.exchanges.iter();
        match exchanges.try_for_each(|name| self.access.check_topic(Action::Read, name, "#")) {
            Err(Denied::Refused(error)) if !error.is_temporary() => {
                let text = format!("queue '{queue}' may hold messages of any topic: {error}");
                Err(CommandError::Refused(text).into())
            }
            checked => checked,
        }
    }
}

// A default method would skip the backend's.
#[deny(clippy::missing_trait_methods)]
impl Access for AtDelivery {
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        self.access.check(action, resource)?;
        match (action, resource) {
            // Anywhere in the name, as in that of its dead-letter queue.
            (Action::Read, Resource::Queue(name))
                if self.checks.queue_prefixes.iter().any(|prefix| name.contains(prefix)) =>
            {
                self.check_all_topics(name)
            }
            _ => Ok(()),
        }
    }

    fn check_topic(&mut self, action: Action, exchange: &str, key: &str) -> Result<(), Denied> {
        let is_deferred = self.is_subscriber
            && action == Action::Read
            && self.checks.exchanges.iter().any(|name| name == exchange);
        if is_deferred { Ok(()) } else { self.access.check_topic(action, exchange, key) }
    }

    fn check_delivery(&mut self, exchange: &str, key: &str) -> Result<(), Denied> {
        self.access.check_delivery(exchange, key)
    }

    // Mosquitto checks a will only when it is due.
    fn drops_forbidden_will(&self) -> bool {
        self.is_subscriber
    }

    fn check_direct_send(&mut self, queue: &str) -> Result<(), Denied> {
        self.access.check_direct_send(queue)
    }

    fn check_forwarding(&mut self, exchange: &str, key: Option<&str>) -> Result<(), Denied> {
        self.access.check_forwarding(exchange, key)
    }

    fn reads_all(&mut self, queues: &NameSet) -> bool {
        self.access.reads_all(queues)
    }

    fn take_recheck_due(&mut self) -> bool {
        self.access.take_recheck_due()
    }

    fn is_login_stale(&self) -> bool {
        self.access.is_login_stale()
    }

    fn writes_everything(&mut self) -> bool {
        self.access.writes_everything()
    }

    fn is_broker(&self) -> bool {
        self.access.is_broker()
    }

    fn check_client_id(&mut self, client: &str) -> Result<(), Denied> {
        self.access.check_client_id(client)
    }

    fn identify(&mut self, client: &str) {
        self.access.identify(client);
    }

    fn decided(&mut self) {
        self.access.decided();
    }
}
