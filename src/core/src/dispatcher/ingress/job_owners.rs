//! The user who has scheduled a job. The jobs of a deleted user are parked when they are due, instead
//! of being sent in its name (ADR 68).

use std::sync::Arc;

use isthmus_model::internal::ERROR_HEADER;
use isthmus_model::jobs::CopyKind;
use isthmus_model::{
    Annotations, Death, DeathReason, DiscardReason, QueueId, SessionId, Table, Value, users,
};

use super::Ingress;
use super::firing::job_id;
use crate::dispatcher::queues::Exit;
use crate::dispatcher::routing::{Arrival, Move, Origin, Targets};
use crate::dispatcher::stats::Warning;
use crate::{Ledger, MessageRun};

/// The annotations with the name and the ID of a job's user.
const OWNER: &str = "x-job-user";
const OWNER_ID: &str = "x-job-user-id";

/// Takes the place of a queue's name for parked jobs that were addressed to a topic.
const SCHEDULER: &str = "amq.scheduler";

/// The name of the user of `job`, if that user has been deleted.
pub(super) fn deleted_owner<'j>(ledger: &Ledger, job: &'j MessageRun) -> Option<&'j str> {
    let headers = &job.annotations.as_ref()?.headers;
    let (name, id) = (headers.get(OWNER)?.as_str()?, headers.get(OWNER_ID)?.as_i64()?);
    let user = ledger.settings().get(&users::key(name));
    user.is_none_or(|user| users::id(user) != id.cast_unsigned()).then_some(name)
}

impl Ingress<'_> {
    /// The annotations for the jobs of `session`. `None` unless its user is one of the broker's own,
    /// because the broker does not learn of other deletions.
    #[cold]
    pub(super) fn job_owner(
        &self,
        ledger: &Ledger,
        session: SessionId,
    ) -> Option<Arc<Annotations>> {
        // Parking needs that format.
        let session = self.sessions.get(session).filter(|_| self.turn.has_newest_format())?;
        let (name, user) = users::accounts(&session.user)
            .find_map(|name| Some((name, ledger.settings().get(&users::key(name))?)))?;
        let headers = Table(vec![
            (OWNER.to_owned(), Value::String(name.to_owned())),
            (OWNER_ID.to_owned(), Value::Int(users::id(user).cast_signed())),
        ]);
        Some(Arc::new(Annotations { headers, ..Annotations::default() }))
    }

    /// Ends a job that is due, and parks the message that it would have sent.
    #[cold]
    pub(super) fn park_job(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        job: &MessageRun,
        kind: CopyKind,
        owner: &str,
    ) {
        let Some(vhost) = self.queues.get(id).map(|queue| Arc::clone(&queue.vhost)) else { return };
        let record = &job.batch.records[job.record as usize];
        let (exchange, key) = (job.batch.exchange(record), job.batch.routing_key(record));
        let source: Arc<str> = if exchange.is_empty() { key } else { SCHEDULER }.into();
        let may_park = self.dead_letters().may_park(&vhost, &source);
        let parking =
            may_park.then(|| self.topology_editor().ensure_parking_queue(&vhost, &source));
        let Some((parking, is_new)) = parking.flatten() else {
            let exit = Exit::Discarded(DiscardReason::Deleted);
            return self.remove_job(id, job.first, job.body_bytes(), exit);
        };
        let reason = format!("it was scheduled by the user '{owner}', who has been deleted");
        if is_new {
            let (queue, reason) = (Arc::clone(&source), reason.clone());
            self.stats.warn(Warning::Parked { vhost, queue, reason });
        }
        self.catalog.ensure_policies(self.turn, self.queues, parking);
        let death = Death {
            queue: source,
            reason: DeathReason::Rejected,
            count: 1,
            first_at: self.turn.unix_time(),
            exchange: exchange.into(),
            routing_keys: vec![key.into()],
            original_ttl_ms: record.ttl_ms.get(),
        };
        let annotations = &Arc::new(Annotations {
            deaths: vec![death],
            delay_spent: true,
            headers: Table(vec![(ERROR_HEADER.to_owned(), Value::String(reason))]),
            ..Annotations::default()
        });
        let has_siblings = self.schedule_of(job).recurs();
        let run = &self.copy_of(job_id(ledger, id, job.first), job, kind, has_siblings);
        let (from, exit, arrival) = (Origin::Job, Exit::Released, Arrival::DeadLetter);
        let moved = Move { queue: id, run, from, exit, arrival, annotations, keeps: None };
        self.router().move_message(moved, Targets::of(parking));
        self.remove_job(id, job.first, job.body_bytes(), Exit::Released);
    }
}
