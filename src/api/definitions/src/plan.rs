//! The changes that import a document.

use std::sync::Arc;

use isthmus_broker::User;
use isthmus_contract::ManageOp;
use isthmus_model::shards::ShardMap;
use isthmus_model::{SettingKey, Table, TopologyChange};
use serde_json::Value;
use tokio::sync::OwnedMutexGuard;

use crate::ownership::Updates;
use crate::{AwsSections, LeftOut, Notice, aws};

/// A change, with the object in the document that asks for it.
pub(crate) struct Job {
    pub(crate) section: &'static str,
    pub(crate) entry: Value,
    pub(crate) change: Change,
}

/// A change of the broker.
pub(crate) enum Change {
    Manage(ManageOp),
    /// A policy or an operator policy.
    Policy(SettingKey, Table),
    /// In this virtual host.
    Topology(Arc<str>, TopologyChange),
    /// Gives the super stream at this key its shards.
    Shards(SettingKey, ShardMap),
}

/// A bridge, upstream or upstream set that runs after the import.
pub(crate) struct Link {
    pub(crate) key: SettingKey,
    pub(crate) entry: Value,
    /// Whether it replaces one that has an owner.
    pub(crate) is_edit: bool,
}

/// Changes that do not depend on each other, only on earlier stages.
pub(crate) type Stage = Vec<Job>;

/// A checked document, ready for [`Definitions::apply`](crate::Definitions::apply).
#[derive(Default)]
pub struct Plan {
    /// What the new users must not inherit.
    pub(crate) disowned: Updates,
    /// Virtual hosts, users and other settings.
    pub(crate) settings: Vec<Stage>,
    /// Exchanges, queues and bindings.
    pub(crate) topology: Vec<Stage>,
    /// Defined last, because they declare the queues that they do not find.
    pub(crate) links: Vec<Link>,
    /// The sections that the AWS services check further.
    pub(crate) aws: AwsSections,
    pub(crate) left_out: Vec<LeftOut>,
    pub(crate) conversions: Vec<Notice>,
    /// Settings must not change between the check and the import.
    pub(crate) guard: Option<OwnedMutexGuard<()>>,
    /// Who imports; `None` for the broker itself.
    pub(crate) user: Option<Arc<dyn User>>,
}

impl Plan {
    /// Leaves out the policies that redirect messages where `user` may not read or write. The
    /// permissions in the document count.
    #[must_use]
    pub fn on_behalf_of(self, user: Arc<dyn User>) -> Plan {
        Plan { user: Some(user), ..self }
    }

    /// The section and the document's entry behind each change, in the order of the import. An
    /// entry can cause several changes, and the object may exist already.
    pub fn changes(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        let jobs = self.settings.iter().chain(&self.topology).flatten();
        let aws = aws::SECTIONS.into_iter().zip(&self.aws);
        let aws = aws.flat_map(|(name, entries)| entries.iter().map(move |one| (name, one)));
        let edits = self.links.iter().filter(|link| link.is_edit);
        let edits = edits.map(|link| ("parameters", &link.entry));
        jobs.map(|job| (job.section, &job.entry)).chain(aws).chain(edits)
    }

    /// What will not be imported. The broker may refuse more, for example a queue that exists with
    /// other arguments.
    pub fn left_out(&self) -> &[LeftOut] {
        &self.left_out
    }
}
