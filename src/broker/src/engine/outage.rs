//! A leader that disconnects its clients: it stops, or has had no majority for `cluster.hold` (ADR 7).
//!
//! In such an outage, it is no longer the leader to clients and services. But it keeps its dispatcher,
//! and with it the transient messages, in case the majority returns without an election.

use isthmus_model::SessionId;
use isthmus_model::presence::Disconnect;

use super::leading::Leading;
use super::{Engine, Input, Role};

/// Lasts until the lease holds again and the disconnected sessions have been cleaned up.
pub(super) struct Outage {
    /// The dispatcher still has these sessions, because it executes nothing without the lease.
    disconnected: Vec<SessionId>,
    /// Whether the lease has held again.
    has_majority: bool,
}

impl Engine {
    /// The leader's state, unless this node refuses clients.
    pub(super) fn serving(&self) -> Option<&Leading> {
        match &self.role {
            Role::Leading(leading) if leading.outage.is_none() => Some(leading),
            _ => None,
        }
    }

    /// See [`Engine::serving`].
    pub(super) fn serving_mut(&mut self) -> Option<&mut Leading> {
        match &mut self.role {
            Role::Leading(leading) if leading.outage.is_none() => Some(leading),
            _ => None,
        }
    }

    /// Disconnects all sessions, and refuses new ones. Only for a turn without the lease, which
    /// delivers nothing to them.
    pub(super) fn begin_outage(&mut self) {
        let Role::Leading(leading) = &mut self.role else { return };
        // A missing majority is not a stalled commit, for which the node would rank as failed.
        self.commits.reset();
        if let Some(outage) = &mut leading.outage {
            outage.has_majority = false;
            return;
        }
        tracing::warn!(
            "the leader has lost contact with a majority of the cluster for longer than \
             cluster.hold, and is disconnecting its clients; check the other nodes and the network. \
             Transient messages and non-durable queues are kept unless there is an election"
        );
        self.leads.send_replace(false);
        leading.outage =
            Some(Outage { disconnected: leading.disconnect_all(), has_majority: false });
    }

    /// See [`Leading::has_any`].
    pub(crate) fn has_any_session(&self, sessions: &[SessionId]) -> bool {
        self.serving().is_some_and(|leading| leading.has_any(sessions))
    }

    /// Keeps wills waiting while their clients cannot reconnect. To be called early in each turn.
    pub(super) fn postpone_wills(&mut self, is_frozen: bool) {
        let Role::Leading(leading) = &mut self.role else { return };
        let was_frozen = std::mem::replace(&mut leading.was_frozen, is_frozen);
        if !is_frozen && (was_frozen || leading.outage.is_some()) {
            leading.dispatcher.restart_reconnect_grace();
        }
    }

    /// See [`isthmus_core::Dispatcher::report_stop`].
    pub(crate) fn report_stop(&mut self) {
        if let Role::Leading(leading) = &mut self.role {
            leading.dispatcher.report_stop();
        }
    }

    /// Logs that a handover closes the connections, so that their wills wait only for the grace period.
    pub(super) fn log_closed_clients(&mut self) {
        let Role::Leading(leading) = &self.role else { return };
        for key in leading.dispatcher.clients_to_close() {
            if let Role::Leading(leading) = &mut self.role {
                leading.dispatcher.log_client_closed(&key);
            }
            self.propose_enough();
        }
    }

    /// Closes the disconnected sessions. To be called in each turn with the lease, before dispatching.
    pub(super) fn clean_up_outage(&mut self) {
        let Role::Leading(leading) = &mut self.role else { return };
        let Some(outage) = &mut leading.outage else { return };
        // The entries from before the outage are timed again.
        if !std::mem::replace(&mut outage.has_majority, true) {
            self.commits.reset();
            leading.in_flight.iter().for_each(|(.., bytes)| self.commits.proposed(*bytes));
        }
        for session in std::mem::take(&mut outage.disconnected) {
            let Role::Leading(leading) = &mut self.role else { return };
            let input =
                Input::Disconnect { session, reason: Disconnect::Interrupted, closes: true };
            leading.session(&self.state_machine.ledger, false, input);
            self.propose_enough();
        }
    }

    /// Serves clients again once all that the old sessions began is committed. Services rely on that
    /// when they read their state, as after an election. To be called at the end of those turns.
    pub(super) fn end_outage(&mut self) {
        let Role::Leading(leading) = &mut self.role else { return };
        if leading.outage.is_none() || leading.has_closing_sessions() {
            return;
        }
        leading.outage = None;
        tracing::info!(
            "the leader has regained contact with a majority of the cluster, and accepts clients again"
        );
        self.leads.send_replace(true);
    }
}
