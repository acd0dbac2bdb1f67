//! Chooses the log time of a new term, and keeps timestamps in line with the reference time.

use std::sync::Weak;
use std::time::Duration;

use isthmus_model::{CommandError, Time};
use tokio::time::{Instant, sleep};

use super::leading::Leading;
use super::{Engine, Input, Role};
use crate::Broker;
use crate::clock::{
    CLOCK_TOLERANCE, ClockSource, PRECISION, Reference, Support, is_skewed, offset_ms,
};
use crate::driver::Driver;

/// How often the leader compares log time with the reference time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often an operator's correction is checked for its commit.
const COMMIT_POLL: Duration = Duration::from_millis(10);

/// A clock without peers is believed once it has been ahead for this long.
const STEP_BELIEVED_AFTER: Duration = Duration::from_secs(60);

/// Checks log time for as long as the engine exists.
pub(crate) async fn keep_time(driver: Weak<dyn Driver>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(driver) = driver.upgrade() else { return };
        driver.submit(Input::Inspect(Box::new(|engine| engine.check_time(false))));
    }
}

impl Engine {
    /// The log time of the current turn, in which messages age; `None` unless this node leads.
    pub fn log_time(&self) -> Option<Time> {
        self.serving().map(Leading::log_time)
    }

    /// The clock of a new term. Only here does log time jump, by the time since the last entry.
    pub(super) fn term_clock(&self, reference: Option<Reference>) -> ClockSource {
        let ledger = &self.state_machine.ledger;
        let (last, calendar) = (ledger.time(), ledger.calendar());
        let observed = self.time_applied_at.elapsed();
        let gap = |time: Time| time.since(calendar.to_unix(last));
        let passed = match reference {
            // An empty log has no time to continue from, and nothing that could expire.
            _ if last == Time(0) => {
                gap(reference.map_or_else(|| self.clocks.system_time(), |one| one.time))
            }
            Some(Reference { time, support }) if !calendar.is_unconfirmed => match support {
                Support::Alone | Support::Majority => gap(time),
                Support::Disputed => gap(time).max(observed),
            },
            _ => observed,
        };
        ClockSource::new(self.start, (last + passed).max(self.proposed_time))
    }

    /// Slews log time, corrects timestamps that lag, and logs whether the clocks confirm them.
    pub(super) fn check_time(&mut self, is_new_term: bool) {
        let Role::Leading(leading) = &mut self.role else {
            return self.clocks.set_log_offset(None);
        };
        let reference = self.clocks.reference();
        let dispatcher = &mut leading.dispatcher;
        dispatcher.set_clock(leading.clock.now());
        if let Some(Reference { time, support }) = reference {
            let is_unconfirmed = dispatcher.calendar().is_unconfirmed;
            let lag = time.since(dispatcher.unix_time());
            self.lagging_since =
                (lag > CLOCK_TOLERANCE).then(|| self.lagging_since.unwrap_or_else(Instant::now));
            let has_lasted =
                self.lagging_since.is_some_and(|it| it.elapsed() >= STEP_BELIEVED_AFTER);
            let lag_max = match support {
                Support::Majority if is_unconfirmed => PRECISION,
                Support::Alone if is_unconfirmed && is_new_term => PRECISION,
                Support::Majority | Support::Disputed => CLOCK_TOLERANCE,
                Support::Alone if has_lasted => CLOCK_TOLERANCE,
                // A step of one clock may be the error.
                Support::Alone => Duration::MAX,
            };
            if lag > lag_max {
                tracing::info!(?lag, "log time was behind the clock; timestamps are corrected");
                dispatcher.correct_time(time);
            }
        }
        let (now, agreed) = (dispatcher.unix_time(), reference.filter(Reference::is_agreed));
        let offset = agreed.map(|agreed| offset_ms(now, agreed.time));
        // A confirmed time stays so while reports are missing: it follows the monotonic clock.
        if is_new_term || agreed.is_some() {
            dispatcher.set_time_unconfirmed(offset.is_none_or(is_skewed));
        }
        leading.clock.slew(now, agreed.map_or(now, |agreed| agreed.time));
        self.clocks.set_log_offset(offset);
    }

    /// Proposes a correction if one is needed; returns the offset that it removes.
    fn correct_time(&mut self) -> Result<i64, CommandError> {
        let Role::Leading(leading) = &mut self.role else { return Err(CommandError::NotLeader) };
        if leading.outage.is_some() {
            return Err(CommandError::NotLeader);
        }
        let Some(reference) = self.clocks.reference().filter(Reference::is_agreed) else {
            let message = "no majority of the voters' clocks agrees; synchronise them first";
            return Err(CommandError::Invalid(message.to_owned()));
        };
        leading.dispatcher.set_clock(leading.clock.now());
        let offset_ms = offset_ms(leading.dispatcher.unix_time(), reference.time);
        if !is_skewed(offset_ms) {
            return Ok(0);
        }
        tracing::info!(offset_ms, "correcting log time at an operator's request");
        leading.dispatcher.correct_time(reference.time);
        self.check_time(false);
        Ok(offset_ms)
    }
}

impl Broker {
    /// See [`Engine::log_time`].
    pub async fn log_time(&self) -> Option<Time> {
        self.look(|engine| engine.log_time()).await
    }

    /// Makes timestamps continue from the reference time, without changing any age or deadline.
    /// Returns the offset that was removed, in milliseconds, once that is committed.
    ///
    /// # Errors
    /// If this node does not lead, or no majority of the clocks agrees.
    pub async fn correct_time(&self) -> Result<i64, CommandError> {
        let proposed = self.look(|engine| Some((engine.correct_time(), engine.ledger().term())));
        let (result, term) = proposed.await.ok_or(CommandError::NotLeader)?;
        let offset_ms = result?;
        loop {
            let is_committed = self.inspect(move |leader| {
                let ledger = leader.ledger();
                (ledger.term() == term).then(|| ledger.calendar() == leader.dispatcher().calendar())
            });
            if is_committed.await.flatten().ok_or(CommandError::NotLeader)? {
                return Ok(offset_ms);
            }
            sleep(COMMIT_POLL).await;
        }
    }
}
