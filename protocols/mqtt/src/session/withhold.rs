//! Messages that the client's user may not read, where permissions are checked at delivery.

use isthmus_contract::{CommandError, Delivery, TopicSubscriber};
use isthmus_model::mqtt::Reserved;
use isthmus_model::{ConsumerId, DiscardReason, Outcome};

use super::MqttSession;
use super::lanes::Lane;
use super::packet_ids::Held;
use super::replays::is_replay_consumer;
use crate::ReasonCode;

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
        // Otherwise anybody could join a group and destroy the messages of its other members.
        let for_others = Outcome::Modify { delivery_failed: false, undeliverable_here: true };
        let is_own = lane.is_some() || is_replay_consumer(delivery.consumer);
        let outcome = if is_own { Outcome::Accept } else { for_others };
        for sequence in delivery.first..delivery.first + u64::from(delivery.len) {
            if lane.is_some() {
                self.report_discard(DiscardReason::Forbidden);
            }
            if lane.is_none_or(Lane::is_acknowledged) {
                let held = Held { queue: delivery.queue, sequence, epoch: delivery.epoch };
                self.settle(held, 1, outcome);
            }
        }
    }

    fn permissions_changed(&mut self) {
        self.retry_suspended();
        self.check_refused();
    }

    fn check_failed(&mut self, error: &CommandError) {
        self.disconnect(ReasonCode::SERVER_BUSY, Some(&error.to_string()));
    }
}
