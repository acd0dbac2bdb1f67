//! Reads and checks a definition.

use std::time::Duration;

use isthmus_contract::declare;
use isthmus_model::advisory::TOPIC_EXCHANGE;
use isthmus_model::internal::{BRIDGE_BUFFER, BRIDGE_BUFFER_BYTES};
use isthmus_model::{Lifetime, Properties, Table, Value};
use isthmus_mqtt::codec::Version;
use isthmus_mqtt::codec::topic::Filter;
use isthmus_mqtt::convert::topic::swapped_text;
use isthmus_selector::Selector;

use super::addresses::{read_queue_template, refuse_variables};
use super::capabilities::{DestinationCapabilities, SourceCapabilities};
use super::declares_stream;
use super::keys::{Keys, Spelling};
use super::kinds::{EndKinds, Kind};
use super::openwire::{MESSAGE_IDS, MessageIds};
use super::sharded::kinesis_output;
use super::stream::{consumer_arguments, link_arguments, stream_argument};
use super::uri::{AMQP, MQTT, OPENWIRE, Scheme};
use super::{
    Changes, Consuming, Definition, Input, Invoking, JmsSource, Migration, MqttServer, Order,
    Output, Partitioning, Place, Polling, Queue, Receiving, Sending, Service, SuperStream,
    Template, Unroutable, Uri,
};
use crate::discard::Discard;
use crate::message::hash;
use crate::pump::Goal;
use crate::transform::set_property;

/// Leaves room for the names of the bridge's own queues, which have 255 bytes at most.
const NAME_BYTES_MAX: usize = 200;

/// Headers that a bridge may set.
const SET_HEADERS_MAX: usize = 64;

/// Keys of RabbitMQ that have no effect here.
const IGNORED: [&str; 2] = ["internal", "internal_owner"];

/// Keys that the status shows, for each end.
const SHOWN: [&str; 8] = [
    "super-stream",
    "queue",
    "exchange",
    "exchange-key",
    "address",
    "topic",
    "topics",
    "client-id",
];

/// The kind of an end that names none.
const DEFAULT_KIND: &str = "amqp091";

/// Where an end of AMQP 0-9-1 is.
enum Broker {
    This(Place),
    Other(Vec<Uri>),
}

/// Reads one definition.
pub(super) struct Reader<'t> {
    pub(super) keys: Keys<'t>,
    vhost: &'t str,
    name: &'t str,
    pub(super) shown: Vec<(String, String)>,
}

impl Definition {
    /// Reads the definition of the bridge `name` in `vhost`. An error names the key and the problem.
    pub(crate) fn read(
        vhost: &str,
        name: &str,
        value: &Value,
        spelling: Spelling,
        kinds: &EndKinds,
    ) -> Result<Definition, String> {
        let Value::Map(table) = value else { return Err("a bridge must be an object".to_owned()) };
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
            return Err(format!(
                "a bridge's name must have 1 to {NAME_BYTES_MAX} bytes and no control characters"
            ));
        }
        let mut reader =
            Reader { keys: Keys::new(table, spelling), vhost, name, shown: Vec::new() };
        refuse_variables(table, &reader.keys)?;
        let mut definition = reader.definition(kinds)?.plan_fields()?;
        reader.keys.finish()?;
        reader.keys.refuse_ignored()?;
        if definition.queues().is_some_and(|[from, to]| from == to) {
            return Err("source and destination are the same queue".to_owned());
        }
        if matches!(definition.output, Output::Kinesis(..)) && definition.changes_content() {
            return Err("Kinesis records have no headers or properties: remove the keys that set or change them, and hops".to_owned());
        }
        if let Input::Local(place, from) = &definition.input
            && place.vhost == vhost
            && from.queue.name == definition.dead_letter_queue
        {
            return Err(reader.keys.error("dead-letter-queue", "must not be the source queue"));
        }
        for key in ["src", "dest"].iter().flat_map(|end| SHOWN.map(|key| format!("{end}-{key}"))) {
            let texts = reader.keys.texts(&key).unwrap_or_default();
            definition.shown.extend((!texts.is_empty()).then(|| (key, texts.join(", "))));
        }
        Ok(definition)
    }
}

/// Whether a topic's messages go to a topic again, where having no subscribers is no error.
fn is_topic(output: &Output, changes: &Changes) -> bool {
    match output {
        Output::Amqp10(_, address) => crate::amqp10::source::topic_of(address).is_some(),
        _ => {
            changes.exchange.is_none()
                || changes.has_topic
                || changes.fixed_exchange() == Some(TOPIC_EXCHANGE)
        }
    }
}

impl Reader<'_> {
    fn definition(&mut self, kinds: &EndKinds) -> Result<Definition, String> {
        let input = (self.kind("src", kinds)?.source)(self)?;
        let mut changes = self.changes(&input)?;
        let mut output = (self.kind("dest", kinds)?.destination)(self, &input, &mut changes)?;
        let keys = &self.keys;
        for key in IGNORED {
            keys.get(key);
        }
        let selector =
            keys.parsed("filter", |text| Selector::parse(text).map_err(|e| e.to_string()))?;
        let (order, linger) = self.batching(&input, &output)?;
        let leaves_unselected = selector.is_some() && self.leaves_unselected(&input)?;
        let migration = Migration::read(keys)?;
        changes.keeps_cc = migration.as_ref().is_some_and(|it| !it.is_rollback);
        if let (Some(_), Output::Aws(_, how)) = (&migration, &mut output) {
            // A FIFO queue would drop a message that returns within five minutes with its own id.
            how.deduplication_id.get_or_insert_with(|| Template::literal(""));
        }
        let usual_hops = match (&input, &output) {
            _ if migration.is_some() && !input.subscribes() => 0,
            // Loops among these are refused when they are defined, so messages stay untouched.
            (Input::Local(..), Output::Local(_, Some(_)))
                if selector.is_none() && !input.subscribes() =>
            {
                0
            }
            (_, Output::Kinesis(..) | Output::Lambda(..) | Output::Http(_)) => 0,
            _ => 16,
        };
        let policies = [
            ("hold", Unroutable::Hold),
            ("dead-letter", Unroutable::DeadLetter),
            ("drop", Unroutable::Drop(Discard::Unroutable)),
        ];
        let usual_policy = match input {
            Input::Mqtt(..) | Input::OpenWire(_, JmsSource::Topic(_))
                if keys.text("dest-queue")?.is_none() =>
            {
                // Waiting for one topic would hold up all others.
                match migration.is_some() || is_topic(&output, &changes) {
                    true => Unroutable::Drop(Discard::NoSubscribers),
                    false => Unroutable::DeadLetter,
                }
            }
            _ => Unroutable::Hold,
        };
        let hops = keys.number("hops", 0..=255)?;
        let unroutable = keys.word("unroutable", &policies)?;
        let skips_recipients = changes.skips_recipients((&input, &output), unroutable);
        let adds_topic = match (&input, &output) {
            (Input::Local(_, from), Output::Aws(_, how)) if migration.is_none() => {
                how.adds_marks && from.binding.as_ref().is_some_and(|it| it.0 == TOPIC_EXCHANGE)
            }
            _ => false,
        };
        let seconds = |key, max| {
            Ok::<_, String>(keys.number(key, 0..=max)?.filter(|s| *s > 0).map(Duration::from_secs))
        };
        let definition = Definition {
            prefetch: self.prefetch(&output, input.can_lease(leaves_unselected))?,
            rate_limit: super::RateLimit::read(keys, &output)?,
            link_arguments: match input {
                Input::Amqp10(..) => link_arguments(keys)?,
                _ => Table::default(),
            },
            order,
            linger,
            leaves_unselected,
            selector,
            changes,
            hops: hops.unwrap_or(usual_hops) as usize,
            sets_hops: hops.is_some(),
            unroutable: unroutable.unwrap_or(usual_policy),
            skips_recipients,
            adds_topic,
            trusts_user_id: matches!(output, Output::Amqp091(..)) && keys.flag("trust-user-id")?,
            dead_letter_queue: keys
                .name("dead-letter-queue")?
                .map_or_else(|| format!("bridge.{}.dead-letters", self.name), str::to_owned),
            reconnect_delay: seconds("reconnect-delay", 86_400)?,
            delete_after: self.delete_after()?,
            lifetime: seconds("src-delete-after-duration", u32::MAX.into())?,
            migration,
            shown: std::mem::take(&mut self.shown),
            source: SourceCapabilities::of(&input),
            destination: DestinationCapabilities::of(&output),
            input,
            output,
        };
        definition.fit_event_format(&self.keys)
    }

    fn prefetch(&self, output: &Output, can_lease: bool) -> Result<u16, String> {
        const KEY: &str = "src-prefetch-count";
        let given = self.keys.number(KEY, 0..=65_535)?.filter(|count| *count > 0);
        let given = given.map(|count| count as u16);
        match output {
            Output::Lambda(_, how) => {
                how.prefetch(given, can_lease).map_err(|problem| self.keys.error(KEY, problem))
            }
            Output::Http(api) => Ok(given.unwrap_or(api.usual_prefetch)),
            _ => Ok(given.unwrap_or(1000)),
        }
    }

    fn batching(&self, input: &Input, output: &Output) -> Result<(Order, Duration), String> {
        let orders = [("none", Order::None), ("batch", Order::Batch), ("strict", Order::Strict)];
        let order = self.keys.word("order", &orders)?;
        if let Output::Lambda(_, how) = output {
            return Ok((order.unwrap_or(Invoking::usual_order(input)), how.batching_window));
        }
        if let Output::Http(api) = output {
            return Ok((order.unwrap_or(api.usual_order), Duration::ZERO));
        }
        let Some(service) = output.service() else {
            let strict = order.filter(|order| *order == Order::Strict);
            return Ok((strict.unwrap_or(Order::None), Duration::ZERO));
        };
        let is_ordered = service.is_fifo() || matches!(output, Output::Kinesis(..));
        let usual = if is_ordered { Order::Strict } else { Order::None };
        let linger_ms = self.keys.number("dest-linger-ms", 0..=10_000)?.unwrap_or(5);
        Ok((order.unwrap_or(usual), Duration::from_millis(linger_ms)))
    }

    fn leaves_unselected(&self, input: &Input) -> Result<bool, String> {
        const KEY: &str = "unselected";
        let can_keep = matches!(input, Input::Local(..)) && !input.subscribes();
        match self.keys.word(KEY, &[("keep", true), ("drop", false)])? {
            Some(false) => Ok(false),
            _ if can_keep => Ok(true),
            // A stream keeps its messages anyway.
            _ if input.is_sharded() => Ok(false),
            None if input.subscribes() => Ok(false),
            _ => Err(self.keys.error(KEY, "only a queue of this broker can keep what the filter does not select; set it to \"drop\" to discard those messages")),
        }
    }

    fn delete_after(&self) -> Result<Goal, String> {
        const KEY: &str = "src-delete-after";
        let keys = &self.keys;
        let goal = match keys.get(KEY).and_then(Value::as_str) {
            Some("never") => Goal::Never,
            Some("queue-length") => Goal::Backlog(None),
            _ => (keys.number(KEY, 0..=u64::MAX))
                .map_err(|_| keys.error(KEY, "must be never, queue-length or a number"))?
                .map_or(Goal::Never, Goal::Count),
        };
        let modes = [("on-confirm", true), ("on-publish", true), ("no-ack", false)];
        if keys.word("ack-mode", &modes)? == Some(false) && matches!(goal, Goal::Count(_)) {
            return Err(keys.error(KEY, "cannot be a number with the ack mode no-ack"));
        }
        Ok(goal)
    }

    fn kind<'k>(&mut self, end: &str, kinds: &'k EndKinds) -> Result<&'k Kind, String> {
        let key = format!("{end}-protocol");
        let name = self.keys.text(&key)?.unwrap_or(DEFAULT_KIND);
        let kind = kinds.find(name).map_err(|problem| self.keys.error(&key, problem))?;
        self.shown.push((key, name.to_owned()));
        Ok(kind)
    }

    /// A source of AMQP 0-9-1. It is at this broker if `is_local`, or if its URIs name no host.
    pub(super) fn amqp091_source(&mut self, is_local: bool) -> Result<Input, String> {
        Ok(match self.broker("src", is_local)? {
            Broker::This(place) => {
                if let Some(from) = SuperStream::read(&self.keys)? {
                    return Ok(Input::SuperStream(place, from));
                }
                let mut from = self.consuming(true)?;
                // Bridges of several virtual hosts may have one name.
                if place.vhost != self.vhost {
                    from.own_name += &format!(".{:08x}", hash(&[self.vhost.as_bytes()]) >> 96);
                }
                if from.binding.is_some() {
                    from.queue.name.clone_from(&from.own_name);
                }
                Input::Local(place, from)
            }
            Broker::Other(uris) => Input::Amqp091(uris, self.consuming(false)?),
        })
    }

    /// As [`Reader::amqp091_source`].
    pub(super) fn amqp091_destination(
        &mut self,
        is_local: bool,
        input: &Input,
        changes: &mut Changes,
    ) -> Result<Output, String> {
        Ok(match self.broker("dest", is_local)? {
            Broker::This(place) => match self.keys.name("dest-super-stream")? {
                Some(name) => {
                    changes.exchange = Some(Template::literal(name));
                    changes.partitioning = Some(Partitioning::read(&self.keys)?);
                    Output::Local(place, None)
                }
                None => Output::Local(place, self.address(input, changes, true)?),
            },
            Broker::Other(uris) => Output::Amqp091(uris, self.address(input, changes, false)?),
        })
    }

    pub(super) fn mqtt_source(&mut self) -> Result<Input, String> {
        let (server, topics) = (self.mqtt_server("src")?, self.topics()?);
        server.check_filters(&topics).map_err(|problem| self.keys.error("src-topics", problem))?;
        Ok(Input::Mqtt(server, topics))
    }

    pub(super) fn mqtt_destination(&mut self, changes: &mut Changes) -> Result<Output, String> {
        changes.routing_key = self.keys.parsed("dest-topic", Template::parse_topic)?;
        Ok(Output::Mqtt(self.mqtt_server("dest")?))
    }

    pub(super) fn openwire_source(&mut self) -> Result<Input, String> {
        if matches!(self.delete_after()?, Goal::Backlog(_)) {
            let problem = "OpenWire does not report the length of a queue; use a number";
            return Err(self.keys.error("src-delete-after", problem));
        }
        let uris = self.uris("src", OPENWIRE)?;
        Ok(Input::OpenWire(self.remote("src", uris)?, JmsSource::read(&self.keys)?))
    }

    pub(super) fn openwire_destination(&mut self, changes: &mut Changes) -> Result<Output, String> {
        let uris = self.uris("dest", OPENWIRE)?;
        let to = self.keys.parsed("dest-address", super::openwire::destination)?;
        if let Some(to) = &to {
            changes.exchange = Some(Template::literal(&to.exchange));
            changes.routing_key = Some(Template::literal(&to.key));
        }
        let ids = MessageIds::read(&self.keys, MESSAGE_IDS)?.unwrap_or(MessageIds::Keep);
        Ok(Output::OpenWire(self.remote("dest", uris)?, to, ids))
    }

    pub(super) fn sqs_source(&mut self) -> Result<Input, String> {
        Ok(Input::Sqs(self.service("src", "sqs")?, Receiving::read(&self.keys)?))
    }

    pub(super) fn aws_destination(&mut self, is_sns: bool) -> Result<Output, String> {
        let service = self.service("dest", if is_sns { "sns" } else { "sqs" })?;
        let sending = Sending::read(&self.keys, &service)?;
        Ok(Output::Aws(service, sending))
    }

    pub(super) fn lambda_destination(&mut self, input: &Input) -> Result<Output, String> {
        let mut service = self.service("dest", "lambda")?;
        service.refuse_bucket(&self.keys, input, "a function gets its messages in the event")?;
        let invoking = Invoking::read(&self.keys, &service)?;
        Ok(Output::Lambda(service, invoking))
    }

    pub(super) fn kinesis_source(&mut self) -> Result<Input, String> {
        let mut service = self.service("src", "kinesis")?;
        // `aws-bucket` may be meant for the destination.
        if service.bucket.take().is_some()
            && (self.keys.get("src-aws-bucket").is_some()
                || !matches!(self.keys.text("dest-protocol")?, Some("sqs" | "sns")))
        {
            return Err(self.keys.error("aws-bucket", "Kinesis records do not point to S3"));
        }
        Ok(Input::Kinesis(service, Polling::read(&self.keys)?))
    }

    pub(super) fn kinesis_destination(
        &mut self,
        input: &Input,
        changes: &mut Changes,
    ) -> Result<Output, String> {
        let service = self.service("dest", "kinesis")?;
        kinesis_output(&self.keys, service, input, changes)
    }

    fn uris(&mut self, end: &str, scheme: Scheme) -> Result<Vec<Uri>, String> {
        let key = format!("{end}-uri");
        let uris: Result<Vec<Uri>, _> =
            self.keys.texts(&key)?.iter().map(|text| Uri::parse(text, scheme)).collect();
        let uris = uris.map_err(|problem| self.keys.error(&key, problem))?;
        self.shown.push((key, uris.first().map_or_else(|| "amqp://".to_owned(), Uri::to_string)));
        Ok(uris)
    }

    /// Checks that there are URIs, and that each names a host.
    fn remote(&self, end: &str, uris: Vec<Uri>) -> Result<Vec<Uri>, String> {
        if uris.is_empty() || uris.iter().any(|uri| uri.host.is_empty()) {
            return Err(self.keys.error(&format!("{end}-uri"), "needs a URI with a host"));
        }
        Ok(uris)
    }

    fn broker(&mut self, end: &str, is_local: bool) -> Result<Broker, String> {
        let uris = self.uris(end, AMQP)?;
        if !is_local && uris.iter().any(|uri| !uri.host.is_empty()) {
            return self.remote(end, uris).map(Broker::Other);
        }
        let vhost = uris.first().map_or(self.vhost, Uri::vhost).to_owned();
        Ok(Broker::This(Place { vhost, user: uris.first().and_then(|uri| uri.user.clone()) }))
    }

    fn queue(&self, end: &str, name: &str, is_local: bool) -> Result<Queue, String> {
        let key = format!("{end}-queue-args");
        let arguments = self.keys.table(&key)?;
        // Another broker may know arguments that this one does not.
        if is_local {
            let checked = declare::queue(
                name.into(),
                Lifetime::Durable,
                false,
                arguments.clone(),
                self.vhost,
            );
            checked.map_err(|error| self.keys.error(&key, error))?;
        }
        let is_predeclared = self.keys.flag(&format!("{end}-predeclared"))?;
        Ok(Queue { name: name.to_owned(), arguments, is_predeclared })
    }

    fn consuming(&self, is_local: bool) -> Result<Consuming, String> {
        let (keys, own_name) = (&self.keys, format!("bridge.{}", self.name));
        let key = keys.name("src-exchange-key")?.unwrap_or_default();
        let arguments = consumer_arguments(keys, is_local)?;
        let (queue, binding) = match (keys.name("src-queue")?, keys.name("src-exchange")?) {
            (Some(name), None) => {
                let mut queue = self.queue("src", name, is_local)?;
                // An ordinary queue must not take the name of the stream that is meant.
                queue.is_predeclared |=
                    stream_argument(&arguments).is_some() && !declares_stream(&queue.arguments);
                (queue, None)
            }
            (None, Some(exchange)) => {
                let mut queue =
                    Queue { is_predeclared: false, ..self.queue("src", &own_name, is_local)? };
                let mut limits =
                    Table(vec![("x-max-length-bytes".to_owned(), Value::Int(BRIDGE_BUFFER_BYTES))]);
                if !declares_stream(&queue.arguments) {
                    limits.0.push((
                        "x-overflow".to_owned(),
                        Value::String("reject-publish".to_owned()),
                    ));
                    limits.0.push((BRIDGE_BUFFER.to_owned(), Value::Bool(true)));
                } else if !is_local {
                    // Another broker would also remove messages that the bridge has not forwarded.
                    limits.0.clear();
                } else if queue.arguments.get("x-max-length-bytes").is_some() {
                    limits.0.push((BRIDGE_BUFFER.to_owned(), Value::Bool(false)));
                }
                limits.merge(&queue.arguments);
                queue.arguments = limits;
                (queue, Some((exchange.to_owned(), key.to_owned())))
            }
            _ => {
                return Err(format!(
                    "set either {} or {}",
                    keys.spelt("src-queue"),
                    keys.spelt("src-exchange")
                ));
            }
        };
        let tag = keys.name("src-consumer-name")?.unwrap_or(&own_name).to_owned();
        Ok(Consuming { queue, binding, tag, own_name, arguments })
    }

    /// Reads where messages are published. Returns the queue, if they go to one.
    fn address(
        &self,
        input: &Input,
        changes: &mut Changes,
        is_local: bool,
    ) -> Result<Option<Queue>, String> {
        let keys = &self.keys;
        // Here an empty text counts: it is the default exchange, or the empty key.
        let template = |key| {
            let empty = keys.raw(key).map(|_| Template::literal(""));
            Ok::<_, String>(keys.parsed(key, Template::parse)?.or(empty))
        };
        (changes.exchange, changes.routing_key) =
            (template("dest-exchange")?, template("dest-exchange-key")?);
        let name = keys.name("dest-queue")?;
        if let Some(topic) = keys.parsed("dest-topic", Template::parse_topic)? {
            if name.is_some() || changes.routing_key.is_some() {
                let [queue, key] = ["dest-queue", "dest-exchange-key"].map(|key| keys.spelt(key));
                return Err(
                    keys.error("dest-topic", format!("cannot be used with {queue} or {key}"))
                );
            }
            changes.exchange.get_or_insert_with(|| Template::literal(TOPIC_EXCHANGE));
            (changes.routing_key, changes.has_topic) = (Some(topic), true);
            return Ok(None);
        }
        let queue = self.queue("dest", name.unwrap_or_default(), is_local)?;
        if read_queue_template(keys, changes)? {
            return Ok(None);
        }
        let needs_one = matches!(input, Input::Sqs(..) | Input::Kinesis(..) | Input::Amqp10(..));
        // Tools write an empty text for each key that is not set.
        let is_to_default = changes.exchange.is_some()
            && changes.routing_key.as_ref().is_none_or(|key| key.constant() != Some(""));
        match (name, keys.name("dest-exchange")?) {
            (Some(name), None) => {
                (changes.exchange, changes.routing_key) =
                    (Some(Template::literal("")), Some(Template::literal(name)));
                Ok(Some(queue))
            }
            (None, exchange) if exchange.is_some() || is_to_default || !needs_one => Ok(None),
            _ => Err(format!(
                "set either {} or {}",
                keys.spelt("dest-queue"),
                keys.spelt("dest-exchange")
            )),
        }
    }

    pub(super) fn amqp10<T>(
        &mut self,
        end: &str,
        make: fn(Vec<Uri>, String) -> T,
    ) -> Result<T, String> {
        let (uris, key) = (self.uris(end, AMQP)?, format!("{end}-address"));
        let missing = || self.keys.error(&key, "is needed with amqp10, such as \"orders\"");
        let address = self.keys.name(&key)?.ok_or_else(missing)?;
        if end == "src" && matches!(self.delete_after()?, Goal::Backlog(_)) {
            let problem = "AMQP 1.0 does not report the length of a queue; use a number";
            return Err(self.keys.error("src-delete-after", problem));
        }
        Ok(make(self.remote(end, uris)?, address.to_owned()))
    }

    fn mqtt_server(&mut self, end: &str) -> Result<MqttServer, String> {
        let uris = self.uris(end, MQTT)?;
        let versions = [("5.0", Version::V5), ("3.1.1", Version::V3_1_1)];
        let server = MqttServer {
            uris: self.remote(end, uris)?,
            version: self.keys.word(&format!("{end}-version"), &versions)?.unwrap_or(Version::V5),
            client_id: self.keys.name(&format!("{end}-client-id"))?.map(str::to_owned),
        };
        server.check_client_id().map_err(|it| self.keys.error(&format!("{end}-client-id"), it))?;
        Ok(server)
    }

    fn topics(&self) -> Result<Vec<String>, String> {
        const KEY: &str = "src-topics";
        let topics = self.keys.texts(KEY)?;
        if topics.is_empty() {
            return Err(self
                .keys
                .error(KEY, "needs at least one topic filter, such as \"plant/#\""));
        }
        for topic in &topics {
            Filter::parse(topic)
                .map_err(|problem| self.keys.error(KEY, format!("'{topic}': {problem}")))?;
        }
        Ok(topics)
    }

    fn service(&mut self, end: &str, name: &str) -> Result<Box<Service>, String> {
        let service = Service::read(&self.keys, end, name)?;
        self.shown.push((format!("{end}-uri"), service.resource.clone()));
        Ok(Box::new(service))
    }

    fn changes(&self, input: &Input) -> Result<Changes, String> {
        let keys = &self.keys;
        let prefix = keys.text("src-strip-prefix")?.unwrap_or_default();
        let mut changes = Changes {
            strip_prefix: if matches!(input, Input::Mqtt(..)) {
                swapped_text(prefix)
            } else {
                prefix.to_owned()
            },
            group: keys.parsed("dest-group", Template::parse)?,
            fields: super::Rule::read(keys)?,
            removed_headers: keys.texts("remove-headers")?,
            properties: keys.table("dest-publish-properties")?,
            adds_forward_headers: keys.flag("dest-add-forward-headers")?,
            adds_timestamp: keys.flag("dest-add-timestamp-header")?,
            ..Changes::default()
        };
        for (name, value) in &changes.properties.0 {
            let tried = set_property(&mut Properties::default(), name, value);
            tried.map_err(|problem| keys.error("dest-publish-properties", problem))?;
        }
        let headers = keys.table("set-headers")?;
        if headers.0.len() > SET_HEADERS_MAX {
            return Err(
                keys.error("set-headers", format!("has more than {SET_HEADERS_MAX} headers"))
            );
        }
        for (name, value) in headers.0 {
            match value.as_str().map(Template::parse) {
                Some(Ok(template)) => changes.text_headers.push((name, template)),
                Some(Err(problem)) => return Err(keys.error("set-headers", problem)),
                None => changes.other_headers.0.push((name, value)),
            }
        }
        super::amqp10::read_sections(keys, &mut changes)?;
        Ok(changes)
    }
}
