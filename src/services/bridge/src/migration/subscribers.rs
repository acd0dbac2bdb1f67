//! Lets a topic's subscribers move in any order, and warns of those that cannot.
//!
//! A JMS topic's move may overlap the moves of its virtual topic's queues and durable subscriptions.
//! This module keeps [`TopicMoves`] current, by which the broker routes each message to them only once.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_api::migrations::OldSubscription;
use isthmus_broker::policy::{CopiedQueues, TopicMoves};
use isthmus_contract::jms::{Setup, Step, SubscriptionName, TOPIC_EXCHANGE};
use isthmus_model::internal::{MQTT_SHARED_PREFIX, STOMP_SUBSCRIPTION_PREFIX};
use isthmus_model::jms::VIRTUAL_TOPIC;
use isthmus_model::{
    CommandError, Destination, JMS_SUBSCRIPTION_PREFIX, SettingKind, TopologyChange, Value,
};

use super::actions::Acting;
use super::{Kind, Move, bridge_name, replaced, topics};
use crate::definition::migration::IS_ROLLBACK;
use crate::definition::{Definition, Input, JmsSource};
use crate::manage::Action;
use crate::stored::Key;
use crate::supervisor::Bridges;

/// The most shared subscriptions that a warning names.
const NAMES_MAX: usize = 10;

/// The queue of the bridge back of the topic move `name`.
pub(super) fn relay(name: &str) -> Arc<str> {
    format!("bridge.{}", bridge_name(name, true)).into()
}

/// The names that a subscription's queue can have here, for a JMS client and for a STOMP client.
pub(super) fn queues_of(old: &OldSubscription) -> Option<[Arc<str>; 2]> {
    let name = SubscriptionName {
        client_id: Some(&old.client_id),
        name: &old.name,
        user: "",
        durable: true,
    };
    let Step::Request(TopologyChange::DescribeQueue { name }) =
        Setup::find_subscription(name).ok()?.start()
    else {
        return None;
    };
    let identity = name.strip_prefix(JMS_SUBSCRIPTION_PREFIX)?;
    Some([format!("{STOMP_SUBSCRIPTION_PREFIX}{identity}:/topic/{}", old.topic).into(), name])
}

fn is_jms_topic(definition: &Definition) -> bool {
    matches!(definition.input, Input::OpenWire(_, JmsSource::Topic(_)))
}

fn overlap(one: &Definition, other: &Definition) -> bool {
    let others = topics::of(&other.input);
    topics::of(&one.input).iter().any(|key| others.iter().any(|it| topics::overlap(key, it)))
}

/// Whether two moves from one broker may bring messages of the same topic.
pub(super) fn may_overlap(one: &Definition, other: &Definition) -> bool {
    is_jms_topic(one) != is_jms_topic(other)
}

impl Bridges {
    /// The forward bridges from ActiveMQ in `vhost`.
    fn jms_moves(&self, vhost: &str) -> Vec<Definition> {
        let plans = self.shared.plans().into_iter().filter(|(key, plan)| {
            let Value::Map(keys) = &plan.value else { return false };
            *key.vhost == *vhost
                && plan.is_move()
                && keys.get(IS_ROLLBACK).is_none()
                && keys.get("src-protocol").and_then(Value::as_str) == Some("openwire")
        });
        plans
            .filter_map(|(key, plan)| self.shared.config.read(vhost, &key.name, &plan.value).ok())
            .collect()
    }

    /// Those of `queues` that a policy has made queues of virtual topics.
    async fn bound_by_policy(
        &self,
        vhost: &str,
        mut queues: Vec<Arc<str>>,
    ) -> Result<Vec<Arc<str>>, CommandError> {
        if queues.is_empty() {
            return Ok(queues);
        }
        let vhost = vhost.to_owned();
        let found = self.shared.broker.inspect(move |leader| {
            queues.retain(|name| {
                let queue = Destination::Queue(Arc::clone(name));
                let bindings = leader.dispatcher().topology().bindings_to(&vhost, &queue);
                bindings
                    .is_ok_and(|mut all| all.any(|it| it.arguments.get(VIRTUAL_TOPIC).is_some()))
            });
            queues
        });
        found.await.ok_or(CommandError::NotLeader)
    }

    /// Derives the virtual host's setting from its moves, after `change`.
    async fn update_topic_moves(
        &self,
        vhost: &str,
        change: impl FnOnce(&mut TopicMoves),
    ) -> Result<(), CommandError> {
        let (_changing, key) = (self.shared.changing.lock().await, TopicMoves::key(vhost));
        let old = self.shared.setting(&key).map(|it| TopicMoves::read(&it)).unwrap_or_default();
        let (of_topics, others): (Vec<_>, Vec<_>) =
            self.jms_moves(vhost).into_iter().partition(is_jms_topic);
        let (mut new, mut plain) =
            (TopicMoves { moved: CopiedQueues::new(), ..old.clone() }, Vec::new());
        change(&mut new);
        for each in &others {
            // The messages of another broker's topic would never come through this move.
            let is_foreign = |topic: &&Definition| topic.shown("src-uri") != each.shown("src-uri");
            let mut foreign = of_topics.iter().filter(is_foreign);
            match &each.input {
                Input::OpenWire(_, JmsSource::Queue(from))
                    if topics::of(&each.input).is_empty() =>
                {
                    plain.extend(
                        foreign.next().is_none().then(|| Arc::from(from.destination.as_str())),
                    );
                }
                _ if foreign.any(|topic| overlap(topic, each)) => {}
                Input::OpenWire(_, JmsSource::Queue(from)) => {
                    new.moved.insert(from.destination.as_str().into(), None);
                }
                Input::OpenWire(_, JmsSource::Subscriptions { consumers, .. }) => {
                    new.moved.extend(consumers.iter().filter_map(|(from, queue)| {
                        let old = replaced::subscribed(&from.destination, from.selector.as_deref());
                        Some((Arc::from(queue.as_deref()?), old))
                    }));
                }
                _ => {}
            }
        }
        let bound = self.bound_by_policy(vhost, plain).await?;
        new.moved.extend(bound.into_iter().map(|queue| (queue, None)));
        let names = of_topics.iter().filter_map(|it| Some(it.migration.as_ref()?.name.as_str()));
        new.relays = names.map(relay).collect();
        new.closed.retain(|it| new.relays.contains(it));
        let has_ended = new.relays.is_empty() && !old.relays.is_empty();
        new.awaited.retain(|queue, old| !has_ended && new.moved.get(queue) != Some(old));
        if new == old {
            return Ok(());
        }
        let table = (new != TopicMoves::default()).then(|| new.to_table());
        self.shared.broker.operator().await?.set(key, table).await
    }

    /// Catches up with bridges that were changed directly, and with new queues.
    pub(crate) async fn review_topic_moves(&self) -> Result<(), CommandError> {
        let settings = self.shared.broker.settings().borrow().clone();
        let keys =
            settings.of_kind(SettingKind::Progress).filter(|(key, _)| TopicMoves::is_key(key));
        let vhosts: Vec<_> = keys.map(|(key, _)| Arc::clone(&key.vhost)).collect();
        for vhost in vhosts {
            self.update_topic_moves(&vhost, |_| {}).await?;
        }
        Ok(())
    }

    /// Keeps topic moves from filling these subscriptions here, because their own moves will bring
    /// the same messages.
    pub(super) async fn hold_subscriptions(
        &self,
        vhost: &str,
        subscriptions: &[OldSubscription],
    ) -> Result<(), CommandError> {
        let mut queues = CopiedQueues::new();
        for old in subscriptions {
            let subscribed = replaced::subscribed(&old.topic, Some(&old.selector));
            queues.extend(queues_of(old).into_iter().flatten().map(|it| (it, subscribed.clone())));
        }
        self.update_topic_moves(vhost, move |moves| moves.awaited.extend(queues)).await
    }

    /// The warning for an MQTT move whose topics have shared subscriptions here.
    pub(super) async fn shared_subscription_warning(&self, each: &Move) -> Option<String> {
        if !matches!(each.forward.definition.input, Input::Mqtt(..)) {
            return None;
        }
        let (vhost, keys) = (Arc::clone(&each.forward.key.vhost), each.topics());
        let topology =
            self.shared.broker.inspect(|leader| leader.dispatcher().topology().clone()).await?;
        let bindings = topology.bindings_from(&vhost, TOPIC_EXCHANGE).ok()?;
        let shared = bindings.filter_map(|binding| {
            let Destination::Queue(queue) = &binding.destination else { return None };
            let filter = queue.strip_prefix(MQTT_SHARED_PREFIX)?;
            let is_moved = keys.iter().any(|key| topics::overlap(key, &binding.routing_key));
            is_moved.then(|| format!("$share/{filter}"))
        });
        let names: Vec<_> = shared.collect::<BTreeSet<_>>().into_iter().take(NAMES_MAX).collect();
        (!names.is_empty()).then(|| {
            format!(
                "{}: a shared subscription with members at both brokers gets each message twice, \
                 and the old broker does not list its members. Move all members together",
                names.join(", ")
            )
        })
    }
}

impl Acting<'_> {
    /// Does `action` to one of a move's bridges, and adjusts the routing of topics around it.
    pub(super) async fn act(&self, bridge: &str, action: Action) -> Result<(), CommandError> {
        let (bridges, queue) = (self.bridges, Arc::<str>::from(format!("bridge.{bridge}")));
        let is_defined =
            matches!(action, Action::Define(_) | Action::Prepare { .. } | Action::Delete);
        let is_topic = bridge.contains(super::names::TOPIC);
        if is_topic {
            let reopens = matches!(action, Action::Define(_) | Action::Resume);
            let closes = matches!(action, Action::Drain | Action::Delete);
            // What a relay takes from now on would be deleted with it, and reach no moved queue.
            let change = move |moves: &mut TopicMoves| {
                moves.closed.retain(|it| !reopens || *it != queue);
                moves.closed.extend(closes.then_some(queue));
            };
            bridges.update_topic_moves(self.vhost, change).await?;
        }
        bridges.change(self.user, self.operator, &Key::new(self.vhost, bridge), action).await?;
        let has_topics = is_topic || bridges.shared.setting(&TopicMoves::key(self.vhost)).is_some();
        // The setting is derived from the bridges forward.
        let is_back = bridge.starts_with(&bridge_name("", true));
        if is_defined && has_topics && (is_topic || !is_back) {
            bridges.update_topic_moves(self.vhost, |_| {}).await
        } else {
            Ok(())
        }
    }

    /// Refuses to finish a move that messages published here still have to pass through.
    pub(super) fn refuse_open_topic(&self, found: &Move) -> Result<(), CommandError> {
        let own = &found.forward.definition;
        if found.kind() == Kind::Topic || found.topics().is_empty() {
            return Ok(());
        }
        let is_open = |other: &&Move| {
            let theirs = &other.forward.definition;
            other.back.is_some()
                && is_jms_topic(theirs)
                && theirs.shown("src-uri") == own.shown("src-uri")
                && overlap(theirs, own)
        };
        match self.bridges.moves(Some(self.vhost), None).iter().find(is_open) {
            Some(Move { name, .. }) => Err(CommandError::Precondition(format!(
                "it gets the messages of its topic through the old broker; finish '{name}' first"
            ))),
            None => Ok(()),
        }
    }
}
