//! ActiveMQ's virtual destinations that do not work across two brokers.
//!
//! Jolokia does not report them, so they are recognized by the policies that a plan has made of them.

use std::collections::BTreeSet;

use isthmus_broker::Policies;
use isthmus_broker::policy::{Definition, ForwardMode};
use isthmus_contract::jms::binding_key;
use isthmus_model::CommandError;

use super::warnings::listed;
use super::{Move, names, topics};
use crate::definition::Input;
use crate::supervisor::Shared;

const SELECTOR_AWARE: &str = "a selector-aware virtual topic discards messages while a queue has no \
    consumer at the broker that routes them, so messages are lost when consumers change brokers. \
    Stop its publishers until its consumers have moved, or turn off selectorAware at ActiveMQ and \
    virtual-topic-selector-aware here";

const COMPOSITE: &str = "both brokers expand a composite destination, so its targets can receive a \
    message that is published here twice, without a marker, or miss it. Keep its publishers at \
    ActiveMQ until all consumers have moved, and then run `isthmus migrate move NAME` for each queue \
    and topic that the status reports";

pub(super) async fn policies(shared: &Shared) -> Result<Policies, CommandError> {
    let copy = shared.broker.inspect(|leader| leader.dispatcher().policies().clone());
    copy.await.ok_or(CommandError::NotLeader)
}

/// Whether a message that it forwards also stays at its destination, from where a move takes it.
fn copies(policy: &Definition) -> bool {
    policy.forward_to.is_some() && policy.forward_mode.unwrap_or_default() == ForwardMode::Copy
}

fn is_composite(policies: &Policies, vhost: &str, name: &str) -> bool {
    let Some(topic) = name.strip_prefix(names::TOPIC) else {
        return policies
            .of_new_queue(vhost, name)
            .policy
            .is_some_and(|it| copies(it.policy.definition()));
    };
    let key = binding_key(topic);
    let lists =
        policies.of_vhost(vhost).filter_map(|it| it.policy.definition().forward_to.as_deref());
    lists.flatten().any(|target| target.is_topic && topics::overlap(&key, &target.name))
        || policies.of_topics(vhost, topic).iter().any(|it| copies(it.policy.definition()))
}

/// The warnings at the start of a migration.
pub(super) fn cautions(policies: &Policies, vhost: &str) -> Vec<String> {
    let having = |has: fn(&Definition) -> bool| -> BTreeSet<String> {
        let all = policies.of_vhost(vhost).filter(|it| has(it.policy.definition()));
        all.map(|it| format!("policy '{}'", it.name)).collect()
    };
    let all = [
        (having(Definition::is_selector_aware), SELECTOR_AWARE),
        (having(|it| it.forward_to.is_some()), COMPOSITE),
    ];
    let found = all.into_iter().filter(|(names, _)| !names.is_empty());
    found.map(|(names, text)| format!("{}: {text}", listed(names))).collect()
}

impl Move {
    /// How it can lose or duplicate messages in its current direction.
    pub(super) fn hazard(&self, policies: &Policies) -> Option<&'static str> {
        if !matches!(self.forward.definition.input, Input::OpenWire(..)) {
            return None;
        }
        let (vhost, name) = (&*self.forward.key.vhost, self.name.as_str());
        let stays_attached = self.forward.is_running();
        if !stays_attached && policies.is_selector_aware(vhost, name) {
            Some(SELECTOR_AWARE)
        } else {
            (self.rollback().is_some() && is_composite(policies, vhost, name)).then_some(COMPOSITE)
        }
    }
}
