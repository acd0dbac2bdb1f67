//! How many QoS 1 and 2 deliveries a client may have in flight (section 4.9).
//!
//! A client that states a Receive Maximum gets that. For the others, the window starts small and
//! grows while that makes them faster. If the link or the client is the limit, a larger window only
//! delays SUBACK and PINGRESP, until the client times out.

use std::time::Duration;

use isthmus_contract::Command;
use isthmus_model::Time;

use super::MqttSession;
use super::lanes::WINDOW;
use crate::codec::Version;

/// Mosquitto's default `max_inflight_messages`.
const INITIAL: u32 = 20;

/// Unfinished QoS 2 deliveries before 5.0. While a Mosquitto bridge has this many, it acknowledges
/// and drops further messages, also those of QoS 1.
const QOS2_MAX_BEFORE_5: u16 = 20;

/// The window doubles when a whole one is acknowledged within this time.
const QUICK: Duration = Duration::from_secs(1);

/// It also doubles when it is full for this long without any acknowledgement, so that a client
/// that acknowledges in larger batches does not wait forever.
const STALLED: Duration = Duration::from_secs(5);

/// If a round takes longer, the window grows only by a quarter, to stay within the keep alive.
const LONG_ROUND: Duration = Duration::from_secs(10);

/// Rounds without growth after an attempt that did not help.
const PAUSED_ROUNDS: u8 = 4;

/// The time from a full window until as many deliveries are acknowledged.
#[derive(Clone, Copy, Debug)]
struct Round {
    began_at: Time,
    acknowledged: u32,
}

/// The window of a client that has filled the initial one.
#[derive(Debug)]
pub(super) struct Window {
    limit: u32,
    /// Acknowledgements since `counted_from`.
    acknowledged: u32,
    counted_from: Time,
    /// When it grows unless something is acknowledged.
    stalls_at: Time,
    round: Option<Round>,
    /// The limit before an attempt to grow, and the duration of its last round.
    before: Option<(u32, Duration)>,
    paused_rounds: u8,
}

impl Window {
    fn new(limit: u32, now: Time) -> Window {
        Window {
            limit,
            acknowledged: 0,
            counted_from: now,
            stalls_at: Time::NEVER,
            round: None,
            before: None,
            paused_rounds: 0,
        }
    }

    /// Counts acknowledgements, and changes the limit if they call for that.
    fn count(&mut self, count: u32, now: Time, max: u32) {
        self.stalls_at = Time::NEVER;
        if now.since(self.counted_from) > QUICK {
            (self.acknowledged, self.counted_from) = (0, now);
        }
        self.acknowledged += count;
        let Some(round) = &mut self.round else { return self.double_if_quick(now, max) };
        round.acknowledged += count;
        let took = now.since(round.began_at);
        if round.acknowledged >= self.limit {
            self.end_round(took, now, max);
        } else {
            self.double_if_quick(now, max);
        }
    }

    fn double_if_quick(&mut self, now: Time, max: u32) {
        if self.acknowledged >= self.limit {
            *self = Window::new(max.min(self.limit * 2), now);
        }
    }

    /// If the window was the limit, a larger one is acknowledged in the same time as before.
    /// Otherwise the time grows with it. Half way between the two decides.
    fn end_round(&mut self, took: Duration, now: Time, max: u32) {
        let limit = self.limit;
        let in_vain = |(smaller, before): &(u32, Duration)| {
            took * (2 * smaller) > *before * (smaller + limit)
        };
        *self = if took <= QUICK {
            Window::new(max.min(limit * 2), now)
        } else if let Some((smaller, _)) = self.before.filter(in_vain) {
            Window { paused_rounds: PAUSED_ROUNDS, ..Window::new(smaller, now) }
        } else if self.paused_rounds > 0 {
            Window { paused_rounds: self.paused_rounds - 1, ..Window::new(limit, now) }
        } else {
            let step = if took > LONG_ROUND { limit.div_ceil(4) } else { limit };
            Window { before: Some((limit, took)), ..Window::new(max.min(limit + step), now) }
        };
    }
}

impl MqttSession {
    /// The largest window [MQTT-3.3.4-9].
    pub(super) fn inflight_max(&self) -> u32 {
        let max = self.config.inflight_max;
        self.peer.receive_max.map_or(max, |stated| stated.get().min(max)).into()
    }

    /// The current window.
    pub(super) fn window_limit(&self) -> u32 {
        match &self.window {
            Some(window) => window.limit,
            None if self.peer.receive_max.is_some() => self.inflight_max(),
            None => self.inflight_max().min(INITIAL),
        }
    }

    /// How many more deliveries may be sent now.
    pub(super) fn quota(&self) -> u32 {
        if self.is_at_qos2_limit() {
            return 0;
        }
        self.window_limit().saturating_sub(self.flights.counted())
    }

    pub(super) fn has_quota(&self) -> bool {
        self.quota() > 0
    }

    /// It applies to all MQTT 3 clients, because not every bridge announces itself.
    pub(super) fn has_qos2_limit(&self) -> bool {
        self.version() != Version::V5
    }

    fn is_at_qos2_limit(&self) -> bool {
        self.has_qos2_limit() && self.flights.counted_qos2() >= QOS2_MAX_BEFORE_5
    }

    /// Starts the stall timer and a round if the window is full and can change.
    pub(super) fn watch_window(&mut self) {
        let (limit, now) = (self.window_limit(), self.now);
        let can_grow = limit < self.inflight_max();
        let is_on_trial = self.window.as_ref().is_some_and(|window| window.before.is_some());
        if (can_grow || is_on_trial) && self.flights.counted() >= limit && !self.is_at_qos2_limit()
        {
            let window = self.window.get_or_insert_with(|| Box::new(Window::new(limit, now)));
            window.stalls_at = window.stalls_at.min(now + STALLED);
            window.round.get_or_insert(Round { began_at: now, acknowledged: 0 });
        }
    }

    /// Counts `count` deliveries that the client has acknowledged.
    pub(super) fn count_acknowledged(&mut self, count: u16) {
        self.change_window(|window, now, max| window.count(count.into(), now, max));
    }

    pub(super) fn window_stalls_at(&self) -> Time {
        self.window.as_ref().map_or(Time::NEVER, |window| window.stalls_at)
    }

    /// Doubles the window, up to its maximum.
    pub(super) fn grow_window(&mut self) {
        self.change_window(|window, now, max| {
            *window = Window::new(max.min(window.limit * 2), now)
        });
    }

    /// Calls `change` with the time and the largest limit, and tells the broker of a new limit.
    fn change_window(&mut self, change: impl FnOnce(&mut Window, Time, u32)) {
        let max = self.inflight_max();
        let Some(window) = &mut self.window else { return };
        let before = window.limit;
        change(window, self.now, max);
        if window.limit != before {
            self.commands.push_back(Command::Window { window: WINDOW, limit: Some(window.limit) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits of a window that is always full, after each of 12 rounds. `seconds` gives the
    /// duration of a round for a limit.
    fn limits(seconds: impl Fn(u32) -> u32) -> Vec<u32> {
        let mut now = Time(1_000_000_000);
        let mut window = Window::new(INITIAL, now);
        let round = |_| {
            let limit = window.limit;
            window.round = Some(Round { began_at: now, acknowledged: 0 });
            for _ in 0..limit {
                now = now + Duration::from_secs(seconds(limit).into()) / limit;
                window.count(1, now, 200);
            }
            window.limit
        };
        (0..12).map(round).collect()
    }

    #[test]
    fn it_grows_for_a_client_that_works_on_messages_concurrently() {
        assert_eq!(limits(|_| 3)[..5], [40, 80, 160, 200, 200]);
        assert_eq!(limits(|_| 60)[..4], [25, 32, 40, 50]);
    }

    #[test]
    fn it_returns_to_its_size_if_the_link_is_the_limit() {
        assert_eq!(limits(|limit| limit / 5), [40, 20, 20, 20, 20, 20, 40, 20, 20, 20, 20, 20]);
        assert_eq!(limits(|limit| limit * 2)[..2], [25, 20]);
    }
}
