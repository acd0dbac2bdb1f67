//! Builds the graph of a virtual host. Internal queues are folded into what they stand for.

mod aws_streams;

use std::sync::Arc;

use isthmus_api::aws::TopicSource;
use isthmus_api::flow::{FlowNode, FlowNodeKind as Kind};
use isthmus_broker::Stop;
use isthmus_broker::topology::SERVICE_QUEUE_PREFIX;
use isthmus_model::federation::{self, FEDERATION, MESH};
use isthmus_model::{
    BindingDef, Destination, ExchangeKind, IdMap, IdSet, QueueDef, QueueId, SessionId, SettingKey,
    SettingKind, Table, Value,
};

use super::clients::{Clients, Role, anonymous};
use super::graph::{CONSUMERS, Focus, Graph, PRODUCERS, QUEUES, ROUTERS, Selection};
use crate::api::aws_streams::Usage;
use crate::api::view::View;
use crate::mirror::{Bridge, Routing, Used};
use crate::traffic::family;
use crate::{internal, pace};

/// The argument of a binding that belongs to an SNS subscription. Its routing key is the topic.
const SUBSCRIPTION: &str = "x-sns-subscription";

/// More dead-letter queues than this are shown only when they are used.
const DEAD_LETTER_QUEUES_MAX: usize = 4;

/// Where a queue sends its dead letters.
pub(super) struct DeadLetterTarget {
    pub(super) queue: QueueId,
    pub(super) exchange: Arc<str>,
    pub(super) key: Option<Arc<str>>,
}

/// What exists in a virtual host.
pub(super) struct Facts {
    pub(super) vhost: Arc<str>,
    pub(super) view: View,
    /// With the number of their messages.
    pub(super) queues: IdMap<QueueId, (Arc<QueueDef>, u64)>,
    pub(super) consumers: Vec<(Arc<str>, SessionId)>,
    pub(super) dead_letters: Vec<DeadLetterTarget>,
    pub(super) paused: IdSet<QueueId>,
    /// A bridge of another virtual host is shown only to those who see that one.
    pub(super) visible_vhosts: Vec<Arc<str>>,
    pub(super) sns: Option<Arc<dyn TopicSource>>,
    pub(super) usage: Usage,
}

impl Facts {
    fn queue_id(&self, name: &str) -> Option<QueueId> {
        self.view.topology.queue(&self.vhost, name).ok().map(|queue| queue.id)
    }

    fn bindings_to(&self, queue: QueueId) -> impl Iterator<Item = &BindingDef> {
        let to = self.queues.get(&queue).map(|(def, _)| Destination::Queue(Arc::clone(&def.name)));
        to.and_then(|to| self.view.topology.bindings_to(&self.vhost, &to).ok())
            .into_iter()
            .flatten()
    }

    /// The queues that are sure to get the dead letters.
    fn dead_letter_queues(&self, target: &DeadLetterTarget) -> Option<Vec<QueueId>> {
        let (topology, vhost, exchange) = (&self.view.topology, &*self.vhost, &*target.exchange);
        let kind = topology.exchange(vhost, exchange).ok()?.kind;
        let bindings = topology.binding_count(vhost, exchange);
        let key: &str = match &target.key {
            Some(key) if kind != ExchangeKind::Fanout => key,
            _ if kind == ExchangeKind::Fanout && bindings <= DEAD_LETTER_QUEUES_MAX => "",
            None if bindings == 1 => {
                &topology.bindings_from(vhost, exchange).ok()?.next()?.routing_key
            }
            _ => return None,
        };
        let mut queues = Vec::new();
        topology.route(vhost, exchange, &[key], &mut Table::default, &mut queues).ok()?;
        (queues.len() <= DEAD_LETTER_QUEUES_MAX).then_some(queues)
    }
}

pub(super) struct Builder<'a> {
    facts: &'a Facts,
    graph: Graph,
    clients: Clients<'a>,
    consumers: IdMap<QueueId, Vec<SessionId>>,
    /// The node that stands for each queue that was met; `None` if it is not shown.
    queues: IdMap<QueueId, Option<usize>>,
}

impl<'a> Builder<'a> {
    pub(super) fn new(facts: &'a Facts, clients: Clients<'a>) -> Builder<'a> {
        let mut consumers: IdMap<QueueId, Vec<SessionId>> = IdMap::default();
        for (queue, session) in pace::each(&facts.consumers) {
            if let Some(id) = facts.queue_id(queue) {
                consumers.entry(id).or_default().push(*session);
            }
        }
        Builder { facts, graph: Graph::default(), clients, consumers, queues: IdMap::default() }
    }

    fn exchange(&mut self, name: &str) -> Option<usize> {
        let def = self.facts.view.topology.exchange(&self.facts.vhost, name).ok()?;
        if federation::purpose(&def.arguments).is_some() {
            return None;
        }
        let new = || FlowNode {
            exchange_type: Some(def.kind.name()),
            super_stream: def.is_super_stream(),
            ..FlowNode::new(Kind::Exchange, ROUTERS, name)
        };
        (!name.is_empty()).then(|| self.graph.node(format!("exchange:{name}"), new))
    }

    fn topic(&mut self, name: &str) -> Option<usize> {
        let key = SettingKey::of_vhost(SettingKind::Topic, &self.facts.vhost, name);
        self.facts.view.settings.get(&key)?;
        Some(self.graph.node(format!("topic:{name}"), || FlowNode::new(Kind::Topic, ROUTERS, name)))
    }

    fn queue(&mut self, id: QueueId) -> Option<usize> {
        if let Some(known) = self.queues.get(&id) {
            return *known;
        }
        let facts = self.facts;
        let (def, messages) = facts.queues.get(&id)?;
        let at = match internal::purpose(def) {
            Some("sns") => self.subscription(&def.name),
            Some("service-stream") => None,
            None | Some("bridge" | FEDERATION | MESH) => Some(self.plain_queue(id, &def.name)),
            Some(purpose) => {
                self.owner(id, purpose).or_else(|| Some(self.plain_queue(id, &def.name)))
            }
        };
        if let Some(node) = at.filter(|_| def.is_stream()).map(|at| &mut self.graph.nodes[at]) {
            // What a stream keeps is no backlog.
            node.stream_messages = Some(*messages);
        }
        self.stand_for(id, at, if def.is_stream() { 0 } else { *messages });
        at
    }

    fn stand_for(&mut self, queue: QueueId, at: Option<usize>, messages: u64) {
        self.queues.insert(queue, at);
        if let Some(node) = at.map(|at| &mut self.graph.nodes[at]) {
            node.messages += messages;
            node.active |= messages > 0;
        }
    }

    fn plain_queue(&mut self, id: QueueId, name: &str) -> usize {
        let count = self.consumers.get(&id).map_or(0, Vec::len) as u64;
        let is_paused = self.facts.paused.contains(&id);
        self.graph.node(format!("queue:{name}"), || FlowNode {
            count,
            state: is_paused.then(|| "paused".to_owned()),
            ..FlowNode::new(Kind::Queue, QUEUES, name)
        })
    }

    /// The application that a subscription's queue belongs to; `None` if there is not exactly one.
    fn owner(&mut self, id: QueueId, purpose: &str) -> Option<usize> {
        let protocol = ["mqtt", "stomp"].into_iter().find(|name| purpose.starts_with(name));
        let Some(sessions) = self.consumers.get(&id) else {
            if purpose == "temporary" {
                return None;
            }
            let protocol = protocol.unwrap_or("jms");
            let new = || FlowNode {
                protocol: Some(protocol),
                ..FlowNode::new(Kind::Offline, CONSUMERS, "")
            };
            let at = self.graph.node(format!("offline:{protocol}"), new);
            self.graph.nodes[at].count += 1;
            return Some(at);
        };
        let mut owners = sessions.iter().map(|session| {
            let known = self.clients.node(&mut self.graph, (*session, Role::Consumer), None);
            known.or_else(|| Some(anonymous(&mut self.graph, Role::Consumer, protocol?)))
        });
        let first = owners.next()?;
        first.filter(|_| owners.all(|owner| owner == first))
    }

    /// The subscriber of an SNS outbox. Those of one topic and protocol share a node.
    fn subscription(&mut self, outbox: &str) -> Option<usize> {
        let id = outbox.strip_prefix(SERVICE_QUEUE_PREFIX)?;
        let subscriber = self.facts.sns.as_ref()?.subscriber(&self.facts.vhost, id)?;
        let queue = subscriber.queue.filter(|name| !name.starts_with(SERVICE_QUEUE_PREFIX));
        if let Some(queue) = queue.and_then(|name| self.facts.queue_id(&name)) {
            return self.queue(queue);
        }
        let (topic, protocol) = (subscriber.topic, subscriber.protocol);
        let at = self.graph.node(format!("subscription:{protocol}:{topic}"), || FlowNode {
            protocol: Some("sns"),
            endpoint: Some(protocol),
            ..FlowNode::new(Kind::Subscription, CONSUMERS, &topic)
        });
        let node = &mut self.graph.nodes[at];
        node.count += 1;
        node.subscription = (node.count == 1).then(|| id.to_owned());
        Some(at)
    }

    /// Adds the bridges, Kinesis and Firehose, and the links that were used recently.
    pub(super) fn add_traffic(&mut self, routing: &mut Routing) {
        for (name, bridge) in pace::each(&routing.bridges) {
            if self.facts.visible_vhosts.contains(&name.0) {
                self.add_bridge(bridge, routing.bridge_histories.get(name).rate(0));
            }
        }
        self.add_aws_streams(&routing.streams);
        let (window, links) = (routing.links.window(), &mut routing.links);
        for (&(from, to), used) in pace::each(&mut links.used) {
            if let (Stop::Session(session), _) | (_, Stop::Session(session)) = (from, to) {
                self.clients.remember(session, used);
            }
            let named = [from, to].into_iter().find_map(|stop| links.names.get(&stop));
            if named.is_none_or(|((vhost, _), _)| *vhost == self.facts.vhost) {
                let name = named.map(|((_, name), _)| &**name);
                self.add_link((from, to), name, used, used.rate(window));
            }
        }
    }

    /// `name` is that of the link's exchange or topic.
    fn add_link(
        &mut self,
        link: (Stop, Stop),
        name: Option<&str>,
        used: &Used,
        rate: f64,
    ) -> Option<()> {
        let client = |this: &mut Self, session, role| {
            this.clients.node(&mut this.graph, (session, role), Some(used))
        };
        let (from, to) = match link {
            (Stop::Session(session), Stop::Exchange(_)) => {
                let to = self.exchange(name?)?;
                (client(self, session, Role::Publisher)?, to)
            }
            (Stop::Session(session), Stop::Topic(_)) => {
                let to = self.topic(name?)?;
                // The broker itself publishes for the clients of FIFO topics.
                let from = match used.protocol {
                    "" => anonymous(&mut self.graph, Role::Publisher, "sns"),
                    _ => client(self, session, Role::Publisher)?,
                };
                (from, to)
            }
            (Stop::Session(session), Stop::Queue(queue)) => {
                let to = self.queue(queue)?;
                let is_aws = family(used.protocol) == Some("sqs");
                match is_aws.then(|| self.data_stream_of(queue)).flatten() {
                    Some(stream) => {
                        self.graph.add_flow(stream, to, Some(rate));
                        (client(self, session, Role::KinesisProducer)?, stream)
                    }
                    None => (client(self, session, Role::Sender)?, to),
                }
            }
            (Stop::Exchange(_), Stop::Queue(queue)) => {
                let to = self.queue(queue)?;
                (self.last_exchange(name?, queue)?, to)
            }
            (Stop::Topic(_), Stop::Queue(queue)) => (self.topic(name?)?, self.queue(queue)?),
            (Stop::Queue(queue), Stop::Session(session)) => {
                let from = self.queue(queue).filter(|at| self.graph.nodes[*at].column == QUEUES)?;
                (from, client(self, session, Role::Consumer)?)
            }
            (Stop::Queue(from), Stop::Queue(to)) => (self.queue(from)?, self.queue(to)?),
            _ => return None,
        };
        self.graph.add_flow(from, to, Some(rate));
        Some(())
    }

    /// The exchange from which messages published to `entrance` reach a queue. Only the entrance is
    /// measured, so that is used unless the bindings leave no doubt.
    fn last_exchange(&mut self, entrance: &str, queue: QueueId) -> Option<usize> {
        let facts = self.facts;
        let mut sources = pace::each(facts.bindings_to(queue)).map(|binding| &*binding.source);
        let only = sources.next().filter(|first| sources.all(|source| source == *first));
        only.and_then(|only| self.exchange(only)).or_else(|| self.exchange(entrance))
    }

    /// A bridge is a consumer at its source and a producer at its destination.
    fn add_bridge(&mut self, Bridge { reading, ends }: &Bridge, rate: f64) {
        let Some([source, destination]) = ends.as_deref() else { return };
        for (column, near, far) in
            [(CONSUMERS, source, destination), (PRODUCERS, destination, source)]
        {
            let place = near.local.as_ref().filter(|(vhost, _)| **vhost == *self.facts.vhost);
            let Some((_, place)) = place else { continue };
            let id = format!("bridge:{column}:{:?}:{}", reading.vhost, reading.name);
            let at = self.graph.node(id, || FlowNode {
                rate: Some(rate),
                active: true,
                protocol: Some("bridge"),
                vhost: Some(reading.vhost.to_string()),
                state: Some(reading.state.name().to_owned()),
                remote: Some(far.local.is_none().then(|| far.protocol.clone())),
                ..FlowNode::new(Kind::Bridge, column, &reading.name)
            });
            let other = match place {
                Destination::Exchange(name) => self.exchange(name),
                Destination::Queue(name) => self.bridge_queue(name, at),
            };
            match other {
                Some(other) if column == CONSUMERS => self.graph.add_flow(other, at, Some(rate)),
                Some(other) => self.graph.add_flow(at, other, Some(rate)),
                None => {}
            }
        }
    }

    /// The queue at an end of `bridge`; `None` if it is the bridge's own buffer.
    fn bridge_queue(&mut self, name: &str, bridge: usize) -> Option<usize> {
        let id = self.facts.queue_id(name)?;
        let (def, messages) = self.facts.queues.get(&id)?;
        if self.graph.nodes[bridge].column != CONSUMERS || internal::purpose(def) != Some("bridge")
        {
            return self.queue(id);
        }
        self.stand_for(id, Some(bridge), *messages);
        None
    }

    /// Adds what is defined: bindings, consumers and dead-letter queues.
    pub(super) fn finish(mut self, selection: &Selection) -> Graph {
        let facts = self.facts;
        for (id, (_, messages)) in pace::each(&facts.queues) {
            if *messages > 0 || selection.needs_idle() {
                self.queue(*id);
            }
        }
        let known = self.queues.iter().filter_map(|(id, at)| Some((*id, (*at)?)));
        for (id, at) in pace::each(known.collect::<Vec<_>>()) {
            self.add_bindings(id, at);
            self.add_consumers(id, at);
        }
        for target in pace::each(&facts.dead_letters) {
            let Some(&Some(from)) = self.queues.get(&target.queue) else { continue };
            for queue in facts.dead_letter_queues(target).into_iter().flatten() {
                if let Some(&Some(to)) = self.queues.get(&queue) {
                    self.graph.connect(from, to, None);
                }
            }
        }
        self.add_exchanges(selection);
        if let Some(focus) = &selection.focus {
            self.select(focus);
        }
        self.graph
    }

    fn add_bindings(&mut self, queue: QueueId, to: usize) {
        let facts = self.facts;
        for binding in pace::each(facts.bindings_to(queue)) {
            let from = match binding.arguments.get(SUBSCRIPTION) {
                Some(_) => self.topic(&binding.routing_key),
                None => self.exchange(&binding.source),
            };
            if let Some(from) = from {
                self.graph.connect(from, to, None);
            }
        }
    }

    fn add_consumers(&mut self, queue: QueueId, from: usize) {
        let FlowNode { column: QUEUES, active, .. } = self.graph.nodes[from] else { return };
        for session in pace::each(self.consumers.get(&queue).into_iter().flatten()) {
            if let Some(to) = self.clients.node(&mut self.graph, (*session, Role::Consumer), None) {
                self.graph.connect(from, to, Some(0.0));
                self.graph.nodes[to].active |= active;
            }
        }
    }

    /// Adds the edges between exchanges, whose rates are not measured, and unbound exchanges and
    /// topics if they are wanted.
    fn add_exchanges(&mut self, selection: &Selection) {
        let Facts { vhost, view, .. } = self.facts;
        for def in pace::each(view.topology.exchanges(vhost).unwrap_or_default()) {
            if selection.needs_idle() && !def.name.starts_with("amq.") {
                self.exchange(&def.name);
            }
            let destination = Destination::Exchange(Arc::clone(&def.name));
            let bindings = view.topology.bindings_to(vhost, &destination).into_iter().flatten();
            let bound = bindings.map(|binding| (&*binding.source, &*def.name));
            let alternate = def.arguments.get("alternate-exchange").and_then(Value::as_str);
            for (from, to) in pace::each(bound.chain(alternate.map(|to| (&*def.name, to)))) {
                if let Some((from, to)) = self.exchange(from).zip(self.exchange(to)) {
                    self.graph.connect(from, to, None);
                }
            }
        }
        self.graph.activate_paths_between_exchanges();
        if selection.needs_idle() {
            for (key, _) in pace::each(view.settings.of_kind(SettingKind::Topic)) {
                if key.vhost == *vhost {
                    self.topic(&key.name);
                }
            }
        }
    }

    fn select_named(&mut self, kind: Kind, name: &str) {
        let nodes = self.graph.nodes.iter_mut().filter(|node| node.kind == kind);
        nodes.for_each(|node| node.selected = node.name == name);
    }

    fn select(&mut self, focus: &Focus) {
        let at = match focus {
            Focus::Queue(name) => self.facts.queue_id(name).and_then(|id| self.queue(id)),
            Focus::Exchange(name) => self.exchange(name),
            Focus::Topic(name) => self.topic(name),
            Focus::Bridge(name) => return self.select_named(Kind::Bridge, name),
            Focus::DeliveryStream(name) => return self.select_named(Kind::DeliveryStream, name),
        };
        if let Some(at) = at {
            self.graph.nodes[at].selected = true;
        }
    }
}
