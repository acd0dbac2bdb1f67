//! Virtual hosts, exchanges, queues, bindings and policies: declaring, looking up and deleting them.
//!
//! [`Catalog`] owns the leader's copy of the topology, which includes what is not committed yet, and the
//! policies. Other parts only read the topology. [`TopologyEditor`] changes it; [`Declarations`] does so
//! for a client, and borrows the sessions as well.
//!
//! Deleting a queue touches no consumer and no waiting request. The queue is left in the catalog, and
//! the dispatcher [cleans it up](super::cleanup).

mod access;
mod atomic_deletion;
mod bindings;
mod consumer_policies;
mod creators;
mod declarations;
mod definitions;
mod deletion;
mod editor;
mod policies;
mod queue_names;
mod search;
mod settings;
mod super_streams;
mod trash;
mod virtual_topics;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use isthmus_model::trash::TRASH_VHOST;
use isthmus_model::{CommandError, QueueId, SessionId, SharedOptions, Table};

use self::policies::PolicyRound;
use self::queue_names::QueueNames;
use self::search::Searches;
use super::clients::ClientSessions;
use super::queues::{Queue, Queues};
use super::routing::Routing;
use super::sessions::Sessions;
use super::stats::Stats;
use super::turn::{DispatcherOptions, Turn};
use crate::policy::Policies;
use crate::topology::{Topology, TopologyError};
use crate::{Ledger, RunMap};

pub(crate) use self::creators::Declaring;
pub(crate) use self::declarations::Declarer;
pub(crate) use self::definitions::is_of_definitions;
pub use self::definitions::{AuditStamp, Definition, DefinitionChange, DeletedMessages};
pub(crate) use self::search::QueueSearch;
pub(crate) use self::settings::SETTING_BYTES;
pub(crate) use self::trash::NewItem;
pub use self::trash::{TrashCandidate, TrashItem};

/// About how many bytes a declaration has in the log.
pub(crate) const DECLARATION_BYTES: u64 = 256;

/// The topology and the policies that apply to it.
pub(crate) struct Catalog {
    topology: Topology,
    next_queue: QueueId,
    queue_names: QueueNames,
    /// The options of the queue that was declared last.
    declared_last: SharedOptions,
    policies: Policies,
    policy_round: PolicyRound,
    searches: Searches,
    /// Queues that nobody needs any more, and whose bindings are removed one after the other.
    dying: BTreeSet<QueueId>,
    /// Those of them that a client is deleting. Its request removes their bindings.
    deleting: BTreeSet<QueueId>,
    /// The queue that each such request began with. Its name may pass to a new queue meanwhile.
    deletions: BTreeMap<SessionId, QueueId>,
    /// Queues whose binding to a virtual topic may not match their policy.
    rebinding: Vec<QueueId>,
    /// Queues that were deleted in the current step.
    deleted: VecDeque<Box<Queue>>,
    /// What the command that is being executed changes of the definitions.
    changing: Option<Box<DefinitionChange>>,
    /// What each session's unfinished deletion has removed so far.
    removed_in_steps: BTreeMap<SessionId, Vec<Definition>>,
    /// Committed changes of definitions.
    changes: Vec<DefinitionChange>,
    /// The items of the trash.
    trash: BTreeSet<QueueId>,
    /// The captures, by the items that stand for them.
    captures: BTreeMap<QueueId, trash::Capture>,
    /// Items that still lack these transient messages of a deleted queue.
    filling: VecDeque<(NewItem, Box<RunMap>)>,
    /// The sessions whose next purge or deletion uses the trash.
    trash_records: BTreeMap<SessionId, Table>,
    /// The sessions that do not declare for a client.
    declaring: BTreeMap<SessionId, Declaring>,
}

/// Creates and deletes parts of the topology, and logs that.
pub(crate) struct TopologyEditor<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
}

/// Checks and executes what clients declare and delete, and deletes the queues that they have left.
pub(crate) struct Declarations<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) clients: &'a ClientSessions,
}

impl Catalog {
    /// The catalog at the beginning of a term; [`TopologyEditor::recover`] completes it.
    pub(crate) fn recover(options: &DispatcherOptions, ledger: &Ledger) -> Catalog {
        Catalog {
            topology: ledger.topology().clone(),
            next_queue: ledger.next_queue(),
            queue_names: QueueNames::new(options.name_seed, ledger.term()),
            declared_last: SharedOptions::default(),
            policies: Policies::of(ledger.settings()),
            policy_round: PolicyRound::default(),
            searches: Searches::default(),
            dying: BTreeSet::new(),
            deleting: BTreeSet::new(),
            deletions: BTreeMap::new(),
            rebinding: Vec::new(),
            deleted: VecDeque::new(),
            changing: None,
            removed_in_steps: BTreeMap::new(),
            changes: Vec::new(),
            trash: BTreeSet::new(),
            captures: BTreeMap::new(),
            filling: VecDeque::new(),
            trash_records: BTreeMap::new(),
            declaring: BTreeMap::new(),
        }
    }

    /// Whether a queue is gone for clients, although some of its bindings are left.
    pub(crate) fn is_dying(&self, queue: QueueId) -> bool {
        self.dying.contains(&queue)
    }

    pub(crate) fn has_dying(&self) -> bool {
        !self.dying.is_empty()
    }

    /// Whether a queue is dying because a client is deleting it.
    pub(crate) fn is_deleted_by_client(&self, queue: QueueId) -> bool {
        self.deleting.contains(&queue)
    }

    /// Takes out the next queue that was deleted and is to be cleaned up.
    #[inline]
    pub(crate) fn take_deleted(&mut self) -> Option<Box<Queue>> {
        self.deleted.pop_front()
    }

    /// Whether the next turn has policies to apply, bindings to remove or queues to clean up.
    pub(crate) fn has_work(&self) -> bool {
        self.policy_round.is_under_way()
            || self.has_dying()
            || !self.deleted.is_empty()
            || self.is_filling_trash()
            || !self.rebinding.is_empty()
    }

    /// A change of definitions is committed.
    pub(crate) fn report(&mut self, change: DefinitionChange) {
        self.changes.push(change);
    }

    /// See [`crate::Dispatcher::has_vhost`].
    pub(crate) fn has_vhost(&self, name: &str) -> bool {
        name != TRASH_VHOST && self.topology.exchange(name, "").is_ok()
    }

    /// See [`crate::Dispatcher::topology`].
    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// See [`crate::Dispatcher::policies`].
    pub(crate) fn policies(&self) -> &Policies {
        &self.policies
    }
}

impl From<TopologyError> for CommandError {
    fn from(error: TopologyError) -> CommandError {
        let text = error.to_string();
        match error {
            TopologyError::NotFound { .. } => CommandError::NotFound(text),
            TopologyError::Inequivalent { .. } => CommandError::Inequivalent(text),
            TopologyError::InUse { .. } => CommandError::Precondition(text),
            TopologyError::Reserved { .. } | TopologyError::DefaultExchange => {
                CommandError::Refused(text)
            }
            TopologyError::Locked { .. } => CommandError::Locked(text),
            TopologyError::InvalidMatch { .. } | TopologyError::InvalidArgument { .. } => {
                CommandError::Precondition(text)
            }
            TopologyError::TooManyWords { .. } => CommandError::Limit(text),
        }
    }
}
