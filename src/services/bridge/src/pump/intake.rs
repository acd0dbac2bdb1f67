//! How much is taken from a remote source.
//!
//! When a connection ends, the server counts a failed delivery for each unsettled message, and may
//! drop it after a few. So the bridge holds as few as possible while it cannot forward them.

use tokio::time::Instant;

use super::Pump;
use crate::definition::{Changes, Definition};
use crate::end::Window;
use crate::meter::Part;

/// The most messages that one receive from SQS returns.
const RECEIVE_MAX: usize = 10;

/// Flow control for a remote source.
#[derive(Default)]
pub(super) struct Intake {
    /// Whether messages are taken one at a time until one is settled.
    starts_slowly: bool,
    has_progressed: bool,
    /// By how much the window for a broker exceeds one message. As in TCP, it grows with each settled
    /// message, and a failure halves it.
    growth: usize,
    /// Messages that wait for a retry of their own. They must not keep the others out.
    set_aside: usize,
    /// Whether a batch waits for a destination that blocks it or does not answer.
    is_blocked: bool,
    /// The window that leaves room for isolation's next probe, and when it may grow again.
    probing: Option<(u16, Instant)>,
}

impl Intake {
    /// Messages were settled.
    pub(super) fn note_progress(&mut self, count: usize, prefetch: u16) {
        (self.has_progressed, self.is_blocked) = (true, false);
        self.growth = (self.growth + count).min(prefetch.into());
    }

    /// The destination is full, or has failed.
    pub(super) fn note_failure(&mut self) {
        self.growth /= 2;
    }
}

impl Pump<'_> {
    /// Decides how the source starts.
    pub(super) fn begin_intake(&mut self) {
        let Changes { exchange, routing_key, .. } = &self.cx.definition.changes;
        // If addresses vary, the refusal of the first message says nothing about the next ones.
        if exchange.iter().chain(routing_key).any(|template| template.constant().is_none()) {
            self.intake.growth = RECEIVE_MAX - 1;
        }
        let stats = self.cx.meter.lock();
        // A new process or leader does not know how the last connection ended.
        let is_limited = self.cx.definition.source.limits_deliveries;
        self.intake.starts_slowly =
            stats.was_stuck.unwrap_or(is_limited && stats.backlog != Some(0));
    }

    /// Records for the next connection how this one ended.
    pub(super) fn end_intake(&self, has_failed: bool) {
        let Intake { starts_slowly, has_progressed, .. } = self.intake;
        let was_stuck = self.is_destination_down()
            || !has_progressed && (has_failed || starts_slowly || !self.held.is_empty());
        if self.is_started {
            self.cx.meter.lock().was_stuck = Some(was_stuck);
        }
    }

    /// Called every second.
    pub(super) fn review_intake(&mut self, now: Instant) {
        let quiet = now - self.active_at;
        let has_error = self.cx.meter.lock().failures[Part::Destination as usize].is_some();
        let timeout = if has_error { super::IDLE_AFTER } else { self.stalled_after() };
        self.intake.is_blocked = self.batches > 0 && quiet >= timeout;
        if self.batches == 0 && !self.lanes.is_ready() {
            self.intake.set_aside = self.held.len();
        }
    }

    pub(super) fn is_destination_down(&self) -> bool {
        // Only a message can show that an open destination works again.
        (self.pace.keeps_failing() || self.intake.is_blocked)
            && !(self.is_open() && self.held.is_empty())
    }

    /// How many messages the destination can be expected to take soon; `None` for any number.
    fn demand(&self) -> Option<usize> {
        let Definition { source, destination, rate_limit, .. } = &self.cx.definition;
        let demand = match () {
            () if self.intake.starts_slowly && !self.intake.has_progressed => Some(1),
            () if !source.limits_receives => None,
            // Each invocation has its next batch ready.
            () if destination.function.is_some() => Some(2 * self.pace.capacity()),
            // The queues and streams of AWS never wait for a consumer.
            () if destination.uses_uplink => None,
            () => Some(1 + self.intake.growth),
        };
        demand.into_iter().chain(rate_limit.map(|limit| limit.window())).min()
    }

    pub(super) fn window(&mut self) -> Window {
        self.intake.set_aside = self.intake.set_aside.min(self.held.len());
        let is_down = self.is_destination_down();
        if !is_down || !self.isolation.is_active() {
            self.intake.probing = None;
        } else if self.isolation.lacks_probe()
            && self.intake.probing.is_none_or(|(_, at)| at <= Instant::now())
        {
            // Messages behind a suspect of their group are no probes, and there may be many more.
            let blocked = self.held.len().saturating_sub(self.lanes.eligible().count());
            let size = u16::try_from(self.held.len() + blocked + 1).unwrap_or(u16::MAX);
            self.intake.probing = Some((size, self.pace.resume_at));
        }
        match self.intake.probing {
            Some((size, _)) => Window::Reduced(size),
            None if is_down => Window::Reduced(0),
            None => self.demand().map_or(Window::Full, |count| {
                Window::Reduced(u16::try_from(self.intake.set_aside + count).unwrap_or(u16::MAX))
            }),
        }
    }
}
