//! What the source of a link means (3.5.3): a queue or stream, a browser, or a subscription to topics.

use std::sync::Arc;

use isthmus_contract::jms::{
    Destination, Kind, Setup, Subscription, SubscriptionName, binding_key, stream_options,
};
use isthmus_contract::{Attach as Consume, AttachMode, Credit, Token, TopologyChange};
use isthmus_model::{Action, BindingDef, Destination as BoundTo, Encodings, Table, Use, Value};

use super::SessionConfig;
use super::attach::{Link, dynamic_node_properties};
use super::deliver::Consumer;
use super::filters::Filters;
use super::operation::Task;
use super::settle::outcome_of;
use super::streams::{self, StreamFilters};
use super::{Amqp10Session, Place};
use crate::address::{Address, MANAGEMENT, Rules, kind_of_terminus, split_options, v2_address};
use crate::codec::{
    Attach, Compound, Decode, Described, Encoded, Item, MODE_SETTLED, RECEIVER, Source, Symbol,
    Symbols, descriptor,
};
use crate::convert::Audience;
use crate::fault::{Fault, INVALID_FIELD, NOT_IMPLEMENTED, PRECONDITION_FAILED, UNAUTHORIZED};

/// The highest `durable` of a terminus, which JMS clients give durable subscriptions.
const UNSETTLED_STATE: u32 = 2;

/// How a durable subscription ends when its link is closed.
pub(super) struct Unsubscribe {
    pub(super) setup: Setup,
    /// Other consumers may share it, and then it stays without an error.
    pub(super) may_fail: bool,
}

/// A consumer while it is planned.
struct Plan<'t> {
    consumer: Consumer,
    consume: Consume,
    is_stream: bool,
    tasks: &'t mut Vec<Task>,
}

impl Plan<'_> {
    fn finish(mut self, terminus: Encoded) -> (Link, Encoded) {
        self.consumer.mode = self.consume.mode;
        self.tasks.push(Task::Consume(Box::new(self.consume)));
        (Link::Consumer(self.consumer), terminus)
    }

    fn argument(&mut self, name: &str, value: Value) {
        self.consume.arguments.0.push((name.to_owned(), value));
    }

    /// Applies the stream options in the address `text`, and the name in the link's `properties`.
    fn stream_options(
        &mut self,
        text: &str,
        address: &Address,
        properties: Item<'_>,
    ) -> Result<(), Fault> {
        // In topics and in RabbitMQ's addresses they are part of the name.
        let is_in_name = |options: &str| {
            address.nodes.iter().any(|node| !node.is_queue() || node.key.contains(options))
        };
        let options = stream_options::split(text)
            .filter(|(_, options)| address.rules == Rules::Jms && !is_in_name(options));
        let options = options.map(|(_, options)| stream_options::arguments(options));
        let options = options.transpose().map_err(|text| Fault::new(INVALID_FIELD, text))?;
        let mut arguments = options.unwrap_or_default();
        arguments.extend(streams::consumer_name(properties));
        if !self.is_stream && !arguments.is_empty() {
            let text =
                format!("stream options need an existing stream as the source, not '{text}'");
            return Err(Fault::new(PRECONDITION_FAILED, text));
        }
        self.consume.arguments.0.extend(arguments);
        Ok(())
    }

    /// Applies ActiveMQ's destination options.
    fn options(&mut self, options: &str) -> Result<(), Fault> {
        for option in options.split_terminator('&') {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            match (name.strip_prefix("consumer."), value.parse()) {
                (Some("priority"), Ok(priority)) => {
                    self.argument("x-priority", Value::Int(priority))
                }
                (Some("exclusive"), _) => {
                    self.argument(Consume::SOLE, Value::Bool(value == "true"))
                }
                // The link's credit is its prefetch, and the others have no equivalent.
                (Some("prefetchSize" | "dispatchAsync" | "retroactive"), _) => {}
                _ => {
                    let text = format!(
                        "unknown destination option '{option}': use consumer.priority=NUMBER or \
                         consumer.exclusive=true"
                    );
                    return Err(Fault::new(INVALID_FIELD, text));
                }
            }
        }
        Ok(())
    }

    fn filters<'a>(
        &mut self,
        set: Item<'a>,
        address: &Address,
        encodings: Encodings,
    ) -> Result<Filters<'a>, Fault> {
        if !self.is_stream {
            let is_queue = address.nodes.iter().any(Destination::is_queue);
            let filters = Filters::read(set, is_queue, encodings)?;
            self.consume.filter = filters.of_queue.clone();
            return Ok(filters);
        }
        let StreamFilters { arguments, filter, in_force, link } =
            StreamFilters::read(set, encodings)?;
        self.consume.arguments.0.extend(arguments);
        (self.consume.filter, self.consumer.stream) = (filter, Some(Box::new(link)));
        Ok(Filters { in_force, ..Filters::default() })
    }

    /// Fails early if `topic` cannot be bound to, so that no new queue is left behind.
    fn check_topic(&mut self, topic: &Destination) {
        let name = Arc::clone(&topic.exchange);
        let read = Use::Topic(Action::Read, Arc::clone(&name), binding_key(&topic.key).into());
        self.tasks.push(TopologyChange::Check(vec![read]).into());
        self.tasks.push(TopologyChange::LookUpExchange { name }.into());
    }

    fn queue(&mut self, queue: &Destination, address: &Address, source: &Source<'_>) {
        self.consume.queue = Arc::clone(&queue.key);
        if self.consumer.audience.is_jms
            && address.rules == Rules::Jms
            && address.bound_to.is_none()
        {
            self.consumer.jms_queue = Some(Box::new(queue.clone()));
        }
        // Every consumer of a stream gets copies, so RabbitMQ ignores the distribution mode.
        let can_browse =
            !self.is_stream || address.rules == Rules::Jms || self.consumer.audience.is_jms;
        if let Some(topic) = &address.bound_to {
            self.check_topic(topic);
            let write = Use::Queue(Action::Write, Arc::clone(&queue.key));
            self.tasks.push(TopologyChange::Check(vec![write]).into());
        }
        if address.rules == Rules::Jms {
            self.tasks.push(Setup::queue_consumer(&queue.key).into());
        }
        if let Some(topic) = &address.bound_to {
            let binding = BindingDef {
                source: Arc::clone(&topic.exchange),
                destination: BoundTo::Queue(Arc::clone(&queue.key)),
                routing_key: binding_key(&topic.key).into(),
                arguments: Table::default(),
            };
            self.tasks.push(TopologyChange::Bind(binding).into());
        } else if source.distribution_mode == Some(Symbol("copy")) && can_browse {
            (self.consume.mode, self.consume.look) = (AttachMode::Browse, true);
            self.argument(Consume::KEEPS_BROWSING, Value::Bool(true));
            self.argument(Consume::BROWSES_UNSETTLED, Value::Bool(true));
        }
    }
}

/// The queue that a link wants to receive from, if its address names exactly one.
pub(super) fn source_queue(request: &Attach<'_>, config: &SessionConfig) -> Option<Arc<str>> {
    let source = Source::decode(request.source).ok().filter(|_| request.role == RECEIVER)?;
    let text = source.address.filter(|text| !source.dynamic && *text != MANAGEMENT)?;
    let kind = kind_of_terminus(source.capabilities);
    match &config.syntax().parse(text, kind).ok()?.nodes[..] {
        [queue] if queue.is_queue() => Some(Arc::clone(&queue.key)),
        _ => None,
    }
}

/// The source of a subscription that a client has asked for by its name alone.
pub(super) fn stored_source(found: &Subscription) -> Encoded {
    let topics: Vec<String> = found.topics.iter().map(Destination::name).collect();
    // The keys are those of ActiveMQ and Artemis.
    let mut filter = Encoded::default();
    let mut map = Compound::map(&mut filter.0);
    if let Some(selector) = &found.selector {
        map.insert(
            &Symbol("apache.org:selector-filter:string"),
            &Described(descriptor::SELECTOR_FILTER, &**selector),
        );
    }
    if found.no_local {
        map.insert(
            &Symbol("apache.org:no-local-filter:list"),
            &Described(descriptor::NO_LOCAL_FILTER, Item::EMPTY_LIST),
        );
    }
    map.end();
    let capabilities = Encoded::of(&Symbols(&["topic", "shared"][..=usize::from(found.shared)]));
    Encoded::of(&Source {
        address: Some(&topics.join(",")),
        durable: Some(UNSETTLED_STATE),
        expiry_policy: Some(Symbol("never")),
        distribution_mode: Some(Symbol("copy")),
        filter: filter.item(),
        capabilities: capabilities.item(),
        ..Source::default()
    })
}

impl Amqp10Session {
    fn new_plan<'t>(
        &self,
        place: Place,
        request: &Attach<'_>,
        is_stream: bool,
        tasks: &'t mut Vec<Task>,
    ) -> Plan<'t> {
        let is_settled = request.snd_settle_mode == Some(MODE_SETTLED);
        let (encodings, is_jms) = (self.config.encodings, self.peer.is_jms);
        let audience = Audience { encodings, is_jms, is_rabbitmq: false };
        let consume = Consume {
            token: Token::SILENT,
            consumer: place.id,
            queue: Arc::default(),
            mode: if is_settled { AttachMode::ConsumeSettled } else { AttachMode::Consume },
            credit: Credit::UpTo { total: 0, drain: false },
            lease_ms: None,
            exclusive: false,
            look: false,
            no_local: false,
            filter: None,
            arguments: Table::default(),
            tag: request.name.into(),
        };
        let consumer = Consumer::new(place, audience, is_settled, request.max_message_size);
        let mut plan = Plan { consumer, consume, is_stream, tasks };
        if is_jms {
            plan.argument(Consume::FLAGS_FAILED_ONLY, Value::Bool(true));
        }
        let priority = |name| request.properties.get(name).as_i64();
        if let Some(priority) = priority("rabbitmq:priority").or_else(|| priority("priority")) {
            plan.argument("x-priority", Value::Int(priority));
        }
        if let Some(ms) = request.properties.get("rabbitmq:consumer-timeout").as_i64() {
            plan.argument("x-consumer-timeout", Value::Int(ms));
        }
        plan
    }

    pub(super) fn plan_consumer(
        &self,
        place: Place,
        request: &Attach<'_>,
        is_stream: bool,
        tasks: &mut Vec<Task>,
    ) -> Result<(Link, Encoded), Fault> {
        let mut plan = self.new_plan(place, request, is_stream, tasks);
        let Some(source) = Option::<Source<'_>>::decode(request.source)? else {
            // JMS unsubscribes by attaching without a source, and then closing the link.
            let name = self.subscription_name(request.name, request.desired_capabilities, true);
            plan.tasks.push(Setup::find_subscription(name)?.into());
            let setup = Setup::unsubscribe(name)?;
            plan.consumer.unsubscribe = Some(Box::new(Unsubscribe { setup, may_fail: false }));
            return Ok(plan.finish(Encoded::default()));
        };
        let (mut text, mut node_properties) = (String::new(), Encoded::default());
        match source.address {
            _ if source.dynamic => {
                let node = self.plan_temporary(place.id, source.capabilities, plan.tasks);
                let is_rabbitmq = source.capabilities.contains("rabbitmq:volatile-queue");
                text = if is_rabbitmq { v2_address(&node) } else { node.name() };
                node_properties = dynamic_node_properties();
                plan.consumer.temporary = Some(node);
            }
            Some(MANAGEMENT) => {
                plan.consumer.responds_to = Some(request.name.into());
                return Ok((Link::Consumer(plan.consumer), Encoded::of(&source)));
            }
            Some(address) => text.push_str(address),
            None => return Err(Fault::new(INVALID_FIELD, "a source needs an address, or dynamic")),
        }
        let kind = kind_of_terminus(source.capabilities);
        let address = self.config.syntax().parse(&text, kind)?;
        // Filters come before the options: of two arguments with one name, the first applies.
        let filters = plan.filters(source.filter, &address, self.config.encodings)?;
        let (name, options) = split_options(&text);
        plan.options(options)?;
        plan.stream_options(name, &address, request.properties)?;
        plan.consumer.audience.is_rabbitmq = address.rules != Rules::Jms;
        if let Some(outcome) = outcome_of(source.default_outcome)? {
            plan.consumer.default_outcome = outcome;
        }
        let is_queue = address.nodes.iter().any(Destination::is_queue);
        plan.consumer.has_jms_dead_letters = (address.rules == Rules::Jms || self.peer.is_jms)
            && (is_queue || source.durable.is_some_and(|durability| durability > 0));
        match &address.nodes[..] {
            [queue] if is_queue => plan.queue(queue, &address, &source),
            _ if is_queue => {
                let text =
                    format!("a link receives from one queue: attach one for each of '{text}'");
                return Err(Fault::new(NOT_IMPLEMENTED, text));
            }
            _ => self.plan_subscriber(&mut plan, request.name, &source, address.nodes, &filters)?,
        }
        let (filter, dynamic_node_properties) = (filters.in_force.item(), node_properties.item());
        let source = Source { address: Some(&text), filter, dynamic_node_properties, ..source };
        Ok(plan.finish(Encoded::of(&source)))
    }

    /// Qpid JMS tells the links of a shared subscription apart by a suffix: `NAME|2`, `NAME|global`.
    fn subscription_name<'a>(
        &'a self,
        link: &'a str,
        capabilities: Item<'_>,
        durable: bool,
    ) -> SubscriptionName<'a> {
        let is_shared = capabilities.contains("shared");
        let is_global = is_shared && capabilities.contains("global");
        SubscriptionName {
            client_id: (!is_global).then_some(&self.peer.container_id),
            name: link.split_once('|').filter(|_| is_shared).map_or(link, |(name, _)| name),
            user: &self.peer.user,
            durable,
        }
    }

    fn plan_subscriber(
        &self,
        plan: &mut Plan<'_>,
        link: &str,
        source: &Source<'_>,
        topics: Vec<Destination>,
        filters: &Filters<'_>,
    ) -> Result<(), Fault> {
        let prefix = self.name_prefix();
        let is_foreign = |topic: &Destination| {
            topic.kind() == Kind::TemporaryTopic
                && !topic.unique().is_some_and(|unique| unique.starts_with(&prefix))
        };
        if topics.iter().any(is_foreign) {
            let text = "only the connection that created a temporary topic may subscribe to it";
            return Err(Fault::new(UNAUTHORIZED, text));
        }
        topics.iter().for_each(|topic| plan.check_topic(topic));
        let shared = source.capabilities.contains("shared");
        let durable = source.durable.is_some_and(|durability| durability > 0);
        let (selector, no_local) = (filters.selector.map(str::to_owned), filters.no_local);
        let subscription = Subscription { topics, selector, no_local, shared };
        (plan.consume.exclusive, plan.consume.no_local) = (!shared, no_local);
        let name = self.subscription_name(link, source.capabilities, durable);
        if durable {
            let setup = Setup::unsubscribe(name)?;
            plan.consumer.unsubscribe = Some(Box::new(Unsubscribe { setup, may_fail: shared }));
        }
        let setup = if durable || shared {
            Setup::named_subscriber(name, subscription)?
        } else {
            let unique = format!("{prefix}{}", plan.consume.consumer);
            Setup::subscriber(self.config.id, &unique, &subscription)
        };
        plan.tasks.push(setup.into());
        Ok(())
    }
}
