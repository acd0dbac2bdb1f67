//! Queues.

pub(crate) mod backlog_metrics;
mod contents;
pub(crate) mod findings;
mod history;
pub(crate) mod index;
pub(crate) mod memory_findings;
pub(crate) mod metrics;
pub(crate) mod parked;
mod pausing;
pub(crate) mod search;

use std::borrow::Cow;
use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, header};
use axum::{Extension, Json};
use isthmus_api::connections::ConsumerActivity;
use isthmus_api::field;
use isthmus_api::queues::{DeclareQueue, DeliveryLimit, Queue, QueueDetails, QueueOwner};
use isthmus_api::trash::TrashOperation;
use isthmus_broker::topology::SERVICE_QUEUE_PREFIX;
use isthmus_broker::{Client, PAUSED, Peer, QueueEntry, QueueStats, Unrestricted};
use isthmus_contract::{Command, ManageOp};
use isthmus_definitions::objects::queue::{self, QueueBody};
use isthmus_definitions::objects::to_object;
use isthmus_model::{
    IdMap, Lifetime, QueueId, Reply, Table, Time, TopologyChange, Value as ModelValue, now_ms,
};
use serde::Deserialize;

use self::contents::Contents;
use self::index::Index;
use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::pages::{Key, Part, Row};
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError, ApiState, stats};
use crate::mirror::{Known, Placed, QUEUE_SERIES, QueueFlags, Ranges, Wanted, queue_point};
use crate::resources::audit_log::{Action, Changed, MESSAGES};
use crate::resources::connections::{self, consumers};
use crate::resources::trash::Permanence;
use crate::resources::{streams, vhosts};
use crate::{internal, pace};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/queues" management list "All queues";
    get    "/api/queues/detailed" management list "All queues";
    get    "/api/queues/{vhost}" management list_of_vhost "The queues of a virtual host";
    get    "/api/queues/{vhost}/{name}" management get "A queue";
    put    "/api/queues/{vhost}/{name}" management put "Declare a queue, with SQS attributes and tags; a new one whose name ends in .fifo is a FIFO queue";
    delete "/api/queues/{vhost}/{name}" management delete "Delete a queue or a stream";
    delete "/api/queues/{vhost}/{name}/contents" management purge "Delete all ready messages of a queue";
    put    "/api/queues/{vhost}/{name}/pause" management pausing::pause "Pause a queue's deliveries; it still accepts messages";
    put    "/api/queues/{vhost}/{name}/resume" management pausing::resume "Resume a queue's deliveries";
    get    "/api/queues/{vhost}/{name}/history" management history::get "The last 10 minutes of a queue";
};

/// Lists up to this length show exact statistics; those of longer ones may be a second old.
const EXACT_MAX: usize = 500;

/// A queue counts as idle after this time without a change.
const IDLE_AFTER_MS: u64 = 5_000;

// The sort and filter keys that have a fast path.
const NAME: &str = field!(Queue, name);
const VHOST: &str = field!(Queue, vhost);
const INTERNAL: &str = field!(Queue, internal);
const FIFO: &str = field!(Queue, fifo);
const DEAD_LETTER_TARGET: &str = field!(Queue, dead_letter_target);
const CONSUMERS: &str = field!(Queue, consumers);
const MESSAGE_BYTES_READY: &str = field!(Queue, message_bytes_ready);
/// Only a filter, not a field.
const STREAM: &str = "stream";

/// What the rows of one list share.
struct Shared {
    view: View,
    index: Arc<Index>,
    node: String,
    /// The members of the cluster, and those that are running. Each has every stream.
    members: [Vec<String>; 2],
    at_ms: u64,
    /// Of the queues that are shown, unless they are empty.
    contents: IdMap<QueueId, Contents>,
}

/// A queue in a list.
struct Listed<'a> {
    shared: &'a Shared,
    vhost: &'a Arc<str>,
    entry: &'a QueueEntry,
    /// `None` if it was not used since the leader took over.
    known: Option<&'a Arc<Known>>,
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

    fn attributes(&self) -> Option<&Table> {
        self.shared.index.attributes(self.entry.id)
    }

    fn stats(&self) -> QueueStats {
        self.known.map(|known| known.stats).unwrap_or_default()
    }

    /// The queue with the attributes `set`.
    fn show_with(&self, set: Option<&Table>, ranges: &Ranges, stats: &QueueStats) -> Queue {
        let Shared { view, index, node, members: [members, online], at_ms, contents } = self.shared;
        let (vhost, def) = (self.vhost, &self.entry.def);
        let kind = def.arguments.get("x-queue-type").and_then(ModelValue::as_str);
        let is_stream = def.is_stream();
        let is_replicated = is_stream || kind == Some("quorum");
        let contents = contents.get(&self.entry.id).copied().unwrap_or_default();
        let policies = view.policies.of_queue(vhost, def);
        let (policy, operator_policy) = policies.names();
        let (dead_letter_exchange, dead_letter_queue) =
            index::dead_letter_destination(def, &policies, set);
        let delivery_limit = match policies.options_with(def, set).delivery_limit {
            Some(limit) => Some(DeliveryLimit::Count(limit)),
            None => (kind == Some("quorum")).then_some(DeliveryLimit::Unlimited),
        };
        let changed_ms = stats.changed_at.as_millis();
        let is_idle =
            stats.changed_at != Time(0) && now_ms().saturating_sub(changed_ms) > IDLE_AFTER_MS;
        let values = queue_point(*at_ms, stats).values;
        let unused = Known::default();
        let known = self.known.map_or(&unused, |known| &**known);
        let details = |series| known.details(series, *at_ms, ranges);
        Queue {
            name: def.name.to_string(),
            vhost: vhost.to_string(),
            kind: kind.unwrap_or("classic").into(),
            durable: def.lifetime == Lifetime::Durable,
            exclusive: matches!(def.lifetime, Lifetime::Exclusive(_)),
            auto_delete: def.auto_delete,
            fifo: index::is_fifo(set),
            arguments: to_object(&def.arguments),
            state: if set.is_some_and(|set| set.get(PAUSED).is_some()) {
                "paused"
            } else {
                "running"
            }
            .into(),
            node: node.clone(),
            internal: internal::purpose(def).map(Into::into),
            policy: policy.as_deref().map(Into::into),
            operator_policy: operator_policy.as_deref().map(Into::into),
            effective_policy_definition: view.definition(vhost, &policies),
            delivery_limit,
            dead_letter_exchange,
            dead_letter_queue,
            dead_letter_target: index.is_target(view, vhost, self.entry),
            consumers: stats.consumers,
            lengths: stats::lengths(&values, details),
            message_bytes_ready: stats.ready_bytes,
            storage: contents.storage(stats, is_stream),
            head_message_timestamp: contents.head_timestamp,
            message_stats: stats::message_stats(&values, details),
            idle_since: is_idle.then(|| stats::time_text(changed_ms)),
            leader: is_replicated.then(|| node.clone()),
            members: is_replicated.then(|| members.clone()),
            online: is_replicated.then(|| online.clone()),
            readers: is_stream.then(|| [(node.clone(), stats.consumers)].into()),
            segments: None,
        }
    }

    fn keep(&self) -> Chosen {
        let (vhost, entry) = (Arc::clone(self.vhost), self.entry.clone());
        Chosen { vhost, entry, known: self.known.cloned() }
    }
}

impl Chosen {
    fn listed<'a>(&'a self, shared: &'a Shared) -> Listed<'a> {
        let (vhost, entry) = (&self.vhost, &self.entry);
        Listed { shared, vhost, entry, known: self.known.as_ref() }
    }
}

impl Row for Listed<'_> {
    type Shown = Queue;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.entry.def.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        Some(match field {
            NAME => Key::Text(self.name()),
            VHOST => Key::Text(Cow::Borrowed(self.vhost)),
            INTERNAL => Key::Text(internal::purpose(&self.entry.def).unwrap_or_default().into()),
            STREAM => Key::Other(self.entry.def.is_stream().into()),
            FIFO => Key::Other(index::is_fifo(self.attributes()).into()),
            DEAD_LETTER_TARGET => {
                let Shared { view, index, .. } = self.shared;
                Key::Other(index.is_target(view, self.vhost, self.entry).into())
            }
            CONSUMERS => Key::Number(self.stats().consumers.into()),
            MESSAGE_BYTES_READY => Key::Number(self.stats().ready_bytes as f64),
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

    fn show(&self) -> Queue {
        self.show_with(self.attributes(), &Ranges::default(), &self.stats())
    }
}

/// Which of [`QUEUE_SERIES`] a field shows, and whether it is its rate.
fn series_of(field: &str) -> Option<(usize, bool)> {
    let nested = field.strip_prefix(field!(Queue, message_stats));
    let name = nested.and_then(|rest| rest.strip_prefix('.')).unwrap_or(field);
    let (name, is_rate) = name.strip_suffix("_details.rate").map_or((name, false), |of| (of, true));
    Some((QUEUE_SERIES.iter().position(|series| *series == name)?, is_rate))
}

impl Shared {
    async fn new(api: &Api) -> Result<Shared, ApiError> {
        let view = api.view().await?;
        let index = api.queue_index(&view).await?;
        let members = [api.node_names(), api.running_node_names()];
        Ok(Shared {
            view,
            index,
            node: api.node_name(),
            members,
            at_ms: now_ms(),
            contents: IdMap::default(),
        })
    }
}

/// The requested part of the queues in the virtual hosts for which `sees` is true.
async fn listed(
    api: &Arc<Api>,
    part: Part,
    ranges: Ranges,
    sees: impl Fn(&str) -> bool + Send + 'static,
) -> Result<List<Queue>, ApiError> {
    ranges.check().map_err(ApiError::Invalid)?;
    let mut queues = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    // Taken last, so that every queue that was there before the request is in it.
    let shared = Shared::new(api).await?;
    let (part, mut shared, places, rows) = spawn_blocking(move || {
        queues.sort(&shared.view.topology);
        let hidden = QueueFlags::INTERNAL.when(part.excludes(INTERNAL))
            | QueueFlags::STREAM.when(part.excludes(STREAM));
        let wanted = Wanted { hidden, ..wanted(&part).unwrap_or(Wanted::ALL) };
        let (found, left_out) = queues.select(sees, wanted, shared.at_ms);
        let rows = found.map(|(Placed { vhost, entry }, known)| Listed {
            shared: &shared,
            vhost,
            entry,
            known,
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
    let may_have_messages = |row: &&Chosen| {
        !exact.is_empty() || row.known.as_ref().is_some_and(|known| known.messages() > 0)
    };
    let ids = rows.iter().filter(may_have_messages).map(|row| row.entry.id).collect();
    shared.contents = contents::measure(api, ids).await?;
    let of_streams = rows.iter().filter(|row| row.entry.def.is_stream());
    let ids: Vec<QueueId> = of_streams.map(|row| row.entry.id).collect();
    let streams = streams::reading::read(api, &ids, 0).await?;
    spawn_blocking(move || {
        let mut exact = exact.into_iter().peekable();
        let shown = rows.iter().map(|row| {
            let segments = streams.get(&row.entry.id).map(|read| read.status.description.segments);
            let row = row.listed(&shared);
            let stats = exact.next_if(|(id, _)| *id == row.entry.id);
            let stats = stats.map_or_else(|| row.stats(), |(_, stats)| stats);
            Queue { segments, ..row.show_with(row.attributes(), &ranges, &stats) }
        });
        part.answer_shown(&places, shown)
    })
    .await
}

/// The queues among which those of `part` are. Queues that have none of the statistics that it looks
/// at are alike to it: of them, only as many as reach its page.
fn wanted(part: &Part) -> Option<Wanted> {
    let (others, from_end) = part.reach()?;
    // Within a virtual host, queues are in the order of these two.
    let sorted_by = part.sorted_by().filter(|field| ![NAME, VHOST].contains(field));
    let mut flags = QueueFlags::NONE;
    for field in sorted_by.into_iter().chain(part.filtered_by()) {
        flags = flags
            | match (field, series_of(field)) {
                (_, Some((_, true))) => QueueFlags::RATES,
                (_, Some((series, false))) => QueueFlags::series(series),
                (INTERNAL, None) => QueueFlags::INTERNAL,
                (STREAM, None) => QueueFlags::STREAM,
                (CONSUMERS, None) => QueueFlags::CONSUMERS,
                (MESSAGE_BYTES_READY, None) => QueueFlags::MESSAGES,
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

async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
    Query(ranges): Query<Ranges>,
) -> Result<List<Queue>, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    listed(&api, part, ranges, move |vhost| seen.iter().any(|seen| &**seen == vhost)).await
}

async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    part: Part,
    Query(ranges): Query<Ranges>,
) -> Result<List<Queue>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, part, ranges, move |seen| seen == vhost).await
}

/// The host that a request names, without its port.
fn host_of(headers: &HeaderMap) -> Option<String> {
    let authority: Authority = headers.get(header::HOST)?.to_str().ok()?.parse().ok()?;
    Some(authority.host().to_owned())
}

/// One queue, with exact statistics, its consumers, and samples if they are requested.
async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(ranges): Query<Ranges>,
    headers: HeaderMap,
) -> Result<Json<QueueDetails>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    ranges.check().map_err(ApiError::Invalid)?;
    let mut shared = Shared::new(&api).await?;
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
    shared.contents = contents::measure(&api, vec![id]).await?;
    // Whoever may see the virtual host may see this. An exclusive queue has no description.
    let client = api.broker()?.client(vhost.as_str().into(), Box::new(Unrestricted)).await?;
    let description = client.describe_queue(&name).await.ok();
    let set = description.as_ref().map(|description| &*description.attributes);
    let known = api.mirror.queue(api.broker()?, id).await.ok_or(ApiError::Unavailable)?;
    // Samples must include the reading that was just taken.
    shared.at_ms = now_ms();
    let entry = QueueEntry { id, def: Arc::clone(&def) };
    let row = Chosen { vhost: vhost.as_str().into(), entry, known: Some(known) };
    let segments = stream.map(|stream| stream.description.segments);
    let queue = Queue { segments, ..row.listed(&shared).show_with(set, &ranges, &backlog.stats) };
    let backlog = segments.is_none().then_some(&backlog);
    let (dead_letter_sources, dead_letter_source_count) = shared.index.sources(id);
    let sqs = api.sqs().ok().filter(|_| !def.is_stream());
    let broker = api.broker()?;
    let calendar = api.calendar().await?;
    let owner_pid_details = match def.lifetime {
        Lifetime::Exclusive(owner) => Some(QueueOwner {
            connection: broker.connection(owner).as_ref().map(connections::details),
        }),
        _ => None,
    };
    let consumer_details = consumers::show(&api, consumers).await?;
    let exclusive = consumer_details.first().filter(|consumer| consumer.exclusive);
    let single =
        consumer_details.iter().find(|it| it.activity_status == ConsumerActivity::SingleActive);
    Ok(Json(QueueDetails {
        queue,
        dead_letter_sources,
        dead_letter_source_count,
        parked: api.parked_of(&vhost, &name).await?,
        messages_delayed: description.as_ref().map(|description| description.delayed),
        attributes: set.map(to_object),
        sqs: sqs.zip(description).map(|(sqs, description)| {
            sqs.describe_queue(&vhost, &name, description, host_of(&headers).as_deref())
        }),
        oldest_message_age_seconds: backlog.map(|b| b.oldest_age.as_millis() as f64 / 1000.0),
        backlog_per_consumer: backlog.map(|b| b.per_consumer()),
        pollers: backlog.map(|b| b.pollers),
        head_message_received_at: next.map(|next| calendar.to_unix(next.enqueued_at).as_millis()),
        owner_pid_details,
        exclusive_consumer_tag: exclusive.map(|consumer| consumer.consumer_tag.clone()),
        single_active_consumer_tag: single.map(|consumer| consumer.consumer_tag.clone()),
        consumer_details,
    }))
}

const NAME_BYTES_MAX: usize = 255;

async fn put(
    State(api): ApiState,
    caller: Caller,
    Extension(peer): Extension<Peer>,
    Path((vhost, name)): Path<(String, String)>,
    body: Body<DeclareQueue>,
) -> Result<StatusCode, ApiError> {
    let DeclareQueue { durable, auto_delete, arguments, attributes, tags } = body.0?;
    let caller = caller.for_aws(&api, peer, &vhost).await?;
    let name: Arc<str> = name.into();
    let asked = (vhost.clone(), Arc::clone(&name));
    let existing = api
        .inspect(move |leader| {
            let queue = leader.dispatcher().topology().queue(&asked.0, &asked.1).ok();
            queue.map(|queue| queue.def.lifetime == Lifetime::Durable)
        })
        .await?;
    let is_new = existing.is_none();
    let has_sqs_settings = !attributes.is_empty() || !tags.is_empty();
    // RabbitMQ's default is false, but the other kinds of queue must be durable.
    let is_classic = arguments.get("x-queue-type").is_none_or(|kind| kind == "classic");
    let durable =
        durable.or(existing).unwrap_or(!is_classic || has_sqs_settings || name.ends_with(".fifo"));
    let queue = QueueBody { durable, auto_delete, arguments };
    let def = queue::definition(Arc::clone(&name), &vhost, queue)?;
    // AMQP 0-9-1 could not name it. One that exists stays usable.
    if is_new && name.len() > NAME_BYTES_MAX {
        let why =
            format!("a queue's name may have at most {NAME_BYTES_MAX} bytes, not {}", name.len());
        return Err(ApiError::Invalid(why));
    }
    // An existing queue keeps its type, whatever its name.
    let is_fifo = is_new && name.ends_with(".fifo") && !def.is_stream();
    let needs_sqs = has_sqs_settings || is_fifo;
    let to_create = if needs_sqs && is_new {
        Some(def)
    } else {
        let change = TopologyChange::DeclareQueue(def);
        caller.client.ask(|token| Command::Topology { token, change }).await?;
        None
    };
    if needs_sqs {
        crate::resources::sqs::declare(&api, caller, name, to_create, attributes, tags).await?;
    }
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

#[derive(Debug, Default, Deserialize)]
struct Condition {
    #[serde(rename = "if-unused", default)]
    if_unused: bool,
    #[serde(rename = "if-empty", default)]
    if_empty: bool,
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(condition): Query<Condition>,
    permanence: Permanence,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    caller.admit_to_parked(&api, &client, &vhost, &name).await?;
    let name: Arc<str> = name.into();
    // Looked up first, because the broker treats a missing queue as deleted.
    let change = TopologyChange::LookUpQueue { name: Arc::clone(&name) };
    client.ask(|token| Command::Topology { token, change }).await?;
    api.use_trash((&caller, &client), (&vhost, &name), TrashOperation::Delete, permanence).await?;
    let Condition { if_unused, if_empty } = condition;
    let change = TopologyChange::DeleteQueue { name, if_unused, if_empty };
    client.ask(|token| Command::Topology { token, change }).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn purge(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    permanence: Permanence,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    caller.admit_to_parked(&api, &client, &vhost, &name).await?;
    // Clients cannot use an outbox.
    let is_outbox = is_outbox(&api, &vhost, &name) && caller.is(Tag::Administrator);
    let client = match is_outbox {
        true => api.broker()?.client(vhost.as_str().into(), Box::new(Unrestricted)).await?,
        false => client,
    };
    api.use_trash((&caller, &client), (&vhost, &name), TrashOperation::Purge, permanence).await?;
    if is_outbox {
        purge_outbox(&api, &client, &vhost, &name).await?;
    } else {
        let op = ManageOp::Purge { queue: name.as_str().into() };
        client.ask(|token| Command::Manage { token, op }).await?;
    }
    if permanence.is_permanent() {
        api.erase_parked(&vhost, &name).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// The messages of an outbox are hidden between retries.
async fn purge_outbox(api: &Api, client: &Client, vhost: &str, name: &str) -> Result<(), ApiError> {
    // The engine reports no changes of its own queues to the audit log.
    api.audit_intent(MESSAGES, vhost, name).await?;
    let op = ManageOp::PurgeAll { queue: name.into() };
    let reply = client.ask(|token| Command::Manage { token, op }).await?;
    let mut change = Changed::new(Action::Deleted, MESSAGES, vhost, name);
    change.operation = Some("purged");
    if let Reply::Messages(count) = reply {
        change.messages = Some(count);
    }
    api.audit_change(change);
    Ok(())
}

/// Whether a queue is the outbox of an SNS subscription.
fn is_outbox(api: &Api, vhost: &str, name: &str) -> bool {
    let id = name.strip_prefix(SERVICE_QUEUE_PREFIX);
    id.zip(api.mirror.topics.get()).is_some_and(|(id, sns)| sns.subscriber(vhost, id).is_some())
}
