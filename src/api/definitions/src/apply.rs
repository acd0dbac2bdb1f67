//! Executes a plan, many changes at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use isthmus_contract::{Command, ManageOp};
use isthmus_model::stream::{StreamCommand, StreamOp};
use isthmus_model::{CommandError, Creator, Reply, SettingKey, Table, Token, TopologyChange};

use crate::plan::{Change, Job, Stage};
use crate::policy_refusal::PolicyRefusal;
use crate::{Definitions, Error, LeftOut, LeftOutCode, left_out};

/// Changes in one input of the broker. They share a turn, during which everybody else waits, and a sync
/// of the log.
const BATCH: usize = 50;

/// How often a long import reports its progress in the log.
const PROGRESS: Duration = Duration::from_secs(5);

/// Executes `stages` in order. Returns what the broker refused.
///
/// # Errors
/// If the broker stops or no longer leads. Importing the definitions again completes the import.
pub(crate) async fn apply(target: &Definitions, stages: Vec<Stage>) -> Result<Vec<LeftOut>, Error> {
    apply_as(target, stages, None).await
}

/// The same. With `restored`, new objects get that creator instead of the operator.
pub(crate) async fn apply_as(
    target: &Definitions,
    stages: Vec<Stage>,
    restored: Option<Creator>,
) -> Result<Vec<LeftOut>, Error> {
    let total = stages.iter().map(Vec::len).sum();
    let done = AtomicUsize::new(0);
    let applying = async {
        let mut left_out = Vec::new();
        for stage in stages {
            left_out.extend(apply_stage(target, stage, restored, &done).await?);
        }
        Ok(left_out)
    };
    tokio::select! {
        result = applying => result,
        never = report_progress(&done, total) => match never {},
    }
}

async fn report_progress(done: &AtomicUsize, total: usize) -> ! {
    loop {
        tokio::time::sleep(PROGRESS).await;
        let done = done.load(Ordering::Relaxed);
        tracing::info!(done, total, "importing definitions");
    }
}

async fn apply_stage(
    target: &Definitions,
    stage: Stage,
    restored: Option<Creator>,
    done: &AtomicUsize,
) -> Result<Vec<LeftOut>, Error> {
    let (mut jobs, mut left_out) = (stage.into_iter(), Vec::new());
    // One batch at a time, so that the engine is free for others while the log syncs.
    while jobs.len() > 0 {
        let batch = Vec::from_iter(jobs.by_ref().take(BATCH));
        done.fetch_add(batch.len(), Ordering::Relaxed);
        left_out.extend(apply_batch(target, batch, restored).await?);
    }
    Ok(left_out)
}

/// Executes jobs in as few inputs as possible: one for neighbours in the same virtual host.
async fn apply_batch(
    target: &Definitions,
    batch: Vec<Job>,
    restored: Option<Creator>,
) -> Result<Vec<LeftOut>, Error> {
    let mut left_out = Vec::new();
    let mut batch = batch.into_iter().peekable();
    while let Some(first) = batch.next() {
        let vhost = vhost_of(&first.change);
        let mut jobs = vec![first];
        while let Some(next) = batch.next_if(|next| vhost_of(&next.change) == vhost) {
            jobs.push(next);
        }
        let client = match &vhost {
            None => target.operator().await,
            Some(vhost) => target.client(vhost).await,
        };
        let answers = match client {
            Ok(client) => {
                restored.into_iter().for_each(|creator| client.declare_as(creator, false));
                let commands: Vec<_> = jobs.iter().map(|job| command(&job.change)).collect();
                client.ask_all(commands).await
            }
            Err(Error::Broker(error)) if error != CommandError::NotLeader => {
                Ok(jobs.iter().map(|_| Err(error.clone())).collect())
            }
            Err(error) => return Err(error),
        };
        let answers = answers.map_err(|_| Error::Unavailable)?;
        for (job, answer) in jobs.into_iter().zip(answers) {
            match answer {
                Ok(Reply::Queue { is_new: false, .. }) => {
                    left_out.extend(other_attribute(target, &job).await?)
                }
                Ok(_) => {}
                Err(CommandError::NotLeader) => return Err(Error::Unavailable),
                Err(error) => left_out.extend(refused(target, job, error).await?),
            }
        }
    }
    Ok(left_out)
}

/// A queue that exists keeps its attributes. Reports the first that `job` would have changed.
async fn other_attribute(target: &Definitions, job: &Job) -> Result<Option<LeftOut>, Error> {
    let Change::Topology(vhost, TopologyChange::DeclareQueueWith { def, attributes }) = &job.change
    else {
        return Ok(None);
    };
    let has = target.client(vhost).await?.describe_queue(&def.name).await?.attributes;
    let mut wanted = attributes.0.iter().filter(|(name, _)| !name.ends_with("Timestamp"));
    Ok(wanted.find(|(name, value)| has.get(name) != Some(value)).map(|(name, _)| {
        let (reason, action) =
            ("the queue exists with another value", "set it with SetQueueAttributes");
        LeftOut::new(job.section, &job.entry, LeftOutCode::Exists, reason, action)
            .field(format!("attributes.{name}"))
    }))
}

/// The virtual host in which a change is made; `None` for changes of operators.
fn vhost_of(change: &Change) -> Option<Arc<str>> {
    match change {
        Change::Topology(vhost, _) => Some(Arc::clone(vhost)),
        Change::Shards(key, _) => Some(Arc::clone(&key.vhost)),
        Change::Manage(_) | Change::Policy(..) => None,
    }
}

fn command(change: &Change) -> impl FnOnce(Token) -> Command {
    move |token| match change {
        Change::Manage(op) => Command::Manage { token, op: op.clone() },
        Change::Policy(key, table) => Command::Manage { token, op: set(key, table) },
        Change::Topology(_, change) => Command::Topology { token, change: change.clone() },
        Change::Shards(key, map) => {
            let (stream, op) = (Arc::clone(&key.name), StreamOp::SetShards(Box::new(map.clone())));
            Command::Stream(StreamCommand { token, stream, op })
        }
    }
}

fn set(key: &SettingKey, table: &Table) -> ManageOp {
    ManageOp::Set { key: key.clone(), value: Some(Arc::new(table.clone())) }
}

/// What is left out because the broker has refused `job` with `error`. A policy is tried again without
/// the settings that are refused.
async fn refused(
    target: &Definitions,
    job: Job,
    mut error: CommandError,
) -> Result<Vec<LeftOut>, Error> {
    let Job { section, entry, change } = job;
    let Change::Policy(key, mut table) = change else {
        return Ok(vec![left_out::refused(section, &entry, &error)]);
    };
    let mut left_out = Vec::new();
    loop {
        let refusal = PolicyRefusal::from_broker(key.kind, &table, error);
        let report = refusal.report(section, &entry);
        let Some(setting) = refusal.remove_setting(&mut table) else { return Ok(vec![report]) };
        left_out.push(report.field(format!("definition.{setting}")));
        let op = set(&key, &table);
        match target.operator().await?.ask(|token| Command::Manage { token, op }).await {
            Ok(_) => return Ok(left_out),
            Err(CommandError::NotLeader) => return Err(Error::Unavailable),
            Err(next) => error = next,
        }
    }
}
