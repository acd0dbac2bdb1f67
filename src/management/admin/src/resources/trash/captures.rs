//! Surrounds a request with captures, which put what it destroys into the trash, whichever service
//! does the work.

use std::sync::Arc;
use std::time::Duration;

use isthmus_api::trash::TrashKind;
use isthmus_broker::trash_record::{self, IS_LOST, KIND, ROOM};
use isthmus_broker::{Definition, Topology, TrashCandidate};
use isthmus_contract::Command;
use isthmus_model::internal::{SERVICE_QUEUE_PREFIX, parking_queue};
use isthmus_model::loss::{self, Loss, LossReason, SubjectKind};
use isthmus_model::trash::{Captured, TrashOp};
use isthmus_model::{Lifetime, QueueId, Table, TopologyChange, Value};
use tokio::time::{Instant, sleep};

use super::admission::{Admission, Contents};
use super::record::{HOME, IS_INCOMPLETE, Item};
use super::routes::Object;
use super::rule::Permanence;
use super::subjects::{Names, Subject};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::resources::audit_log::{Action, Changed, MESSAGES};
use crate::resources::vhosts;

/// Every node keeps the definitions of an item in memory. The messages are kept without larger ones.
const DEFINITIONS_BYTES_MAX: usize = 16 << 20;

/// How long a response waits for a service to delete its queues. The capture outlasts that.
const SERVICE_WAIT: Duration = Duration::from_secs(5);

const POLL: Duration = Duration::from_millis(5);

/// A deletion that a request is making.
struct Deletion {
    subject: Subject,
    /// Its queues that exist.
    queues: Vec<TrashCandidate>,
    capture: Option<QueueId>,
}

/// The captures of one request.
pub(super) struct Protection<'a> {
    api: &'a Api,
    user: Arc<str>,
    permanence: Permanence,
    deletions: Vec<Deletion>,
    limits: Vec<QueueId>,
}

impl Drop for Protection<'_> {
    /// The keeper ends what is still open.
    fn drop(&mut self) {
        let own = self.deletions.iter().filter_map(|it| it.capture).chain(self.limits.drain(..));
        let mut in_use = self.api.trash.captures_in_use.lock();
        own.for_each(|id| _ = in_use.remove(&id));
    }
}

impl<'a> Protection<'a> {
    pub(super) fn new(api: &'a Api, user: Arc<str>, permanence: Permanence) -> Protection<'a> {
        Protection { api, user, permanence, deletions: Vec::new(), limits: Vec::new() }
    }

    /// The start of a record; `None` if nothing is to be kept or recorded.
    async fn record(&self, admission: Admission) -> Result<Option<Table>, ApiError> {
        self.api.trash_record(&self.user, admission, 0).await
    }

    async fn capture(
        &self,
        vhost: &str,
        captured: Captured,
        record: Table,
    ) -> Result<QueueId, ApiError> {
        let op = TrashOp::Capture { vhost: vhost.into(), captured, record };
        let id = QueueId(self.api.manage_trash(op).await?);
        self.api.trash.captures_in_use.lock().insert(id);
        self.api.trash.changed.notify_one();
        Ok(id)
    }

    /// Keeps the messages of what a route deletes.
    pub(super) async fn cover_deletion(
        &mut self,
        object: Object,
        names: &Names,
    ) -> Result<(), ApiError> {
        for subject in self.api.subjects(object, names).await? {
            self.cover(subject, object.is_compatible()).await?;
        }
        Ok(())
    }

    async fn cover(&mut self, mut subject: Subject, is_compatible: bool) -> Result<(), ApiError> {
        let queues = self.api.trash_candidates(&subject.vhost, &subject.queues).await?;
        let contents = Contents::of(&subject, &queues);
        let is_vhost = matches!(subject.identity, Some((TrashKind::Vhost, _)));
        if queues.is_empty() && subject.retained == 0 && !is_vhost {
            return Ok(());
        }
        let admission = self.api.admit(&contents, self.permanence, is_compatible).await?;
        let mut capture = None;
        if let Some(mut record) = self.record(admission).await? {
            if record.get(IS_LOST).is_none() {
                let topology = self.api.view().await?.topology;
                record = describe(record, &mut subject, &queues, topology).await?;
            }
            let mut ids = Vec::from_iter(queues.iter().map(|queue| queue.id));
            if !is_vhost {
                // Deleting a queue includes its parked messages.
                let parking = queues.iter().map(|queue| parking_queue(&queue.def.name));
                let parking =
                    self.api.trash_candidates(&subject.vhost, &Vec::from_iter(parking)).await?;
                ids.extend(parking.iter().map(|queue| queue.id));
            }
            let drained = queues.iter().filter(|queue| subject.drained.contains(&queue.def.name));
            let drained = drained.map(|queue| queue.id).collect();
            let captured =
                if is_vhost { Captured::Vhost } else { Captured::Queues { deleted: ids, drained } };
            capture = Some(self.capture(&subject.vhost, captured, record).await?);
        }
        self.deletions.push(Deletion { subject, queues, capture });
        Ok(())
    }

    /// Keeps the archive of a topic, if it is deleted or gets a shorter retention.
    pub(super) async fn cover_archive(&mut self, names: &Names) -> Result<(), ApiError> {
        let subject = Subject { is_deferred: false, ..self.api.archive(names).await? };
        let Some(archive) = subject.queues.first().cloned() else { return Ok(()) };
        self.cover_limits(names.get("vhost"), Some(&archive)).await?;
        self.cover(subject, true).await
    }

    /// Keeps what changed limits cut off in one virtual host, or in all.
    pub(super) async fn cover_vhosts(&mut self, vhost: Option<&str>) -> Result<(), ApiError> {
        let all = match vhost {
            Some(vhost) => vec![vhost.into()],
            None => vhosts::names(self.api).await?,
        };
        for vhost in all {
            self.cover_limits(&vhost, None).await?;
        }
        Ok(())
    }

    /// Keeps what changed limits cut off. With a `queue`, only that one can be concerned.
    pub(super) async fn cover_limits(
        &mut self,
        vhost: &str,
        queue: Option<&str>,
    ) -> Result<(), ApiError> {
        let (api, (asked, queue)) = (self.api, (vhost.to_owned(), queue.map(str::to_owned)));
        let size = api.inspect(move |leader| match queue {
            Some(name) => {
                let queue = leader.dispatcher().trash_candidate(leader.ledger(), &asked, &name);
                queue.map_or((0, 0), |queue| (queue.messages, queue.bytes))
            }
            None => leader.dispatcher().size_of_vhost(&asked),
        });
        let (messages, bytes) = size.await?;
        if messages == 0 {
            return Ok(());
        }
        if self.permanence.is_permanent() {
            // An earlier cut must not keep what this change erases.
            for item in api.trash_items().await?.0.iter().filter(|it| *it.stored.vhost == *vhost) {
                if item.is_open_cut() {
                    api.manage_trash(TrashOp::Close(item.stored.id)).await?;
                }
            }
        }
        // How much is cut off shows only afterwards, so a promise must hold for all messages.
        let bytes = if self.permanence.permanent == Some(false) { bytes } else { 0 };
        let contents = Contents { messages, bytes, ..Contents::default() };
        let admission = api.admit(&contents, self.permanence, true).await?;
        if let Some(mut record) = self.record(admission).await? {
            trash_record::set(&mut record, ROOM, Value::Uint(api.trash_room().await?));
            let id = self.capture(vhost, Captured::Limits, record).await?;
            self.limits.push(id);
        }
        Ok(())
    }

    /// Ends the captures once the request has taken effect.
    pub(super) async fn finish(self, has_succeeded: bool) -> Result<(), ApiError> {
        let api = self.api;
        if self.limits.is_empty() && self.deletions.is_empty() {
            return Ok(());
        }
        if let Some(topics) = api.topics.get().filter(|_| !self.deletions.is_empty()) {
            // SNS deletes its queues when it follows the settings.
            topics.catch_up().await.ok();
        }
        while !self.limits.is_empty()
            && api.inspect(|leader| leader.dispatcher().is_applying_policies()).await?
        {
            sleep(POLL).await;
        }
        for id in &self.limits {
            api.manage_trash(TrashOp::Close(*id)).await?;
            api.manage_trash(TrashOp::Delete(*id)).await?;
        }
        for deletion in &self.deletions {
            self.finish_deletion(deletion, has_succeeded).await?;
        }
        Ok(())
    }

    async fn finish_deletion(
        &self,
        deletion: &Deletion,
        has_succeeded: bool,
    ) -> Result<(), ApiError> {
        let (api, Deletion { subject, queues, capture }) = (self.api, deletion);
        let is_deferred = has_succeeded && subject.is_deferred;
        let waits = is_deferred && queues.iter().any(|it| it.messages + it.parked_bytes > 0);
        let deadline = Instant::now() + SERVICE_WAIT;
        let mut gone = api.deleted_queues(&subject.vhost, queues).await?;
        while waits && gone.len() < queues.len() && Instant::now() < deadline {
            sleep(POLL).await;
            gone = api.deleted_queues(&subject.vhost, queues).await?;
        }
        if let Some(id) = capture.filter(|_| !is_deferred || gone.len() == queues.len()) {
            api.end_capture(id, !has_succeeded && gone.is_empty()).await?;
        }
        if has_succeeded && self.permanence.is_permanent() {
            for queue in gone {
                api.erase_parked(&subject.vhost, &queue).await?;
            }
        }
        if has_succeeded && capture.is_some() && subject.retained > 0 {
            api.record_retained_loss(subject).await?;
        }
        Ok(())
    }
}

/// Adds what a restore of `subject` needs to its record.
async fn describe(
    mut record: Table,
    subject: &mut Subject,
    queues: &[TrashCandidate],
    topology: Topology,
) -> Result<Table, ApiError> {
    let Some((kind, name)) = subject.identity.clone() else { return Ok(record) };
    if let Some(home) = &subject.home {
        trash_record::set(&mut record, HOME, Value::String(home.to_string()));
    }
    let mut definitions = std::mem::take(&mut subject.definitions);
    // Services declare their own queues, and exclusive ones end with their connections.
    let declared = queues.iter().filter(|queue| {
        !queue.def.name.starts_with("amq.") && !matches!(queue.def.lifetime, Lifetime::Exclusive(_))
    });
    definitions.extend(declared.map(|queue| Definition::Queue {
        vhost: Arc::clone(&subject.vhost),
        def: Arc::clone(&queue.def),
        attributes: Some(Arc::clone(&queue.attributes)),
    }));
    let (sessions, vhost) = (std::mem::take(&mut subject.sessions), Arc::clone(&subject.vhost));
    spawn_blocking(move || {
        let label = serde_json::json!(kind).as_str().unwrap_or_default().to_owned();
        trash_record::set(&mut record, KIND, Value::String(label));
        let notes = sessions.iter().flat_map(|session| &session.notes);
        let notes = notes.map(|note| note.key.len() + note.value.as_ref().map_or(0, |it| it.len()));
        let bytes = notes.sum::<usize>() + trash_record::add_definitions(&mut record, &definitions);
        if bytes <= DEFINITIONS_BYTES_MAX {
            trash_record::add_sessions(&mut record, &sessions);
            let objects = definitions.iter().filter_map(Definition::object);
            trash_record::add_creators(&mut record, &topology, &vhost, objects);
        } else {
            definitions.retain(|definition| matches!(definition, Definition::Vhost(_)));
            trash_record::add_definitions(&mut record, &definitions);
            trash_record::set(&mut record, IS_INCOMPLETE, Value::Bool(true));
        }
        trash_record::named(record, &name)
    })
    .await
}

impl Api {
    /// The names of those `queues` that no longer exist.
    async fn deleted_queues(
        &self,
        vhost: &str,
        queues: &[TrashCandidate],
    ) -> Result<Vec<Arc<str>>, ApiError> {
        let topology = self.view().await?.topology;
        let is_gone = |queue: &&TrashCandidate| {
            !topology.queue(vhost, &queue.def.name).is_ok_and(|entry| entry.id == queue.id)
        };
        Ok(queues.iter().filter(is_gone).map(|queue| Arc::clone(&queue.def.name)).collect())
    }

    /// Ends the capture of a deletion. Its item stays only if it has kept messages, and the deletion
    /// has taken place.
    async fn end_capture(&self, id: QueueId, is_void: bool) -> Result<(), ApiError> {
        self.manage_trash(TrashOp::Close(id)).await?;
        let item = self.trash_items().await?.0.into_iter().find(|item| item.stored.id == id);
        let has_copies = |item: &Item| {
            item.parts.iter().all(|part| part.queue.starts_with(SERVICE_QUEUE_PREFIX))
        };
        match item.filter(|item| !item.is_shown() || is_void && has_copies(item)) {
            Some(item) => self.delete_trash_item(&item).await,
            None => Ok(()),
        }
    }

    /// Deletes the parked messages of a queue for good.
    pub(crate) async fn erase_parked(&self, vhost: &str, queue: &str) -> Result<(), ApiError> {
        let name = parking_queue(queue);
        let found = self.trash_candidates(vhost, std::slice::from_ref(&name)).await?.pop();
        let Some(parked) = found.filter(|parked| parked.messages > 0) else { return Ok(()) };
        let mut erased = Changed::new(Action::Deleted, MESSAGES, vhost, &name);
        (erased.operation, erased.messages) = (Some("purged"), Some(parked.messages));
        let change = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
        self.trash_client(vhost).await?.ask(|token| Command::Topology { token, change }).await?;
        self.audit_change(erased);
        Ok(())
    }

    /// Records the retained messages that have gone with an exchange or a virtual host.
    async fn record_retained_loss(&self, subject: &Subject) -> Result<(), ApiError> {
        let Some((kind, name)) = &subject.identity else { return Ok(()) };
        let (exchange, kind) = match kind {
            TrashKind::Vhost => ("", SubjectKind::Vhost),
            _ => (name.as_str(), SubjectKind::Exchange),
        };
        if self.view().await?.topology.exchange(&subject.vhost, exchange).is_err() {
            let of = loss::Subject::new(kind, &subject.vhost, name);
            self.broker()?.record_loss(Loss::new(of, LossReason::NotInTrash, subject.retained));
        }
        Ok(())
    }
}
