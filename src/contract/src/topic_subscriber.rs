//! Sessions whose read permissions can be checked at delivery.

use isthmus_model::{CommandError, ConsumerId, Delivery};

/// A session that receives only from subscriptions to topics. The driver may then check topic
/// permissions for each message instead of for each subscription.
pub trait TopicSubscriber {
    /// The exchange whose topic permissions apply to a message with `routing_key`.
    fn exchange_of(&self, routing_key: &str) -> &str;

    /// Whether `consumer` may get messages of a subscription that has ended. No check of a
    /// subscription covers these leftovers, so the driver checks each one.
    fn may_deliver_leftovers(&self, consumer: ConsumerId) -> bool;

    /// Whether such a consumer's message with `routing_key` belongs to no current subscription.
    fn is_leftover(&self, routing_key: &str) -> bool;

    /// Settles messages of one topic that the user may not read, without sending them.
    fn withhold(&mut self, delivery: &Delivery);

    /// Whether a binding belongs to a subscription that waits for its permission. Its messages
    /// count as leftovers.
    fn is_suspended(&self, exchange: &str, binding_key: &str) -> bool;

    /// The user's permissions may have changed.
    fn permissions_changed(&mut self);

    /// Ends the connection because a permission cannot be checked now.
    fn check_failed(&mut self, error: &CommandError);
}
