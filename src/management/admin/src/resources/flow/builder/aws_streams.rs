//! Kinesis consumers and delivery streams. They read without being consumers of the core, so no link
//! leads to them.

use isthmus_api::aws::ShardUsage;
use isthmus_api::firehose::DeliveryReading;
use isthmus_api::flow::{FlowNode, FlowNodeKind as Kind};
use isthmus_model::QueueId;

use super::Builder;
use crate::mirror::{ACTIVE_MS, StreamHistories};
use crate::pace;
use crate::resources::flow::clients::{Role, anonymous};
use crate::resources::flow::graph::CONSUMERS;
use crate::resources::streams::super_streams;

impl Builder<'_> {
    pub(super) fn add_aws_streams(&mut self, histories: &StreamHistories) {
        let facts = self.facts;
        for shard in pace::each(&facts.usage.shards) {
            self.add_readers(shard, histories.read_rate(shard));
        }
        for delivery in pace::each(&facts.usage.deliveries) {
            let rate = histories.delivery_streams.get(&delivery.full_name()).rate(0);
            self.add_delivery_stream(delivery, rate);
        }
    }

    /// The exchange of the data stream that a queue is a shard of.
    pub(super) fn data_stream_of(&mut self, queue: QueueId) -> Option<usize> {
        let facts = self.facts;
        let (def, _) = facts.queues.get(&queue).filter(|(def, _)| def.is_stream())?;
        self.exchange(&super_streams::of_partition(&facts.view.topology, &facts.vhost, &def.name)?)
    }

    fn add_readers(&mut self, shard: &ShardUsage, rate: f64) -> Option<()> {
        let active = || shard.readers.iter().filter(|reader| reader.idle_ms < ACTIVE_MS);
        // Each reader gets every record.
        let rate = rate / active().count().max(1) as f64;
        for reader in active() {
            let from = self.queue(shard.id)?;
            let to = self.clients.kinesis_reader(&mut self.graph, reader);
            self.graph.add_flow(from, to, Some(rate));
        }
        Some(())
    }

    fn add_delivery_stream(&mut self, delivery: &DeliveryReading, rate: f64) {
        let at = self.graph.node(format!("delivery_stream:{}", delivery.name), || FlowNode {
            rate: Some(rate),
            messages: delivery.lag,
            active: true,
            protocol: Some("firehose"),
            state: Some(delivery.state.name().to_owned()),
            destination: Some(delivery.destination.clone()),
            ..FlowNode::new(Kind::DeliveryStream, CONSUMERS, &delivery.name)
        });
        let from = match &delivery.source {
            Some(source) => self.exchange(source),
            None if delivery.counts.received == 0 => None,
            None => Some(anonymous(&mut self.graph, Role::Publisher, "firehose")),
        };
        if let Some(from) = from {
            self.graph.add_flow(from, at, Some(rate));
        }
    }
}
