//! Durable subscriptions that their subscriber has replaced or deleted at this broker.
//!
//! In JMS, subscribing with another topic or selector starts a new subscription. The one at ActiveMQ
//! must then no longer feed its queue. Its messages stay there, in case the change was a mistake.

use std::collections::BTreeSet;

use isthmus_api::migrations::OldSubscription;
use isthmus_broker::Topology;
use isthmus_broker::policy::Subscribed;
use isthmus_contract::jms::{Destination, Kind};
use isthmus_model::CommandError;
use isthmus_openwire::client::Consumer;

use super::subscribers::queues_of;
use super::survey::Survey;
use super::{Move, topology};
use crate::context::Context;
use crate::definition::{Definition, Input, JmsSource};

/// What a subscription at ActiveMQ receives; `None` if its topic is not valid here.
pub(super) fn subscribed(topic: &str, selector: Option<&str>) -> Option<Subscribed> {
    let topics = Destination::parse_list(topic, Kind::Topic).ok()?;
    Some(Subscribed::new(topics.iter().map(Destination::reply_to).collect(), selector))
}

/// Whether `queue` holds a subscription with other topics or another selector.
fn differs(topology: &Topology, vhost: &str, queue: &str, old: (&str, Option<&str>)) -> bool {
    let found = topology.queue(vhost, queue).ok().zip(subscribed(old.0, old.1));
    found.is_some_and(|(queue, old)| old.is_replaced_in(&queue.def))
}

/// Whether the subscription that a move reads with `from` was replaced in `queue`.
fn is_replaced(topology: &Topology, vhost: &str, from: &Consumer, queue: &str) -> bool {
    differs(topology, vhost, queue, (&from.destination, from.selector.as_deref()))
}

/// The same for a subscription that ActiveMQ reports.
pub(super) fn is_old_replaced(topology: &Topology, vhost: &str, old: &OldSubscription) -> bool {
    queues_of(old)
        .is_some_and(|[_, jms]| differs(topology, vhost, &jms, (&old.topic, Some(&old.selector))))
}

/// The subscriptions that a move reads, with their queues.
fn subscriptions(definition: &Definition) -> impl Iterator<Item = (&Consumer, &str)> {
    let all = match (&definition.migration, &definition.input) {
        (Some(_), Input::OpenWire(_, JmsSource::Subscriptions { consumers, .. })) => &consumers[..],
        _ => &[],
    };
    all.iter().filter_map(|(from, queue)| Some((from, queue.as_deref()?)))
}

fn has_ended(topology: &Topology, vhost: &str, from: &Consumer, queue: &str) -> bool {
    topology.queue(vhost, queue).is_err() || is_replaced(topology, vhost, from, queue)
}

/// The queues that a move must not fill, because their subscriptions were replaced or deleted.
pub(crate) async fn ended_queues(cx: &Context) -> Result<BTreeSet<String>, CommandError> {
    if subscriptions(&cx.definition).next().is_none() {
        return Ok(BTreeSet::new());
    }
    let topology = topology(&cx.shared).await?;
    let ended = subscriptions(&cx.definition)
        .filter(|(from, queue)| has_ended(&topology, &cx.vhost, from, queue));
    Ok(ended.map(|(_, queue)| queue.to_owned()).collect())
}

pub(super) fn advice(name: &str) -> String {
    format!(
        "the durable subscription '{name}' was replaced or deleted here, so the one at ActiveMQ is \
         not moved, and keeps collecting messages; delete it there"
    )
}

impl Move {
    /// The warnings for the subscriptions that it no longer reads, while ActiveMQ may have them.
    pub(super) fn ended_warnings(
        &self,
        topology: &Topology,
        survey: Option<&Survey>,
    ) -> Vec<String> {
        let client_id = self.name.strip_prefix(super::names::CLIENT).unwrap_or_default();
        let remains = |name: &&str| {
            let is_it = |old: &OldSubscription| old.client_id == client_id && old.name == *name;
            survey.is_none_or(|it| it.subscriptions.iter().any(is_it))
        };
        subscriptions(&self.forward.definition)
            .filter(|(from, queue)| has_ended(topology, &self.forward.key.vhost, from, queue))
            .filter_map(|(from, _)| from.subscription.as_deref().filter(remains))
            .map(|name| format!("{}: {}", self.name, advice(name)))
            .collect()
    }
}
