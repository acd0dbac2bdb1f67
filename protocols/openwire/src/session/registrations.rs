//! Tells the broker about producers and temporary topics, for advisories and statistics.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use isthmus_contract::Command as BrokerCommand;
use isthmus_contract::jms::Destination;
use isthmus_model::advisory::{AdvisoryOp, ProducerId, TEMPORARY_TOPIC_PREFIX, Target};

use super::OpenWireSession;

#[derive(Default)]
pub(super) struct Registrations {
    /// The producer whose queue is being created. No other input is taken meanwhile.
    opening: Option<(ProducerId, Vec<Target>)>,
    producers: BTreeSet<ProducerId>,
}

impl OpenWireSession {
    /// Notes a producer until it is known whether it is accepted.
    pub(super) fn begin_producer(&mut self, id: ProducerId, parts: &[Destination]) {
        let targets = parts.iter().filter_map(Destination::target).collect();
        self.registrations.opening = Some((id, targets));
    }

    /// Registers the producer that was noted last.
    pub(super) fn register_producer(&mut self) {
        let Registrations { opening, producers } = &mut self.registrations;
        if let Some((id, targets)) = opening.take().filter(|(_, targets)| !targets.is_empty())
            && producers.len() < self.config.consumers_max
            && producers.insert(id)
        {
            let open = |target| BrokerCommand::Advisory(AdvisoryOp::OpenProducer(id, target));
            self.commands.extend(targets.into_iter().map(open));
        }
    }

    pub(super) fn unregister_producers(&mut self, ids: RangeInclusive<ProducerId>) {
        let producers = &mut self.registrations.producers;
        let closed: Vec<ProducerId> = producers.range(ids.clone()).copied().collect();
        if !closed.is_empty() {
            closed.iter().for_each(|id| _ = producers.remove(id));
            self.commands.push_back(BrokerCommand::Advisory(AdvisoryOp::CloseProducers(ids)));
        }
    }

    /// A temporary destination was created or deleted. The broker knows about queues by itself.
    pub(super) fn register_temporary(&mut self, key: &Arc<str>, is_removed: bool) {
        if key.starts_with(TEMPORARY_TOPIC_PREFIX) {
            self.commands.push_back(BrokerCommand::Advisory(match is_removed {
                true => AdvisoryOp::DeleteTemporaryTopic(Arc::clone(key)),
                false => AdvisoryOp::CreateTemporaryTopic(Arc::clone(key)),
            }));
        }
    }
}
