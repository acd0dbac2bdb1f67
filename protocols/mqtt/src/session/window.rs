//! How many QoS 1 and 2 deliveries a client may have in flight (section 4.9).
//!
//! A client that states a Receive Maximum gets that. For the others, the window starts small and
//! doubles while they keep up: on a slow link, a large window delays SUBACK and PINGRESP until the
//! client times out.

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

/// The window of a client that has filled the initial one.
#[derive(Debug)]
pub(super) struct Window {
    limit: u32,
    /// Acknowledgements since `counted_from`.
    acknowledged: u32,
    counted_from: Time,
    /// When it grows unless something is acknowledged.
    stalls_at: Time,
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

    /// Starts the stall timer if the window is full and can grow.
    pub(super) fn watch_window(&mut self) {
        let (limit, now) = (self.window_limit(), self.now);
        if limit < self.inflight_max()
            && self.flights.counted() >= limit
            && !self.is_at_qos2_limit()
        {
            let new = Window { limit, acknowledged: 0, counted_from: now, stalls_at: Time::NEVER };
            let window = self.window.get_or_insert_with(|| Box::new(new));
            window.stalls_at = window.stalls_at.min(now + STALLED);
        }
    }

    /// Counts `count` deliveries that the client has acknowledged.
    pub(super) fn count_acknowledged(&mut self, count: u16) {
        let Some(window) = &mut self.window else { return };
        window.stalls_at = Time::NEVER;
        if self.now.since(window.counted_from) > QUICK {
            (window.acknowledged, window.counted_from) = (0, self.now);
        }
        window.acknowledged += u32::from(count);
        if window.acknowledged >= window.limit {
            self.grow_window();
        }
    }

    pub(super) fn window_stalls_at(&self) -> Time {
        self.window.as_ref().map_or(Time::NEVER, |window| window.stalls_at)
    }

    /// Doubles the window, up to its maximum.
    pub(super) fn grow_window(&mut self) {
        let max = self.inflight_max();
        let Some(window) = &mut self.window else { return };
        let (before, limit) = (window.limit, max.min(window.limit * 2));
        **window =
            Window { limit, acknowledged: 0, counted_from: self.now, stalls_at: Time::NEVER };
        if limit > before {
            self.commands.push_back(Command::Window { window: WINDOW, limit: Some(limit) });
        }
    }
}
