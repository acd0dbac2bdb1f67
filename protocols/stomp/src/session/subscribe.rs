//! What clients subscribe to (1.2, "SUBSCRIBE").
//!
//! A subscription of a queue consumes from it. One of a topic or an exchange has a queue of its
//! own, which is bound there and goes with the subscription; if it is durable, the queue stays and
//! is found again by its name.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use isthmus_contract::jms::{TOPIC_EXCHANGE, binding_key, is_pattern, virtual_topic};
use isthmus_contract::{
    Attach, AttachMode, Command as BrokerCommand, Credit, Recall, TopologyChange, Unacked,
};
use isthmus_model::{
    Action, BindingDef, ConsumerId, Destination as BoundTo, Filter, Lifetime, QueueDef, Settlement,
    SharedFilter, Table, Time, Token, Use, Value,
};
use isthmus_selector::{Selected, Selector};

use super::pending::{FrameNumber, Purpose};
use super::queues::{is_default, is_durable, number, switch};
use super::send::is_multicast;
use super::transaction::Ack;
use super::{StompSession, streams};
use crate::codec::{Frame, Headers, Rules, header};
use crate::destination::{Destination, split_destinations};
use crate::fault::Fault;

/// How a client acknowledges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckMode {
    /// Not at all.
    Auto,
    /// A message and all before it.
    Client,
    /// One message.
    Individual,
}

/// A subscription, as long as a message of it can still be acknowledged.
pub(super) struct Subscription {
    /// The client's name for it.
    pub(super) id: String,
    pub(super) mode: AckMode,
    /// What all of its MESSAGE frames begin with.
    pub(super) prefix: Vec<u8>,
    pub(super) unacked: Unacked,
    /// What it wants of the messages of queues that are its own.
    pub(super) selector: Option<Selector>,
    /// The destination if it browses: it is shown messages and takes none.
    pub(super) browses: Option<String>,
    /// Its consumers, one for each of its destinations. The first has its number.
    pub(super) consumers: Vec<ConsumerId>,
    /// The queues that outlast it if it is durable.
    pub(super) persistent: Vec<Arc<str>>,
    /// No more comes for it.
    ended: bool,
}

/// The options of a SUBSCRIBE.
struct SubscribeOptions {
    id: String,
    mode: AckMode,
    selector: Option<Selector>,
    browses: Option<String>,
    limit: Option<u32>,
    arguments: Table,
}

/// The subscriptions of a client.
#[derive(Default)]
pub(super) struct Subscriptions {
    by_consumer: HashMap<ConsumerId, Subscription>,
    /// The first consumer of the subscription that another belongs to.
    first_of: HashMap<ConsumerId, ConsumerId>,
    /// Those that the client has not ended, by their ids.
    pub(super) by_id: HashMap<String, ConsumerId>,
    /// Queues that the last one waits for.
    awaited: usize,
    /// What it asks for once all of them are there.
    waiting: Vec<(Attach, Option<Recall>)>,
    /// Wildcard queues whose virtual topics are being looked up, with their declarations.
    wildcards: VecDeque<(Arc<str>, TopologyChange)>,
    /// Queues that are being looked up, with their declarations and bindings.
    lookups: VecDeque<(TopologyChange, Option<BindingDef>)>,
    last_consumer: u64,
}

impl Subscriptions {
    /// The consumer by whose number the messages of a subscription are known.
    pub(super) fn first_of(&self, consumer: ConsumerId) -> ConsumerId {
        self.first_of.get(&consumer).copied().unwrap_or(consumer)
    }

    pub(super) fn get(&self, consumer: ConsumerId) -> Option<&Subscription> {
        self.by_consumer.get(&self.first_of(consumer))
    }

    pub(super) fn get_mut(&mut self, consumer: ConsumerId) -> Option<&mut Subscription> {
        self.by_consumer.get_mut(&self.first_of(consumer))
    }

    /// Adds a consumer to the subscription of `other`, unless the connection has `max` consumers.
    pub(super) fn add_consumer(&mut self, other: ConsumerId, max: usize) -> Option<ConsumerId> {
        if self.first_of.len() >= max {
            return None;
        }
        self.last_consumer += 1;
        let consumer = ConsumerId(self.last_consumer);
        self.get_mut(other)?.consumers.push(consumer);
        self.first_of.insert(consumer, self.first_of(other));
        Some(consumer)
    }

    /// Undoes [`Subscriptions::add_consumer`].
    pub(super) fn remove_consumer(&mut self, consumer: ConsumerId) {
        if let Some(subscription) = self.get_mut(consumer) {
            subscription.consumers.retain(|other| *other != consumer);
        }
        self.first_of.remove(&consumer);
    }

    fn remove(&mut self, consumer: ConsumerId) {
        let gone = self.by_consumer.remove(&consumer);
        for other in gone.into_iter().flat_map(|subscription| subscription.consumers) {
            self.first_of.remove(&other);
        }
    }

    /// What an acknowledgement settles; `None` if there is nothing.
    pub(super) fn settle(&mut self, ack: Ack) -> Option<Vec<Settlement>> {
        let subscription = self.by_consumer.get_mut(&ack.consumer)?;
        let settled = if ack.cumulative {
            subscription.unacked.settle_up_to(ack.tag, ack.outcome).ok()
        } else {
            subscription.unacked.settle_one(ack.tag, ack.outcome).ok().map(|one| vec![one])
        };
        if subscription.ended && subscription.unacked.is_empty() {
            self.remove(ack.consumer);
        }
        settled
    }

    /// Whether one waits for its queue.
    pub(super) fn is_waiting(&self) -> bool {
        self.awaited > 0
    }

    /// No more comes for a consumer; what it got can still be acknowledged.
    pub(super) fn detached(&mut self, consumer: ConsumerId) {
        let first = self.first_of(consumer);
        let Some(subscription) = self.by_consumer.get_mut(&first) else { return };
        // They end in their order.
        subscription.ended = subscription.consumers.last() == Some(&consumer);
        if subscription.ended && subscription.unacked.is_empty() {
            self.remove(first);
        }
    }
}

/// Where a subscription gets its messages from.
struct Source {
    queue: Arc<str>,
    declare: Option<TopologyChange>,
    bind: Option<BindingDef>,
    /// Nobody else is to consume from the queue.
    alone: bool,
    /// The queue is there for this subscription.
    is_own: bool,
    /// The queue has the name of a pattern: it is declared only if it collects virtual topics.
    is_pattern: bool,
    /// What the client itself publishes does not come to it.
    no_local: bool,
    /// What the exchange keeps comes to it first.
    recalls: bool,
}

impl StompSession {
    pub(super) fn subscribe(&mut self, frame: &Frame<'_>) -> Result<(), Fault> {
        let headers = frame.headers;
        let destination = headers.get("destination").ok_or_else(|| {
            Fault::header("destination", "it is missing: what to subscribe to, '/queue/NAME'")
        })?;
        // The destination is its name where it has no other: as specified in 1.0, and as RabbitMQ
        // has it in later versions, too.
        let id = headers.get("id").unwrap_or_else(|| destination.clone()).into_owned();
        if self.subscriptions.by_id.contains_key(&id) {
            let detail =
                format!("header 'id': subscription '{id}' is there already: UNSUBSCRIBE it");
            return Err(Fault::new("Subscription exists", detail));
        }
        let destination = self.config.dialect.normalize(destination);
        // Each of its destinations counts as one.
        let max = self.config.subscriptions_max;
        if self.subscriptions.first_of.len() + split_destinations(&destination).count() > max {
            let detail = format!(
                "the connection may have {max} subscriptions, each destination of one counted: \
                 UNSUBSCRIBE some first"
            );
            return Err(Fault::new("Limit reached", detail));
        }
        check_options(headers)?;
        let mode = match headers.get("ack").as_deref() {
            None | Some("auto") => AckMode::Auto,
            Some("client") => AckMode::Client,
            Some("client-individual") => AckMode::Individual,
            Some(other) => {
                let detail = format!(
                    "'{other}' is no ack mode: there are auto, client and client-individual"
                );
                return Err(Fault::header("ack", detail));
            }
        };
        let browses = switch(headers, "browser", false)?;
        let limit = match number::<u32>(headers, "prefetch-count")? {
            None => number::<u32>(headers, "activemq.prefetchSize")?,
            some => some,
        };
        let mut options = SubscribeOptions {
            id,
            // Browsed messages are not settled.
            mode: if browses { AckMode::Auto } else { mode },
            selector: selector(headers)?,
            browses: browses.then(|| destination.clone().into_owned()),
            limit: limit.filter(|n| *n > 0),
            arguments: consumer_arguments(headers, browses)?,
        };
        if limit.is_none() && options.mode != AckMode::Auto {
            options.arguments.0.push((Attach::DEFAULT_PREFETCH.to_owned(), Value::Bool(true)));
        }
        let sources = self.sources(headers, &destination, browses)?;
        let number = self.begin(frame);
        self.add(number, options, with_uses(sources));
        Ok(())
    }

    /// What a subscription needs for each of the destinations that `text` names.
    fn sources(
        &mut self,
        headers: Headers<'_>,
        text: &str,
        browses: bool,
    ) -> Result<Vec<Source>, Fault> {
        let exclusive = switch(headers, "activemq.exclusive", false)?;
        let no_local = switch(headers, "activemq.noLocal", false)?;
        let retroactive = switch(headers, "activemq.retroactive", false)?;
        let types = ["subscription-type", "destination-type"].map(|name| headers.get(name));
        let is_multicast = types.into_iter().flatten().any(|value| is_multicast(&value));
        let is_composite = split_destinations(text).nth(1).is_some();
        if is_composite && browses {
            let detail = format!("header 'browser': '{text}' lists several: browse one at a time");
            return Err(Fault::new("Invalid destination", detail));
        }
        if is_composite && headers.get("x-queue-name").is_some() {
            let detail = format!("'{text}' lists several, and a queue of this name is one of them");
            return Err(Fault::header("x-queue-name", detail));
        }
        let mut sources: Vec<Source> = Vec::new();
        for one in split_destinations(text) {
            let parsed = Destination::parse_as(one, is_multicast)?;
            let is_topic = parsed.is_topic();
            let of_topics = [("activemq.noLocal", no_local), ("activemq.retroactive", retroactive)];
            let misplaced = of_topics.into_iter().find(|(_, asked)| *asked && !is_topic);
            if let Some((name, _)) = misplaced {
                let detail = format!("'{one}' is a queue, and it means something for topics only");
                return Err(Fault::header(name, detail));
            }
            if browses && is_topic {
                let detail =
                    format!("header 'browser': '{one}' is no queue, and only queues are browsed");
                return Err(Fault::new("Not implemented", detail));
            }
            let mut source = self.source(headers, &parsed, one)?;
            source.alone |= exclusive && is_topic;
            source.no_local = no_local;
            source.recalls = retroactive;
            if sources.iter().any(|other| other.queue == source.queue) {
                let detail = format!("header 'destination': '{text}' names '{one}' twice");
                return Err(Fault::new("Invalid destination", detail));
            }
            sources.push(source);
        }
        Ok(sources)
    }

    /// Adds a subscription and asks for what it needs.
    fn add(&mut self, number: FrameNumber, options: SubscribeOptions, sources: Vec<Source>) {
        let SubscribeOptions { id, mode, selector, browses, limit, arguments } = options;
        let mut prefix = b"MESSAGE\n".to_vec();
        header::write(&mut prefix, Rules::of(self.peer.version), "subscription", &id);
        let subscriptions = &mut self.subscriptions;
        let consumers: Vec<ConsumerId> = (1..)
            .take(sources.len())
            .map(|n| ConsumerId(subscriptions.last_consumer + n))
            .collect();
        let Some(first) = consumers.first().copied() else { return };
        subscriptions.last_consumer += sources.len() as u64;
        subscriptions.by_id.insert(id.clone(), first);
        subscriptions.first_of.extend(consumers.iter().map(|consumer| (*consumer, first)));
        let attach = Attach {
            token: Token::SILENT,
            consumer: first,
            queue: "".into(),
            mode: match (mode, &browses) {
                (_, Some(_)) => AttachMode::Browse,
                (AckMode::Auto, None) => AttachMode::ConsumeSettled,
                _ => AttachMode::Consume,
            },
            credit: match (mode, &browses) {
                (_, Some(_)) => {
                    Credit::Explicit { credit: u32::MAX, drain: true, deadline: Time(0) }
                }
                (AckMode::Auto, None) => Credit::Unlimited,
                _ => Credit::Window { limit, shared: None },
            },
            lease_ms: None,
            exclusive: false,
            look: browses.is_some(),
            no_local: false,
            filter: None,
            arguments,
            tag: id.as_str().into(),
        };
        let encodings = self.config.encodings;
        let filter = selector.clone().map(|selector| {
            SharedFilter(Arc::new(Selected { selector, encodings }) as Arc<dyn Filter>)
        });
        let unacked = Unacked::new();
        let persistent = sources.iter().filter(|source| source.is_own && !source.alone);
        let persistent = persistent.map(|source| Arc::clone(&source.queue)).collect();
        let subscription = Subscription {
            id,
            mode,
            prefix,
            unacked,
            selector: selector.filter(|_| sources.iter().any(|source| source.is_own)),
            browses,
            consumers: consumers.clone(),
            persistent,
            ended: false,
        };
        subscriptions.by_consumer.insert(first, subscription);
        for (source, consumer) in sources.into_iter().zip(consumers) {
            let filter = filter.clone().filter(|_| !source.is_own);
            self.attach(number, source, Attach { consumer, filter, ..attach.clone() });
        }
    }

    fn attach(&mut self, number: FrameNumber, source: Source, attach: Attach) {
        let Source { queue, mut declare, mut bind, alone, is_own, is_pattern, no_local, recalls } =
            source;
        // What the subscription does not want is dropped from a queue of its own.
        let has_selector =
            self.subscriptions.get(attach.consumer).is_some_and(|s| s.selector.is_some());
        let exclusive = alone || is_own && has_selector;
        let recalled = bind.as_ref().filter(|_| recalls).map(|bind| {
            let (exchange, pattern) = (Arc::clone(&bind.source), Arc::clone(&bind.routing_key));
            Recall {
                token: Token::SILENT,
                exchange,
                pattern,
                queue: Arc::clone(&queue),
                subscription_id: None,
            }
        });
        // It consumes from an existing queue only once declaring and binding have succeeded:
        // messages that arrive before a refusal would be lost. A queue of its own is new and empty.
        let must_wait = matches!(declare, Some(TopologyChange::DeclareQueueFor { .. }));
        if let Some(declare) = declare.take_if(|_| is_pattern) {
            self.subscriptions.wildcards.push_back((Arc::clone(&queue), declare));
            let change = TopologyChange::LookUpVirtualTopics { name: Arc::clone(&queue) };
            self.ask_topology(number, Purpose::VirtualTopics(attach.consumer), change);
        }
        let accepts_existing = !is_own
            && matches!(&declare, Some(TopologyChange::DeclareQueueFor { def, .. }) if is_default(def));
        if let Some(declare) = declare.take_if(|_| accepts_existing) {
            self.subscriptions.lookups.push_back((declare, bind.take()));
            let change = TopologyChange::LookUpQueue { name: Arc::clone(&queue) };
            self.ask_topology(number, Purpose::SourceLookup, change);
        }
        let mut left = usize::from(declare.is_some()) + usize::from(bind.is_some());
        for change in declare.into_iter().chain(bind.map(TopologyChange::Bind)) {
            left -= 1;
            let is_last = must_wait && left == 0;
            let purpose = match &change {
                TopologyChange::Bind(_) if !is_own => Purpose::Bound,
                _ if is_last => Purpose::Ready,
                _ => Purpose::Done,
            };
            self.ask_topology(number, purpose, change);
        }
        let attach = Attach { queue, exclusive, no_local, ..attach };
        self.subscriptions.awaited += usize::from(must_wait);
        if self.subscriptions.is_waiting() {
            self.subscriptions.waiting.push((attach, recalled));
        } else {
            self.consume(number, attach, recalled);
        }
    }

    /// Declares the next queue that was looked up, or only checks permissions if it `exists`.
    pub(super) fn open_source(&mut self, number: FrameNumber, exists: bool) {
        let Some((declare, bind)) = self.subscriptions.lookups.pop_front() else { return };
        let change = match declare {
            TopologyChange::DeclareQueueFor { uses, .. } if exists => TopologyChange::Check(uses),
            declare => declare,
        };
        self.ask_topology(
            number,
            if bind.is_some() { Purpose::Done } else { Purpose::Ready },
            change,
        );
        if let Some(bind) = bind {
            self.ask_topology(number, Purpose::Bound, TopologyChange::Bind(bind));
        }
    }

    fn consume(&mut self, number: FrameNumber, attach: Attach, recalled: Option<Recall>) {
        if self.wildcards.take_mark(attach.consumer) {
            return self.add_wildcard(number, attach);
        }
        self.ask(number, |token| BrokerCommand::Attach(Attach { token, ..attach }));
        if let Some(recall) = recalled {
            self.ask(number, |token| BrokerCommand::Recall(Recall { token, ..recall }));
        }
    }

    /// Declares the next wildcard queue if it `has_topics`. Otherwise looks for one of that name.
    pub(super) fn open_wildcard(
        &mut self,
        number: FrameNumber,
        consumer: ConsumerId,
        has_topics: bool,
    ) {
        let Some((name, declare)) = self.subscriptions.wildcards.pop_front() else { return };
        let (purpose, change) = match has_topics {
            true => (Purpose::Ready, declare),
            false => (Purpose::Pattern(consumer), TopologyChange::LookUpQueue { name }),
        };
        self.ask_topology(number, purpose, change);
    }

    /// A queue that a subscription waits for is there. After the last one, what they have comes.
    pub(super) fn consume_waiting(&mut self, number: FrameNumber) {
        self.subscriptions.awaited = self.subscriptions.awaited.saturating_sub(1);
        if self.subscriptions.is_waiting() {
            return;
        }
        for (attach, recalled) in std::mem::take(&mut self.subscriptions.waiting) {
            self.consume(number, attach, recalled);
        }
    }

    /// What a subscription to `destination`, whose text is `text`, needs.
    fn source(
        &mut self,
        headers: Headers<'_>,
        destination: &Destination<'_>,
        text: &str,
    ) -> Result<Source, Fault> {
        let there = |queue: Arc<str>| Source {
            queue,
            declare: None,
            bind: None,
            alone: false,
            is_own: false,
            is_pattern: false,
            no_local: false,
            recalls: false,
        };
        let bound = |def: QueueDef, alone: bool, exchange: &str, key: &str| {
            let queue = Arc::clone(&def.name);
            // A queue for the session itself, with a generated name, needs no permission. If it has
            // a dead letter exchange, the user must be allowed to publish there.
            let is_own = alone
                && matches!(def.lifetime, Lifetime::Exclusive(_))
                && def.options.dead_letter_exchange.is_none();
            let declare = match is_own {
                true => TopologyChange::DeclareOwnQueue(def),
                false => TopologyChange::DeclareQueueFor { def, uses: Vec::new() },
            };
            let bind = BindingDef {
                source: exchange.into(),
                destination: BoundTo::Queue(Arc::clone(&queue)),
                routing_key: key.into(),
                arguments: Table::default(),
            };
            let (declare, bind) = (Some(declare), Some(bind));
            Source { declare, bind, alone, is_own: true, ..there(queue) }
        };
        match destination {
            Destination::Queue(name) => {
                let topic = virtual_topic(name);
                let is_pattern = topic.is_none() && is_pattern(name);
                let def = self.queue_def((&**name).into(), headers, true, false)?;
                let declare = Some(TopologyChange::DeclareQueueFor { def, uses: Vec::new() });
                let bind = topic.map(|topic| BindingDef {
                    source: TOPIC_EXCHANGE.into(),
                    destination: BoundTo::Queue((&**name).into()),
                    routing_key: (&*binding_key(topic)).into(),
                    arguments: Table::default(),
                });
                Ok(Source { declare, bind, is_pattern, ..there((&**name).into()) })
            }
            Destination::Existing(name) | Destination::Reply(name) => Ok(there((&**name).into())),
            Destination::Temporary(name) => {
                if let Some(queue) = self.queues.temporary.get(&**name) {
                    return Ok(there(Arc::clone(queue)));
                }
                let (queue, declare) = self.new_temporary(name)?;
                Ok(Source { declare: Some(declare), ..there(queue) })
            }
            Destination::TemporaryTopic(name) => {
                if is_durable(headers)? {
                    let detail =
                        format!("'{text}' goes with the connection, and cannot be durable");
                    return Err(Fault::header("destination", detail));
                }
                let key = binding_key(&self.temporary_key(name)?).into_owned();
                let def = self.subscription_queue_def(headers)?;
                Ok(bound(def, true, TOPIC_EXCHANGE, &key))
            }
            Destination::Topic(_) | Destination::Exchange { .. } => {
                let (exchange, key) = destination.route().map_or(("", ""), |(x, k)| (x, &**k));
                let is_topic = matches!(destination, Destination::Topic(_));
                let key = if is_topic { binding_key(key) } else { key.into() };
                let named = headers.get("x-queue-name").is_some();
                if is_durable(headers)? {
                    let name = self.durable_name(headers, text)?;
                    let def = self.queue_def(name, headers, true, false)?;
                    return Ok(bound(def, false, exchange, &key));
                }
                if named {
                    let name = self.durable_name(headers, text)?;
                    let def = self.queue_def(name, headers, false, true)?;
                    return Ok(bound(def, false, exchange, &key));
                }
                let def = self.subscription_queue_def(headers)?;
                Ok(bound(def, true, exchange, &key))
            }
        }
    }

    fn new_temporary(&mut self, name: &str) -> Result<(Arc<str>, TopologyChange), Fault> {
        let max = self.config.subscriptions_max;
        if self.queues.temporary.len() >= max {
            let detail =
                format!("the connection has {max} temporary queues: use some of them again");
            return Err(Fault::new("Limit reached", detail));
        }
        let mut def = self.reply_queue_def()?;
        // The client may unsubscribe and subscribe again while replies are on their way.
        def.auto_delete = false;
        let queue = Arc::clone(&def.name);
        self.queues.temporary.insert(name.to_owned(), Arc::clone(&queue));
        Ok((queue, TopologyChange::DeclareOwnQueue(def)))
    }

    /// Whether the temporary queue that `address` names is there.
    pub(super) fn knows_temporary(&self, address: &str) -> bool {
        matches!(Destination::parse(address), Ok(Destination::Temporary(name))
            if self.queues.temporary.contains_key(&*name))
    }

    /// The temporary queue that `address` names, `/temp-queue/NAME`. Where there was none it is
    /// made, and consumed from by a subscription of that name.
    pub(super) fn temporary(&mut self, address: &str) -> Result<Arc<str>, Fault> {
        let Destination::Temporary(name) = Destination::parse(address)? else {
            return Ok(address.into());
        };
        if let Some(queue) = self.queues.temporary.get(&*name) {
            return Ok(Arc::clone(queue));
        }
        if self.subscriptions.by_id.contains_key(address) {
            let detail = format!(
                "header 'reply-to': a subscription is called '{address}', which is the name under \
                 which replies arrive: give the subscription another id"
            );
            return Err(Fault::new("Subscription exists", detail));
        }
        let (queue, declare) = self.new_temporary(&name)?;
        let number = self.pending.add_before(None);
        let options = SubscribeOptions {
            id: address.to_owned(),
            mode: AckMode::Auto,
            selector: None,
            browses: None,
            limit: None,
            arguments: Table::default(),
        };
        let source = Source {
            queue: Arc::clone(&queue),
            declare: Some(declare),
            bind: None,
            alone: true,
            is_own: true,
            is_pattern: false,
            no_local: false,
            recalls: false,
        };
        self.add(number, options, vec![source]);
        Ok(queue)
    }
}

/// Sources whose queues are declared only if the user may use all of them.
fn with_uses(mut sources: Vec<Source>) -> Vec<Source> {
    let mut uses = Vec::new();
    // The queues of a wildcard are checked when they are found.
    for source in sources.iter().filter(|source| !source.is_pattern) {
        // What is the connection's own needs no permission.
        let is_own = matches!(source.declare, Some(TopologyChange::DeclareOwnQueue(_)));
        // The queue of a virtual topic is consumed from even if the user may not bind it.
        if let Some(bind) = source.bind.as_ref().filter(|_| source.is_own) {
            let (exchange, key) = (Arc::clone(&bind.source), Arc::clone(&bind.routing_key));
            uses.extend((!is_own).then(|| Use::Queue(Action::Write, Arc::clone(&source.queue))));
            uses.push(Use::Topic(Action::Read, exchange, key));
        }
        uses.extend((!is_own).then(|| Use::Queue(Action::Read, Arc::clone(&source.queue))));
    }
    for source in &mut sources {
        if let Some(TopologyChange::DeclareQueueFor { uses: known, .. }) = &mut source.declare {
            known.clone_from(&uses);
            known.extend(
                source.is_pattern.then(|| Use::Queue(Action::Read, Arc::clone(&source.queue))),
            );
        }
    }
    sources
}

/// What a subscription wants.
fn selector(headers: Headers<'_>) -> Result<Option<Selector>, Fault> {
    let Some(text) = headers.get("selector") else { return Ok(None) };
    Selector::parse(&text)
        .map(|selector| Some(selector.untyped()))
        .map_err(|error| Fault::header("selector", format!("'{text}': {error}")))
}

/// Options of a subscription that ActiveMQ has. The last changes nothing here: it says which thread
/// of ActiveMQ delivers.
const ACTIVEMQ: [&str; 8] = [
    "activemq.exclusive",
    "activemq.noLocal",
    "activemq.prefetchSize",
    "activemq.priority",
    "activemq.retroactive",
    "activemq.subscriptionName",
    "activemq.subcriptionName",
    "activemq.dispatchAsync",
];

/// Refuses options that are not supported.
fn check_options(headers: Headers<'_>) -> Result<(), Fault> {
    for raw in headers.raw().filter(|raw| raw.name.starts_with("activemq.")) {
        if !ACTIVEMQ.contains(&raw.name) {
            let detail = format!("it is not known: there are {}", ACTIVEMQ.join(", "));
            return Err(Fault::header(raw.name, detail));
        }
    }
    if !switch(headers, "browser-end", true)? {
        let detail = "browsing ends with the messages that are there: later ones are not shown";
        return Err(Fault::header("browser-end", detail));
    }
    Ok(())
}

/// The arguments that an AMQP 0-9-1 consumer would have.
fn consumer_arguments(headers: Headers<'_>, browses: bool) -> Result<Table, Fault> {
    let priority = match number::<i64>(headers, "x-priority")? {
        None => number::<i64>(headers, "activemq.priority")?,
        some => some,
    };
    let argument = priority.map(|n| ("x-priority".to_owned(), Value::Int(n)));
    let browsing = browses.then(|| (Attach::BROWSES_UNSETTLED.to_owned(), Value::Bool(true)));
    let sole = switch(headers, "activemq.exclusive", false)?;
    let sole = sole.then(|| (Attach::SOLE.to_owned(), Value::Bool(true)));
    Ok(Table(
        [argument, browsing, sole]
            .into_iter()
            .flatten()
            .chain(streams::arguments(headers)?)
            .collect(),
    ))
}
