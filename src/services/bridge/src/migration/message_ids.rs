//! Decides whether messages keep their ids when they go back to ActiveMQ.
//!
//! JMS applications may correlate by id, but ActiveMQ's STOMP consumers cannot acknowledge a message
//! that has kept it.

use isthmus_contract::jms::{binding_key, virtual_topic};

use super::actions::Acting;
use super::survey::{self, Product, Survey};
use super::{Kind, Leg, Move, topics};
use crate::definition::openwire::MessageIds;
use crate::definition::{Input, JmsSource, Output};

impl Leg {
    pub(super) fn replaces_ids(&self) -> bool {
        matches!(self.definition.output, Output::OpenWire(.., MessageIds::New))
    }
}

impl Move {
    pub(super) fn chosen_ids(&self) -> Option<MessageIds> {
        self.forward.definition.migration.as_ref()?.rollback_ids
    }

    pub(super) fn has_stomp_consumer(&self, survey: &Survey) -> bool {
        let (consumed, from) = match &self.forward.definition.input {
            Input::OpenWire(_, JmsSource::Queue(from)) => (&survey.stomp_queues, from),
            Input::OpenWire(_, JmsSource::Topic(from)) => (&survey.stomp_topics, from),
            _ => return false,
        };
        let key = binding_key(&from.destination);
        // A topic's messages also reach the consumers of its virtual topic's queues.
        let queues = survey.stomp_queues.iter().filter(|_| self.kind() == Kind::Topic);
        let mut names =
            consumed.iter().map(String::as_str).chain(queues.filter_map(|it| virtual_topic(it)));
        names.any(|name| topics::overlap(&key, &binding_key(name)))
    }
}

impl Acting<'_> {
    pub(super) async fn needs_new_ids(&self, found: &Move) -> bool {
        if let Some(ids) = found.chosen_ids() {
            return ids == MessageIds::New;
        }
        // The consumer that an earlier rollback found may not have reconnected yet.
        if found.back.as_ref().is_some_and(Leg::replaces_ids) {
            return true;
        }
        let Some((uri, of @ Product::ActiveMq)) = self.bridges.trusted_management(found) else {
            return false;
        };
        let shared = &self.bridges.shared;
        // One request prepares many moves.
        let surveyed = match found.is_prepared() {
            true => survey::recent(shared, self.vhost, uri, of).await,
            false => survey::current(shared, self.vhost, uri, of).await,
        };
        surveyed.as_ref().as_ref().is_ok_and(|survey| found.has_stomp_consumer(survey))
    }
}
