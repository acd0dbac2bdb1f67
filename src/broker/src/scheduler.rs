//! Lists and removes scheduled messages on behalf of a user, for JMS clients and for operators.
//!
//! The dispatcher knows no permissions, and a backend may take time to answer. So jobs are fetched a
//! page at a time and filtered here, outside of any turn.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use isthmus_contract::jms::Destination;
use isthmus_model::jobs::{Job, JobId, JobOp};
use isthmus_model::{Action, Command, CommandError, ManageOp, Reply, Resource, Sequence, Time};

use crate::Client;
use crate::access::{Access, Denied, decide};

/// Destinations whose permission is remembered.
const KNOWN_MAX: usize = 10_000;

/// A session that executes operators' commands without checking them.
pub trait Manage: Send {
    /// Executes `op`.
    fn manage(&mut self, op: ManageOp) -> impl Future<Output = Result<Reply, CommandError>> + Send;
}

impl Manage for Client {
    async fn manage(&mut self, op: ManageOp) -> Result<Reply, CommandError> {
        self.ask(|token| Command::Manage { token, op }).await
    }
}

/// Selects jobs.
#[derive(Clone, Debug)]
pub struct JobFilter {
    /// Only those whose next firing is in this range.
    pub due: RangeInclusive<Time>,
    /// Only those for this destination.
    pub destination: Option<Destination>,
}

impl JobFilter {
    /// The jobs that are due from `start` to `end`, in milliseconds since 1970.
    pub fn between(start: Option<u64>, end: Option<u64>) -> JobFilter {
        // The whole of the last millisecond counts.
        let end =
            end.map_or(Time::NEVER, |ms| Time(Time::from_millis(ms).0.saturating_add(999_999)));
        JobFilter { due: Time::from_millis(start.unwrap_or(0))..=end, destination: None }
    }
}

/// The jobs of a virtual host, as one user may see and change them.
pub struct Scheduler<S> {
    pub(crate) session: S,
    access: Box<dyn Access>,
    vhost: Arc<str>,
    known: HashMap<(Action, Destination), bool>,
}

fn destination_of(job: &Job) -> Destination {
    Destination { exchange: Arc::clone(&job.exchange), key: Arc::clone(&job.routing_key) }
}

impl<S: Manage> Scheduler<S> {
    /// Acts through `session`, with the permissions of `access`.
    pub fn new(session: S, access: Box<dyn Access>, vhost: Arc<str>) -> Scheduler<S> {
        Scheduler { session, access, vhost, known: HashMap::new() }
    }

    /// Up to `max` jobs whose destination the user may read, from the sequence `from` on, and the
    /// sequence at which to continue.
    ///
    /// # Errors
    /// If the node no longer leads, or the authorization backend is unavailable.
    pub async fn list(
        &mut self,
        filter: &JobFilter,
        from: Sequence,
        max: usize,
    ) -> Result<(Vec<Job>, Option<Sequence>), CommandError> {
        let (mut found, mut next) = (Vec::new(), Some(from));
        while let Some(from) = next.filter(|_| found.len() < max) {
            let jobs;
            (jobs, next) = self.page(Action::Read, filter, from).await?;
            found.extend(jobs);
        }
        let next = found.get(max).map(|job| job.id.sequence).or(next);
        found.truncate(max);
        Ok((found, next))
    }

    /// Removes a job; returns whether it existed.
    ///
    /// # Errors
    /// As [`Scheduler::list`], and if the user may not send to its destination.
    pub async fn remove(&mut self, id: &str) -> Result<bool, CommandError> {
        let Some(id) = JobId::parse(id) else { return Ok(false) };
        let (jobs, _) = self.fetch(id.sequence..=id.sequence, Time(0)..=Time::NEVER).await?;
        let Some(job) = jobs.iter().find(|job| job.id == id) else { return Ok(false) };
        if !self.may(Action::Write, &destination_of(job)).await? {
            // The user may not be allowed to know the destination either.
            let text =
                format!("removing job '{id}' needs the permission to send to its destination");
            return Err(CommandError::Refused(text));
        }
        Ok(self.remove_ids(vec![id]).await? > 0)
    }

    /// Removes the jobs to whose destination the user may send; returns how many.
    ///
    /// # Errors
    /// As [`Scheduler::list`]. Some may have been removed by then.
    pub async fn remove_all(&mut self, filter: &JobFilter) -> Result<u64, CommandError> {
        let (mut removed, mut next) = (0, Some(0));
        while let Some(from) = next {
            let jobs;
            (jobs, next) = self.page(Action::Write, filter, from).await?;
            removed += self.remove_ids(jobs.iter().map(|job| job.id).collect()).await?;
        }
        Ok(removed)
    }

    async fn remove_ids(&mut self, ids: Vec<JobId>) -> Result<u64, CommandError> {
        match self.execute(JobOp::Remove(ids)).await? {
            Reply::Messages(count) => Ok(count),
            _ => Ok(0),
        }
    }

    pub(crate) async fn execute(&mut self, op: JobOp) -> Result<Reply, CommandError> {
        // On an idle broker the answer is there at once, and the task would never yield.
        tokio::task::yield_now().await;
        self.session.manage(ManageOp::Jobs { vhost: Arc::clone(&self.vhost), op }).await
    }

    async fn fetch(
        &mut self,
        sequences: RangeInclusive<Sequence>,
        due: RangeInclusive<Time>,
    ) -> Result<(Vec<Job>, Option<Sequence>), CommandError> {
        match self.execute(JobOp::List { sequences, due }).await? {
            Reply::Jobs { jobs, next } => Ok((jobs, next)),
            _ => Ok((Vec::new(), None)),
        }
    }

    /// The next jobs for which `action` is allowed, perhaps none, and where to continue.
    pub(crate) async fn page(
        &mut self,
        action: Action,
        filter: &JobFilter,
        from: Sequence,
    ) -> Result<(Vec<Job>, Option<Sequence>), CommandError> {
        let (jobs, next) = self.fetch(from..=Sequence::MAX, filter.due.clone()).await?;
        let mut allowed = Vec::with_capacity(jobs.len());
        for job in jobs {
            let to = destination_of(&job);
            if filter.destination.as_ref().is_none_or(|only| *only == to)
                && self.may(action, &to).await?
            {
                allowed.push(job);
            }
        }
        Ok((allowed, next))
    }

    /// Whether the user may consume from a destination, or send to it.
    pub(crate) async fn may(
        &mut self,
        action: Action,
        to: &Destination,
    ) -> Result<bool, CommandError> {
        let key = (action, to.clone());
        if let Some(is_allowed) = self.known.get(&key) {
            return Ok(*is_allowed);
        }
        let refusal = decide(&mut *self.access, |access| check(access, action, to)).await.err();
        let is_allowed = match refusal {
            Some(error) if error.is_temporary() => return Err(error),
            refusal => refusal.is_none(),
        };
        if self.known.len() == KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(key, is_allowed);
        Ok(is_allowed)
    }
}

fn check(access: &mut dyn Access, action: Action, to: &Destination) -> Result<(), Denied> {
    if action == Action::Read && to.is_queue() {
        return access.check(action, Resource::Queue(&to.key));
    }
    access.check(action, Resource::Exchange(&to.exchange))?;
    access.check_topic(action, &to.exchange, &to.key)
}
