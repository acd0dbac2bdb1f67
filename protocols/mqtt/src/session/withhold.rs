//! Messages that the client's user may not read, where permissions are checked at delivery.

use isthmus_contract::{CommandError, Delivery, TopicSubscriber};
use isthmus_model::mqtt::Reserved;
use isthmus_model::{ConsumerId, DiscardReason, Outcome};

use super::MqttSession;
use super::lanes::Lane;
use super::packet_ids::Held;
use super::replays::is_replay_consumer;
use super::suspended::DECLINE;
use crate::ReasonCode;
use crate::convert::topic::swapped_text;

impl TopicSubscriber for MqttSession {
    fn exchange_of(&self, routing_key: &str) -> &str {
        self.exchange_for(Reserved::of_key(routing_key))
    }

    fn may_deliver_leftovers(&self, consumer: ConsumerId) -> bool {
        let filters = &self.subscriptions.filters;
        Lane::from_number(consumer.0).is_some_and(|lane| filters.may_deliver_leftovers(lane))
    }

    fn is_leftover(&self, routing_key: &str) -> bool {
        // A `$` topic is never delivered without a matching filter.
        !routing_key.starts_with('$') && !self.subscriptions.filters.matches(routing_key)
    }

    fn withhold(&mut self, delivery: &Delivery) {
        let lane = Lane::from_number(delivery.consumer.0);
        let is_own = lane.is_some() || is_replay_consumer(delivery.consumer);
        // Otherwise anybody could join a group and destroy the messages of its other members.
        let waits = !is_own || self.must_wait(delivery, 0);
        let outcome = if waits { DECLINE } else { Outcome::Accept };
        for sequence in delivery.first..delivery.first + u64::from(delivery.len) {
            if lane.is_some() && !waits {
                self.report_discard(DiscardReason::Forbidden);
            }
            if lane.is_none_or(Lane::is_acknowledged) {
                let held = Held { queue: delivery.queue, sequence, epoch: delivery.epoch };
                self.settle(held, 1, outcome);
            }
        }
    }

    fn is_suspended(&self, exchange: &str, binding_key: &str) -> bool {
        let filter = swapped_text(binding_key);
        self.suspended(&filter).is_some() && **self.source_of(&filter) == *exchange
    }

    fn permissions_changed(&mut self) {
        self.retry_suspended();
        self.check_refused();
    }

    fn check_failed(&mut self, error: &CommandError) {
        self.disconnect(ReasonCode::SERVER_BUSY, Some(&error.to_string()));
    }
}
