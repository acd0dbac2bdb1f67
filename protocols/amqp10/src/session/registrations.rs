//! Tells the broker about sending links and temporary topics, for advisories and statistics.

use isthmus_contract::Command;
use isthmus_contract::jms::Destination;
use isthmus_model::advisory::{AdvisoryOp, ProducerId, Target};

use super::Amqp10Session;
use super::attach::Link;
use super::publish::{Node, Publisher};

impl Publisher {
    fn producer_id(&self) -> ProducerId {
        (self.place.channel.into(), self.place.id.0.cast_signed())
    }

    /// The JMS destinations that its target names.
    fn targets(&self) -> impl Iterator<Item = Target> {
        let nodes = match &self.node {
            Node::Messages(router) if !router.is_anonymous => &router.address.nodes[..],
            _ => &[],
        };
        nodes.iter().filter_map(Destination::target).filter(|to| !to.key().is_empty())
    }
}

impl Amqp10Session {
    pub(super) fn register(&mut self, link: &Link) {
        let (temporary, publisher) = match link {
            Link::Consumer(consumer) => (&consumer.temporary, None),
            Link::Publisher(publisher) => (&publisher.temporary, Some(publisher)),
        };
        if let Some(Target::Topic(key)) = temporary.as_ref().and_then(Destination::target) {
            self.commands.push_back(Command::Advisory(AdvisoryOp::CreateTemporaryTopic(key)));
        }
        if let Some(publisher) = publisher {
            let open =
                |to| Command::Advisory(AdvisoryOp::OpenProducer(publisher.producer_id(), to));
            self.commands.extend(publisher.targets().map(open));
        }
    }

    pub(super) fn unregister_publisher(&mut self, publisher: &Publisher) {
        if publisher.targets().next().is_some() {
            let id = publisher.producer_id();
            self.commands.push_back(Command::Advisory(AdvisoryOp::CloseProducers(id..=id)));
        }
    }

    pub(super) fn unregister_temporary(&mut self, node: Option<&Destination>) {
        if let Some(Target::Topic(key)) = node.and_then(Destination::target) {
            self.commands.push_back(Command::Advisory(AdvisoryOp::DeleteTemporaryTopic(key)));
        }
    }
}
