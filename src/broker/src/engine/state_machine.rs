//! The state of every node: the ledger and the last applied log entry.

use bytes::Bytes;
use isthmus_cluster::member::Point;
use isthmus_core::{FORMAT_6, Fact, Formats, Ledger, LogEntry, LogPosition, Members};
use isthmus_storage::Extent;
use tokio::sync::watch;

use crate::log_positions::LogPositions;

/// Called when settings have changed, before the client that changed them is answered.
pub type OnSettings = Box<dyn FnMut(&Ledger) + Send>;

/// What an engine begins with.
pub(crate) struct Recovered {
    pub(crate) ledger: Ledger,
    /// The last entry that the ledger has applied.
    pub(crate) applied: u64,
    /// The consensus term of that entry.
    pub(crate) applied_term: u64,
    /// The files of the log, oldest first.
    pub(crate) extents: Vec<Extent>,
    /// Bytes of the log since the last checkpoint.
    pub(crate) log_bytes: u64,
}

/// The ledger, and how much of the log it has applied.
pub(crate) struct StateMachine {
    pub(crate) ledger: Ledger,
    /// The last entry that the ledger has applied.
    pub(crate) applied: u64,
    /// The consensus term of that entry.
    pub(crate) applied_term: u64,
    /// How many bytes the log had at which entry.
    pub(crate) log_positions: LogPositions,
    /// Bytes of the log at the last checkpoint, by the same count.
    pub(crate) checkpointed_at_bytes: u64,
    on_settings: OnSettings,
    /// The version of the settings that were last reported.
    settings_told: u64,
    formats: watch::Sender<Formats>,
    /// What it was told last, to compare with without a lock.
    formats_told: Formats,
    /// Whether the broker started without data, so that there is no upgrade to report.
    started_empty: bool,
}

/// The result of applying an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applied {
    /// It counts.
    Counts,
    /// It does not directly follow the entry before, and changed nothing.
    Void,
}

impl StateMachine {
    pub(crate) fn new(
        recovered: Recovered,
        mut on_settings: OnSettings,
        formats: watch::Sender<Formats>,
    ) -> StateMachine {
        let Recovered { ledger, applied, applied_term, extents, log_bytes } = recovered;
        let log_positions = LogPositions::new(&extents);
        on_settings(&ledger);
        formats.send_replace(ledger.formats().clone());
        StateMachine {
            formats_told: ledger.formats().clone(),
            started_empty: ledger.term() == 0,
            formats,
            settings_told: ledger.settings().version(),
            checkpointed_at_bytes: log_positions.bytes().saturating_sub(log_bytes),
            ledger,
            applied,
            applied_term,
            log_positions,
            on_settings,
        }
    }

    /// Whether the data is still in a format before 6, which this release does not write.
    pub(crate) fn awaits_upgrade(&self) -> bool {
        !self.started_empty && self.ledger.format() < FORMAT_6
    }

    /// Applies the entry at `index`, the next of the log.
    pub(crate) fn apply(
        &mut self,
        index: u64,
        position: Option<LogPosition>,
        entry: &LogEntry,
    ) -> Applied {
        assert_eq!(index, self.applied + 1, "entries are applied one after the other");
        self.applied = index;
        match position {
            Some(position) if !self.ledger.apply_in_order(index, position, entry) => Applied::Void,
            Some(_) => Applied::Counts,
            None => {
                self.ledger.apply_at(index, entry);
                Applied::Counts
            }
        }
    }

    /// Skips the entry at `index`, which belongs to consensus.
    pub(crate) fn pass(&mut self, index: u64) {
        assert_eq!(index, self.applied + 1, "entries are applied one after the other");
        self.applied = index;
    }

    /// Applies the entry at `index`, which changes the members of the cluster.
    pub(crate) fn set_members(&mut self, index: u64, term: u64, members: &Bytes) {
        let members = Members { index, term, members: members.as_ref().into() };
        let facts = vec![Fact::Members(members.into())];
        self.apply(index, None, &LogEntry { time: self.ledger.time(), facts });
    }

    /// Reports the settings, if they have changed.
    pub(crate) fn report_settings(&mut self) {
        let version = self.ledger.settings().version();
        if std::mem::replace(&mut self.settings_told, version) != version {
            (self.on_settings)(&self.ledger);
        }
    }

    /// Reports the format of the log and what is known of the members, if that has changed.
    pub(crate) fn report_formats(&mut self) {
        let formats = self.ledger.formats();
        if self.formats_told != *formats {
            if !self.started_empty && self.formats_told.in_use() != formats.in_use() {
                tracing::info!(
                    "data upgraded to format {}: releases that do not support it cannot read it; \
                     to downgrade, restore a backup taken before the upgrade",
                    formats.in_use()
                );
            }
            self.formats_told = formats.clone();
            self.formats.send_replace(formats.clone());
        }
    }

    /// Replaces the state with that of another node.
    pub(crate) fn install(&mut self, ledger: Ledger, index: u64, term: u64) {
        self.ledger = ledger;
        self.applied = index;
        self.applied_term = term;
        self.log_positions = LogPositions::new(&[]);
        self.checkpointed_at_bytes = 0;
        self.settings_told = self.ledger.settings().version();
        (self.on_settings)(&self.ledger);
    }
}

/// The point in the log of a ledger that has applied entry `index` of consensus term `term`.
pub(crate) fn point_of(ledger: &Ledger, index: u64, term: u64) -> Point {
    let members = ledger
        .members()
        .map(|members| (members.index, members.term, Bytes::copy_from_slice(&members.members)));
    Point { index, term, members }
}
