//! Decides when a busy connection must [queue](crate::read_line) for its next read.

use std::task::Context;

use tokio::task::coop;

use super::Connection;

/// A connection is busy after a read of this many bytes. It is less than a new socket's receive
/// window, so a client that always has more to send reaches it.
const BUSY_BYTES_MIN: usize = 32 * 1024;

/// Whether a connection may read without waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    /// Its last read was small. It reads whenever something has arrived.
    Quiet,
    /// Its last read was large. It reads at once only if nobody waits.
    Busy,
    /// It has a ticket.
    Waiting,
    /// It has waited, and may read once.
    Called,
}

impl Connection {
    /// Gives the ticket back if it was called. Every poll must do so, or the line stands still.
    pub(super) fn answer_call(&mut self) {
        if self.demand == Demand::Waiting
            && self.rare().ticket.take_if(|ticket| ticket.is_called()).is_some()
        {
            self.demand = Demand::Called;
            // The client's heartbeats were not read meanwhile.
            let now = self.now();
            self.session.reset_idle_timer(now);
        }
    }

    /// Whether the connection may read what has arrived. If not, it is woken when it may.
    pub(super) fn has_turn(&mut self, cx: &Context<'_>) -> bool {
        if self.demand == Demand::Busy && !self.common.read_line.is_empty() {
            self.join_line(cx);
        }
        self.demand != Demand::Waiting
    }

    /// A read has brought `bytes`, which may be none.
    pub(super) fn note_read(&mut self, cx: &Context<'_>, bytes: usize) {
        // TLS reads its socket 4 KiB at a time, so tokio ends the task's turn before its rounds do.
        let was_cut_short = !coop::has_budget_remaining();
        if bytes >= BUSY_BYTES_MIN {
            self.demand = Demand::Busy;
        } else if !was_cut_short {
            self.demand = Demand::Quiet;
        }
        if was_cut_short {
            self.join_line(cx);
        }
    }

    /// Takes a ticket if the connection is busy.
    pub(super) fn join_line(&mut self, cx: &Context<'_>) {
        if self.demand == Demand::Busy {
            self.rare().ticket = Some(self.common.read_line.join(cx.waker()));
            self.demand = Demand::Waiting;
        }
    }
}
