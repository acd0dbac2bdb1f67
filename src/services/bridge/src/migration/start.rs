//! Starts moves.

mod checks;
mod prepare;
mod results;

use futures_util::future::BoxFuture;
use isthmus_api::migrations::{OldSubscription, StartMoveResult, StartMoves};
use isthmus_broker::{Client, Unrestricted, User};
use isthmus_contract::Command;
use isthmus_contract::jms::{
    Destination, Setup, Step, Subscription, SubscriptionName, binding_key, virtual_topic,
};
use isthmus_model::internal::STOMP_SUBSCRIPTION_PREFIX;
use isthmus_model::{
    CommandError, JMS_SUBSCRIPTION_OWNER, JMS_SUBSCRIPTION_PREFIX, TopologyChange, Value,
};
use serde_json::{Map, Value as Json, json};

use super::actions::Acting;
use super::definitions::{Protocol, add, with_password};
use super::hazards::Layout;
use super::survey::{self, ADVISORY_PREFIX, Product, Survey};
use super::{Move, names, topics};
use crate::context::check_access;
use crate::definition::migration::{MANAGEMENT, NAME, RECONCILE};
use crate::definition::{AMQP, HTTP, Input, JmsSource, Uri, declares_stream, openwire};
use crate::supervisor::Bridges;

/// How ActiveMQ begins the names of the subscriptions of MQTT clients.
pub(super) const MQTT_SUBSCRIPTIONS: [&str; 2] = ["AT_LEAST_ONCE:", "EXACTLY_ONCE:"];

const NO_ADVISORIES: &str = "JMSType IS NULL OR JMSType <> 'Advisory'";

pub(super) struct Starting<'a> {
    pub(super) acting: Acting<'a>,
    pub(super) request: &'a StartMoves,
    pub(super) protocol: Protocol,
    pub(super) survey: Option<&'a Survey>,
    pub(super) client: Client,
}

pub(super) fn invalid(text: impl Into<String>) -> CommandError {
    CommandError::Invalid(text.into())
}

/// Checks `request`, and adds its passwords to its URIs.
pub(super) fn prepare(request: &mut StartMoves) -> Result<Protocol, CommandError> {
    let first = request.from.first().ok_or_else(|| invalid("name the old broker in `from`"))?;
    let protocol = Protocol::of(first).map_err(invalid)?;
    for uri in &request.from {
        protocol.check_options(uri).map_err(|it| invalid(format!("the old broker's URI {it}")))?;
    }
    let password = request.password.as_deref();
    request.from = request.from.iter().map(|uri| with_password(uri, password)).collect();
    let password = request.management_password.as_deref().or(password);
    // People copy it from the address bar.
    let management = request.management.as_ref().and_then(|uri| uri.split("/#").next());
    request.management = management.map(|uri| with_password(uri, password));
    if request.management.is_some() && matches!(protocol, Protocol::Mqtt | Protocol::Sqs) {
        return Err(invalid("only ActiveMQ and RabbitMQ have a management API"));
    }
    if protocol != Protocol::OpenWire && !request.subscriptions.is_empty() {
        return Err(invalid("only ActiveMQ has durable subscriptions"));
    }
    if protocol != Protocol::Amqp
        && (request.stream_port.is_some() || !request.stream_consumers.is_empty())
    {
        return Err(invalid("only RabbitMQ has streams"));
    }
    if request.all && !request.stream_consumers.is_empty() {
        return Err(invalid("name the streams whose consumers' offsets are to be copied"));
    }
    Ok(protocol)
}

impl Bridges {
    /// Starts moves in `vhost`, and returns the result of each.
    ///
    /// # Errors
    /// If the request is invalid.
    #[inline(never)]
    pub fn start_moves<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        vhost: &'a str,
        request: StartMoves,
    ) -> BoxFuture<'a, Result<Vec<StartMoveResult>, CommandError>> {
        Box::pin(async move {
            let acting = Acting { bridges: self, user, operator, vhost };
            if let Some(url) = &request.to {
                return acting.start_to_sqs(&request, url).await;
            }
            acting.start(request).await
        })
    }
}

impl Acting<'_> {
    async fn start(self, mut request: StartMoves) -> Result<Vec<StartMoveResult>, CommandError> {
        let (bridges, vhost) = (self.bridges, self.vhost);
        let shared = &bridges.shared;
        let protocol = prepare(&mut request)?;
        let (mut surveyed, mut terms) = (None, Ok(survey::Terms::default()));
        if let Some(management) = &request.management {
            let uri = Uri::parse_remote(management, HTTP)
                .map_err(|problem| invalid(format!("the management URI {problem}")))?;
            let old = Uri::parse(&request.from[0], AMQP).ok();
            let product =
                old.as_ref().map_or(Product::ActiveMq, |it| Product::RabbitMq(it.vhost()));
            surveyed = Some(survey::fresh(shared, vhost, &uri, product).await);
            if let Some(old) = &old {
                terms = survey::Terms::of(shared, vhost, &uri, old).await;
            }
        }
        let survey = surveyed.as_deref().map(Result::as_ref).transpose().map_err(invalid)?;
        let terms = terms.map_err(invalid)?;
        let client = shared.broker.client(vhost.into(), Box::new(Unrestricted)).await?;
        let starting = Starting { acting: self, request: &request, protocol, survey, client };
        let (names, layout) = (starting.chosen(starting.names()?), Layout::of(shared).await?);
        starting.check_room(&names).await?;
        let (mut results, mut is_tested) = (Vec::new(), false);
        for name in names {
            if let Some(reason) = starting.why_not_prepared(&name).await {
                results.push(starting.skipped(&name, reason));
                continue;
            }
            let mut result = starting.keys(&name).await;
            // A wrong address or password would fail them all.
            if let (Ok(keys), false) = (&result, is_tested) {
                match starting.acting.test(&name, keys).await {
                    Ok(()) => is_tested = true,
                    Err(error) if request.all => return Err(error),
                    Err(error) => result = Err(error),
                }
            }
            let mut outcome = starting.result(&name);
            let result = async {
                let keys = starting.complete(result?, &terms, &mut outcome).await?;
                if outcome.skipped.is_some() {
                    return Ok(());
                }
                starting.refuse_harm(&name, &keys, &layout, &terms).await?;
                if request.preview {
                    starting.acting.validate(&name, &keys).map(drop)
                } else if request.prepare {
                    starting.acting.prepare(&name, keys).await
                } else {
                    starting.acting.forward(&name, Some(keys), request.force).await
                }
            };
            let error = result.await.err().map(|error| error.to_string());
            results.push(StartMoveResult { error, ..outcome });
        }
        results.extend(starting.omitted_queues(&terms));
        Ok(results)
    }
}

impl Starting<'_> {
    /// The moves to start, each once. Those of topics and of the scheduler depend on the others,
    /// and come last.
    fn names(&self) -> Result<Vec<String>, CommandError> {
        let StartMoves { all, names, subscriptions, .. } = self.request;
        let of_client = |each: &OldSubscription| format!("{}{}", names::CLIENT, each.client_id);
        let mut names = names.clone();
        names.extend(subscriptions.iter().map(of_client));
        match (all, self.protocol, self.survey) {
            (false, ..) => {}
            (true, Protocol::Mqtt, _) => names.push("#".to_owned()),
            (true, Protocol::Sqs, _) => return Err(invalid("name the SQS queues to move")),
            (true, _, None) => {
                return Err(invalid("to move all queues, give the management URL (--management)"));
            }
            (true, protocol, Some(survey)) => {
                let persistent = survey
                    .queues
                    .iter()
                    .filter(|(_, queue)| !queue.is_temporary && !queue.is_internal);
                names.extend(persistent.map(|(name, _)| name.clone()));
                names.extend(survey.subscriptions.iter().map(of_client));
                let has_jobs = protocol == Protocol::OpenWire && !names.is_empty();
                names.extend(has_jobs.then(|| names::SCHEDULER.into()));
            }
        }
        let rank = |name: &str| (name == names::SCHEDULER, name.starts_with(names::TOPIC));
        names.sort_by(|a, b| (rank(a), a).cmp(&(rank(b), b)));
        names.dedup();
        if names.is_empty() {
            Err(invalid("there is nothing to move; name a queue"))
        } else {
            Ok(names)
        }
    }

    /// The definition of the bridge that moves `name`.
    async fn keys(&self, name: &str) -> Result<Map<String, Json>, CommandError> {
        let StartMoves { from, management, options, .. } = self.request;
        let mut keys = Map::new();
        add(
            &mut keys,
            json!({ NAME: name, "src-protocol": self.protocol.name(), "src-uri": from }),
        );
        keys.extend(management.clone().map(|uri| (MANAGEMENT.to_owned(), uri.into())));
        let ends = match self.protocol {
            Protocol::Mqtt => {
                let reconciles = !options.contains_key(RECONCILE);
                json!({ "src-topics": [name], RECONCILE: reconciles.then_some(true) })
            }
            Protocol::Sqs => {
                self.local_queue(name).await?;
                let url = format!("{}/{name}", from[0].trim_end_matches('/'));
                json!({ "src-uri": url, "dest-queue": name, "dest-predeclared": true })
            }
            Protocol::Amqp => {
                self.check_old_queue(name)?;
                let is_stream = self.local_queue(name).await?;
                let arguments = is_stream.then(|| json!({ "x-stream-offset": "first" }));
                json!({
                    "src-queue": name, "src-predeclared": true, "src-consumer-args": arguments,
                    "dest-queue": name, "dest-predeclared": true,
                })
            }
            Protocol::OpenWire => self.jms_ends(name).await?,
        };
        add(&mut keys, ends);
        keys.retain(|_, value| !value.is_null());
        if let Some(key) = options.keys().find(|key| keys.contains_key(*key)) {
            return Err(invalid(format!("the option {key} is set by the move itself")));
        }
        // `complete` adds the others.
        let is_plain =
            |key: &str| self.protocol != Protocol::Amqp || !super::terms::OPTIONS.contains(&key);
        keys.extend(options.clone().into_iter().filter(|(key, _)| is_plain(key)));
        if self.protocol == Protocol::OpenWire && self.omits_advisories(name) {
            keys.entry("src-selector").or_insert_with(|| NO_ADVISORIES.into());
        }
        Ok(keys)
    }

    /// A wildcard such as `>` also matches ActiveMQ's advisories, which a move cannot read.
    fn omits_advisories(&self, name: &str) -> bool {
        let is_wide = name.strip_prefix(names::TOPIC).is_some_and(|topic| {
            topics::overlap(&binding_key(topic), &format!("{ADVISORY_PREFIX}#"))
        });
        let has_selector = |found: Move| {
            let input = &found.forward.definition.input;
            matches!(input, Input::OpenWire(_, JmsSource::Topic(from)) if from.selector.is_some())
        };
        // ActiveMQ discards the backlog of a subscription whose selector changes.
        is_wide && self.acting.find(name).is_none_or(has_selector)
    }

    async fn jms_ends(&self, name: &str) -> Result<Json, CommandError> {
        if let Some(client_id) = name.strip_prefix(names::CLIENT) {
            return self.subscription_ends(client_id).await;
        }
        if name == names::SCHEDULER {
            let moves = self.acting.bridges.moves(Some(self.acting.vhost), None);
            let moved: Vec<_> = moves.iter().flat_map(Move::jms_destinations).collect();
            // A preview has not created the moves before this one.
            if self.request.preview && (self.request.all || self.request.names.len() > 1) {
                return Ok(json!({ "src-scheduled": true, "src-address": [">"] }));
            }
            if moved.is_empty() {
                return Err(invalid("move the queues or topics of the scheduled messages first"));
            }
            return Ok(json!({ "src-scheduled": true, "src-address": moved }));
        }
        let from = openwire::destination(name).map_err(invalid)?;
        if !from.is_queue() {
            return Ok(json!({ "src-address": name }));
        }
        if from.is_queue_pattern() || *from.key != *name {
            return Err(invalid("name each queue by itself, without a wildcard or a prefix"));
        }
        self.check_old_queue(name)?;
        Ok(json!({ "src-address": name, "dest-queue": name }))
    }

    fn check_old_queue(&self, name: &str) -> Result<(), CommandError> {
        match self.survey.map(|survey| survey.queues.get(name)) {
            Some(None) => Err(CommandError::NotFound("the old broker has no such queue".into())),
            Some(Some(queue)) if queue.is_temporary => {
                Err(invalid("it is exclusive or auto-delete; its consumer declares it again here"))
            }
            _ => Ok(()),
        }
    }

    /// Whether it is a stream. A bridge would declare a missing queue without its arguments.
    async fn local_queue(&self, name: &str) -> Result<bool, CommandError> {
        match self.client.describe_queue(name).await {
            Err(CommandError::NotFound(_)) => Err(CommandError::NotFound(format!(
                "vhost '{}' has no such queue; check the virtual host (--vhost), create the queue, \
                 or import the old broker's definitions (`migrate apply`)",
                self.acting.vhost
            ))),
            queue => Ok(declares_stream(&queue?.arguments)),
        }
    }

    pub(super) async fn subscription_ends(&self, client_id: &str) -> Result<Json, CommandError> {
        // What the old broker reports is exact, and a wrong selector would discard the backlog.
        let known = self.survey.map_or(&self.request.subscriptions, |it| &it.subscriptions);
        let mut entries = Vec::new();
        for old in known.iter().filter(|each| each.client_id == client_id) {
            entries.push(json!({
                "name": old.name, "topic": old.topic, "selector": old.selector,
                "no-local": old.no_local, "queue": self.subscribe(old).await?,
            }));
        }
        if entries.is_empty() {
            return Err(CommandError::NotFound(match self.survey {
                Some(_) => "the old broker has no durable subscription of this client id".into(),
                None => {
                    "give the management URL (--management, or describe each --subscription)".into()
                }
            }));
        }
        Ok(json!({ "src-client-id": client_id, "src-subscriptions": entries }))
    }

    /// The queue of a subscription that exists here. `jms_queue` is its name for a JMS client.
    async fn existing_subscription(
        &self,
        jms_queue: &str,
        topic: &str,
    ) -> Result<Option<String>, CommandError> {
        let identity = jms_queue.strip_prefix(JMS_SUBSCRIPTION_PREFIX).unwrap_or(jms_queue);
        let stomp_queue = format!("{STOMP_SUBSCRIPTION_PREFIX}{identity}:/topic/{topic}");
        for name in [stomp_queue, jms_queue.to_owned()] {
            let Ok(queue) = self.client.describe_queue(&name).await else { continue };
            let found = queue.arguments.get(JMS_SUBSCRIPTION_OWNER).and_then(Value::as_str);
            return match (found, &self.request.owner) {
                (Some(found), Some(wanted)) if found != wanted => Err(invalid(format!(
                    "queue '{name}' belongs to '{found}'; to change the owner, move its messages \
                     to another queue and delete it"
                ))),
                _ => Ok(Some(name)),
            };
        }
        Ok(None)
    }

    /// Creates the same subscription here, unless its subscriber has. Returns its queue.
    async fn subscribe(&self, old: &OldSubscription) -> Result<String, CommandError> {
        let owner = self.request.owner.as_ref().or(old.user.as_ref());
        let name = SubscriptionName {
            client_id: Some(&old.client_id),
            name: &old.name,
            user: owner.map_or("", String::as_str),
            durable: true,
        };
        if MQTT_SUBSCRIPTIONS.iter().any(|prefix| old.name.starts_with(prefix)) {
            return Err(invalid("MQTT sessions do not move; let the client empty it at ActiveMQ"));
        }
        if let Step::Request(TopologyChange::DescribeQueue { name }) =
            Setup::find_subscription(name)?.start()
            && let Some(queue) = self.existing_subscription(&name, &old.topic).await?
        {
            return Ok(queue);
        }
        let Some(owner) = owner else {
            return Err(invalid(
                "name the owner (--owner): the user that the subscriber logs in as",
            ));
        };
        // Nobody else could ever read the subscription. A cutover also knows users of other backends.
        let user = (self.acting.bridges.shared.users)(owner);
        if !self.request.is_cutover && check_access(&*user, self.acting.vhost, &[]).await.is_err() {
            return Err(invalid(format!(
                "the owner '{owner}' is no user with permissions in this vhost; a subscriber of \
                 another backend must first connect here once"
            )));
        }
        let wanted = Subscription {
            topics: Destination::parse_list(&old.topic, isthmus_contract::jms::Kind::Topic)?,
            selector: Some(old.selector.clone()).filter(|text| !text.trim().is_empty()),
            no_local: old.no_local,
            shared: false,
        };
        let mut setup = Setup::named_subscriber(name, wanted)?;
        if self.request.preview {
            return Ok(format!("{JMS_SUBSCRIPTION_PREFIX}{}:{}", old.client_id, old.name));
        }
        // Only the move of a topic could fill the subscription twice, and a cutover has none.
        if !self.request.is_cutover {
            let held = std::slice::from_ref(old);
            self.acting.bridges.hold_subscriptions(self.acting.vhost, held).await?;
        }
        let mut step = setup.start();
        loop {
            step = match step {
                Step::Done(queue) => return Ok(queue.to_string()),
                Step::Failed(error) => return Err(error),
                Step::Request(change) => setup
                    .answered(self.client.ask(|token| Command::Topology { token, change }).await),
            };
        }
    }
}

impl Move {
    /// The addresses of the JMS queues and topics that it moves.
    fn jms_destinations(&self) -> Vec<String> {
        let topic = |name: &str| format!("{}{name}", names::TOPIC);
        match &self.forward.definition.input {
            Input::OpenWire(_, JmsSource::Queue(from)) => {
                let filled_by = virtual_topic(&from.destination).map(topic);
                filled_by.into_iter().chain([from.destination.clone()]).collect()
            }
            Input::OpenWire(_, JmsSource::Topic(from)) => vec![topic(&from.destination)],
            Input::OpenWire(_, JmsSource::Subscriptions { consumers, .. }) => {
                let all = consumers.iter().flat_map(|(from, _)| from.destination.split(','));
                all.map(topic).collect()
            }
            _ => Vec::new(),
        }
    }
}
