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
    /// About how many bytes it has stored from memory.
    pub(crate) bytes: u64,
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

    /// Whether this node can still commit, and has something in memory that a handover would store.
    pub(crate) fn should_seal(&self) -> bool {
        matches!(&self.role, Role::Leading(it) if !it.is_frozen() && it.dispatcher.has_promotions())
    }

    /// Proposes the watermarks, the non-durable queues and the transient messages, and returns their
    /// size. The term must end in this turn if it succeeds.
    pub(super) fn store_memory(&mut self, is_forced: bool) -> Result<u64, HandOverError> {
        self.log_watermarks();
        let Role::Leading(leading) = &mut self.role else { return Err(HandOverError::NotLeader) };
        let (promotions, rest) = leading.dispatcher.promotions(&self.state_machine.ledger);
        if !rest.is_empty() {
            if !is_forced {
                return Err(HandOverError::NoSpace);
            }
            tracing::warn!(
                "not enough disk space to store all transient messages and non-durable queues; \
                 those that do not fit are lost (see `isthmus losses list`). Free disk space before \
                 the next stop or transfer"
            );
            leading.dispatcher.abandon(&rest);
        }
        let mut bytes = 0;
        for promotion in promotions {
            bytes += promotion.bytes();
            if let Role::Leading(leading) = &mut self.role {
                leading.dispatcher.promote(&self.state_machine.ledger, promotion);
            }
            self.propose_enough();
        }
        self.log_closed_clients();
        self.propose(usize::MAX);
        Ok(bytes)
    }

    /// Moves the stored non-durable queues to the trash, because AMQP ends them when a server
    /// restarts. Only a single node does this: a cluster keeps running while its nodes restart.
    pub(super) fn trash_non_durable_queues(&mut self) {
        let Role::Leading(leading) = &self.role else { return };
        let ids = leading.dispatcher.stored_non_durable_queues();
        for id in &ids {
            if let Role::Leading(leading) = &mut self.role {
                leading.dispatcher.delete_to_trash(&self.state_machine.ledger, *id);
            }
            self.propose_enough();
        }
        if !ids.is_empty() {
            tracing::info!(
                queues = ids.len(),
                "the restart has moved non-durable queues to the trash; see `isthmus trash list`"
            );
        }
    }

    /// Proposes all that the next leader needs, and ends the term.
    pub(crate) fn seal(&mut self, is_forced: bool) -> Result<Sealed, HandOverError> {
        if self.is_frozen() && !is_forced {
            return Err(HandOverError::SlowCommits);
        }
        let bytes = self.store_memory(is_forced)?;
        let Role::Leading(leading) = &mut self.role else { return Err(HandOverError::NotLeader) };
        let mut wakes = Wakes::default();
        if !leading.is_frozen() {
            leading.post(&mut wakes);
        }
        wakes.wake();
        // Clients resend an unanswered publish after reconnecting, but many fail a rejected one.
        leading.held.retain(|input| !matches!(input, Input::Commands { .. }));
        let (end, sessions) = (leading.next_position(), leading.mailboxes.len());
        self.step_down();
        Ok(Sealed { end, sessions, bytes })
    }
}
