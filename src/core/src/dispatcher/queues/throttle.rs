//! The delivery rate of a queue, which all its consumers and receive requests share.

use std::time::Duration;

use isthmus_model::{QueueId, Time};
use isthmus_rate::{Rate, TokenBucket};

use super::{Queue, Queues};

/// The state of a queue with a `delivery-rate`.
#[derive(Debug)]
pub(super) struct Throttle {
    bucket: TokenBucket,
    /// When its timer is set, in monotonic time.
    wakes_at: Time,
    /// Whether a receive request has used the rate last, and not a consumer.
    was_request: bool,
}

fn elapsed(now: Time) -> Duration {
    now.since(Time(0))
}

impl Queue {
    pub(super) fn set_delivery_rate(&mut self, rate: Option<Rate>) {
        if rate.is_none() && self.rare().is_none() {
            return;
        }
        let throttle = &mut self.rare_mut().throttle;
        let before = throttle.take();
        *throttle = rate.map(|rate| {
            let mut bucket = before.map_or_else(|| TokenBucket::new(rate), |it| it.bucket);
            bucket.set_rate(rate);
            Box::new(Throttle { bucket, wakes_at: Time(0), was_request: false })
        });
    }

    /// How many messages its rate allows now; `None` if it has no rate.
    #[inline]
    pub(crate) fn rate_allowance(&self, now: Time) -> Option<u32> {
        Some(self.rare()?.throttle.as_ref()?.bucket.available(elapsed(now)))
    }

    /// Counts deliveries against its rate, if it has one.
    #[inline]
    pub(crate) fn spend_rate(&mut self, count: u32, now: Time, is_request: bool) {
        if self.rare().is_some_and(|rare| rare.throttle.is_some())
            && let Some(throttle) = &mut self.rare_mut().throttle
        {
            throttle.bucket.take(count, elapsed(now));
            throttle.was_request = is_request;
        }
    }

    /// Whether consumers are served before receive requests now. Under a rate they alternate, because
    /// those who come first can use all of it.
    #[inline]
    pub(crate) fn serves_consumers_first(&self) -> bool {
        self.rare().and_then(|rare| rare.throttle.as_ref()).is_some_and(|it| it.was_request)
    }
}

impl Queues {
    /// Serves a queue again when its rate allows the next delivery.
    pub(crate) fn wait_for_rate(&mut self, id: QueueId, now: Time) {
        let Some(queue) = self.get_mut(id) else { return };
        let throttle = queue.rare_mut().throttle.as_mut();
        let Some(throttle) = throttle.filter(|throttle| throttle.wakes_at <= now) else { return };
        // In whole milliseconds, so that a high rate does not take a turn for each message.
        let wait_ms = throttle.bucket.wait(elapsed(now)).as_nanos().div_ceil(1_000_000);
        let at = now + Duration::from_millis(wait_ms as u64);
        throttle.wakes_at = at;
        queue.counters_mut().rate_waits += 1;
        self.wake_at(at, id);
    }
}
