//! Where this broker would route a message. Nothing is published.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_broker::filtering::Routed;
use isthmus_broker::policy::{Destinations, ForwardTarget, NamedPolicy, forward};
use isthmus_broker::{Policies, Topology};
use isthmus_model::jms::TOPIC_EXCHANGE;
use isthmus_model::{Batch, Destination, ExchangeKind};

use crate::context::Context;
use crate::local::destination::{batch_of, first_run};
use crate::message::Message;

/// A virtual host when the rehearsal began.
pub(super) struct Snapshot {
    pub(super) topology: Topology,
    policies: Policies,
    vhost: Arc<str>,
}

pub(super) struct Route {
    pub(super) queues: BTreeSet<Arc<str>>,
    /// Whether a policy keeps it from the subscribers of its topic.
    pub(super) is_diverted: bool,
    /// An exchange on the way whose choice two brokers need not share.
    pub(super) unpredictable: Option<Arc<str>>,
}

/// `message` as a move would store it.
pub(super) fn stored(cx: &Context, message: &Message) -> Arc<Batch> {
    batch_of(cx, first_run(cx, [message]).0, &[message])
}

impl Snapshot {
    pub(super) async fn take(cx: &Context) -> Option<Snapshot> {
        let vhost = Arc::clone(&cx.vhost);
        let taken = cx.shared.broker.inspect(|leader| Snapshot {
            topology: leader.dispatcher().topology().clone(),
            policies: leader.dispatcher().policies().clone(),
            vhost,
        });
        taken.await
    }

    pub(super) fn policy_of(&self, queue: &str) -> Option<Arc<NamedPolicy>> {
        match self.topology.queue(&self.vhost, queue) {
            Ok(entry) => self.policies.of_queue(&self.vhost, &entry.def).policy,
            Err(_) => self.policies.of_new_queue(&self.vhost, queue).policy,
        }
    }

    /// The route of the first message of `batch`, if it were published to this address.
    pub(super) fn route(&self, cx: &Context, batch: &Batch, exchange: &str, key: &str) -> Route {
        let message = cx.shared.broker.readers().message(batch, 0);
        let mut walk = Walk { here: self, message, unpredictable: None };
        let bound = walk.bound(exchange, key);
        let forwarded = forward(&mut walk, (exchange == TOPIC_EXCHANGE).then_some(key), bound);
        let queues = forwarded.queues.into_iter().map(|(name, _)| name).collect();
        Route {
            queues,
            is_diverted: !forwarded.reaches_own_topic,
            unpredictable: walk.unpredictable,
        }
    }
}

struct Walk<'a> {
    here: &'a Snapshot,
    message: Routed<'a>,
    unpredictable: Option<Arc<str>>,
}

impl Walk<'_> {
    fn bound(&mut self, exchange: &str, key: &str) -> Vec<Arc<str>> {
        // A JMS producer creates its queue.
        if exchange.is_empty() {
            return vec![key.into()];
        }
        let steps = self.here.topology.explain(&self.here.vhost, exchange, key, &mut self.message);
        let mut queues = Vec::new();
        for step in steps.unwrap_or_default() {
            let def = &step.exchange;
            if def.kind.picks_one() || def.kind == ExchangeKind::Deduplication || def.delayed {
                self.unpredictable = Some(Arc::clone(&def.name));
            }
            queues.extend(step.bindings.into_iter().filter_map(|it| match it.destination {
                Destination::Queue(name) => Some(name),
                Destination::Exchange(_) => None,
            }));
        }
        queues
    }
}

impl Destinations for Walk<'_> {
    type Queue = Arc<str>;

    fn selects(&mut self, target: &ForwardTarget) -> bool {
        target.selects(&mut self.message)
    }

    fn queues_of(&mut self, target: &ForwardTarget) -> Vec<Arc<str>> {
        self.bound(if target.is_topic { TOPIC_EXCHANGE } else { "" }, &target.name)
    }

    fn policy_of_queue(&mut self, name: &Arc<str>) -> Option<Arc<NamedPolicy>> {
        self.here.policy_of(name)
    }

    fn policy_of_topic(&self, topic: &str) -> Option<Arc<NamedPolicy>> {
        self.here.policies.of_topic(&self.here.vhost, topic)
    }
}
