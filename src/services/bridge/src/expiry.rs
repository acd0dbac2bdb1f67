//! A message's time to live keeps running while the bridge holds it.

use std::time::Duration;

use isthmus_amqp10::convert::ABSOLUTE_EXPIRY;
use tokio::time::Instant;

use crate::message::Message;

/// The precision of a forwarded time to live. It is also the time allowed for a message that was
/// delivered with none left: a time to live of 0 means "only to a consumer that is ready".
pub(crate) const TOLERANCE: Duration = Duration::from_secs(1);

/// When a message expires. The default is never.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Expiry {
    /// By its own time to live, which travels with it.
    own: Option<Instant>,
    /// It is not sent after this time. The time to live of its source queue counts too.
    pub(crate) deadline: Option<Instant>,
}

impl Expiry {
    /// For a message that had so many milliseconds left when it arrived.
    pub(crate) fn new(arrived_at: Instant, own_ms: Option<u64>, queue_ms: Option<u64>) -> Expiry {
        let after = |ms| arrived_at.checked_add(Duration::from_millis(ms));
        let deadline = match own_ms.into_iter().chain(queue_ms).min() {
            Some(0) => Some(arrived_at + TOLERANCE),
            least => least.and_then(after),
        };
        Expiry { own: own_ms.and_then(after), deadline }
    }

    pub(crate) fn is_over(self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}

impl Message {
    /// Starts the clock for a message that has just arrived from a remote source. Call it after
    /// setting `properties` and `waited_ms`.
    pub fn start_expiry(&mut self) {
        let Some(ttl_ms) = self.properties.expiry_ms else { return };
        let now = Instant::now();
        self.expiry = Expiry::new(now, Some(ttl_ms.saturating_sub(self.waited_ms)), None);
        if self.waited_ms > ttl_ms {
            self.expiry.deadline = Some(now);
        }
    }

    /// Sets the time to live to what is left of it. A message that passes at once stays unchanged.
    pub(crate) fn update_ttl(&mut self, now: Instant) {
        let Some(end) = self.expiry.own else { return };
        // To AMQP 1.0 and some MQTT servers, 0 means "never".
        let left_ms = ((end - now).as_millis() as u64).max(1);
        let is_close =
            |ms: u64| ms.saturating_sub(left_ms) <= (ms / 100).min(TOLERANCE.as_millis() as u64);
        if !self.properties.expiry_ms.is_some_and(is_close) {
            self.properties.expiry_ms = Some(left_ms);
        }
    }

    /// Whether its time to live is out of date, in a batch that `began` and has had to wait.
    pub(crate) fn has_stale_ttl(&self, began: Instant) -> bool {
        self.expiry.deadline.is_some() && began.elapsed() > TOLERANCE
    }

    /// Removes every form of its time to live.
    pub(crate) fn clear_expiry(&mut self) {
        (self.expiry, self.properties.expiry_ms) = (Expiry::default(), None);
        self.remove_headers(|name| name == ABSOLUTE_EXPIRY);
    }
}
