//! Decides which objects an import deletes because its document omits them (ADR 74).
//!
//! | file | what it decides |
//! |---|---|
//! | `scope` | which virtual hosts and sections a document covers |
//! | `target` | which object of the broker an entry stands for |
//! | `selection` | which objects are never pruned |
//! | `services` | what bridges, queries and the AWS services still need |
//! | `routes` | what queues, exchanges and bindings still need |
//! | `users` | which users and virtual hosts must stay |
//! | `delete` | how exchanges, queues, bindings and settings are deleted |

mod delete;
mod routes;
mod scope;
mod selection;
mod services;
mod target;
mod users;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_api::common::Object;
use isthmus_api::previews::{Difference, DifferenceKind};
use isthmus_api::pruning::KeptObject;
use isthmus_broker::{Policies, Settings, Topology};
use isthmus_model::{SettingKey, SettingKind, Table, TopologyChange, attributes};

pub(crate) use self::scope::Scope;
use self::selection::Selection;
pub use self::target::Target;
pub(crate) use self::target::key_of;
use crate::definitions::blocking;
use crate::links::LinkUses;
use crate::ownership::Snapshot;
use crate::plan::{Change, Plan};
use crate::team::Team;
use crate::{Definitions, Document, Error, LeftOut, PolicyChange, QueueName};

/// An object that an import with pruning deletes.
#[derive(Debug)]
pub struct Deletion {
    /// The section of the document that omits it.
    pub section: &'static str,
    /// The fields that identify it there.
    pub object: Object,
    /// What it is.
    pub target: Target,
}

/// A document, and what the broker has said about it.
pub(crate) struct Import {
    pub(crate) scope: Scope,
    pub(crate) document: Document,
    pub(crate) export: Document,
    pub(crate) differences: Vec<Difference>,
    pub(crate) plan: Plan,
    /// The document's policies, as far as they are valid.
    pub(crate) policies: Vec<PolicyChange>,
    /// The AWS objects that the user may not see, and that therefore stay.
    pub(crate) hidden: HashSet<SettingKey>,
}

/// What becomes of the objects that only the broker has.
#[derive(Default)]
pub(crate) struct Decision {
    pub(crate) deletions: Vec<Deletion>,
    pub(crate) kept: Vec<KeptObject>,
    /// The document's bindings that lack an end.
    pub(crate) dangling: Vec<LeftOut>,
}

/// The broker before the import.
struct State {
    snapshot: Snapshot,
    policies: Policies,
    links: LinkUses,
    /// The dead-letter queues that attributes name, after the import.
    dead_letter_queues: HashMap<QueueName, Arc<str>>,
}

impl State {
    fn topology(&self) -> &Topology {
        &self.snapshot.topology
    }

    fn settings(&self) -> &Settings {
        &self.snapshot.settings
    }
}

impl Definitions {
    /// Decides about the extra objects of `import`. Only those that are deleted stay among its
    /// differences.
    pub(crate) async fn decide(
        &self,
        mut import: Import,
        team: Option<&Team<'_>>,
    ) -> Result<(Import, Decision), Error> {
        let is_extra = |it: &mut Difference| it.kind == DifferenceKind::Extra;
        let extra = Vec::from_iter(import.differences.extract_if(.., is_extra));
        let (state, aws) = (self.state(&import.plan).await?, self.aws.clone());
        let (import, state, mut selection) = blocking(move || {
            let selection = Selection::new(extra, &import, &state, aws.as_deref());
            (import, state, selection)
        })
        .await?;
        if let Some(team) = team {
            for at in selection.doomed() {
                if let Some(why) = team.why_not_delete(&selection.get(at).target).await? {
                    selection.keep(at, || why);
                }
            }
        }
        blocking(move || {
            let mut import = import;
            let used = services::keep_used(&mut selection, &import, &state);
            let dangling = routes::keep_used(&mut selection, &import, &state, used);
            users::keep_needed(&mut selection, &import, &state);
            let (deletions, kept) = selection.finish();
            import.differences.extend(deletions.iter().map(|it| Difference {
                kind: DifferenceKind::Extra,
                section: it.section.to_owned(),
                object: it.object.clone(),
                values: Vec::new(),
            }));
            (import, Decision { deletions, kept, dangling })
        })
        .await
    }

    async fn state(&self, plan: &Plan) -> Result<State, Error> {
        let taken =
            self.inspect(|leader| (Snapshot::of(leader), leader.dispatcher().policies().clone()));
        let (snapshot, policies) = taken.await?;
        let links = match &self.links {
            Some(links) => links.uses().await?,
            None => LinkUses::default(),
        };
        let mut dead_letter_queues = self.dead_letter_queues(snapshot.topology.clone()).await?;
        for job in plan.topology.iter().flatten() {
            let Change::Topology(vhost, change) = &job.change else { continue };
            let (name, set) = match change {
                TopologyChange::DeclareQueueWith { def, attributes } => (&def.name, attributes),
                TopologyChange::SetQueueAttributes { name, attributes } => (name, attributes),
                _ => continue,
            };
            let Some(value) = set.get(attributes::DEAD_LETTER_QUEUE) else { continue };
            let queue = (Arc::clone(vhost), Arc::clone(name));
            match value.as_str() {
                Some(target) => dead_letter_queues.insert(queue, target.into()),
                None => dead_letter_queues.remove(&queue),
            };
        }
        Ok(State { snapshot, policies, links, dead_letter_queues })
    }

    /// The dead-letter queues that the attributes of queues name.
    async fn dead_letter_queues(
        &self,
        topology: Topology,
    ) -> Result<HashMap<QueueName, Arc<str>>, Error> {
        let listing = blocking(move || {
            let mut names = Vec::new();
            for vhost in topology.vhosts() {
                let queues = topology.unsorted_queues(vhost).into_iter().flatten();
                names.extend(queues.map(|it| (Arc::clone(vhost), Arc::clone(&it.def.name))));
            }
            (names.clone(), names)
        });
        let (asked, names) = listing.await?;
        let all = names.into_iter().zip(self.stored_attributes(asked).await?);
        let target =
            |set: Arc<Table>| set.get(attributes::DEAD_LETTER_QUEUE)?.as_str().map(Arc::from);
        blocking(move || all.filter_map(|(name, set)| Some((name, target(set?)?))).collect()).await
    }
}

impl Deletion {
    /// The change of a policy or an operator policy that it is.
    pub(crate) fn as_policy(&self) -> Option<(SettingKey, Option<Arc<Table>>)> {
        let Target::Setting(key) = &self.target else { return None };
        matches!(key.kind, SettingKind::Policy | SettingKind::OperatorPolicy)
            .then(|| (key.clone(), None))
    }

    /// The entry for the import's report if it is not deleted.
    pub fn left_out(&self, reason: &str) -> LeftOut {
        let (entry, code) = (self.object.clone().into(), crate::LeftOutCode::Exists);
        let reason = format!("it was not deleted: {reason}");
        LeftOut::new(self.section, &entry, code, reason, crate::left_out::REPEAT)
    }
}
