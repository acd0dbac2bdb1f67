//! Refuses a manual move that is known to lose, duplicate, misroute or reorder messages.
//!
//! These queues and topics work only while one broker routes and delivers all their messages.

use isthmus_api::migrations::OldClientRole;
use isthmus_broker::policy::{Definition, ForwardMode};
use isthmus_broker::{Policies, Receivers, Topology};
use isthmus_contract::jms::binding_key;
use isthmus_model::{BindingDef, CommandError, Destination, ExchangeKind};

use super::actions::Acting;
use super::survey::{self, Counter, Survey, Terms};
use super::{Kind, Move, names, requests, topics};
use crate::context::Context;
use crate::definition::Input;
use crate::stored::Owner;
use crate::supervisor::Shared;

const SELECTOR_AWARE: &str = "its virtual topic is selector-aware, and discards messages while the \
    queue has no consumer at the broker that routes them; turn off selectorAware at ActiveMQ and \
    virtual-topic-selector-aware here";

const COMPOSITE: &str = "it is part of a composite destination (forward-to), which both brokers \
    would expand, so its targets would receive messages twice or miss them; keep its publishers at \
    the old broker, and move it without forwarding to that broker";

/// What an operator asks of a move.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Prepare,
    Forward,
    Back,
}

/// This broker's definitions. Jolokia does not report virtual destinations, so they are recognized
/// by the policies that a plan has made of them.
pub(super) struct Layout {
    policies: Policies,
    topology: Topology,
}

impl Layout {
    pub(super) async fn of(shared: &Shared) -> Result<Layout, CommandError> {
        let copy = shared.broker.inspect(|leader| Layout {
            policies: leader.dispatcher().policies().clone(),
            topology: leader.dispatcher().topology().clone(),
        });
        copy.await.ok_or(CommandError::NotLeader)
    }

    fn is_composite(&self, vhost: &str, name: &str) -> bool {
        let policies = &self.policies;
        let Some(topic) = name.strip_prefix(names::TOPIC) else {
            let policy = policies.of_new_queue(vhost, name).policy;
            return policy.is_some_and(|it| it.policy.definition().forward_to.is_some());
        };
        // A move takes only the messages that stay at their topic.
        let copies = |policy: &Definition| {
            policy.forward_to.is_some()
                && policy.forward_mode.unwrap_or_default() == ForwardMode::Copy
        };
        let key = binding_key(topic);
        let lists =
            policies.of_vhost(vhost).filter_map(|it| it.policy.definition().forward_to.as_deref());
        lists.flatten().any(|target| target.is_topic && topics::overlap(&key, &target.name))
            || policies.of_topics(vhost, topic).iter().any(|it| copies(it.policy.definition()))
    }

    /// The bindings of a queue, each with the type of its exchange.
    fn bindings(&self, vhost: &str, queue: &str) -> Vec<(&BindingDef, ExchangeKind)> {
        let all = self.topology.bindings_to(vhost, &Destination::Queue(queue.into()));
        let kind = |it: &BindingDef| Some(self.topology.exchange(vhost, &it.source).ok()?.kind);
        all.into_iter().flatten().filter_map(|it| Some((it, kind(it)?))).collect()
    }
}

/// The error for a `harm`, which ends with the way to avoid it.
pub(super) fn refusal(harm: &str) -> CommandError {
    CommandError::Precondition(format!(
        "{harm}. `isthmus migrate start` switches the whole broker without this harm, and --force \
         accepts it"
    ))
}

/// The harm to the temporary queues that are bound to `exchange` at the old broker.
pub(super) fn split_broadcast(exchange: &str) -> String {
    format!(
        "temporary queues at the old broker would miss what is published to exchange '{exchange}' \
         here; move their consumers together with its publishers"
    )
}

/// A move that is about to take a [`Turn`].
pub(super) struct Turning<'a> {
    pub(super) turn: Turn,
    pub(super) name: &'a str,
    /// That of its bridge forward.
    pub(super) cx: &'a Context,
    pub(super) found: Option<&'a Move>,
    pub(super) layout: &'a Layout,
    pub(super) survey: Option<&'a Survey>,
    /// Only for a move that is being defined.
    pub(super) terms: Option<&'a Terms>,
    /// Whether the check must leave the messages at the old broker untouched.
    pub(super) is_preview: bool,
}

impl Move {
    fn has_taken(&self, turn: Turn) -> bool {
        match turn {
            Turn::Forward => self.forward.is_running() && self.rollback().is_none(),
            Turn::Prepare | Turn::Back => self.rollback().is_some(),
        }
    }
}

impl Turning<'_> {
    pub(super) async fn harm(&self) -> Option<String> {
        if self.found.is_some_and(|it| it.has_taken(self.turn)) {
            return None;
        }
        if let Some(found) = self.found.filter(|it| it.kind() == Kind::Subscriptions) {
            return self.of_subscriptions(found).await;
        }
        let here = self.receivers_of(self.name).await;
        let of_routing = match self.cx.definition.input {
            Input::OpenWire(..) => self.of_virtual_destination().or_else(|| self.of_replies()),
            Input::Amqp091(..) => self.of_shard(&here).or_else(|| self.of_broadcast()),
            _ => return None,
        };
        if of_routing.is_some() {
            return of_routing;
        }
        match self.of_delivery(&here).await {
            // This comes last, because it may look at a message.
            None => self.of_requests(&here).await,
            harm => harm,
        }
    }

    /// The rollback of durable subscriptions only pauses their move.
    async fn of_subscriptions(&self, found: &Move) -> Option<String> {
        if self.turn != Turn::Back {
            return None;
        }
        let (mut messages, mut consumers) = (0, 0);
        for queue in found.local_queues() {
            let here = self.receivers_of(queue).await;
            (messages, consumers) = (messages + here.messages, consumers + here.consumers);
        }
        let what = match (messages, consumers) {
            (0, 0) => return None,
            (0, _) => {
                "its subscriber is still connected here, and what arrives for it here".to_owned()
            }
            _ => format!("its subscriptions have {messages} messages here, which"),
        };
        Some(format!(
            "{what} cannot go back, so the subscriber would miss messages or get them out of order; \
             stop its publishers, let it consume its messages here, and disconnect it first"
        ))
    }

    async fn of_requests(&self, here: &Receivers) -> Option<String> {
        match self.turn {
            Turn::Forward => {
                self.survey.filter(|it| it.may_have_callers)?;
                requests::harm_to_first(self.cx, self.is_preview).await
            }
            // Nothing goes back while the queue has a consumer here.
            _ if here.consumers > 0 || here.messages == 0 => None,
            Turn::Prepare | Turn::Back => requests::harm_to_callers_here(self.cx).await,
        }
    }

    fn of_virtual_destination(&self) -> Option<String> {
        let (layout, vhost) = (self.layout, &*self.cx.vhost);
        match self.turn {
            // The move's consumer selects everything, and the old broker has done the forwarding.
            Turn::Forward => None,
            _ if layout.policies.is_selector_aware(vhost, self.name) => Some(SELECTOR_AWARE.into()),
            _ => layout.is_composite(vhost, self.name).then(|| COMPOSITE.into()),
        }
    }

    fn of_replies(&self) -> Option<String> {
        self.cx.definition.migration.as_ref().filter(|it| it.checks_replies)?;
        let survey = self.survey.filter(|_| self.turn == Turn::Forward)?;
        let mut clients = survey.clients.get(self.name)?.iter();
        let caller = clients.find(|it| {
            it.role == OldClientRole::Producer && survey.awaiting_replies.contains(&it.name)
        })?;
        Some(format!(
            "its producer '{}' waits for replies on a temporary destination at the old broker, \
             which consumers here cannot reach; stop that producer first",
            caller.name
        ))
    }

    /// The hash exchange that the queue is a shard of.
    fn hash_exchange(&self) -> Option<&str> {
        let mut bindings = self.layout.bindings(&self.cx.vhost, self.name).into_iter();
        let (binding, _) = bindings.find(|(_, kind)| {
            matches!(kind, ExchangeKind::ConsistentHash | ExchangeKind::ModulusHash)
        })?;
        Some(&binding.source)
    }

    fn of_shard(&self, here: &Receivers) -> Option<String> {
        let exchange = self.hash_exchange()?;
        let has_publishers = self.survey.and_then(Survey::has_publishers);
        let is_split = match self.turn {
            Turn::Prepare => has_publishers != Some(false),
            Turn::Forward | Turn::Back => has_publishers == Some(true),
        };
        let harm = if is_split {
            "two consumers would process one key; stop the publishers at the old broker and empty \
             the shards first"
                .to_owned()
        } else if self.turn == Turn::Back && here.messages > 0 {
            format!(
                "new messages in other shards would overtake the {} that wait here; stop the \
                 publishers and let the consumers here empty the shards first",
                here.messages
            )
        } else {
            return None;
        };
        Some(format!(
            "it is a shard of the hash exchange '{exchange}', which assigns keys differently at each \
             broker, so {harm}"
        ))
    }

    /// A prepared queue lets its publishers move, but nothing forwards to temporary queues.
    fn of_broadcast(&self) -> Option<String> {
        let temporary = &self.terms.filter(|_| self.turn == Turn::Prepare)?.temporary_bindings;
        let bindings = self.layout.bindings(&self.cx.vhost, self.name);
        let (binding, _) = bindings.into_iter().find(|(own, kind)| {
            let mut others = temporary.get(&own.source).into_iter().flatten();
            others.any(|other| topics::may_share(*kind, &own.routing_key, &other.routing_key))
        })?;
        Some(split_broadcast(&binding.source))
    }

    /// The harm to a queue whose consumers depend on one broker for order or selection.
    async fn of_delivery(&self, here: &Receivers) -> Option<String> {
        let name = self.name;
        let consumers = self.survey.iter().flat_map(|it| &it.queue_consumers);
        let old: Vec<_> = consumers.filter(|it| it.consumes(name)).collect();
        let is_jms = matches!(self.cx.definition.input, Input::OpenWire(..));
        let orders = [
            (here.is_single_active, "a single active consumer"),
            (here.is_exclusive || old.iter().any(|it| it.is_exclusive), "an exclusive consumer"),
            (
                is_jms && here.is_grouped
                    || self.survey.is_some_and(|it| it.grouped.contains(name)),
                "message groups",
            ),
            (!is_jms && self.hash_exchange().is_some(), "the keys of a hash exchange"),
        ];
        let order = orders.into_iter().find(|it| it.0).map(|it| it.1);
        if order.is_none() && !here.is_selective && !old.iter().any(|it| it.is_selective) {
            return None;
        }
        let (place, messages, consumers) = match self.turn {
            Turn::Forward => {
                let listed = self.survey.and_then(|it| it.queues.get(name)?.messages);
                let listed = (listed.unwrap_or(0), old.len() as u64);
                let (messages, consumers) = self.counts_at_rabbitmq().await.unwrap_or(listed);
                ("at the old broker", messages, consumers)
            }
            Turn::Prepare | Turn::Back => ("here", here.messages, here.consumers.into()),
        };
        match order {
            None => (consumers > 0).then(|| {
                format!(
                    "its consumers have selectors, and those {place} would lose the messages that \
                     they select to the other broker; stop them first"
                )
            }),
            Some(what) if consumers > 0 => Some(format!(
                "it has {what}, and would lose its order while it is consumed at both brokers; \
                 stop its consumers {place} first"
            )),
            Some(what) => (messages > 0 && self.is_fed_from_other_side().await).then(|| {
                format!(
                    "it has {what}, and new messages would overtake the {messages} that wait \
                     {place}; stop its publishers first"
                )
            }),
        }
    }

    /// Whether messages are arriving at the broker that the backlog is about to go to.
    async fn is_fed_from_other_side(&self) -> bool {
        let leg = self.found.and_then(|found| match self.turn {
            Turn::Forward => found.rollback(),
            Turn::Prepare | Turn::Back => Some(&found.forward),
        });
        match leg.filter(|leg| leg.is_running()) {
            Some(leg) => !leg.is_quiet(true).await,
            None => false,
        }
    }

    async fn receivers_of(&self, queue: &str) -> Receivers {
        let found = async {
            let id = self.layout.topology.queue(&self.cx.vhost, queue).ok()?.id;
            let broker = &self.cx.shared.broker;
            broker.inspect(move |leader| leader.dispatcher().receivers_of(id)).await?
        };
        found.await.unwrap_or_default()
    }

    /// Its messages and consumers now. The statistics can be seconds old, or switched off.
    async fn counts_at_rabbitmq(&self) -> Option<(u64, u64)> {
        let mut counter = Counter::open(self.cx, None).await.ok()?;
        let counts = counter.count(self.name).await.ok();
        counter.close().await;
        counts.map(|it| (it.ready, it.consumers))
    }
}

impl Acting<'_> {
    /// Refuses a `turn` of an existing move that would harm its queue or topic.
    pub(super) async fn refuse_harm(&self, found: &Move, turn: Turn) -> Result<(), CommandError> {
        let (bridges, leg) = (self.bridges, &found.forward);
        if found.has_taken(turn)
            || !matches!(leg.definition.input, Input::Amqp091(..) | Input::OpenWire(..))
        {
            return Ok(());
        }
        bridges.check_change(self.user, (self.vhost, &leg.key.name))?;
        let cx = match leg.plan.owner {
            // Whoever resumes an imported move becomes its owner.
            Owner::Nobody => bridges.trial(self.user, &leg.key, leg.plan.value.clone()).await?,
            _ => bridges.context_of(leg).await?,
        };
        let layout = &Layout::of(&bridges.shared).await?;
        let (name, cx, management) = (&*found.name, &cx, bridges.trusted_management(found));
        let surveyed = match management {
            Some((uri, of)) => Some(survey::current(&bridges.shared, self.vhost, uri, of).await),
            None => None,
        };
        // A rollback must not depend on the old broker's management API.
        let survey = surveyed.as_deref().and_then(|it| it.as_ref().ok());
        let (found, terms) = (Some(found), None);
        let turning = Turning { turn, name, cx, found, layout, survey, terms, is_preview: false };
        let harm = turning.harm().await;
        harm.map_or(Ok(()), |harm| Err(refusal(&harm)))
    }
}
