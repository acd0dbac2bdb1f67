//! Opening and closing consumers.

use std::collections::{HashSet, VecDeque};
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::jms::{
    Destination, Kind, NAME_BYTES_MAX, Setup, Subscription, SubscriptionName, binding_key,
    is_pattern, stream_options,
};
use isthmus_contract::{Command as BrokerCommand, is_congested};
use isthmus_model::advisory::Target;
use isthmus_model::internal::SUBSCRIPTION_PREFIXES;
use isthmus_model::jms::{ConsumerPolicy, TOPIC_PREFETCH};
use isthmus_model::shards::SHARD_ENDED;
use isthmus_model::stream::{StreamCommand, StreamOp};
use isthmus_model::{
    Action, Attach, AttachMode, CommandError, ConsumerId, Credit, DetachReason, Recall, Reply,
    SharedFilter, Table, Time, Token, TopologyChange, Value,
};
use isthmus_selector::{Selected, Selector};

use super::OpenWireSession;
use super::advisory::TEMPORARY_QUEUES;
use super::answers::{AfterSetup, Answer, Wait};
use super::consumer::{BROWSER_BIT, Consumer, Flow, Origin, Source, in_runs, returned};
use super::destinations::split_stream;
use super::not_local::NotLocal;
use crate::codec::{ConsumerInfo, Request, types};
use crate::fault::{Exception, Fault};

/// How often wildcard consumers look for new queues.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The most wildcards for queues on a connection. Each costs the broker a search in every scan.
const PATTERNS_MAX: usize = 100;

/// What a client reports as its last seen message if it does not know (older ones report 0), and if
/// it has seen none.
const UNKNOWN: i64 = -2;
const NONE: i64 = -1;

/// The Java client's default prefetch for queues, and for durable subscriptions. With
/// `optimizeAcknowledge`, those have the former.
const QUEUE_PREFETCH: u32 = 1000;
const DURABLE_PREFETCH: u32 = 100;

/// A consumer whose queues are being set up, one after the other.
pub(super) struct Opening {
    request: Request,
    id: (i64, i64),
    setups: VecDeque<(Setup, Origin)>,
    /// The origin of the queue that is being set up.
    origin: Origin,
    patterns: Vec<Arc<str>>,
    /// Topics whose retained messages it gets first.
    recalls: Vec<Destination>,
    /// The stream that it has options for, until that is looked up.
    stream: Option<Arc<str>>,
}

impl Opening {
    /// Makes it the consumer of an existing stream. A queue must not be created, or consumed from.
    fn read_stream(&mut self, parts: &[Destination]) -> Result<(), Fault> {
        let ([stream], Some((_, Origin::Queue))) = (parts, self.setups.pop_front()) else {
            let text = "stream options need the name of one stream, without wildcards";
            return Err(Exception::InvalidDestination.with(text));
        };
        self.stream = Some(Arc::clone(&stream.key));
        Ok(())
    }
}

impl OpenWireSession {
    /// Takes a `ConsumerInfo`.
    pub(super) fn subscribe(
        &mut self,
        request: Request,
        info: &ConsumerInfo<'_>,
    ) -> Result<(), Fault> {
        let id = info.id.key();
        if self.consumers.key_of(id).is_some() {
            // A failover client may send it twice.
            self.respond(request);
            return Ok(());
        }
        let mut parts = self.destinations.resolve(info.destination)?;
        parts.iter().try_for_each(|part| self.destinations.check_own(part))?;
        // The client library's own consumer is in no session of the application.
        if info.id.session < 0 && parts.iter().any(|part| &*part.key == TEMPORARY_QUEUES) {
            self.advisories.set_consumer(id);
            parts.clear();
        }
        let mut attach = self.attach_of(info)?;
        let mut opening = self.plan(request, info, &parts)?;
        let name = info.destination.name.decode();
        if let Some((_, options)) = split_stream(info.destination.kind, &name) {
            opening.read_stream(&parts)?;
            let arguments = stream_options::arguments(options);
            attach
                .arguments
                .0
                .extend(arguments.map_err(|e| Exception::InvalidDestination.with(e))?);
        }
        let (consumers, max) = (&mut self.consumers, self.config.consumers_max);
        if consumers.all.len() >= max || consumers.sources.len() + opening.setups.len() > max {
            return Err(Fault::limit(max, "consumers"));
        }
        if consumers.patterns + opening.patterns.len() > PATTERNS_MAX {
            return Err(Fault::limit(PATTERNS_MAX, "consumers with wildcards for queues"));
        }
        if !opening.patterns.is_empty() {
            consumers.patterns += opening.patterns.len();
            consumers.scan_at = consumers.scan_at.min(self.now + SCAN_INTERVAL);
        }
        let mut wire_id = Vec::new();
        info.id.write(&mut wire_id, types::CONSUMER_ID);
        let first_tag = consumers.make_tag();
        let first = parts.first().filter(|_| !info.browses);
        let target = first.and_then(|part| Target::at(&part.exchange, &part.key));
        let is_durable = info.subscription.is_some();
        let key = consumers.all.insert(Consumer {
            id,
            wire_id,
            attach,
            sources: Vec::new(),
            patterns: opening.patterns.clone(),
            tried: HashSet::new(),
            is_composite: opening.setups.len() > 1 || !opening.patterns.is_empty(),
            prefetch: info.prefetch.max(0).cast_unsigned(),
            default_prefetches: match target {
                Some(Target::Topic(_)) if is_durable => &[DURABLE_PREFETCH, QUEUE_PREFETCH],
                Some(Target::Topic(_)) => &[TOPIC_PREFETCH],
                _ => &[QUEUE_PREFETCH],
            },
            policy: ConsumerPolicy::default(),
            window: 0,
            waits_until: None,
            doubtful_pull: None,
            rolled_back: None,
            first_tag,
            unacked: VecDeque::new(),
            seen_up_to: 0,
            in_transactions: 0,
            groups: HashSet::new(),
        });
        consumers.by_id.insert(id, key);
        self.update_credit(key);
        let opening = Box::new(opening);
        if let Some(target) = target {
            let change = TopologyChange::LookUpConsumerPolicy { target, is_durable };
            self.ask_first(Wait::Policy(opening), |token| BrokerCommand::Topology {
                token,
                change,
            });
        } else {
            self.go_on_opening(opening);
        }
        Ok(())
    }

    pub(super) fn apply_policy(&mut self, opening: Box<Opening>, answer: &Answer) {
        if let (Some(key), Ok(Reply::ConsumerPolicy(policy))) =
            (self.consumers.key_of(opening.id), answer)
        {
            let prefetch = policy.prefetch.map(|n| n.max(self.config.is_translated.into()));
            self.consumers.all[key].policy = ConsumerPolicy { prefetch, ..*policy };
            self.set_prefetch(opening.id, self.consumers.all[key].prefetch.cast_signed());
        }
        self.go_on_opening(opening);
    }

    fn attach_of(&self, info: &ConsumerInfo<'_>) -> Result<Attach, Fault> {
        if info.id.connection.0.len() > NAME_BYTES_MAX {
            return Err(Exception::Jms.with("the consumer's id is not one of this connection"));
        }
        let selector = info.selector.map(|text| Selector::parse(&text.decode())).transpose();
        let selector = selector.map_err(|error| {
            Exception::InvalidSelector.with(format!("invalid selector: {error}"))
        })?;
        let encodings = self.config.encodings;
        let arguments = [
            (Attach::FLAGS_FAILED_ONLY, Value::Bool(true)),
            (Attach::SOLE, Value::Bool(info.exclusive && !info.browses)),
            (Attach::BROWSES_UNSETTLED, Value::Bool(info.browses)),
            ("x-priority", Value::Int(info.priority.into())),
        ];
        Ok(Attach {
            token: Token::SILENT,
            consumer: ConsumerId(0),
            queue: Arc::default(),
            mode: if info.browses { AttachMode::Browse } else { AttachMode::Consume },
            credit: Credit::Unlimited,
            lease_ms: None,
            exclusive: false,
            look: info.browses,
            no_local: info.no_local,
            filter: selector
                .map(|selector| SharedFilter(Arc::new(Selected { selector, encodings }))),
            arguments: Table(arguments.map(|(name, value)| (name.to_owned(), value)).into()),
            tag: format!("{}:{}:{}", info.id.connection.decode(), info.id.session, info.id.value)
                .into(),
        })
    }

    /// What a consumer of `parts` needs. All its topics share one queue, so that it gets one copy of
    /// a message that matches several.
    fn plan(
        &mut self,
        request: Request,
        info: &ConsumerInfo<'_>,
        parts: &[Destination],
    ) -> Result<Opening, Fault> {
        let (mut setups, mut patterns, mut topics) = (VecDeque::new(), Vec::new(), Vec::new());
        for part in parts {
            match part.kind() {
                Kind::Queue if part.is_queue_pattern() => {
                    patterns.push(binding_key(&part.key).into());
                    // As in ActiveMQ, a wildcard for virtual topics also has a queue of its own.
                    if !info.browses {
                        let setup = Setup::queue_consumer(&part.key).among(parts, Action::Read);
                        setups.push_back((setup, Origin::Pattern));
                    }
                }
                Kind::Queue => setups.push_back((
                    Setup::queue_consumer(&part.key).among(parts, Action::Read),
                    Origin::Queue,
                )),
                Kind::TemporaryQueue => {
                    setups.push_back((Setup::queue_consumer(&part.key), Origin::TemporaryQueue))
                }
                _ if info.browses => {
                    return Err(Exception::InvalidDestination.with("only queues can be browsed"));
                }
                Kind::TemporaryTopic if info.subscription.is_some() => {
                    let text = "a subscription to a temporary topic cannot be durable";
                    return Err(Exception::InvalidDestination.with(text));
                }
                Kind::Topic | Kind::TemporaryTopic => topics.push(part.clone()),
            }
        }
        let recalls = if info.retroactive && info.subscription.is_none() {
            topics.clone()
        } else {
            Vec::new()
        };
        let selector = info.selector.map(|text| text.decode().into_owned());
        let wanted = Subscription { topics, selector, no_local: info.no_local, shared: false };
        match info.subscription {
            _ if wanted.topics.is_empty() => {}
            Some(name) => {
                let setup =
                    Setup::named_subscriber(self.subscription_name(&name.decode()), wanted)?;
                setups.push_back((setup, Origin::DurableSubscription));
            }
            None => {
                let unique =
                    format!("{:032x}.{}", self.config.name_secret, self.consumers.make_number());
                let mut setup = Setup::subscriber(self.config.id, &unique, &wanted);
                if let Some(messages) = info.pending_max {
                    setup.limit_pending(messages);
                }
                setups.push_back((setup, Origin::Subscription));
            }
        }
        Ok(Opening {
            request,
            id: info.id.key(),
            setups,
            origin: Origin::Queue,
            patterns,
            recalls,
            stream: None,
        })
    }

    fn subscription_name<'a>(&'a self, name: &'a str) -> SubscriptionName<'a> {
        let client_id = Some(self.peer.client_id.as_str());
        SubscriptionName { client_id, name, user: &self.peer.user, durable: true }
    }

    /// Takes a `RemoveSubscriptionInfo`.
    pub(super) fn unsubscribe(&mut self, request: Request, name: &str) -> Result<(), Fault> {
        let setup = Setup::unsubscribe(self.subscription_name(name))?;
        self.set_up(setup, AfterSetup::Respond(request));
        Ok(())
    }

    fn go_on_opening(&mut self, mut opening: Box<Opening>) {
        if let Some(stream) = opening.stream.take() {
            let (wait, op) = (Wait::Stream(opening, Arc::clone(&stream)), StreamOp::Describe);
            return self.ask_first(wait, |token| {
                BrokerCommand::Stream(StreamCommand { token, stream, op })
            });
        }
        if let Some((setup, origin)) = opening.setups.pop_front() {
            opening.origin = origin;
            return self.set_up(setup, AfterSetup::Consumer(opening));
        }
        if let Some(pattern) = opening.patterns.pop() {
            let (wait, change) =
                (Wait::Found(opening.id, Some(opening)), TopologyChange::FindQueues { pattern });
            return self.ask_first(wait, |token| BrokerCommand::Topology { token, change });
        }
        self.respond(opening.request);
        if let Some(key) = self.consumers.key_of(opening.id)
            && self.consumers.all[key].browses()
        {
            self.consumers.all[key].waits_until = Some(self.now);
            self.tell_if_drained(key);
        }
    }

    /// Attaches an opening consumer to the queue that was set up for it.
    pub(super) fn attach(
        &mut self,
        mut opening: Box<Opening>,
        queue: Result<Arc<str>, CommandError>,
    ) {
        if opening.origin == Origin::Pattern {
            if matches!(queue, Err(CommandError::NotImplemented(_))) {
                return self.go_on_opening(opening);
            }
            opening.origin = Origin::Queue;
        }
        let (key, queue) = match (self.consumers.key_of(opening.id), queue) {
            (Some(key), Ok(queue)) => (key, queue),
            (_, result) => return self.attached(opening, result.map(|_| Reply::Ok)),
        };
        // The periodic search may have been quicker.
        if !opening.patterns.is_empty() && self.consumers.all[key].tried.contains(&queue) {
            return self.go_on_opening(opening);
        }
        let mut attach = self.add_source(key, &queue, opening.origin);
        for topic in opening.recalls.iter().filter(|_| opening.origin == Origin::Subscription) {
            // Retained messages do not pass the binding, so the selector must be applied here.
            attach.filter.clone_from(&self.consumers.all[key].attach.filter);
            let (exchange, queue) = (Arc::clone(&topic.exchange), Arc::clone(&queue));
            let pattern = binding_key(&topic.key).into();
            self.ask(Wait::Nothing, |token| {
                BrokerCommand::Recall(Recall {
                    token,
                    exchange,
                    pattern,
                    queue,
                    subscription_id: None,
                })
            });
        }
        self.ask_first(Wait::Attached(opening), |token| {
            BrokerCommand::Attach(Attach { token, ..attach })
        });
    }

    pub(super) fn attached(&mut self, opening: Box<Opening>, answer: Answer) {
        let Err(error) = answer else { return self.go_on_opening(opening) };
        self.close_consumers(opening.id..=opening.id, NONE);
        self.refuse(opening.request, &error.into());
    }

    fn add_source(&mut self, key: usize, queue: &Arc<str>, origin: Origin) -> Attach {
        let is_topic = matches!(origin, Origin::Subscription | Origin::DurableSubscription);
        let name = (!is_topic).then(|| self.destinations.name(&Destination::queue(queue)).into());
        let mark = if self.consumers.all[key].browses() { BROWSER_BIT } else { 0 };
        let id = ConsumerId(self.consumers.make_number() | mark);
        let source =
            Source { consumer: key, queue: Arc::clone(queue), origin, name, flow: Flow::Open };
        self.consumers.sources.insert(id, source);
        let consumer = &mut self.consumers.all[key];
        consumer.sources.push(id);
        consumer.tried.insert(Arc::clone(queue));
        let mut attach = consumer.attach.clone();
        if attach.no_local && !is_topic {
            attach.filter = Some(NotLocal::filter(&self.peer.connection_id, attach.filter));
        }
        Attach {
            consumer: id,
            queue: Arc::clone(queue),
            credit: consumer.credit(key),
            exclusive: is_topic,
            no_local: attach.no_local && is_topic,
            // A subscription has its selector on its bindings.
            filter: attach.filter.filter(|_| !is_topic),
            ..attach
        }
    }

    /// Looks for new queues that match wildcards, if that is due.
    pub(super) fn scan(&mut self) {
        if self.now < self.consumers.scan_at {
            return;
        }
        self.consumers.scan_at =
            if self.consumers.patterns > 0 { self.now + SCAN_INTERVAL } else { Time::NEVER };
        let is_searching = self.waits.values().any(|wait| matches!(wait, Wait::Found(..)));
        for key in self.consumers.by_id.values().copied().collect::<Vec<_>>() {
            self.tell_if_drained(key);
            let consumer = &self.consumers.all[key];
            if is_searching || consumer.browses() || is_congested(&self.outbox, self.waits.len()) {
                continue;
            }
            let id = consumer.id;
            for pattern in consumer.patterns.clone() {
                let change = TopologyChange::FindQueues { pattern };
                self.ask(Wait::Found(id, None), |token| BrokerCommand::Topology { token, change });
            }
        }
    }

    pub(super) fn found(&mut self, id: (i64, i64), opening: Option<Box<Opening>>, answer: Answer) {
        let opening = match opening {
            Some(opening) if answer.is_err() => return self.attached(opening, answer),
            other => other,
        };
        if let (Some(key), Ok(Reply::Names(names))) = (self.consumers.key_of(id), answer) {
            for queue in names {
                if self.end_wait_for(key, &queue) {
                    self.attach_found(key, &queue, Origin::Queue);
                    continue;
                }
                let tried = &self.consumers.all[key].tried;
                if !tried.contains(&queue)
                    && tried.len().max(self.consumers.sources.len()) < self.config.consumers_max
                    && !SUBSCRIPTION_PREFIXES.iter().any(|prefix| queue.starts_with(prefix))
                {
                    self.attach_found(key, &queue, Origin::Pattern);
                }
            }
        }
        if let Some(opening) = opening {
            self.go_on_opening(opening);
        }
    }

    fn attach_found(&mut self, key: usize, queue: &Arc<str>, origin: Origin) {
        let attach = self.add_source(key, queue, origin);
        self.ask(Wait::Matched(attach.consumer), |token| {
            BrokerCommand::Attach(Attach { token, ..attach })
        });
    }

    pub(super) fn matched(&mut self, id: ConsumerId, answer: &Answer) {
        let origin = self.consumers.sources.get(&id).map(|source| source.origin);
        match answer {
            Ok(_) => {}
            Err(CommandError::NotFound(_)) => self.source_ended(id, DetachReason::QueueDeleted),
            // A queue that the user may not read is left out silently: its name is not for the client.
            Err(_) if origin == Some(Origin::Pattern) => self.drop_source(id, false),
            Err(error) => self.close_with_error(id, &error.to_string()),
        }
    }

    /// As in ActiveMQ, a consumer outlives its queue, and continues when that is created again.
    /// Returns false if it cannot wait for that.
    fn wait_for_queue(&mut self, id: ConsumerId) -> bool {
        let consumers = &mut self.consumers;
        let Some(source) = consumers.sources.get(&id) else { return false };
        let consumer = &mut consumers.all[source.consumer];
        if consumer.browses() || consumers.patterns >= PATTERNS_MAX || is_pattern(&source.queue) {
            return false;
        }
        consumer.patterns.push(Arc::clone(&source.queue));
        consumers.patterns += 1;
        consumers.scan_at = consumers.scan_at.min(self.now + SCAN_INTERVAL);
        true
    }

    /// Whether a consumer has waited for this very queue.
    fn end_wait_for(&mut self, key: usize, queue: &Arc<str>) -> bool {
        let patterns = &mut self.consumers.all[key].patterns;
        let at = patterns.iter().position(|name| name == queue && !is_pattern(name));
        self.consumers.patterns -= usize::from(at.is_some());
        at.map(|at| patterns.remove(at)).is_some()
    }

    fn drop_source(&mut self, id: ConsumerId, may_return: bool) {
        let Some(source) = self.consumers.sources.remove(&id) else { return };
        let consumer = &mut self.consumers.all[source.consumer];
        consumer.sources.retain(|other| *other != id);
        let held = self.transactions.open.values().flat_map(|open| &open.held);
        consumer.in_transactions -= held.filter(|entry| entry.source == id).count();
        if may_return {
            consumer.tried.remove(&source.queue);
        }
        self.tell_if_drained(source.consumer);
    }

    /// The broker has ended a source.
    pub(super) fn source_ended(&mut self, id: ConsumerId, reason: DetachReason) {
        let Some(source) = self.consumers.sources.get(&id) else { return };
        // A browser just ends. Its client closes it without waiting, so it may be closed already.
        let (origin, browses) = (source.origin, self.consumers.all[source.consumer].browses());
        if reason == DetachReason::QueueDeleted
            && (browses
                || origin == Origin::Pattern
                || origin == Origin::Queue && self.wait_for_queue(id))
        {
            return self.drop_source(id, true);
        }
        // A wildcard consumer continues with its other queues.
        if reason == DetachReason::ShardEnded && origin == Origin::Pattern {
            return self.drop_source(id, false);
        }
        let why = match reason {
            DetachReason::QueueDeleted => "the queue was deleted",
            DetachReason::Reclaimed => "the client that owns the queue is back",
            DetachReason::TimedOut { .. } => "a message was not acknowledged in time",
            DetachReason::ShardEnded => SHARD_ENDED,
        };
        self.close_with_error(id, why);
    }

    /// Closes the client's consumer that has this source, and tells its listener why.
    fn close_with_error(&mut self, id: ConsumerId, why: &str) {
        let Some(source) = self.consumers.sources.get(&id) else { return };
        let text = format!("the consumer of queue '{}' was closed: {why}", source.queue);
        let fault = Exception::IllegalState.with(text);
        // Another consumer may get the messages that these transactions acknowledge.
        self.transactions.fail_if(&fault, |open| open.held.iter().any(|entry| entry.source == id));
        let (key, id) = (source.consumer, self.consumers.all[source.consumer].id);
        self.control_consumer(key, true);
        self.close_consumers(id..=id, UNKNOWN);
        self.refuse(Request::default(), &fault);
    }

    /// Closes consumers and returns their messages. Those up to the tag `last_seen` count as failed;
    /// later ones were only prefetched.
    pub(super) fn close_consumers(&mut self, ids: impl RangeBounds<(i64, i64)>, last_seen: i64) {
        let last_seen = if matches!(last_seen, UNKNOWN | 0) { i64::MAX } else { last_seen };
        let keys: Vec<usize> = self.consumers.by_id.range(ids).map(|(_, key)| *key).collect();
        for key in keys {
            let closed = self.consumers.all.remove(key);
            self.consumers.by_id.remove(&closed.id);
            self.consumers.patterns -= closed.patterns.len();
            for &consumer in &closed.sources {
                self.commands.push_back(BrokerCommand::Detach { token: Token::SILENT, consumer });
                let source = self.consumers.sources.remove(&consumer);
                if let Some(Source { origin: Origin::Subscription, queue, .. }) = source {
                    // The queue is gone, but the broker remembers it as this connection's own.
                    let change = TopologyChange::ReleaseQueue { name: queue };
                    self.commands
                        .push_back(BrokerCommand::Topology { token: Token::SILENT, change });
                }
            }
            if !closed.browses() {
                let last_seen = last_seen.max(closed.seen_up_to);
                let seen = closed.unacked.partition_point(|entry| entry.tag <= last_seen);
                let mut settlements = in_runs(closed.unacked.range(..seen), returned(true));
                settlements.extend(in_runs(closed.unacked.range(seen..), returned(false)));
                self.settle(Request::default(), settlements);
            }
        }
    }
}
