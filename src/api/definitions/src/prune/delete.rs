//! Deletes what holds no messages, many objects at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::Topology;
use isthmus_broker::topology::is_service_queue;
use isthmus_contract::ManageOp;
use isthmus_model::internal::Internal;
use isthmus_model::{
    BindingDef, CommandError, Creator, Destination, SettingKey, Table, TopologyChange,
    TopologyObject,
};

use super::routes::is_of_service;
use super::{Deletion, Target};
use crate::definitions::blocking;
use crate::left_out::REPEAT;
use crate::objects::permission;
use crate::plan::{Change, Job};
use crate::{Definitions, Error, LeftOut, apply};

/// Objects that are checked against one snapshot, right before their deletion.
const CHECKED_AT_ONCE: usize = 300;

const TAKEN_OVER: &str = "a client has created it again, or added to it, since the preview";

impl Target {
    /// The command that deletes an exchange, a queue or a binding.
    pub(crate) fn deletion(object: &TopologyObject, if_empty: bool) -> TopologyChange {
        match object.clone() {
            TopologyObject::Exchange(name) => {
                TopologyChange::DeleteExchange { name, if_unused: false }
            }
            TopologyObject::Queue(name) => {
                TopologyChange::DeleteQueue { name, if_unused: false, if_empty }
            }
            TopologyObject::Binding(def) => TopologyChange::Unbind(def),
        }
    }

    /// Whether deleting it would now take along something of a client.
    fn is_taken_over(&self, topology: &Topology) -> bool {
        let is_foreign = |vhost: &str, object: &TopologyObject| {
            topology.creator(vhost, object).is_some_and(|it| it != Creator::Operator)
        };
        // It goes some time after its bridge.
        let is_buffer = |vhost: &str, name: &str| {
            topology
                .queue(vhost, name)
                .is_ok_and(|it| Internal::of(&it.def) == Some(Internal::Bridge))
        };
        let (vhost, object) = match self {
            Target::Topology(vhost, object) => (&**vhost, object),
            Target::Vhost(vhost) => {
                let queues = topology.unsorted_queues(vhost).into_iter().flatten();
                let mut names = queues.map(|queue| &*queue.def.name);
                return names.any(|name| !is_service_queue(name) && !is_buffer(vhost, name));
            }
            _ => return false,
        };
        let is_needed = |def: &BindingDef| {
            !is_of_service(def)
                && !matches!(&def.destination, Destination::Queue(name) if is_buffer(vhost, name))
                && is_foreign(vhost, &TopologyObject::Binding(def.clone()))
        };
        let has_inbound =
            |end| topology.bindings_to(vhost, &end).into_iter().flatten().any(is_needed);
        is_foreign(vhost, object)
            || match object {
                TopologyObject::Queue(name) => has_inbound(Destination::Queue(Arc::clone(name))),
                TopologyObject::Exchange(name) => {
                    has_inbound(Destination::Exchange(Arc::clone(name)))
                        || topology.bindings_from(vhost, name).into_iter().flatten().any(is_needed)
                }
                TopologyObject::Binding(_) => false,
            }
    }
}

impl Definitions {
    /// The entries for the report about those of `deletions` that a client has taken over since they
    /// were decided.
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub async fn taken_over(&self, deletions: &[Deletion]) -> Result<Vec<LeftOut>, Error> {
        let (topology, _) = self.snapshot().await?;
        let targets = Vec::from_iter(deletions.iter().map(|it| it.target.clone()));
        let taken =
            blocking(move || Vec::from_iter(targets.iter().map(|it| it.is_taken_over(&topology))));
        let all = deletions.iter().zip(taken.await?);
        Ok(all.filter(|(_, is_taken)| *is_taken).map(|(it, _)| it.left_out(TAKEN_OVER)).collect())
    }

    /// Deletes virtual hosts, exchanges, empty queues, bindings, settings and AWS objects. It stops soon
    /// after the first that is refused, and returns those. The caller sees to the trash, and deletes
    /// users, bridges and queries by itself.
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub async fn delete(&self, deletions: &[Deletion]) -> Result<Vec<LeftOut>, Error> {
        for some in deletions.chunks(CHECKED_AT_ONCE) {
            let mut left_out = self.taken_over(some).await?;
            if left_out.is_empty() {
                left_out = self.delete_some(some).await?;
            }
            if !left_out.is_empty() {
                return Ok(left_out);
            }
        }
        Ok(Vec::new())
    }

    async fn delete_some(&self, deletions: &[Deletion]) -> Result<Vec<LeftOut>, Error> {
        let (mut jobs, mut guard) = (Vec::new(), None);
        let mut topic_permissions = BTreeMap::<&SettingKey, (&Deletion, Option<Table>)>::new();
        let set = |key: &SettingKey, value: Option<Table>| {
            Change::Manage(ManageOp::Set { key: key.clone(), value: value.map(Arc::new) })
        };
        let job = |it: &Deletion, change| Job {
            section: it.section,
            entry: it.object.clone().into(),
            change,
        };
        for deletion in deletions {
            let (section, object) = (deletion.section, &deletion.object);
            let is_setting =
                matches!(deletion.target, Target::Setting(_) | Target::TopicPermission(..));
            if is_setting && guard.is_none() {
                guard = Some(self.settings_lock.lock().await);
            }
            let change = match &deletion.target {
                Target::Aws(_) => {
                    let aws = self.aws.as_ref().ok_or(Error::Unavailable)?;
                    match aws.delete(self.author.clone(), section, object).await {
                        Ok(()) => continue,
                        Err(CommandError::NotLeader) => return Err(Error::Unavailable),
                        Err(error) => return Ok(vec![deletion.left_out(&error.to_string())]),
                    }
                }
                Target::Vhost(name) => {
                    Change::Manage(ManageOp::DeleteVhost { name: Arc::clone(name) })
                }
                Target::Topology(vhost, object) => {
                    Change::Topology(Arc::clone(vhost), Target::deletion(object, true))
                }
                Target::Setting(key) => set(key, None),
                Target::TopicPermission(key, exchange) => {
                    let before = match topic_permissions.remove(key) {
                        Some((_, table)) => table,
                        None => self.snapshot().await?.1.get(key).map(|it| Table::clone(it)),
                    };
                    let after = permission::without_topic(before.as_ref(), exchange);
                    topic_permissions.insert(key, (deletion, after));
                    continue;
                }
            };
            jobs.push(job(deletion, change));
        }
        jobs.extend(
            topic_permissions.into_iter().map(|(key, (it, table))| job(it, set(key, table))),
        );
        let mut left_out = Vec::new();
        for refused in apply::apply(self, vec![jobs]).await? {
            let reason = format!("it was not deleted: {}", refused.reason).into();
            left_out.push(LeftOut { reason, action: REPEAT.into(), ..refused });
        }
        Ok(left_out)
    }
}
