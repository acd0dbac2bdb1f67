//! The engine's steps of the [barrier](crate::barrier).

use isthmus_core::LogPosition;

use super::{Engine, Input, Role, Wakes};
use crate::HandOverError;

/// A term that has ended, though its last entries may not be committed yet.
#[derive(Clone, Copy)]
pub(crate) struct Sealed {
    /// The position that the ledger admits once they are.
    pub(crate) end: LogPosition,
    /// How many sessions were closed.
    pub(crate) sessions: usize,
}

impl Engine {
    /// Pauses deliveries, and returns whether clients have finished their work.
    pub(crate) fn drain(&mut self) -> bool {
        let Role::Leading(leading) = &mut self.role else { return true };
        leading.dispatcher.pause_deliveries();
        leading.is_frozen() || !leading.dispatcher.has_unfinished_work()
    }

    /// Holds new requests, and returns whether all earlier ones are answered.
    pub(crate) fn flush(&mut self) -> bool {
        let Role::Leading(leading) = &mut self.role else { return true };
        leading.is_flushing = true;
        leading.is_frozen() || !leading.dispatcher.has_suspended_requests() && self.is_quiet()
    }

    /// Undoes [`Engine::drain`] and [`Engine::flush`].
    pub(crate) fn cancel_handover(&mut self) {
        let Role::Leading(leading) = &mut self.role else { return };
        leading.dispatcher.resume_deliveries();
        leading.is_flushing = false;
        // Immediately, so that the rest of this turn's input cannot overtake them.
        let (held, is_frozen) = (std::mem::take(&mut leading.held), leading.is_frozen());
        held.into_iter().for_each(|input| self.handle(input, is_frozen));
    }

    /// Logs which messages this term has not delivered.
    pub(crate) fn log_watermarks(&mut self) {
        if let Role::Leading(leading) = &mut self.role {
            leading.dispatcher.log_watermarks(&self.state_machine.ledger);
        }
    }

    /// Proposes all that the next leader needs, and ends the term.
    pub(crate) fn seal(&mut self, is_forced: bool) -> Result<Sealed, HandOverError> {
        if self.is_frozen() && !is_forced {
            return Err(HandOverError::SlowCommits);
        }
        self.log_watermarks();
        let Role::Leading(leading) = &self.role else { return Err(HandOverError::NotLeader) };
        let promotions = leading.dispatcher.promotions();
        match promotions {
            None if is_forced => tracing::warn!("transient messages are lost: the disks are full"),
            None => return Err(HandOverError::NoSpace),
            Some(_) => {}
        }
        for promotion in promotions.into_iter().flatten() {
            if let Role::Leading(leading) = &mut self.role {
                leading.dispatcher.promote(promotion);
            }
            self.propose_enough();
        }
        self.propose(usize::MAX);
        let Role::Leading(leading) = &mut self.role else { return Err(HandOverError::NotLeader) };
        let mut wakes = Wakes::default();
        if !leading.is_frozen() {
            leading.post(&mut wakes);
        }
        wakes.wake();
        // Clients resend an unanswered publish after reconnecting, but many fail a rejected one.
        leading.held.retain(|input| !matches!(input, Input::Commands { .. }));
        let sealed = Sealed { end: leading.next_position(), sessions: leading.mailboxes.len() };
        self.step_down();
        Ok(sealed)
    }
}
