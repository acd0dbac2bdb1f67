//! Slows publishers while paging is behind, first those that cause it (ADR 44).
//!
//! | unpaged bytes, in multiples of the paging threshold | effect |
//! |---|---|
//! | 1 | paging starts |
//! | 1.5 | dead letters and other moves wait |
//! | 2 | fan-outs wait, and publishers that have used up their allowance for backlogs |
//! | 4 | all publishers wait |
//!
//! While memory is low, it also blocks the publishers of the largest queues that cannot be paged.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_core::{LargeQueue, Ledger};
use isthmus_model::{Command, IdMap, QueueId, SessionId, Time, Token};

use super::leading::Leading;
use super::{Engine, Role, Wakes};

/// So many publishers' allowances add up to the paging threshold.
const ALLOWANCES: u64 = 64;

const CAUSES: [&str; 6] = ["backlog", "fan_out", "paging", "replication", "memory", "disk"];

/// How long any publisher was held, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct HeldTimes {
    totals: [Duration; CAUSES.len()],
    active: [bool; CAUSES.len()],
    updated_at: Time,
}

impl HeldTimes {
    /// The label and total of each cause.
    pub fn by_cause(&self) -> impl Iterator<Item = (&'static str, Duration)> {
        CAUSES.into_iter().zip(self.totals)
    }

    fn update(&mut self, now: Time, active: [bool; CAUSES.len()]) {
        for (total, _) in self.totals.iter_mut().zip(self.active).filter(|(_, active)| *active) {
            *total += now.since(self.updated_at);
        }
        (self.active, self.updated_at) = (active, now);
    }
}

/// Which limits the node has reached.
#[derive(Debug, Default)]
pub(super) struct Backpressure {
    unpaged_bytes_max: u64,
    /// Whether paging is failing, for example on a full disk. Waiting for memory could then take
    /// forever, so moves and fan-outs continue as long as the log accepts them.
    pub(super) paging_fails: bool,
    is_paging_due: bool,
    holds_moves: bool,
    holds_backlogs: bool,
    holds_all: bool,
    /// Whether more is in flight than a nearly full follower could store.
    is_window_full: bool,
    times: HeldTimes,
}

impl Backpressure {
    pub(super) fn new(unpaged_bytes_max: u64) -> Backpressure {
        Backpressure { unpaged_bytes_max, ..Backpressure::default() }
    }
}

/// The sessions that are held individually.
#[derive(Debug, Default)]
pub(super) struct HeldSessions {
    /// What each has added to backlogs since paging fell behind.
    backlog_bytes: IdMap<SessionId, u64>,
    /// Each with whether it is held for that, or only for its fan-out.
    held: BTreeMap<SessionId, bool>,
    has_backlog_holds: bool,
    /// Empty unless memory is low.
    large_queues: Vec<LargeQueue>,
    /// The sessions that have published to one of them.
    blocked: BTreeMap<SessionId, QueueId>,
}

impl Leading {
    /// Executes a command, and holds its session's further publishes if it causes a shortage.
    #[inline]
    pub(super) fn execute(
        &mut self,
        ledger: &Ledger,
        backpressure: &Backpressure,
        session: SessionId,
        command: Command,
    ) {
        if self.held_sessions.large_queues.is_empty() {
            return self.execute_metered(ledger, backpressure, session, command);
        }
        let before = self.dispatcher.accepted_by(&self.held_sessions.large_queues);
        self.execute_metered(ledger, backpressure, session, command);
        let HeldSessions { large_queues, blocked, .. } = &mut self.held_sessions;
        let after = self.dispatcher.accepted_by(large_queues);
        let grown = before.iter().zip(after).position(|(before, after)| after > *before);
        blocked.extend(grown.map(|at| (session, large_queues[at].id)));
    }

    /// Blocks and unblocks the publishers of the largest in-memory queues.
    fn block_sessions(&mut self, is_memory_low: bool, wakes: &mut Wakes) {
        let HeldSessions { large_queues, blocked, .. } = &mut self.held_sessions;
        *large_queues =
            if is_memory_low { self.dispatcher.largest_in_memory() } else { Vec::new() };
        blocked.retain(|session, queue| {
            let Some(mailbox) = self.mailboxes.get(session) else { return false };
            let stays = large_queues.iter().any(|large| large.id == *queue);
            wakes.0.extend(mailbox.set_blocked(stays));
            stays
        });
    }

    #[inline]
    fn execute_metered(
        &mut self,
        ledger: &Ledger,
        backpressure: &Backpressure,
        session: SessionId,
        command: Command,
    ) {
        // Nothing else limits how many unconfirmed publishes queue up behind a fan-out.
        if self.dispatcher.has_fan_outs()
            && command.published().is_some_and(|(token, _)| token == Token::SILENT)
            && self.dispatcher.waits_for_fan_out(session)
        {
            self.hold(session, false);
        }
        if !backpressure.holds_backlogs {
            return self.dispatcher.execute(ledger, session, command);
        }
        let added = self.dispatcher.execute_metered(ledger, session, command);
        if added > 0 {
            let total = self.held_sessions.backlog_bytes.entry(session).or_default();
            *total += added;
            if *total > backpressure.unpaged_bytes_max / ALLOWANCES {
                self.hold(session, true);
            }
        }
    }

    fn hold(&mut self, session: SessionId, for_backlog: bool) {
        if let Some(mailbox) = self.mailboxes.get(&session) {
            mailbox.hold();
            *self.held_sessions.held.entry(session).or_default() |= for_backlog;
            self.held_sessions.has_backlog_holds |= for_backlog;
        }
    }

    fn release_sessions(&mut self, holds_backlogs: bool, wakes: &mut Wakes) {
        let HeldSessions { backlog_bytes, held, has_backlog_holds, .. } = &mut self.held_sessions;
        *has_backlog_holds &= holds_backlogs;
        if !holds_backlogs && !backlog_bytes.is_empty() {
            *backlog_bytes = IdMap::default();
        }
        if held.is_empty() {
            return;
        }
        held.retain(|session, for_backlog| {
            *for_backlog &= holds_backlogs;
            let stays = *for_backlog || self.dispatcher.waits_for_fan_out(*session);
            if !stays {
                wakes.0.extend(self.mailboxes.get(session).and_then(|mailbox| mailbox.release()));
            }
            stays
        });
    }
}

impl Engine {
    /// Compares the unpaged bytes with their limits. To be called before dispatching.
    pub(super) fn check_memory(&mut self) {
        let bytes = self.state_machine.ledger.unpaged_bytes();
        let state = &mut self.backpressure;
        let max = state.unpaged_bytes_max;
        if !std::mem::replace(&mut state.is_paging_due, bytes >= max) && bytes >= max {
            self.pressure.paging_is_due.notify_one();
        }
        state.holds_moves = is_beyond(bytes, max.saturating_add(max / 2), state.holds_moves);
        state.holds_backlogs = is_beyond(bytes, max.saturating_mul(2), state.holds_backlogs);
        if let Role::Leading(leading) = &mut self.role {
            leading.dispatcher.hold_moves(state.holds_moves && !state.paging_fails);
            leading.dispatcher.hold_fan_outs(state.holds_backlogs && !state.paging_fails);
        }
    }

    /// Holds and releases publishers at the end of a turn.
    pub(super) fn hold_publishers(&mut self, now: Time, wakes: &mut Wakes) {
        let bytes = self.state_machine.ledger.unpaged_bytes();
        let state = &mut self.backpressure;
        let was_held = state.holds_all || state.is_window_full;
        state.holds_all =
            is_beyond(bytes, state.unpaged_bytes_max.saturating_mul(4), state.holds_all);
        let mut active = [false; CAUSES.len()];
        if let Role::Leading(leading) = &mut self.role {
            state.is_window_full = self.pressure.window().is_some_and(|window| {
                is_beyond(leading.uncommitted_bytes(), window, state.is_window_full)
            });
            leading.release_sessions(state.holds_backlogs, wakes);
            leading.block_sessions(self.pressure.is_memory_low(), wakes);
            let shortage = self.pressure.shortage();
            active = [
                leading.held_sessions.has_backlog_holds,
                leading.dispatcher.has_fan_outs(),
                state.holds_all,
                state.is_window_full,
                shortage.memory || !leading.held_sessions.blocked.is_empty(),
                shortage.disk,
            ];
        } else {
            state.is_window_full = false;
        }
        state.times.update(now, active);
        if was_held != (state.holds_all || state.is_window_full) {
            self.pressure.set_paging(!was_held);
        }
    }

    /// How long publishers were held.
    pub(crate) fn held_times(&self) -> HeldTimes {
        self.backpressure.times
    }
}

/// Whether something is to be held that has reached `bytes`: from the bound until an eighth of it is free
/// again, so that it does not stop and start with every page.
fn is_beyond(bytes: u64, bound: u64, is_held: bool) -> bool {
    bytes > if is_held { bound - bound / 8 } else { bound }
}
