//! Streams: our own routes under `/api/streams`, and RabbitMQ's under `/api/stream`.

mod browse;
pub(crate) mod findings;
pub(crate) mod metrics;
pub(crate) mod protocol;
pub(crate) mod reading;
pub(crate) mod super_streams;
mod tracking;

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::field;
use isthmus_api::stats::MessageStats;
use isthmus_api::streams::{Stream, StreamLog};
use isthmus_broker::{Leader, QueueEntry, QueueStats, StreamStatus};
use isthmus_definitions::objects::to_object;
use isthmus_model::{CommandError, now_ms};

use self::reading::Reading;
use crate::api::caller::Caller;
use crate::api::fields::match_field;
use crate::api::pages::{Completed, Key, Part, Row};
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError, ApiState};
use crate::internal;
use crate::mirror::{Known, Placed, QUEUE_SERIES, QueueFlags, Wanted};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/streams" management list "All streams, with offsets, retention and lag";
    get    "/api/streams/{vhost}" management list "The streams of a virtual host";
    get    "/api/streams/{vhost}/{name}" management get "A stream";
    get    "/api/streams/{vhost}/{name}/offsets" management tracking::list_offsets "The stored offsets of a stream, with their lag";
    put    "/api/streams/{vhost}/{name}/offsets/{consumer}" management tracking::reset_offset "Set the offset that is read next under a name";
    delete "/api/streams/{vhost}/{name}/offsets/{consumer}" management tracking::delete_offset "Delete a stored offset";
    get    "/api/streams/{vhost}/{name}/publishers" management tracking::list_publishers "The named publishers of a stream, with their highest publishing ids";
    delete "/api/streams/{vhost}/{name}/publishers/{publisher}" management tracking::forget_publisher "Forget the highest publishing id of a publisher";
    get    "/api/stream/{vhost}/{name}/tracking" management tracking::get "The stored offsets and publishing ids of a stream, in RabbitMQ's form";
    get    "/api/stream/super-streams" management super_streams::list "All super streams, with their partitions";
    get    "/api/stream/super-streams/{vhost}" management super_streams::list "The super streams of a virtual host";
    get    "/api/stream/super-streams/{vhost}/{name}" management super_streams::get "A super stream";
    put    "/api/stream/super-streams/{vhost}/{name}" management super_streams::put "Create a super stream";
    delete "/api/stream/super-streams/{vhost}/{name}" management super_streams::delete "Delete a super stream with its partitions";
    get    "/api/stream/connections/{vhost}/{name}/publishers" management protocol::publishers "The publishers of a stream connection";
    get    "/api/stream/connections/{vhost}/{name}/consumers" management protocol::consumers "The consumers of a stream connection";
    get    "/api/stream/publishers" management protocol::publishers "The publishers of the stream protocol";
    get    "/api/stream/publishers/{vhost}" management protocol::publishers "The stream publishers in a virtual host";
    get    "/api/stream/publishers/{vhost}/{stream}" management protocol::publishers "The publishers that are connected to a stream";
    get    "/api/stream/consumers" management protocol::consumers "The consumers of the stream protocol";
    get    "/api/stream/consumers/{vhost}" management protocol::consumers "The stream consumers in a virtual host";
    get    "/api/streams/{vhost}/{name}/messages" management browse::list "Browse messages between the offsets or times `from` and `until`, or search them by `text`, `key` and `selector`";
};

/// A stream in a list.
#[derive(Clone)]
struct Listed {
    view: Arc<View>,
    vhost: Arc<str>,
    entry: QueueEntry,
    known: Option<Arc<Known>>,
    /// `None` until the row is completed, or if the stream was deleted meanwhile.
    reading: Option<Arc<Reading>>,
}

impl Listed {
    fn stats(&self) -> QueueStats {
        let exact = self.reading.as_ref().map(|reading| reading.stats);
        exact.or_else(|| self.known.as_ref().map(|known| known.stats)).unwrap_or_default()
    }

    fn rate(&self, series: &str) -> f64 {
        let series = QUEUE_SERIES.iter().position(|name| *name == series);
        self.known.as_ref().zip(series).map_or(0.0, |(known, series)| known.rate(series, now_ms()))
    }
}

impl Row for Listed {
    type Shown = Stream;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.entry.def.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        if field == field!(StreamLog, max_lag) {
            return Some(Key::Number(self.reading.as_ref()?.max_lag().unwrap_or(0) as f64));
        }
        match_field!(field, Stream {
            name => Key::Text(self.name()),
            vhost => Key::Text(Cow::Borrowed(&self.vhost)),
            messages => Key::Number(self.stats().ready as f64),
            bytes => Key::Number(self.stats().ready_bytes as f64),
            consumers => Key::Number(self.stats().consumers.into()),
            publish_rate => Key::Number(self.rate(field!(MessageStats, publish))),
            deliver_rate => Key::Number(self.rate(field!(MessageStats, deliver_get))),
        })
    }

    fn show(&self) -> Stream {
        let (def, stats) = (&self.entry.def, self.stats());
        let policies = self.view.policies.of_queue(&self.vhost, def);
        let (policy, operator_policy) = policies.names();
        // Only the core knows the retention that Kinesis or a service has set.
        let held = self.reading.as_ref().map(|reading| reading.status.description);
        let options = held.map_or_else(|| policies.stream_options(def, None), |held| held.options);
        let super_stream = super_streams::of_partition(&self.view.topology, &self.vhost, &def.name);
        Stream {
            name: def.name.to_string(),
            vhost: self.vhost.to_string(),
            super_stream,
            internal: internal::purpose(def).map(Into::into),
            arguments: to_object(&def.arguments),
            policy: policy.as_deref().map(Into::into),
            operator_policy: operator_policy.as_deref().map(Into::into),
            max_age_seconds: options.age_ms_max.map(|ms| ms / 1000),
            max_bytes: options.bytes_max,
            max_segment_bytes: options.segment_bytes_max,
            messages: stats.ready,
            bytes: stats.ready_bytes,
            consumers: stats.consumers,
            publish_rate: self.rate(field!(MessageStats, publish)),
            deliver_rate: self.rate(field!(MessageStats, deliver_get)),
            log: self.reading.as_deref().map(log),
        }
    }
}

fn log(reading: &Reading) -> StreamLog {
    let (status, held) = (&reading.status, &reading.status.description);
    StreamLog {
        first_offset: held.first,
        next_offset: held.next,
        first_timestamp: held.times_ms.map(|(first, _)| first),
        last_timestamp: held.times_ms.map(|(_, last)| last),
        closed: held.end.is_some(),
        segments: held.segments,
        max_lag: reading.max_lag(),
        publishers: status.publishers,
        named_publishers: status.publisher_ids.size(),
        stored_offsets: status.offsets.size(),
        trimmed: status.trimmed,
        missed: status.missed,
    }
}

impl Completed for Listed {
    const FIELDS: &'static [&'static str] = &[
        field!(StreamLog, first_offset),
        field!(StreamLog, next_offset),
        field!(StreamLog, first_timestamp),
        field!(StreamLog, last_timestamp),
        field!(StreamLog, closed),
        field!(Stream, max_age_seconds),
        field!(StreamLog, segments),
        field!(StreamLog, max_lag),
        field!(StreamLog, publishers),
        field!(StreamLog, named_publishers),
        field!(StreamLog, stored_offsets),
        field!(StreamLog, trimmed),
        field!(StreamLog, missed),
    ];

    async fn complete(api: &Api, rows: &mut [Listed]) -> Result<(), ApiError> {
        let ids: Vec<_> = rows.iter().map(|row| row.entry.id).collect();
        let mut readings = reading::read(api, &ids, reading::CONSUMERS_MAX).await?;
        for row in rows {
            row.reading = readings.remove(&row.entry.id).map(Arc::new);
        }
        Ok(())
    }
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<List<Stream>, ApiError> {
    let seen = caller.vhosts(&api, vhost).await?;
    let mut queues = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    let view = Arc::new(api.view().await?);
    let rows = spawn_blocking(move || {
        queues.sort(&view.topology);
        let sees = |vhost: &str| seen.iter().any(|seen| &**seen == vhost);
        let wanted = Wanted { hidden: QueueFlags::INTERNAL, ..Wanted::with(QueueFlags::STREAM) };
        let (streams, _) = queues.select(sees, wanted, now_ms());
        let rows = streams.map(|(Placed { vhost, entry }, known)| Listed {
            view: Arc::clone(&view),
            vhost: Arc::clone(vhost),
            entry: entry.clone(),
            known: known.cloned(),
            reading: None,
        });
        rows.collect::<Vec<_>>()
    });
    part.of_completed(&api, rows.await?).await
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Stream>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let view = Arc::new(api.view().await?);
    let entry = view.topology.queue(&vhost, &name).ok().filter(|entry| entry.def.is_stream());
    let entry = entry.ok_or_else(|| missing("stream", &vhost, &name))?.clone();
    let known = api.mirror.queue(api.broker()?, entry.id).await;
    let mut rows = [Listed { view, vhost: vhost.into(), entry, known, reading: None }];
    Listed::complete(&api, &mut rows).await?;
    let [row] = rows;
    row.reading.as_ref().ok_or(ApiError::NotFound)?;
    spawn_blocking(move || Json(row.show())).await
}

pub(crate) fn missing(what: &str, vhost: &str, name: &str) -> ApiError {
    CommandError::NotFound(format!("no {what} '{name}' in vhost '{vhost}'")).into()
}

/// The status of a stream; `None` if there is no stream of this name.
async fn find(api: &Api, vhost: &str, name: &str) -> Result<Option<StreamStatus>, ApiError> {
    let (vhost, name) = (vhost.to_owned(), name.to_owned());
    api.inspect(move |leader: &Leader<'_>| {
        let id = leader.dispatcher().topology().queue(&vhost, &name).ok()?.id;
        leader.dispatcher().stream_status(leader.ledger(), id)
    })
    .await
}

/// The status of a stream that `caller` may see.
async fn status(
    api: &Api,
    caller: &Caller,
    vhost: &str,
    name: &str,
) -> Result<StreamStatus, ApiError> {
    caller.must_see(api, vhost).await?;
    find(api, vhost, name).await?.ok_or_else(|| missing("stream", vhost, name))
}

/// Refuses `what`, which only ordinary queues support, if this queue is a stream.
pub(crate) async fn refuse(api: &Api, vhost: &str, name: &str, what: &str) -> Result<(), ApiError> {
    if find(api, vhost, name).await?.is_none() {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "{what} not supported by stream queue '{name}' in vhost '{vhost}'; to read it, use \
         `isthmus streams browse` or GET /api/streams/VHOST/NAME/messages"
    )))
}
