//! How much is taken from a remote source.
//!
//! When a connection ends, the server counts a failed delivery for each unsettled message, and may
//! drop it after a few. So the bridge holds as few as possible while it cannot forward them.

use tokio::time::Instant;

use super::Pump;
use crate::end::Window;
use crate::meter::Part;

/// Flow control for a remote source.
#[derive(Default)]
pub(super) struct Intake {
    /// Whether messages are taken one at a time until one is settled.
    starts_slowly: bool,
    has_progressed: bool,
    /// Whether a batch waits for a destination that blocks it or does not answer.
    is_blocked: bool,
    /// The window that leaves room for isolation's next probe, and when it may grow again.
    probing: Option<(u16, Instant)>,
}

impl Intake {
    /// A message was settled.
    pub(super) fn note_progress(&mut self) {
        (self.has_progressed, self.is_blocked) = (true, false);
    }
}

impl Pump<'_> {
    /// Decides how the source starts.
    pub(super) fn begin_intake(&mut self) {
        let source = self.cx.definition.source;
        // A function that gives failed messages back gets full batches, as in an event source mapping.
        let is_limited = source.limits_deliveries && self.source.lease_terms().is_none();
        let stats = self.cx.meter.lock();
        let may_have_backlog = source.hides_unsettled || stats.backlog != Some(0);
        // A new process or leader does not know how the last connection ended.
        self.intake.starts_slowly = stats.was_stuck.unwrap_or(is_limited && may_have_backlog);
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
    }

    pub(super) fn is_destination_down(&self) -> bool {
        // Only a message can show that an open destination works again.
        (self.pace.keeps_failing() || self.intake.is_blocked)
            && !(self.is_open() && self.held.is_empty())
    }

    pub(super) fn window(&mut self) -> Window {
        let is_slow = self.intake.starts_slowly && !self.intake.has_progressed;
        let is_down = self.is_destination_down();
        if !is_down || !self.isolation.is_active() {
            self.intake.probing = None;
        } else if self.isolation.lacks_probe()
            && self.intake.probing.is_none_or(|(_, at)| at <= Instant::now())
        {
            let size = u16::try_from(self.held.len() + 1).unwrap_or(u16::MAX);
            self.intake.probing = Some((size, self.pace.resume_at));
        }
        match self.intake.probing {
            Some((size, _)) => Window::Reduced(size),
            None if is_down => Window::Reduced(0),
            None if is_slow => Window::Reduced(1),
            None => Window::Full,
        }
    }
}
