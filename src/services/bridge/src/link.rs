//! Adapts the bytes in flight, and the timeouts, to the network link.
//!
//! TCP shares a link among the requests, but does not limit how many wait for it. The *window* is
//! what the link delivers within a *target* time of a few seconds. Each completed request measures
//! that, from the bytes of all requests that completed while it was in flight.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const WINDOW_FIRST: f64 = 65_536.0;
const WINDOW_MIN: f64 = 4_096.0;

/// The target is this many times the latency, so that the window grows quickly on a long link.
const LATENCIES: u32 = 3;
const TARGET_MIN: Duration = Duration::from_secs(2);

/// A request moves the window by at most so many times its own size, up and down.
const GROWTH: f64 = 4.0;
const SHRINKAGE: f64 = 2.0;

/// The window grows to at most this many times what was in use: a burst says little about a link.
const HEADROOM: f64 = 8.0;

/// Timeouts allow for a link that is this many times slower than measured, down to 1 KiB/s.
const MARGIN: u32 = 10;
const SLOWEST_BYTES_PER_S: f64 = 1_024.0;

/// One direction of the link, as one bridge sees it. Clones share their state.
#[derive(Clone)]
pub(crate) struct Link(Arc<Mutex<State>>);

struct State {
    window: f64,
    /// The shortest request since one had the link to itself.
    latency: Option<Duration>,
    target_max: Duration,
    requests: usize,
    in_flight: usize,
    delivered: u64,
    timed_out_at: Option<Instant>,
}

/// A request in flight. Dropping it measures nothing.
pub(crate) struct Transfer {
    link: Link,
    bytes: usize,
    began: Instant,
    delivered_before: u64,
    began_alone: bool,
}

impl State {
    fn target(&self) -> Duration {
        (self.latency.unwrap_or_default() * LATENCIES).clamp(TARGET_MIN, self.target_max)
    }

    fn duration(&self, bytes: usize) -> Duration {
        self.target().mul_f64(bytes as f64 / self.window)
    }
}

impl Link {
    /// For requests that may take `timeout` apart from their transfer.
    pub(crate) fn new(timeout: Duration) -> Link {
        Link(Arc::new(Mutex::new(State {
            window: WINDOW_FIRST,
            latency: None,
            target_max: TARGET_MIN.max(timeout / 2),
            requests: 0,
            in_flight: 0,
            delivered: 0,
            timed_out_at: None,
        })))
    }

    /// The bytes that may be in flight.
    pub(crate) fn window(&self) -> usize {
        self.0.lock().window as usize
    }

    /// Whether another request may start. It may exceed the window, so that any size passes.
    pub(crate) fn has_room(&self) -> bool {
        let state = self.0.lock();
        (state.in_flight as f64) < state.window
    }

    /// How long `bytes` are expected to take.
    pub(crate) fn duration(&self, bytes: usize) -> Duration {
        self.0.lock().duration(bytes)
    }

    /// What a timeout adds for a request of `bytes`, which shares the link with all in flight.
    pub(crate) fn allowance(&self, bytes: usize) -> Duration {
        let state = self.0.lock();
        let bytes = bytes.max(state.in_flight);
        let longest = Duration::from_secs_f64(bytes as f64 / SLOWEST_BYTES_PER_S);
        longest.min(state.duration(bytes) * MARGIN)
    }

    pub(crate) fn start(&self, bytes: usize, now: Instant) -> Transfer {
        let mut state = self.0.lock();
        state.requests += 1;
        state.in_flight += bytes;
        Transfer {
            link: self.clone(),
            bytes,
            began: now,
            delivered_before: state.delivered,
            began_alone: state.requests == 1,
        }
    }

    /// A request has used up its `allowance`. Returns a longer one if other requests have found the
    /// link slower meanwhile.
    ///
    /// Otherwise it has timed out, and the measurements are void. If the link is fast after all, a few
    /// requests restore the window.
    pub(crate) fn extend(
        &self,
        began: Instant,
        bytes: usize,
        allowance: Duration,
        now: Instant,
    ) -> Option<Duration> {
        let (longer, mut state) = (self.allowance(bytes), self.0.lock());
        // Requests that were in flight together may have lost their connections together.
        if state.timed_out_at.is_some_and(|at| at > began) {
            return None;
        }
        if longer > allowance {
            return Some(longer);
        }
        state.window = (state.window.min(WINDOW_FIRST) / 2.0).max(WINDOW_MIN);
        state.timed_out_at = Some(now);
        None
    }
}

impl Transfer {
    /// The response begins. If that took long, the server was waiting, and the transfer starts now.
    pub(crate) fn skip_wait(&mut self, now: Instant) {
        let state = self.link.0.lock();
        if now - self.began > state.target() {
            (self.began, self.delivered_before) = (now, state.delivered);
        }
    }

    /// The request is complete, and has delivered `bytes`.
    pub(crate) fn finish(self, bytes: usize, now: Instant) {
        let (mut state, took) = (self.link.0.lock(), now - self.began);
        state.delivered += bytes as u64;
        // Without queueing to blame, a slow request means that the latency has risen.
        let is_unqueued = self.began_alone && state.requests == 1 || state.window <= WINDOW_MIN;
        let shortest = state.latency.filter(|_| !is_unqueued);
        state.latency = Some(shortest.map_or(took, |shortest| shortest.min(took)));
        let speedup = state.target().div_duration_f64(took).min(HEADROOM);
        let measured = (state.delivered - self.delivered_before) as f64 * speedup;
        // A quick request may not have used the whole window, so it never shrinks it.
        let shrinkage = if speedup < 1.0 { SHRINKAGE } else { 0.0 };
        let (window, bytes) = (state.window, bytes as f64);
        state.window =
            measured.clamp(window - shrinkage * bytes, window + GROWTH * bytes).max(WINDOW_MIN);
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let mut state = self.link.0.lock();
        state.requests -= 1;
        state.in_flight -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);
    const STEP: Duration = Duration::from_millis(50);
    const MIXED: [usize; 7] = [300, 100_000, 1_000, 1_000, 1_000_000, 100_000, 300];

    struct Request {
        bridge: usize,
        transfer: Transfer,
        unsent: f64,
        /// Counts down once all is sent.
        latency: Duration,
        allowance: Option<Duration>,
    }

    /// Bridges with endless backlogs, whose requests get equal shares of one link.
    struct Simulation {
        now: Instant,
        links: Vec<Link>,
        sizes: std::iter::Cycle<std::vec::IntoIter<usize>>,
        requests: Vec<Request>,
        timeouts: usize,
    }

    impl Simulation {
        fn new(bridges: usize, sizes: &[usize]) -> Simulation {
            Simulation {
                now: Instant::now(),
                links: (0..bridges).map(|_| Link::new(TIMEOUT)).collect(),
                sizes: Vec::from(sizes).into_iter().cycle(),
                requests: Vec::new(),
                timeouts: 0,
            }
        }

        fn start_requests(&mut self, latency: Duration) {
            for (bridge, link) in self.links.iter().enumerate() {
                while link.has_room() && link.0.lock().requests < 64 {
                    let mut bytes = 0;
                    for _ in 0..10 {
                        if bytes < (link.window() / 2).min(1 << 20) {
                            bytes += self.sizes.next().expect("a cycle");
                        }
                    }
                    let (transfer, unsent) = (link.start(bytes, self.now), bytes as f64);
                    let allowance = None;
                    self.requests.push(Request { bridge, transfer, unsent, latency, allowance });
                }
            }
        }

        /// Returns the bytes per second that were delivered.
        fn run(&mut self, seconds: u32, bytes_per_s: f64, latency_ms: u64) -> f64 {
            let mut delivered = 0;
            for _ in 0..seconds * 20 {
                self.start_requests(Duration::from_millis(latency_ms));
                self.now += STEP;
                let sending = self.requests.iter().filter(|each| each.unsent > 0.0).count();
                for mut request in std::mem::take(&mut self.requests) {
                    let Transfer { bytes, began, .. } = request.transfer;
                    let link = &self.links[request.bridge];
                    if request.unsent > 0.0 {
                        request.unsent -= bytes_per_s * STEP.as_secs_f64() / sending as f64;
                    } else {
                        request.latency = request.latency.saturating_sub(STEP);
                    }
                    let allowance = *request.allowance.get_or_insert_with(|| link.allowance(bytes));
                    if request.unsent <= 0.0 && request.latency.is_zero() {
                        request.transfer.finish(bytes, self.now);
                        delivered += bytes;
                    } else if self.now < began + TIMEOUT + allowance {
                        self.requests.push(request);
                    } else if let Some(longer) = link.extend(began, bytes, allowance, self.now) {
                        self.requests.push(Request { allowance: Some(longer), ..request });
                    } else {
                        self.timeouts += 1;
                    }
                }
            }
            delivered as f64 / f64::from(seconds)
        }
    }

    #[test]
    fn slow_links_are_filled_without_timeouts() {
        for rate in [8_000.0, 62_500.0, 1_250_000.0] {
            for sizes in [&[1_000][..], &[100_000], &[1_000_000], &MIXED] {
                let mut simulation = Simulation::new(1, sizes);
                let used = simulation.run(if rate < 1e6 { 900 } else { 60 }, rate, 50) / rate;
                assert!(used > 0.8 && simulation.timeouts == 0, "{rate} {sizes:?}: {used}");
            }
        }
    }

    #[test]
    fn the_window_holds_a_few_seconds() {
        let mut simulation = Simulation::new(1, &[1_000]);
        simulation.run(120, 62_500.0, 50);
        let seconds = simulation.links[0].window() as f64 / 62_500.0;
        assert!((1.5..6.0).contains(&seconds), "{seconds}");
    }

    #[test]
    fn fast_links_soon_get_all_requests_whatever_their_latency() {
        for (latency_ms, seconds) in [(50, 1), (300, 3), (1_500, 20)] {
            let mut simulation = Simulation::new(1, &[20_000]);
            simulation.run(seconds, 1e10, latency_ms);
            assert!(simulation.links[0].window() > 64 * 200_000, "{latency_ms}");
        }
    }

    #[test]
    fn the_window_recovers_from_a_rise_in_latency() {
        let mut simulation = Simulation::new(1, &[1_000]);
        simulation.run(5, 1e9, 50);
        simulation.run(120, 1e9, 3_000);
        assert!(simulation.run(30, 1e9, 3_000) > 0.8 * 640_000.0 / 3.0);
    }

    #[test]
    fn bridges_share_a_link() {
        let mut simulation = Simulation::new(5, &MIXED);
        let used = simulation.run(900, 62_500.0, 50) / 62_500.0;
        assert!(used > 0.8 && simulation.timeouts <= 5, "{used} {}", simulation.timeouts);
    }

    #[test]
    fn a_change_of_rate_costs_one_window_at_most() {
        for (slow, timeouts_max) in [(250_000.0, 0), (20_000.0, 20)] {
            let mut simulation = Simulation::new(1, &[100_000]);
            simulation.run(20, 1_250_000.0, 50);
            simulation.run(60, slow, 50);
            assert!(simulation.run(120, slow, 50) > 0.8 * slow);
            assert!(simulation.run(30, 1_250_000.0, 50) > 0.8 * 1_250_000.0);
            assert!(simulation.timeouts <= timeouts_max, "{slow}: {}", simulation.timeouts);
        }
    }

    #[test]
    fn timeouts_grow_until_a_request_passes() {
        let mut simulation = Simulation::new(1, &[100_000]);
        assert!(simulation.run(600, 1_500.0, 50) > 1_000.0);
        assert!((1..=2).contains(&simulation.timeouts), "{}", simulation.timeouts);
    }
}
