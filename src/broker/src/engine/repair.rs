//! Suspends the engine of a member with damaged data, and resumes it from a snapshot.

use super::Engine;

/// Whether the ledger can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Integrity {
    Intact,
    /// Nothing is applied, served, copied or checkpointed until a snapshot with entry `needed`
    /// replaces the ledger.
    Suspended {
        needed: u64,
    },
    /// The entries that were skipped meanwhile are read from the log.
    Replaying,
}

impl Engine {
    pub(crate) fn integrity(&self) -> Integrity {
        self.integrity
    }

    pub(super) fn is_suspended(&self) -> bool {
        matches!(self.integrity, Integrity::Suspended { .. })
    }

    /// Stops using the ledger. Its replacement must include entry `needed`.
    pub(crate) fn suspend(&mut self, needed: u64) {
        let least = match self.integrity {
            Integrity::Suspended { needed } => needed,
            Integrity::Intact | Integrity::Replaying => {
                self.step_down();
                0
            }
        };
        self.integrity = Integrity::Suspended { needed: needed.max(least).max(self.applied()) };
    }

    /// The snapshot that was just installed reuses nothing of the old ledger.
    pub(crate) fn resume(&mut self) {
        if matches!(self.integrity, Integrity::Suspended { needed } if needed <= self.applied()) {
            self.integrity = Integrity::Replaying;
        }
    }

    /// Ends the replay if no skipped entry is left.
    pub(crate) fn finish_replay(&mut self) {
        if self.integrity == Integrity::Replaying && self.applied() >= self.committed {
            self.integrity = Integrity::Intact;
            self.begin_term();
        }
    }

    /// Whether the committed entry `index` is not to be applied now.
    pub(super) fn skips(&self, index: u64) -> bool {
        match self.integrity {
            Integrity::Intact => false,
            Integrity::Suspended { .. } => true,
            Integrity::Replaying => index != self.applied() + 1,
        }
    }
}
