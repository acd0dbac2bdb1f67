//! Queues.

use std::borrow::Cow;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, Query, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use axum::{Extension, Json};
use isthmus_broker::{Peer, QueueEntry, QueueStats, Unrestricted};
use isthmus_contract::{Command, ManageOp};
use isthmus_definitions::objects::lenient::object;
use isthmus_definitions::objects::queue::{self, QueueBody};
use isthmus_model::{
    Lifetime, QueueDef, QueueId, Table, Time, TopologyChange, Value as ModelValue, json as convert,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::caller::Caller;
use super::pages::{Key, Part, Row};
use super::queue_index::{self, Index};
use super::view::{View, spawn_blocking};
use super::{Api, ApiError, ApiState, body, consumers, stats, streams, vhosts};
use crate::mirror::{Known, Placed, QUEUE_SERIES, QueueFlags, Ranges, Wanted, now_ms, queue_point};
use crate::{internal, pace};

/// Lists up to this length show exact statistics; those of longer ones may be a second old.
const EXACT_MAX: usize = 500;

/// A queue counts as idle after this time without a change.
const IDLE_AFTER_MS: u64 = 5_000;

/// What the rows of one list share.
struct Shared {
    view: View,
    index: Arc<Index>,
    node: String,
    /// The members of the cluster, and those that are running. Each has every stream.
    members: [Vec<String>; 2],
    at_ms: u64,
}

/// A queue in a list.
struct Listed<'a> {
    shared: &'a Shared,
    vhost: &'a Arc<str>,
    entry: &'a QueueEntry,
    /// `None` if it was not used since the leader took over.
    known: Option<&'a Arc<Known>>,
    /// Of a stream that is shown.
    segments: Option<u64>,
}

/// What is kept of a queue that is shown, once the list is gone.
struct Chosen {
    vhost: Arc<str>,
    entry: QueueEntry,
    known: Option<Arc<Known>>,
}

impl Listed<'_> {
    fn rate(&self, series: usize) -> f64 {
        self.known.map_or(0.0, |known| known.rate(series, self.shared.at_ms))
    }

    fn stats(&self) -> QueueStats {
        self.known.map(|known| known.stats).unwrap_or_default()
    }

    fn show_with(&self, ranges: &Ranges, stats: &QueueStats) -> Value {
        let Shared { index, at_ms, .. } = self.shared;
        let mut shown =
            self.shared.show(self.vhost, self.entry, index.attributes(self.entry.id), stats);
        if let Some(segments) = self.segments {
            shown["segments"] = segments.into();
        }
        let values = queue_point(*at_ms, stats).values;
        let unused = Known::default();
        let known = self.known.map_or(&unused, |known| &**known);
        let details = |series| known.details(series, self.shared.at_ms, ranges);
        stats::add(&mut shown, &QUEUE_SERIES, &values, details);
        shown
    }

    fn keep(&self) -> Chosen {
        let (vhost, entry) = (Arc::clone(self.vhost), self.entry.clone());
        Chosen { vhost, entry, known: self.known.cloned() }
    }
}

impl Chosen {
    fn listed<'a>(&'a self, shared: &'a Shared) -> Listed<'a> {
        let (vhost, entry) = (&self.vhost, &self.entry);
        Listed { shared, vhost, entry, known: self.known.as_ref(), segments: None }
    }
}

impl Row for Listed<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.entry.def.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        Some(match field {
            "name" => Key::Text(self.name()),
            "vhost" => Key::Text(Cow::Borrowed(self.vhost)),
            "internal" => Key::Text(internal::purpose(&self.entry.def).unwrap_or_default().into()),
            "stream" => Key::Other(self.entry.def.is_stream().into()),
            "fifo" => {
                Key::Other(queue_index::is_fifo(self.shared.index.attributes(self.entry.id)).into())
            }
            "dead_letter_target" => {
                let Shared { view, index, .. } = self.shared;
                Key::Other(index.is_target(view, self.vhost, self.entry).into())
            }
            "consumers" => Key::Number(self.stats().consumers.into()),
            "message_bytes_ready" => Key::Number(self.stats().ready_bytes as f64),
            _ => return None,
        })
    }

    fn keys<'r>(field: &str) -> impl Fn(&'r Self) -> Option<Key<'r>>
    where
        Self: 'r,
    {
        let series = series_of(field);
        move |row| match series {
            Some((series, true)) => Some(Key::Number(row.rate(series))),
            Some((series, false)) => {
                Some(Key::Number(row.known.map_or(0, |known| known.value(series)) as f64))
            }
            None => row.key(field),
        }
    }

    fn show(&self) -> Value {
        self.show_with(&Ranges::default(), &self.stats())
    }
}

/// Which of [`QUEUE_SERIES`] a field shows, and whether it is its rate.
fn series_of(field: &str) -> Option<(usize, bool)> {
    let name = field.strip_prefix("message_stats.").unwrap_or(field);
    let (name, is_rate) = name.strip_suffix("_details.rate").map_or((name, false), |of| (of, true));
    Some((QUEUE_SERIES.iter().position(|series| *series == name)?, is_rate))
}

fn declared(vhost: &str, def: &QueueDef) -> Value {
    let kind = def.arguments.get("x-queue-type").and_then(ModelValue::as_str);
    json!({
        "name": &*def.name,
        "vhost": vhost,
        "type": kind.unwrap_or("classic"),
        "durable": def.lifetime == Lifetime::Durable,
        "exclusive": matches!(def.lifetime, Lifetime::Exclusive(_)),
        "auto_delete": def.auto_delete,
        "arguments": convert::object(&def.arguments),
        "state": "running",
        "internal": internal::purpose(def),
    })
}

impl Shared {
    async fn new(api: &Api) -> Result<Shared, ApiError> {
        let view = api.view().await?;
        let index = api.queue_index(&view).await?;
        let members = [api.node_names(), api.running_node_names()];
        Ok(Shared { view, index, node: api.node_name(), members, at_ms: now_ms() })
    }

    /// A queue with the attributes `set`, its policies, and those statistics that have no rates.
    fn show(
        &self,
        vhost: &str,
        entry: &QueueEntry,
        set: Option<&Table>,
        stats: &QueueStats,
    ) -> Value {
        let Shared { view, index, node, members: [members, online], .. } = self;
        let policies = view.policies.of_queue(vhost, &entry.def);
        let (policy, operator_policy) = policies.names();
        let mut shown = declared(vhost, &entry.def);
        shown["node"] = node.as_str().into();
        shown["policy"] = policy.as_deref().into();
        shown["operator_policy"] = operator_policy.as_deref().into();
        shown["effective_policy_definition"] = view.definition(vhost, &policies);
        shown["message_bytes_ready"] = stats.ready_bytes.into();
        shown["consumers"] = stats.consumers.into();
        shown["dead_letter_target"] = index.is_target(view, vhost, entry).into();
        queue_index::add_own(&mut shown, &entry.def, &policies, set);
        match policies.options_with(&entry.def, set).delivery_limit {
            Some(limit) => shown["delivery_limit"] = limit.into(),
            None if shown["type"] == "quorum" => shown["delivery_limit"] = "unlimited".into(),
            None => {}
        }
        if entry.def.is_stream() {
            shown["leader"] = node.as_str().into();
            shown["members"] = json!(members);
            shown["online"] = json!(online);
            shown["readers"] = json!({ node: stats.consumers });
        }
        let changed_ms = stats.changed_at.as_millis();
        if stats.changed_at != Time(0) && now_ms().saturating_sub(changed_ms) > IDLE_AFTER_MS {
            shown["idle_since"] = stats::time_text(changed_ms).into();
        }
        shown
    }
}

/// The requested part of the queues in the virtual hosts for which `sees` is true.
async fn listed(
    api: &Arc<Api>,
    part: Part,
    ranges: Ranges,
    sees: impl Fn(&str) -> bool + Send + 'static,
) -> Result<Response, ApiError> {
    ranges.check().map_err(ApiError::Invalid)?;
    let mut queues = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    // Taken last, so that every queue that was there before the request is in it.
    let shared = Shared::new(api).await?;
    let (part, shared, places, rows) = spawn_blocking(move || {
        queues.sort(&shared.view.topology);
        let hidden = QueueFlags::INTERNAL.when(part.excludes("internal"))
            | QueueFlags::STREAM.when(part.excludes("stream"));
        let wanted = Wanted { hidden, ..wanted(&part).unwrap_or(Wanted::ALL) };
        let (found, left_out) = queues.select(sees, wanted, shared.at_ms);
        let rows = found.map(|(Placed { vhost, entry }, known)| Listed {
            shared: &shared,
            vhost,
            entry,
            known,
            segments: None,
        });
        let rows: Vec<Listed<'_>> = rows.collect();
        let chosen = part.choose_among(&rows, left_out)?;
        let kept: Vec<Chosen> =
            pace::each(&chosen.places).map(|place| rows[*place].keep()).collect();
        drop(rows);
        Ok::<_, ApiError>((part, shared, chosen, kept))
    })
    .await??;
    ranges.check_list(rows.len(), 3, QUEUE_SERIES.len() as u64 - 3).map_err(ApiError::Invalid)?;
    let exact = if rows.len() <= EXACT_MAX { exact(api, &rows).await? } else { Vec::new() };
    let of_streams = rows.iter().filter(|row| row.entry.def.is_stream());
    let ids: Vec<QueueId> = of_streams.map(|row| row.entry.id).collect();
    let streams = streams::reading::read(api, &ids, 0).await?;
    spawn_blocking(move || {
        let mut exact = exact.into_iter().peekable();
        let shown = rows.iter().map(|row| {
            let segments = streams.get(&row.entry.id).map(|read| read.status.description.segments);
            let row = Listed { segments, ..row.listed(&shared) };
            match exact.next_if(|(id, _)| *id == row.entry.id) {
                Some((_, stats)) => row.show_with(&ranges, &stats),
                None => row.show_with(&ranges, &row.stats()),
            }
        });
        part.old_answer(&places, shown)
    })
    .await
}

/// The queues among which those of `part` are. Queues that have none of the statistics that it looks
/// at are alike to it: of them, only as many as reach its page.
fn wanted(part: &Part) -> Option<Wanted> {
    let (others, from_end) = part.reach()?;
    // Within a virtual host, queues are in the order of these two.
    let sorted_by = part.sorted_by().filter(|field| !["name", "vhost"].contains(field));
    let mut flags = QueueFlags::NONE;
    for field in sorted_by.into_iter().chain(part.filtered_by()) {
        flags = flags
            | match (field, series_of(field)) {
                (_, Some((_, true))) => QueueFlags::RATES,
                (_, Some((series, false))) => QueueFlags::series(series),
                ("internal", None) => QueueFlags::INTERNAL,
                ("stream", None) => QueueFlags::STREAM,
                ("consumers", None) => QueueFlags::CONSUMERS,
                ("message_bytes_ready", None) => QueueFlags::MESSAGES,
                (_, None) => return None,
            };
    }
    Some(Wanted { others, from_end, ..Wanted::with(flags) })
}

/// The present statistics of those queues that still exist, in order.
async fn exact(api: &Api, rows: &[Chosen]) -> Result<Vec<(QueueId, QueueStats)>, ApiError> {
    let ids: Vec<QueueId> = rows.iter().map(|row| row.entry.id).collect();
    api.inspect(move |leader| leader.dispatcher().stats_of(&ids)).await
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
    Query(ranges): Query<Ranges>,
) -> Result<Response, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    listed(&api, part, ranges, move |vhost| seen.iter().any(|seen| &**seen == vhost)).await
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    part: Part,
    Query(ranges): Query<Ranges>,
) -> Result<Response, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, part, ranges, move |seen| seen == vhost).await
}

/// The host that a request names, without its port.
fn host_of(headers: &HeaderMap) -> Option<String> {
    let authority: Authority = headers.get(header::HOST)?.to_str().ok()?.parse().ok()?;
    Some(authority.host().to_owned())
}

/// One queue, with exact statistics, its consumers, and samples if they are requested.
pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(ranges): Query<Ranges>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    ranges.check().map_err(ApiError::Invalid)?;
    let shared = Shared::new(&api).await?;
    let (asked_vhost, asked) = (vhost.clone(), name.clone());
    let found = api.inspect(move |leader| {
        let dispatcher = leader.dispatcher();
        let (status, _) = dispatcher.queue_status(&asked_vhost, &asked)?;
        let (_, backlog) = dispatcher.backlogs_of(leader.ledger(), &[status.id]).pop()?;
        let next = dispatcher.next_message(leader.ledger(), status.id);
        let stream = dispatcher.stream_status(leader.ledger(), status.id);
        Some((status.id, status.def, backlog, dispatcher.consumers_of(status.id), next, stream))
    });
    let (id, def, backlog, consumers, next, stream) = found.await?.ok_or(ApiError::NotFound)?;
    let stats = backlog.stats;
    // Whoever may see the virtual host may see this. An exclusive queue has no description.
    let client = api.broker()?.client(vhost.as_str().into(), Box::new(Unrestricted)).await?;
    let description = client.describe_queue(&name).await.ok();
    let set = description.as_ref().map(|description| &*description.attributes);
    let mut shown = shared.show(&vhost, &QueueEntry { id, def: Arc::clone(&def) }, set, &stats);
    shared.index.add_sources(id, &mut shown);
    if let Some(description) = description {
        shown["messages_delayed"] = description.delayed.into();
        shown["attributes"] = convert::object(&description.attributes);
        if let Ok(sqs) = api.sqs()
            && !def.is_stream()
        {
            shown["sqs"] =
                json!(sqs.describe_queue(&vhost, &name, description, host_of(&headers).as_deref()));
        }
    }
    if let Some(stream) = stream {
        shown["segments"] = stream.description.segments.into();
    } else {
        let age_s = backlog.oldest_age.as_millis() as f64 / 1000.0;
        shown["oldest_message_age_seconds"] = age_s.into();
        shown["backlog_per_consumer"] = backlog.per_consumer().into();
        shown["pollers"] = backlog.pollers.into();
    }
    let values = queue_point(0, &stats).values;
    let known = api.mirror.queue(api.broker()?, id).await.ok_or(ApiError::Unavailable)?;
    let at_ms = now_ms();
    stats::add(&mut shown, &QUEUE_SERIES, &values, |series| known.details(series, at_ms, &ranges));
    if let Some(next) = next {
        let record = &next.batch.records[next.record as usize];
        let encoding = api.broker()?.encodings().get(next.batch.encoding);
        let timestamp = encoding.and_then(|e| e.property(next.batch.head(record), "timestamp"));
        shown["head_message_timestamp"] = timestamp.and_then(|s| s.parse::<u64>().ok()).into();
        shown["head_message_received_at"] = next.enqueued_at.as_millis().into();
    }
    if let Lifetime::Exclusive(owner) = def.lifetime {
        shown["owner_pid_details"] = consumers::connection_details(&api, owner)?;
    }
    let consumers = consumers::show(&api, consumers).await?;
    shown["exclusive_consumer_tag"] = match consumers.first() {
        Some(consumer) if consumer["exclusive"] == true => consumer["consumer_tag"].clone(),
        _ => Value::Null,
    };
    shown["consumer_details"] = consumers.into();
    Ok(Json(shown))
}

/// What SQS adds to RabbitMQ's body.
#[derive(Debug, Deserialize)]
struct SqsBody {
    #[serde(default, deserialize_with = "object")]
    attributes: Map<String, Value>,
    #[serde(default, deserialize_with = "object")]
    tags: Map<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct PutCondition {
    #[serde(rename = "if-absent", default)]
    if_absent: bool,
}

const NAME_BYTES_MAX: usize = 255;

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Extension(peer): Extension<Peer>,
    Path((vhost, name)): Path<(String, String)>,
    Query(condition): Query<PutCondition>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    // Read twice: with a flattened struct, errors would not name their field.
    let bytes = bytes?;
    let (queue, SqsBody { attributes, tags }): (QueueBody, _) =
        (body::read(&bytes)?, body::read(&bytes)?);
    let caller = caller.for_aws(&api, peer, &vhost).await?;
    let name: Arc<str> = name.into();
    let def = queue::definition(Arc::clone(&name), &vhost, queue)?;
    let asked = Arc::clone(&name);
    let is_new = api
        .inspect(move |shard| shard.dispatcher().topology().queue(&vhost, &asked).is_err())
        .await?;
    if condition.if_absent && !is_new {
        return Err(ApiError::Precondition(format!("A queue named '{name}' already exists")));
    }
    // AMQP 0-9-1 could not name it. One that exists stays usable.
    if is_new && name.len() > NAME_BYTES_MAX {
        let why =
            format!("a queue's name may have at most {NAME_BYTES_MAX} bytes, not {}", name.len());
        return Err(ApiError::Invalid(why));
    }
    // An existing queue keeps its type, whatever its name.
    let is_fifo = is_new && name.ends_with(".fifo") && !def.is_stream();
    let needs_sqs = !attributes.is_empty() || !tags.is_empty() || is_fifo;
    let to_create = if needs_sqs && is_new {
        Some(def)
    } else {
        let change = TopologyChange::DeclareQueue(def);
        caller.client.ask(|token| Command::Topology { token, change }).await?;
        None
    };
    if needs_sqs {
        super::sqs::declare(&api, caller, name, to_create, attributes, tags).await?;
    }
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct Condition {
    #[serde(rename = "if-unused", default)]
    if_unused: bool,
    #[serde(rename = "if-empty", default)]
    if_empty: bool,
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(condition): Query<Condition>,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    let name: Arc<str> = name.into();
    // Looked up first, because the broker treats a missing queue as deleted.
    let change = TopologyChange::LookUpQueue { name: Arc::clone(&name) };
    client.ask(|token| Command::Topology { token, change }).await?;
    let Condition { if_unused, if_empty } = condition;
    let change = TopologyChange::DeleteQueue { name, if_unused, if_empty };
    client.ask(|token| Command::Topology { token, change }).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn purge(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    let op = ManageOp::Purge { queue: name.into() };
    client.ask(|token| Command::Manage { token, op }).await?;
    Ok(StatusCode::NO_CONTENT)
}
