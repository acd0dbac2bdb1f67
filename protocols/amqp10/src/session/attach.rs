//! Attaching links (2.6.3), and what their targets mean. Sources are in [`super::source`].

use std::sync::Arc;

use isthmus_contract::jms::{Destination, Kind, Setup, Subscription};
use isthmus_contract::{CommandError, Reply, TopologyChange};
use isthmus_model::{Action, ConsumerId, Use};

use super::deliver::Consumer;
use super::operation::{Goal, Task};
use super::publish::{Node, Publisher};
use super::routes::Router;
use super::source::{source_queue, stored_source};
use super::streams::StreamLink;
use super::{Amqp10Session, LinkId, Place};
use crate::address::{Address, MANAGEMENT, Rules, kind_of_terminus};
use crate::codec::{
    Attach, Coordinator, Decode, Described, Encoded, Item, MODE_MIXED, Map, RECEIVER, SENDER,
    Source, Symbol, Symbols, Target, descriptor,
};
use crate::fault::{Fault, HANDLE_IN_USE, INVALID_FIELD, LIMIT_EXCEEDED, NOT_FOUND};

/// The most links of one connection.
const LINKS_MAX: usize = 10_000;

/// The longest name of a link, which is kept for as long as the link.
const NAME_BYTES_MAX: usize = 2048;

pub(super) const DELAYED_DELIVERY: &str = "DELAYED_DELIVERY";

const TRANSACTION_CAPABILITIES: [&str; 3] =
    ["amqp:local-transactions", "amqp:multi-txns-per-ssn", "amqp:multi-ssns-per-txn"];

pub(super) enum Link {
    Publisher(Publisher),
    Consumer(Consumer),
}

/// A link that waits for the broker.
pub(super) struct Attaching {
    place: Place,
    /// The fields of the client's `attach`.
    request: Encoded,
    pub(super) link: Link,
    /// The broker's end of the link as it will be in force.
    terminus: Encoded,
}

/// The `dynamic-node-properties` of every dynamic node: it is deleted with its link.
pub(super) fn dynamic_node_properties() -> Encoded {
    let policy = Described(descriptor::DELETE_ON_CLOSE, Item::EMPTY_LIST);
    Encoded::of(&Map(&[(Symbol("lifetime-policy"), &policy)]))
}

/// Checks that the user may publish to `address`, and that it exists or is created.
pub(super) fn prepare_target(address: &Address, tasks: &mut Vec<Task>) {
    if address.rules != Rules::BySubject {
        let write = |to: &Destination| {
            Use::Topic(Action::Write, Arc::clone(&to.exchange), Arc::clone(&to.key))
        };
        tasks.push(TopologyChange::Check(address.nodes.iter().map(write).collect()).into());
    }
    tasks.extend(address.nodes.iter().filter_map(|to| match (address.rules, to.is_queue()) {
        (Rules::Jms, true) => Some(Setup::producer(to).into()),
        (Rules::RabbitMq, true) => Some(Task::QueueExists(Arc::clone(&to.key))),
        (Rules::BySubject, true) => None,
        (_, false) => {
            Some(TopologyChange::LookUpExchange { name: Arc::clone(&to.exchange) }.into())
        }
    }));
}

impl Amqp10Session {
    pub(super) fn attach(&mut self, channel: u16, fields: Item<'_>) -> Result<(), Fault> {
        let request = Attach::from_list(fields)?;
        if self.channel(channel)?.handles.contains_key(&request.handle) {
            let text = format!("handle {} belongs to another link", request.handle);
            self.fail_channel(channel, &Fault::new(HANDLE_IN_USE, text));
            return Ok(());
        }
        // A refused link keeps its handle until the client detaches, so refusing it would not help.
        if self.handles == LINKS_MAX {
            let text = format!("a connection may have at most {LINKS_MAX} links");
            return Err(Fault::new(LIMIT_EXCEEDED, text));
        }
        self.handles += 1;
        self.links_made += 1;
        let place = Place { id: ConsumerId(self.links_made), channel, handle: request.handle };
        self.channel(channel)?.handles.insert(place.handle, Some(place.id));

        match source_queue(&request, &self.config) {
            Some(name) => {
                let describe = TopologyChange::DescribeQueue { name };
                self.start([describe.into()], Goal::Source(place, Encoded::of(&fields)));
            }
            None => self.plan_link(place, &request, fields, false),
        }
        Ok(())
    }

    /// Continues to attach a receiver. Its filters and options depend on whether it reads a stream.
    pub(super) fn source_described(
        &mut self,
        place: Place,
        fields: Item<'_>,
        result: Result<Reply, CommandError>,
    ) {
        let request = Attach::from_list(fields).unwrap_or_default();
        let is_stream = match result {
            Ok(Reply::QueueDescription(queue)) => {
                isthmus_model::stream::declares_stream(&queue.arguments)
            }
            Err(error) if error.is_temporary() => {
                return self.refuse(place, &request, &error.into());
            }
            // The plan creates a missing queue, or fails with the right error.
            _ => false,
        };
        self.plan_link(place, &request, fields, is_stream);
    }

    fn plan_link(&mut self, place: Place, request: &Attach<'_>, fields: Item<'_>, is_stream: bool) {
        let mut tasks = Vec::new();
        let planned = if request.name.len() > NAME_BYTES_MAX {
            Err(Fault::new(INVALID_FIELD, format!("a link name exceeds {NAME_BYTES_MAX} bytes")))
        } else if request.role == RECEIVER {
            self.plan_consumer(place, request, is_stream, &mut tasks)
        } else {
            self.plan_publisher(place, request, &mut tasks)
        };
        match planned {
            Ok((link, terminus)) => {
                let attaching = Attaching { place, request: Encoded::of(&fields), link, terminus };
                self.start(tasks, Goal::Attach(Box::new(attaching)));
            }
            Err(fault) => self.refuse(place, request, &fault),
        }
    }

    /// What the names begin with that only this connection makes.
    pub(super) fn name_prefix(&self) -> String {
        format!("{:032x}.", self.config.name_secret)
    }

    /// Plans a temporary queue or topic for a dynamic terminus with these capabilities.
    pub(super) fn plan_temporary(
        &self,
        link: LinkId,
        capabilities: Item<'_>,
        tasks: &mut Vec<Task>,
    ) -> Destination {
        let unique = format!("{}{link}", self.name_prefix());
        let node = match kind_of_terminus(capabilities) {
            Kind::Topic | Kind::TemporaryTopic => Destination::temporary_topic(&unique),
            Kind::Queue | Kind::TemporaryQueue => Destination::temporary_queue(&unique),
        };
        tasks.push(Setup::create_temporary(self.config.id, &node).into());
        node
    }

    /// Refuses a temporary topic that no connection can have created, or that this one has deleted.
    /// Temporary topics are only routing keys, so those of other connections cannot be looked up.
    fn check_temporary_topic(&self, node: &Destination) -> Result<(), Fault> {
        let Some(unique) = node.unique().filter(|_| node.kind() == Kind::TemporaryTopic) else {
            return Ok(());
        };
        let may_exist = match unique.strip_prefix(&self.name_prefix()) {
            Some(link) => link.parse().map(ConsumerId).is_ok_and(|link| {
                let of_publisher = self.publishers.get(&link).map(|link| &link.temporary);
                let of_consumer = self.consumers.get(&link).map(|link| &link.temporary);
                of_publisher.or(of_consumer).is_some_and(|its| its.as_ref() == Some(node))
            }),
            // Every protocol begins these names with 128 bits in hexadecimal.
            None => unique.split_once('.').is_some_and(|(owner, _)| {
                owner.len() == 32 && owner.bytes().all(|digit| digit.is_ascii_hexdigit())
            }),
        };
        let text =
            || format!("temporary topic '{unique}' does not exist: create one with a dynamic link");
        if may_exist { Ok(()) } else { Err(Fault::new(NOT_FOUND, text())) }
    }

    fn plan_publisher(
        &self,
        place: Place,
        request: &Attach<'_>,
        tasks: &mut Vec<Task>,
    ) -> Result<(Link, Encoded), Fault> {
        let publisher = |node| Publisher::new(place, node, request.initial_delivery_count);
        if let Some((descriptor::COORDINATOR, _)) = request.target.described() {
            let outcomes =
                Option::<Source<'_>>::decode(request.source)?.unwrap_or_default().outcomes;
            let takes_rejected = outcomes.is_null() || outcomes.contains("amqp:rejected:list");
            let capabilities = Encoded::of(&Symbols(&TRANSACTION_CAPABILITIES));
            let terminus = Encoded::of(&Coordinator { capabilities: capabilities.item() });
            return Ok((
                Link::Publisher(publisher(Node::Coordinator { takes_rejected })),
                terminus,
            ));
        }
        let target = Option::<Target<'_>>::decode(request.target)?.unwrap_or_default();
        if target.dynamic {
            let node = self.plan_temporary(place.id, target.capabilities, tasks);
            let properties = dynamic_node_properties();
            let (address, dynamic_node_properties) = (Some(&*node.key), properties.item());
            let terminus = Encoded::of(&Target { address, dynamic_node_properties, ..target });
            let router = Router::fixed(Address::single(node.clone(), Rules::Jms)?);
            let mut publisher = publisher(Node::Messages(router));
            publisher.temporary = Some(node);
            return Ok((Link::Publisher(publisher), terminus));
        }
        let node = match target.address {
            None | Some("") => Node::Messages(Router::anonymous()),
            Some(MANAGEMENT) => Node::Management(request.name.into()),
            Some(text) => {
                let kind = kind_of_terminus(target.capabilities);
                let address = self.config.syntax().parse(text, kind)?;
                address.nodes.iter().try_for_each(|node| self.check_temporary_topic(node))?;
                prepare_target(&address, tasks);
                Node::Messages(Router::fixed(address))
            }
        };
        Ok((Link::Publisher(publisher(node)), Encoded::of(&target)))
    }

    /// Answers an `attach`. The result has the subscription, if one was looked up by its name.
    pub(super) fn attached(
        &mut self,
        attaching: Attaching,
        result: Result<Option<&Subscription>, CommandError>,
    ) {
        let Attaching { place, request, mut link, terminus } = attaching;
        let request = Attach::from_list(request.item()).unwrap_or_default();
        let terminus = match result {
            Ok(found) => found.map_or(terminus, stored_source),
            Err(error) => {
                if let Link::Consumer(consumer) = link {
                    self.delete_temporary(consumer.temporary);
                }
                return self.refuse(place, &request, &error.into());
            }
        };
        let stream = match &mut link {
            Link::Consumer(consumer) => consumer.stream.take(),
            Link::Publisher(_) => None,
        };
        self.send_attach(place, &request, terminus.item(), &stream.unwrap_or_default());
        self.register(&link);
        match link {
            Link::Consumer(consumer) => drop(self.consumers.insert(place.id, consumer)),
            Link::Publisher(publisher) => {
                self.publishers.insert(place.id, publisher);
                self.grant_credit(place.id);
            }
        }
    }

    /// A null terminus tells the client that a `detach` with the reason follows.
    fn refuse(&mut self, place: Place, request: &Attach<'_>, fault: &Fault) {
        self.send_attach(place, request, Item::NULL, &StreamLink::default());
        self.fail_link(place, fault);
    }

    fn send_attach(
        &mut self,
        place: Place,
        request: &Attach<'_>,
        terminus: Item<'_>,
        stream: &StreamLink,
    ) {
        let paired = Encoded::of(&Map(&[(Symbol("paired"), &true)]));
        let is_paired = request.properties.get("paired").as_bool() == Some(true);
        let wants_delays = request.desired_capabilities.contains(DELAYED_DELIVERY);
        let offered = Encoded::of(&Symbols(wants_delays.then_some(DELAYED_DELIVERY).as_slice()));
        let common = Attach {
            name: request.name,
            handle: place.handle,
            snd_settle_mode: request.snd_settle_mode.or(Some(MODE_MIXED)),
            properties: if is_paired { paired.item() } else { Item::NULL },
            ..Attach::default()
        };
        let answer = match request.role {
            RECEIVER => Attach {
                role: SENDER,
                rcv_settle_mode: request.rcv_settle_mode.or(Some(0)),
                source: terminus,
                target: request.target,
                initial_delivery_count: Some(0),
                offered_capabilities: stream.capabilities.item(),
                ..common
            },
            // As a receiver the broker always settles first.
            SENDER => Attach {
                role: RECEIVER,
                rcv_settle_mode: Some(0),
                source: request.source,
                target: terminus,
                offered_capabilities: offered.item(),
                max_message_size: Some(self.config.message_bytes_max as u64),
                ..common
            },
        };
        self.send(place.channel, &answer);
    }
}
