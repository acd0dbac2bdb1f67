//! A consumer has one subscription to a shard at a time. A later one takes over.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::QueueId;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How long a new subscription cannot be taken over.
const PROTECTED_FOR: Duration = Duration::from_secs(5);

/// The shard's stream, the consumer's name, and when that was registered.
type Key = (QueueId, Arc<str>, Option<u64>);

/// The active subscriptions, each with its start. Dropping a sender ends its subscription.
#[derive(Default)]
pub(super) struct Claims(Mutex<HashMap<Key, (Instant, oneshot::Sender<()>)>>);

/// The right to be a consumer's subscription to a shard.
pub(super) struct Claim<'c> {
    claims: &'c Claims,
    key: Key,
    taken_over: oneshot::Receiver<()>,
}

impl Claims {
    /// `None` if there is a subscription that cannot be taken over yet.
    pub(super) fn claim(&self, key: Key) -> Option<Claim<'_>> {
        let mut active = self.0.lock();
        if active.get(&key).is_some_and(|(since, _)| since.elapsed() < PROTECTED_FOR) {
            return None;
        }
        let (sender, taken_over) = oneshot::channel();
        active.insert(key.clone(), (Instant::now(), sender));
        Some(Claim { claims: self, key, taken_over })
    }
}

impl Claim<'_> {
    /// Waits until another subscription takes over.
    pub(super) async fn taken_over(&mut self) {
        let _ = (&mut self.taken_over).await;
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.taken_over.close();
        let mut active = self.claims.0.lock();
        // The entry of a successor is still open.
        if active.get(&self.key).is_some_and(|(_, sender)| sender.is_closed()) {
            active.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_subscription_is_taken_over_after_five_seconds() {
        let claims = Claims::default();
        let claim = |consumer: &str| claims.claim((QueueId(1), consumer.into(), Some(1)));
        let mut first = claim("a").expect("the first");
        assert!(claim("a").is_none() && claim("b").is_some());

        tokio::time::advance(PROTECTED_FOR).await;
        let second = claim("a").expect("it takes over");
        first.taken_over().await;
        drop(first);
        assert!(claim("a").is_none());
        drop(second);
        assert!(claims.0.lock().is_empty());
    }
}
