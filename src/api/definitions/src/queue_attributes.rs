//! Imports the SQS attributes and tags of queues. Unlike arguments, they can change.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::definitions::identity;
use isthmus_api::previews::{PolicyEffects, QueueEffect};
use isthmus_broker::Leader;
use isthmus_model::attributes::{DEAD_LETTER_QUEUE, DELIVERY_LIMIT, GROUPS, RETENTION_MS};
use isthmus_model::{CommandError, Table, TopologyChange, Value as Stored};
use serde_json::{Value, json};

use crate::definitions::blocking;
use crate::export::SLICE;
use crate::left_out::refused;
use crate::plan::{Change, Job, Stage};
use crate::{AwsDefinitions, Definitions, Error, LeftOut, Plan, QueueName, apply};

const SECTION: &str = "queues";

pub(crate) fn queue_name(entry: &Value) -> QueueName {
    let [vhost, name] = ["vhost", "name"].map(|field| entry[field].as_str().unwrap_or_default());
    (vhost.into(), name.into())
}

/// Whether an entry says anything about them. Otherwise an existing queue keeps its own.
pub(crate) fn has_attributes(entry: &Value) -> bool {
    !entry["attributes"].is_null() || !entry["tags"].is_null()
}

/// What turns `old` into `new`.
fn changes(old: &Table, new: Table) -> Table {
    let removed = old.0.iter().filter(|(name, _)| new.get(name).is_none());
    let mut all = Vec::from_iter(removed.map(|(name, _)| (name.clone(), Stored::Null)));
    all.extend(new.0.into_iter().filter(|(name, value)| old.get(name) != Some(value)));
    Table(all)
}

fn is_fifo(attributes: &Table) -> bool {
    attributes.get(GROUPS).and_then(Stored::as_str) == Some("strict")
}

/// The queue and the attributes that a change sets.
fn set_by(change: &Change) -> Option<(&Arc<str>, &Arc<str>, &Table)> {
    match change {
        Change::Topology(vhost, TopologyChange::DeclareQueueWith { def, attributes }) => {
            Some((vhost, &def.name, attributes))
        }
        Change::Topology(vhost, TopologyChange::SetQueueAttributes { name, attributes }) => {
            Some((vhost, name, attributes))
        }
        _ => None,
    }
}

fn is_update(job: &Job) -> bool {
    matches!(job.change, Change::Topology(_, TopologyChange::SetQueueAttributes { .. }))
}

/// Adds the attributes to the queues of a plan, or leaves out the queues whose attributes SQS refuses.
fn add_attributes(aws: &dyn AwsDefinitions, plan: &mut Plan, stored: Vec<Option<Arc<Table>>>) {
    let (mut stored, mut updates) = (stored.into_iter(), Stage::new());
    for stage in &mut plan.topology {
        stage.retain_mut(|Job { section, entry, change }| {
            let Change::Topology(vhost, change) = change else { return true };
            let TopologyChange::DeclareQueue(def) = change else { return true };
            if !has_attributes(entry) {
                return true;
            }
            let old = stored.next().flatten();
            match (aws.import_queue(entry, old.as_deref()), old) {
                (Err(error), _) => {
                    plan.left_out.push(refused(section, entry, &error));
                    return false;
                }
                (Ok(attributes), None) => {
                    *change = TopologyChange::DeclareQueueWith { def: def.clone(), attributes };
                }
                (Ok(new), Some(old)) if new != *old => {
                    let (name, attributes) = (Arc::clone(&def.name), changes(&old, new));
                    let update = TopologyChange::SetQueueAttributes { name, attributes };
                    let change = Change::Topology(Arc::clone(vhost), update);
                    updates.push(Job { section, entry: entry.clone(), change });
                }
                (Ok(_), Some(_)) => {}
            }
            true
        });
    }
    plan.topology.push(updates);
}

/// The dead-letter queue that a job sets by `RedrivePolicy`.
fn new_target(job: &Job) -> Option<QueueName> {
    let (vhost, _, attributes) = set_by(&job.change)?;
    job.entry["attributes"].get("RedrivePolicy")?;
    Some((Arc::clone(vhost), attributes.get(DEAD_LETTER_QUEUE)?.as_str()?.into()))
}

/// Leaves out the redrive policies that SQS refuses because of their target. `are_fifo` has the
/// targets that exist.
fn check_targets(plan: &mut Plan, mut are_fifo: HashMap<QueueName, bool>) {
    for job in plan.topology.iter().flatten().filter(|job| job.section == SECTION) {
        let becomes_fifo = set_by(&job.change).is_some_and(|(.., set)| is_fifo(set));
        *are_fifo.entry(queue_name(&job.entry)).or_default() |= becomes_fifo;
    }
    for job in plan.topology.iter_mut().flatten() {
        let Some(target) = new_target(job) else { continue };
        let error = match (are_fifo.get(&target), are_fifo.get(&queue_name(&job.entry))) {
            (None, _) => CommandError::NotFound(format!("there is no queue '{}'", target.1)),
            (theirs, own) if theirs == own => continue,
            _ => CommandError::Invalid(format!(
                "the queue and its dead-letter queue '{}' must both be FIFO queues, or neither",
                target.1
            )),
        };
        plan.left_out.push(refused(SECTION, &job.entry, &error).field("attributes.RedrivePolicy"));
        if let Change::Topology(
            _,
            TopologyChange::DeclareQueueWith { attributes, .. }
            | TopologyChange::SetQueueAttributes { attributes, .. },
        ) = &mut job.change
        {
            attributes.0.retain(|(name, _)| name != DEAD_LETTER_QUEUE && name != DELIVERY_LIMIT);
        }
    }
}

impl Definitions {
    /// The attributes of each queue; `None` if it does not exist.
    pub(crate) async fn stored_attributes(
        &self,
        queues: Vec<QueueName>,
    ) -> Result<Vec<Option<Arc<Table>>>, Error> {
        let mut all = Vec::with_capacity(queues.len());
        for slice in queues.chunks(SLICE).map(<[_]>::to_vec) {
            let found = self.inspect(move |leader| {
                let dispatcher = leader.dispatcher();
                Vec::from_iter(slice.iter().map(|(vhost, name)| {
                    let id = dispatcher.topology().queue(vhost, name).ok()?.id;
                    Some(dispatcher.queue_attributes(id).cloned().unwrap_or_default())
                }))
            });
            all.extend(found.await?);
        }
        Ok(all)
    }

    /// Declares the new queues of `plan` with their attributes, and adds a stage that changes those
    /// of existing ones.
    pub(crate) async fn plan_queue_attributes(&self, mut plan: Plan) -> Result<Plan, Error> {
        let jobs = plan.topology.iter().flatten();
        let jobs = jobs.filter(|job| job.section == SECTION && has_attributes(&job.entry));
        let queues = Vec::from_iter(jobs.map(|job| queue_name(&job.entry)));
        let Some(aws) = self.aws.clone().filter(|_| !queues.is_empty()) else { return Ok(plan) };
        let stored = self.stored_attributes(queues).await?;
        let adding = blocking(move || {
            add_attributes(&*aws, &mut plan, stored);
            let jobs = plan.topology.iter().flatten();
            let ends = jobs.filter_map(|job| Some([new_target(job)?, queue_name(&job.entry)]));
            let ends = Vec::from_iter(ends.flatten());
            (plan, ends)
        });
        let (mut plan, ends) = adding.await?;
        let stored = self.stored_attributes(ends.clone()).await?;
        blocking(move || {
            let found = ends.into_iter().zip(stored);
            let are_fifo = found.filter_map(|(queue, set)| Some((queue, is_fifo(&*set?))));
            check_targets(&mut plan, are_fifo.collect());
            plan
        })
        .await
    }

    /// Executes the stages of exchanges, queues and bindings. Returns what was refused.
    pub(crate) async fn apply_topology(
        &self,
        mut stages: Vec<Stage>,
    ) -> Result<Vec<LeftOut>, Error> {
        let Some(aws) = &self.aws else { return apply::apply(self, stages).await };
        let (mut left_out, mut updates) = (Vec::new(), Stage::new());
        for stage in &mut stages {
            stage.retain(|job| {
                let Some((vhost, name, set)) = set_by(&job.change) else { return true };
                let checked = aws.check_queue(vhost, name, set);
                checked.map_err(|error| left_out.push(refused(SECTION, &job.entry, &error))).is_ok()
            });
            updates.extend(stage.extract_if(.., |job| is_update(job)));
        }
        left_out.extend(apply::apply(self, stages).await?);
        // A queue whose declaration was refused is reported as unchanged.
        let failed = left_out.iter().filter(|one| &*one.section == SECTION);
        let failed = HashSet::<String>::from_iter(failed.map(|one| json!(one.object).to_string()));
        updates.retain(|job| !failed.contains(&json!(identity(SECTION, &job.entry)).to_string()));
        if !updates.is_empty() {
            let queues = updates.iter().map(|job| queue_name(&job.entry)).collect();
            left_out.extend(apply::apply(self, vec![updates]).await?);
            aws.refresh_queues(queues).await.map_err(|_| Error::Unavailable)?;
        }
        Ok(left_out)
    }

    /// Adds the messages that the new retention periods in `stages` delete.
    pub(crate) async fn add_retention_effects(
        &self,
        stages: &[Stage],
        effects: &mut PolicyEffects,
    ) -> Result<(), Error> {
        let period = |job: &Job| {
            let (vhost, name, set) = set_by(&job.change).filter(|_| is_update(job))?;
            let age = Duration::from_millis(set.get(RETENTION_MS)?.as_i64()?.try_into().ok()?);
            Some((vhost.to_string(), name.to_string(), age))
        };
        let (periods, mut all) =
            (Vec::from_iter(stages.iter().flatten().filter_map(period)), vec![]);
        for slice in periods.chunks(SLICE).map(<[_]>::to_vec) {
            let found = self.inspect(move |leader| {
                let effect = |(vhost, name, age)| retention_effect(leader, vhost, name, age);
                Vec::from_iter(slice.into_iter().filter_map(effect))
            });
            all.extend(found.await?);
        }
        let PolicyEffects { discarded, at_risk, mut queues, .. } = PolicyEffects::of(all);
        effects.discarded += discarded;
        effects.at_risk += at_risk;
        queues.append(&mut effects.queues);
        effects.queues = PolicyEffects::of(queues).queues;
        Ok(())
    }
}

/// The messages of a queue that a retention period of `age` deletes, if any.
pub fn retention_effect(
    leader: &Leader<'_>,
    vhost: String,
    name: String,
    age: Duration,
) -> Option<QueueEffect> {
    let queue = leader.dispatcher().topology().queue(&vhost, &name).ok();
    let id = queue.filter(|queue| !queue.def.is_stream())?.id;
    let (count, is_exact) = leader.dispatcher().older_than(leader.ledger(), id, age);
    let (discarded, at_risk) = if is_exact { (count, 0) } else { (0, count) };
    (count > 0).then(|| QueueEffect { vhost, name, discarded, at_risk, ..QueueEffect::default() })
}
