//! Listing, copying and removing the jobs of a virtual host, a few hundred at a time.

use std::ops::RangeInclusive;
use std::sync::Arc;

use isthmus_model::jobs::{CopyKind, JOBS_MAX, Job, JobId, JobOp};
use isthmus_model::{
    Annotations, Command, DiscardReason, ManageOp, QueueId, Reply, Sequence, SessionId, Time, Token,
};

use super::Ingress;
use super::firing::{fired, job_id};
use crate::dispatcher::queues::Exit;
use crate::dispatcher::routing::Origin;
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::topology::holding_queue;
use crate::{Ledger, Part};

/// Jobs whose time one listing compares.
const LOOKS_MAX: usize = 20_000;

impl Ingress<'_> {
    /// Executes [`ManageOp::Jobs`].
    pub(crate) fn manage_jobs(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        vhost: Arc<str>,
        mut op: JobOp,
    ) {
        let holding = self.catalog.topology().queue(&vhost, &holding_queue("")).map(|q| q.id);
        let reply = match (holding, &mut op) {
            (Err(_), JobOp::List { .. }) => Some(Reply::Jobs { jobs: Vec::new(), next: None }),
            (Err(_), _) => Some(Reply::Messages(0)),
            // A new leader may not know all jobs yet.
            (Ok(id), _) if !self.read_delays(ledger, id) => None,
            (Ok(id), JobOp::List { sequences, due }) => {
                self.list_jobs(ledger, id, sequences.clone(), due)
            }
            (Ok(id), JobOp::Remove(jobs)) => Some(self.remove_jobs(ledger, id, jobs)),
            (Ok(id), JobOp::Copy { jobs, exchange, routing_key }) => {
                self.copy_jobs(ledger, id, jobs, exchange, routing_key)
            }
        };
        match reply {
            // What it has seen or skipped may not be committed yet.
            Some(reply) => self.sessions.answer_committed(self.turn, session, token, Ok(reply)),
            None if self.sessions.get(session).is_none_or(|session| session.closing) => {}
            None => {
                let rest = Command::Manage { token, op: ManageOp::Jobs { vhost, op } };
                self.sessions.suspend(session, Request::Command(rest), ResumeOn::PagesLoaded);
            }
        }
    }

    /// The message of a job that still exists.
    fn find_job(&self, ledger: &Ledger, id: QueueId, job: JobId) -> Option<Part> {
        let queue = self.queues.get(id).filter(|_| job == job_id(ledger, id, job.sequence))?;
        queue.delays.as_ref()?.jobs(job.sequence..=job.sequence).next()?;
        queue.find(ledger, job.sequence, 1)
    }

    /// `None` if the page of the first job must be read.
    fn list_jobs(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        sequences: RangeInclusive<Sequence>,
        times: &RangeInclusive<Time>,
    ) -> Option<Reply> {
        let (mut found, mut next) = (Vec::new(), None);
        let calendar = Arc::clone(&self.turn.calendar);
        for (looks, (sequence, due)) in self.delays(id)?.jobs(sequences).enumerate() {
            if looks == LOOKS_MAX || found.len() == JOBS_MAX {
                next = Some(sequence);
                break;
            }
            let due = calendar.to_unix(due);
            if times.contains(&due) {
                found.push((job_id(ledger, id, sequence), due));
            }
        }
        let mut jobs = Vec::with_capacity(found.len());
        for (job, due) in found {
            let Some(part) = self.find_job(ledger, id, job) else { continue };
            let Some(run) = self.queues.fetch(id, part) else {
                return (!jobs.is_empty())
                    .then_some(Reply::Jobs { jobs, next: Some(job.sequence) });
            };
            let record = &run.batch.records[run.record as usize];
            jobs.push(Job {
                id: job,
                exchange: run.batch.exchange(record).into(),
                routing_key: run.batch.routing_key(record).into(),
                schedule: self.schedule_of(&run),
                due,
                fired: fired(&run),
                body_bytes: record.body.len,
            });
        }
        Some(Reply::Jobs { jobs, next })
    }

    fn remove_jobs(&mut self, ledger: &Ledger, id: QueueId, jobs: &[JobId]) -> Reply {
        let mut removed = 0;
        for job in jobs {
            if let Some(part) = self.find_job(ledger, id, *job) {
                let exit = Exit::Discarded(DiscardReason::Purged);
                self.remove_job(id, job.sequence, part.body_bytes(), exit);
                removed += 1;
            }
        }
        self.turn.budget.add_steps(removed);
        Reply::Messages(removed)
    }

    /// Copies the first of `jobs`, and takes them out. `None` if the rest needs a page or another turn.
    fn copy_jobs(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        jobs: &mut Vec<JobId>,
        exchange: &Arc<str>,
        routing_key: &Arc<str>,
    ) -> Option<Reply> {
        let mut copied = 0;
        while let Some(job) = jobs.get(copied).filter(|_| !self.turn.is_budget_spent()) {
            if let Some(part) = self.find_job(ledger, id, *job) {
                let Some(run) = self.queues.fetch(id, part) else { break };
                let copy = self.copy_of(*job, &run, CopyKind::Browsed, true);
                // The record keeps the job's address, which JMS clients see as the original one.
                let annotations = Annotations {
                    exchange: Some(Arc::clone(exchange)),
                    routing_key: Some(Arc::clone(routing_key)),
                    ..Annotations::default()
                };
                self.release(id, exchange, &copy, Origin::Publisher, annotations);
            }
            copied += 1;
        }
        jobs.drain(..copied);
        jobs.is_empty().then_some(Reply::Ok)
    }
}
