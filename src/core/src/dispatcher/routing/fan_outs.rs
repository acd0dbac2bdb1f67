//! The fan-outs whose copies are not all ready.

use std::collections::VecDeque;

use isthmus_model::{QueueId, SessionId};

use crate::Ledger;
use crate::dispatcher::turn::Turn;
use crate::fan_out::Progress;

#[derive(Default)]
pub(crate) struct FanOuts {
    /// Oldest first.
    pub(crate) jobs: VecDeque<FanOutJob>,
    /// How many have begun in this term.
    pub(crate) begun: u64,
    /// The log entry that the latest slice waits for.
    pub(crate) slice_entry: u64,
}

pub(crate) struct FanOutJob {
    pub(crate) progress: Progress,
    /// Whether any target stores its copy.
    pub(crate) is_logged: bool,
    /// The session that continues once all copies are placed.
    pub(crate) publisher: Option<SessionId>,
    /// The log entry that its latest copies wait for.
    pub(crate) entry: u64,
}

impl FanOuts {
    pub(super) fn recover(ledger: &Ledger) -> FanOuts {
        #[cfg(debug_assertions)]
        if crate::planted::abandons_fan_outs() {
            return FanOuts::default();
        }
        let job = |progress: &Progress| FanOutJob {
            progress: progress.clone(),
            is_logged: true,
            publisher: None,
            entry: 0,
        };
        FanOuts { jobs: ledger.fan_outs().map(job).collect(), ..FanOuts::default() }
    }

    /// The index of the job that can continue now. A slice waits for the one before it, because one
    /// sync would otherwise commit many, and one turn would apply them.
    #[inline]
    pub(crate) fn due(&self, turn: &Turn) -> Option<usize> {
        let at = self.jobs.iter().position(|job| !job.progress.is_finished())?;
        let has_memory = !self.jobs[at].is_logged || !turn.holds_fan_outs;
        (has_memory && turn.proposals.is_committed(self.slice_entry)).then_some(at)
    }

    pub(crate) fn has_target(&self, id: QueueId) -> bool {
        self.jobs.iter().any(|job| job.progress.fan_out.position(id).is_some())
    }

    pub(crate) fn forget_finished(&mut self, turn: &Turn) {
        self.jobs
            .retain(|job| !job.progress.is_finished() || !turn.proposals.is_committed(job.entry));
    }
}
