//! Decides whether a purge or a deletion uses the trash.

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::trash::{TrashOperation, TrashPreview};
use isthmus_broker::topology::is_service_queue;
use isthmus_broker::{Client, TrashCandidate, trash_record};
use isthmus_contract::{Command, ManageOp};
use isthmus_model::internal::{Internal, parked_from};
use serde::Deserialize;

use super::keeper::DISK_MARGIN;
use crate::api::caller::Caller;
use crate::api::findings::words::bytes;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};

/// The query of a purge or a deletion.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Permanence {
    /// True skips the trash, and false requires it. By default it is used if possible.
    permanent: Option<bool>,
}

impl Api {
    async fn trash_candidate(
        &self,
        vhost: &str,
        name: &str,
    ) -> Result<Option<TrashCandidate>, ApiError> {
        let (vhost, name) = (vhost.to_owned(), name.to_owned());
        self.inspect(move |leader| {
            leader.dispatcher().trash_candidate(leader.ledger(), &vhost, &name)
        })
        .await
    }

    /// Why the trash would not keep a queue.
    async fn why_permanent(
        &self,
        queue: Option<&TrashCandidate>,
        operation: TrashOperation,
    ) -> Result<Option<String>, ApiError> {
        let limits = self.trash.limits();
        let Some(queue) = queue else { return Ok(Some("the queue does not exist".to_owned())) };
        let is_internal = !matches!(
            Internal::of(&queue.def),
            None | Some(Internal::DeadLetters | Internal::Parked)
        );
        let is_deleted = operation == TrashOperation::Delete;
        let size = queue.bytes + if is_deleted { queue.parked_bytes } else { 0 };
        let why = if queue.def.is_stream() {
            "the trash keeps no streams".to_owned()
        } else if is_internal && is_deleted
            || is_service_queue(parked_from(&queue.def.name).unwrap_or(&queue.def.name))
        {
            "the trash keeps no internal queues".to_owned()
        } else if limits.retention.is_zero() {
            "trash.retention is 0".to_owned()
        } else if size > limits.bytes {
            format!("its {} exceed trash.bytes_max", bytes(size))
        } else {
            // The messages are stored twice until the trash has its own pages.
            let needed = DISK_MARGIN + self.trash.totals.lock().1 + 2 * size;
            if self.disk_headroom().await? >= needed {
                return Ok(None);
            }
            "disk space is low".to_owned()
        };
        Ok(Some(why))
    }

    /// Lets the next purge or deletion of `client` use the trash, if it can.
    pub(crate) async fn use_trash(
        &self,
        (caller, client): (&Caller, &Client),
        (vhost, name): (&str, &str),
        operation: TrashOperation,
        Permanence { permanent }: Permanence,
    ) -> Result<(), ApiError> {
        if permanent == Some(true) {
            return Ok(());
        }
        let queue = self.trash_candidate(vhost, name).await?;
        if let Some(why) = self.why_permanent(queue.as_ref(), operation).await? {
            return match permanent {
                None => Ok(()),
                Some(_) => Err(ApiError::Precondition(format!(
                    "nothing was deleted, because it could not be restored: {why}"
                ))),
            };
        }
        let Some(queue) = queue else { return Ok(()) };
        let read = self.inspect(|leader| {
            (leader.dispatcher().topology().clone(), leader.dispatcher().unix_time())
        });
        let (topology, now) = read.await?;
        let mut record = trash_record::new(caller.user.name(), now.as_millis(), queue.bytes);
        if operation == TrashOperation::Delete && parked_from(name).is_none() {
            trash_record::add_parked(&mut record, queue.parked_bytes);
            let vhost = vhost.to_owned();
            let adding = spawn_blocking(move || {
                trash_record::add_definition(
                    &mut record,
                    &topology,
                    &vhost,
                    &queue.def,
                    &queue.attributes,
                );
                record
            });
            record = adding.await?;
        }
        client.ask(|token| Command::Manage { token, op: ManageOp::UseTrash { record } }).await?;
        self.trash.changed.notify_one();
        Ok(())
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
    caller.must_see(&api, &vhost).await?;
    api.view().await?.topology.queue(&vhost, &name).map_err(|_| ApiError::NotFound)?;
    let queue = api.trash_candidate(&vhost, &name).await?;
    let reason = api.why_permanent(queue.as_ref(), operation).await?;
    Ok(Json(TrashPreview {
        kept: reason.is_none(),
        reason,
        retention_seconds: api.trash.limits().retention.as_secs(),
        transient_messages: queue.map_or(0, |queue| queue.omitted),
    }))
}
