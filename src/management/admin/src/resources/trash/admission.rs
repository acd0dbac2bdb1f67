//! Decides whether the trash keeps what a request destroys.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::trash::{TrashKind, TrashOperation, TrashPreview};
use isthmus_broker::trash_record::{self, IS_LOST};
use isthmus_broker::{Client, TrashCandidate};
use isthmus_contract::{Command, ManageOp};
use isthmus_model::internal::parked_from;
use isthmus_model::{Table, Value};
use serde::Deserialize;

use super::keeper::DISK_MARGIN;
use super::routes::Object;
use super::rule::{Permanence, needs_permanent};
use super::subjects::{Names, Subject};
use crate::api::caller::Caller;
use crate::api::findings::words::{bytes, counted};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};

/// Queues that are measured in one turn.
const SLICE: usize = 500;

/// What a request would destroy.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    /// Transient messages that a policy forbids storing.
    pub(super) omitted: u64,
    pub(super) retained: u64,
    /// Whether release 0.5 could not read its items: those of streams and of virtual hosts.
    pub(super) needs_newest_format: bool,
}

impl Contents {
    pub(super) fn of(subject: &Subject, queues: &[TrashCandidate]) -> Contents {
        let is_vhost = matches!(subject.identity, Some((TrashKind::Vhost, _)));
        let sum = |amount: fn(&TrashCandidate) -> u64| queues.iter().map(amount).sum::<u64>();
        Contents {
            messages: sum(|queue| queue.messages),
            // Those of a virtual host include the parked ones.
            bytes: sum(|it| it.bytes) + if is_vhost { 0 } else { sum(|it| it.parked_bytes) },
            omitted: sum(|queue| queue.omitted),
            retained: subject.retained,
            needs_newest_format: is_vhost || queues.iter().any(|queue| queue.def.is_stream()),
        }
    }

    fn of_queue(queue: &TrashCandidate, operation: TrashOperation) -> Contents {
        let all = Contents::of(&Subject::default(), std::slice::from_ref(queue));
        if operation == TrashOperation::Delete {
            all
        } else {
            Contents { bytes: queue.bytes, ..all }
        }
    }
}

/// What becomes of the messages that a request destroys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Kept,
    /// They are recorded as a loss.
    Lost,
    /// The request or the configuration has asked for destroying them.
    Erased,
}

impl Api {
    /// Those of the queues that exist.
    pub(super) async fn trash_candidates(
        &self,
        vhost: &str,
        names: &[Arc<str>],
    ) -> Result<Vec<TrashCandidate>, ApiError> {
        let mut all = Vec::new();
        for some in names.chunks(SLICE) {
            let (vhost, some) = (vhost.to_owned(), some.to_vec());
            let found = self.inspect(move |leader| {
                let find = |name: &Arc<str>| {
                    leader.dispatcher().trash_candidate(leader.ledger(), &vhost, name)
                };
                Vec::from_iter(some.iter().filter_map(find))
            });
            all.extend(found.await?);
        }
        Ok(all)
    }

    async fn trash_candidate(
        &self,
        vhost: &str,
        name: &str,
    ) -> Result<Option<TrashCandidate>, ApiError> {
        Ok(self.trash_candidates(vhost, &[name.into()]).await?.pop())
    }

    /// The bytes that the disks leave for one more item; `None` if they leave nothing.
    async fn disk_room(&self) -> Result<Option<u64>, ApiError> {
        let needed = DISK_MARGIN + self.trash.totals.lock().1;
        // The messages are stored twice until the trash has its own pages.
        Ok(self.disk_headroom().await?.checked_sub(needed).map(|left| left / 2))
    }

    /// The size of the largest item that the trash would keep.
    pub(super) async fn trash_room(&self) -> Result<u64, ApiError> {
        Ok(self.disk_room().await?.unwrap_or(0).min(self.trash.limits().bytes))
    }

    /// Why the trash would not keep these messages.
    pub(super) async fn why_permanent(
        &self,
        contents: &Contents,
    ) -> Result<Option<String>, ApiError> {
        let (limits, size) = (self.trash.limits(), contents.bytes);
        let is_mixed =
            || self.inspect(|leader| leader.ledger().formats().check_newest("").is_err());
        let why = if limits.retention.is_zero() {
            "trash.retention is 0".to_owned()
        } else if size > limits.bytes {
            format!("its {} exceed trash.bytes_max", bytes(size))
        } else if contents.needs_newest_format && is_mixed().await? {
            "some nodes of the cluster run an older release".to_owned()
        } else if self.disk_room().await?.is_none_or(|room| size > room) {
            "disk space is low".to_owned()
        } else {
            return Ok(None);
        };
        Ok(Some(why))
    }

    /// Applies the rule. A request that RabbitMQ or AWS has `is_compatible`, and is not refused.
    pub(super) async fn admit(
        &self,
        contents: &Contents,
        Permanence { permanent }: Permanence,
        is_compatible: bool,
    ) -> Result<Admission, ApiError> {
        if permanent == Some(true) {
            return Ok(Admission::Erased);
        }
        if permanent == Some(false) && contents.retained > 0 {
            let retained = counted(contents.retained, "retained message");
            return Err(needs_permanent(&format!("the trash does not keep its {retained}")));
        }
        match self.why_permanent(contents).await? {
            None => Ok(Admission::Kept),
            Some(why) if permanent.is_some() || !is_compatible && contents.messages > 0 => {
                Err(needs_permanent(&why))
            }
            Some(_) if self.trash.limits().retention.is_zero() => Ok(Admission::Erased),
            Some(_) => Ok(Admission::Lost),
        }
    }

    /// The start of a record; `None` if nothing is to be kept or recorded.
    pub(super) async fn trash_record(
        &self,
        user: &str,
        admission: Admission,
        bytes: u64,
    ) -> Result<Option<Table>, ApiError> {
        if admission == Admission::Erased {
            return Ok(None);
        }
        let now = self.inspect(|leader| leader.dispatcher().unix_time()).await?;
        let mut record = trash_record::new(user, now.as_millis(), bytes);
        if admission == Admission::Lost {
            trash_record::set(&mut record, IS_LOST, Value::Bool(true));
        }
        Ok(Some(record))
    }

    /// Lets the next purge or deletion of `client` use the trash, or record its loss.
    pub(crate) async fn use_trash(
        &self,
        (caller, client): (&Caller, &Client),
        (vhost, name): (&str, &str),
        operation: TrashOperation,
        permanence: Permanence,
    ) -> Result<(), ApiError> {
        let Some(queue) = self.trash_candidate(vhost, name).await? else { return Ok(()) };
        let admission =
            self.admit(&Contents::of_queue(&queue, operation), permanence, true).await?;
        let record = self.trash_record(caller.user.name(), admission, queue.bytes).await?;
        let Some(mut record) = record else { return Ok(()) };
        if operation == TrashOperation::Delete && parked_from(name).is_none() {
            trash_record::add_parked(&mut record, queue.parked_bytes);
            let (vhost, topology) = (vhost.to_owned(), self.view().await?.topology);
            let adding = spawn_blocking(move || {
                let TrashCandidate { def, attributes, .. } = &queue;
                trash_record::add_definition(&mut record, &topology, &vhost, def, attributes);
                record
            });
            record = adding.await?;
        }
        client.ask(|token| Command::Manage { token, op: ManageOp::UseTrash { record } }).await?;
        self.trash.changed.notify_one();
        Ok(())
    }

    async fn trash_preview(&self, contents: &Contents) -> Result<Json<TrashPreview>, ApiError> {
        let reason = self.why_permanent(contents).await?;
        Ok(Json(TrashPreview {
            kept: reason.is_none(),
            reason,
            retention_seconds: self.trash.limits().retention.as_secs(),
            messages: contents.messages,
            transient_messages: contents.omitted,
            retained_messages: contents.retained,
        }))
    }

    async fn seen_queue(
        &self,
        caller: &Caller,
        vhost: &str,
        name: &str,
    ) -> Result<TrashCandidate, ApiError> {
        caller.must_see(self, vhost).await?;
        self.trash_candidate(vhost, name).await?.ok_or(ApiError::NotFound)
    }
}

#[derive(Deserialize)]
pub(super) struct Previewed {
    operation: TrashOperation,
}

pub(super) async fn preview(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(Previewed { operation }): Query<Previewed>,
) -> Result<Json<TrashPreview>, ApiError> {
    let queue = api.seen_queue(&caller, &vhost, &name).await?;
    api.trash_preview(&Contents::of_queue(&queue, operation)).await
}

#[derive(Deserialize)]
pub(super) struct Deleted {
    kind: TrashKind,
    #[serde(default)]
    name: String,
}

pub(super) async fn preview_deletion(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(Deleted { kind, name }): Query<Deleted>,
) -> Result<Json<TrashPreview>, ApiError> {
    let object = match kind {
        TrashKind::Queue | TrashKind::Stream => {
            let queue = api.seen_queue(&caller, &vhost, &name).await?;
            return api.trash_preview(&Contents::of_queue(&queue, TrashOperation::Delete)).await;
        }
        TrashKind::SuperStream => Object::SuperStream,
        TrashKind::DataStream => Object::DataStream,
        TrashKind::Exchange => Object::Exchange,
        TrashKind::Bridge => Object::Bridge,
        TrashKind::Session => Object::Session,
        TrashKind::Topic => Object::Topic,
        TrashKind::Subscription => Object::Subscription,
        TrashKind::DeliveryStream => Object::DeliveryStream,
        TrashKind::Vhost => Object::Vhost,
    };
    caller.must_see(&api, &vhost).await?;
    let (topic, id) = name.split_once(':').filter(|_| object == Object::Subscription).unzip();
    let names = [
        ("vhost", &*vhost),
        ("name", topic.unwrap_or(&name)),
        ("client", &name),
        ("id", id.unwrap_or_default()),
    ];
    let names = Names(HashMap::from(names.map(|(key, value)| (key.to_owned(), value.to_owned()))));
    let subjects = api.subjects(object, &names).await?;
    let mut queues = Vec::new();
    for subject in &subjects {
        if caller.sees(&subject.vhost).await {
            queues.extend(api.trash_candidates(&subject.vhost, &subject.queues).await?);
        }
    }
    let contents = subjects.first().map(|subject| Contents::of(subject, &queues));
    api.trash_preview(&contents.unwrap_or_default()).await
}
