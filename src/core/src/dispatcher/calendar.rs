//! Changes the relation of log time to Unix time.

use std::sync::Arc;

use isthmus_model::{Calendar, ClockCorrection, Time};

use super::Dispatcher;
use crate::Fact;

impl Dispatcher {
    /// Converts log times to timestamps. Includes uncommitted changes.
    pub fn calendar(&self) -> &Arc<Calendar> {
        &self.turn.calendar
    }

    /// The timestamp of a message that arrives now.
    pub fn unix_time(&self) -> Time {
        self.turn.unix_time()
    }

    /// Makes timestamps continue from `unix`. Ages and deadlines do not change.
    pub fn correct_time(&mut self, unix: Time) {
        let (log_ms, unix_ms) = (self.turn.clock.log.as_millis(), unix.as_millis());
        self.change_calendar(|new| new.corrections.push(ClockCorrection { log_ms, unix_ms }));
        self.routing.restart_stamps();
    }

    /// Sets [`Calendar::is_unconfirmed`].
    pub fn set_time_unconfirmed(&mut self, is_unconfirmed: bool) {
        if self.turn.calendar.is_unconfirmed != is_unconfirmed {
            self.change_calendar(|new| new.is_unconfirmed = is_unconfirmed);
        }
    }

    fn change_calendar(&mut self, change: impl FnOnce(&mut Calendar)) {
        change(Arc::make_mut(&mut self.turn.calendar));
        let bytes = 16 * (1 + self.turn.calendar.corrections.len() as u64);
        self.turn.proposals.add(Fact::Calendar(Arc::clone(&self.turn.calendar)), bytes);
    }
}
