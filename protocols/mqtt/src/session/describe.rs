//! What operators are shown of a session, whether its client is connected or not.

use std::sync::Arc;

use isthmus_contract::{Description, SubscriptionDescription};
use isthmus_model::{Note, Table, Value};

use super::MqttSession;
use super::lanes::Lane;
use super::notes::{self, Options, StoredNote};
use super::shared::queue_of;
use crate::codec::topic::Filter;

fn subscription(filter: &str, options: Options) -> SubscriptionDescription {
    SubscriptionDescription {
        filter: filter.into(),
        qos: options.qos.bits(),
        no_local: options.no_local,
        retain_as_published: options.retain_as_published,
        retain_handling: options.retain_handling as u8,
        id: options.id,
    }
}

/// The subscription that a note of a persistent session records, if it records one.
pub fn stored_subscription(note: &Note) -> Option<SubscriptionDescription> {
    match notes::read(note)? {
        StoredNote::Subscription(filter, options) => Some(subscription(filter, options)),
        _ => None,
    }
}

/// The names that the private queues of a client have, if they exist.
pub fn own_queues(client: &str) -> [Arc<str>; 4] {
    Lane::ALL.map(|lane| lane.queue(client))
}

/// The group and the queue of a shared subscription; `None` for any other filter.
pub fn shared_queue(filter: &str) -> Option<(&str, Arc<str>)> {
    let filter = Filter::parse(filter).ok()?;
    Some((filter.group?, queue_of(&filter)))
}

impl MqttSession {
    pub(super) fn description(&self) -> Description {
        let id = self.client.id.to_string();
        let all = self.subscriptions.filters.iter().chain(self.subscriptions.shared.iter());
        let all = all.chain(self.subscriptions.replays.iter());
        Description {
            client_properties: Table(vec![("client_id".to_owned(), Value::String(id.clone()))]),
            client_name: Some(id),
            // The client is gone after one and a half times its Keep Alive (section 3.1.2.10).
            heartbeat_s: (self.peer.idle.timeout().as_secs() * 2 / 3) as u32,
            subscriptions: all.map(|(filter, options)| subscription(filter, options)).collect(),
            ..Description::default()
        }
    }
}
