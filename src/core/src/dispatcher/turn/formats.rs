//! What the log can hold, and the switch to a newer format.

use isthmus_model::internal::KEPT_STREAMS;
use isthmus_model::{CommandError, SettingKind, Table};

use super::Turn;
use crate::codec::LEVELS_MAX;
use crate::{FormatsHeard, Ledger, LogEntry};

/// About how many bytes a fact about formats has.
const FACT_BYTES: u64 = 16;

/// The input of what an upgrade has paused. A leader with release 0.5 would apply retention to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptInput {
    /// No stream is kept.
    Nothing,
    /// Retention would not remove any of it yet.
    WithinRetention,
    /// Retention is overdue.
    BeyondRetention,
}

impl Turn {
    /// Whether every member reads what this release adds.
    pub(crate) fn has_newest_format(&self) -> bool {
        self.format >= crate::FORMAT_NEWEST
    }

    /// # Panics
    /// If a member could not read the entry. Once committed, it would stop that member for good.
    pub(crate) fn assert_readable(&self, entry: &LogEntry) {
        for fact in &entry.facts {
            let (needed, kind) = (fact.format(), std::mem::discriminant(fact));
            assert!(needed <= self.format, "{kind:?} needs format {needed}, not {}", self.format);
        }
    }

    /// See [`crate::Dispatcher::kept_input`].
    pub(crate) fn kept_input(&self, ledger: &Ledger) -> KeptInput {
        let mut progress = ledger.settings().of_kind(SettingKind::Progress);
        if !progress.any(|(_, table)| table.get(KEPT_STREAMS).is_some()) {
            KeptInput::Nothing
        } else if self.has_deferred_retention {
            KeptInput::BeyondRetention
        } else {
            KeptInput::WithinRetention
        }
    }

    /// See [`crate::Dispatcher::agree_on_format`].
    pub(crate) fn agree_on_format(&mut self, ledger: &Ledger, heard: &FormatsHeard) {
        for fact in ledger.next_format(heard) {
            self.proposals.add(fact, FACT_BYTES);
        }
    }
}

/// Refuses values that are nested too deeply to be read back from the log.
pub(crate) fn check_nesting(arguments: &Table) -> Result<(), CommandError> {
    if arguments.nests_deeper_than(LEVELS_MAX) {
        return Err(CommandError::Invalid(format!(
            "values are nested more than {LEVELS_MAX} levels deep"
        )));
    }
    Ok(())
}
