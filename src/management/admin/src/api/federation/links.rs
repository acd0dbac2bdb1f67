//! The status of links, with the routes and fields of RabbitMQ's federation management plugin.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::activity::Action;
use super::super::caller::Caller;
use super::super::pages::{Key, Part, Row};
use super::super::view::spawn_blocking;
use super::super::{Api, ApiError, ApiState, stats};

/// What a link is doing, from the least to the most serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkState {
    /// Connected to its upstream.
    Running,
    /// Connecting for the first time.
    Starting,
    /// Waiting for an operator, after an import or a restore.
    Paused,
    /// This broker has a memory or disk alarm.
    Blocked,
    /// A local queue is full.
    Full,
    /// A temporary failure.
    Retrying,
    /// A failure that an operator must fix.
    Refused,
}

impl LinkState {
    pub(in crate::api) const ALL: [LinkState; 7] = [
        LinkState::Running,
        LinkState::Starting,
        LinkState::Paused,
        LinkState::Blocked,
        LinkState::Full,
        LinkState::Retrying,
        LinkState::Refused,
    ];

    pub(in crate::api) fn name(self) -> &'static str {
        match self {
            LinkState::Running => "running",
            LinkState::Starting => "starting",
            LinkState::Paused => "paused",
            LinkState::Blocked => "blocked",
            LinkState::Full => "full",
            LinkState::Retrying => "retrying",
            LinkState::Refused => "refused",
        }
    }

    /// RabbitMQ's status, in which a link is running as long as it is connected.
    pub(in crate::api) fn status(self) -> &'static str {
        match self {
            LinkState::Running | LinkState::Blocked | LinkState::Full => "running",
            LinkState::Starting => "starting",
            LinkState::Paused | LinkState::Retrying | LinkState::Refused => "error",
        }
    }

    /// Whether the link wants to move messages and cannot.
    pub(in crate::api) fn is_failing(self) -> bool {
        self > LinkState::Paused
    }
}

/// One link. Its counters start when this node begins to run it.
#[derive(Clone, Debug)]
pub struct FederationLink {
    /// Identifies it in its virtual host.
    pub id: String,
    /// The local virtual host.
    pub vhost: Arc<str>,
    /// Whether it federates a queue, and not an exchange.
    pub is_queue: bool,
    /// The local queue or exchange.
    pub name: Arc<str>,
    /// The queue or exchange upstream.
    pub remote_name: Arc<str>,
    /// The name of its upstream, or of the other member.
    pub upstream: Arc<str>,
    /// Whether it belongs to the mesh.
    pub is_mesh: bool,
    /// The URI that it uses, without credentials.
    pub uri: Arc<str>,
    /// What it is doing.
    pub state: LinkState,
    /// Why it is not running.
    pub error: Option<Arc<str>>,
    /// Since when it is running, or not running, in milliseconds since 1970.
    pub since_ms: u64,
    /// Whether it has a consumer upstream.
    pub is_consuming: bool,
    /// Messages that it has stored here.
    pub forwarded: u64,
    /// The bytes of their bodies.
    pub bytes: u64,
    /// Those of them that are marked as possible duplicates.
    pub repeated: u64,
    /// Duplicates and looping messages that it has dropped.
    pub dropped: u64,
    /// Copies that it has dead-lettered or discarded, because their queue stayed full.
    pub diverted: u64,
    /// Those of them that were discarded.
    pub discarded: u64,
    /// When it last diverted one, in milliseconds since 1970, and from which queue.
    pub last_diverted: Option<(u64, Arc<str>)>,
    /// Forwarded messages per second.
    pub rate: f64,
    /// Messages that are waiting upstream, if that is known.
    pub backlog: Option<u64>,
}

impl FederationLink {
    pub(in crate::api) fn kind(&self) -> &'static str {
        if self.is_queue { "queue" } else { "exchange" }
    }
}

/// All links of this node.
pub(in crate::api) async fn all(api: &Api) -> Result<Vec<FederationLink>, ApiError> {
    let Some(federation) = api.federation.get().cloned() else { return Ok(Vec::new()) };
    spawn_blocking(move || federation.links()).await
}

/// A row of the list. `having` and `without` also take `failing`, `paused` and `mesh`.
struct LinkRow<'n> {
    link: FederationLink,
    node: &'n str,
}

impl Row for LinkRow<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.link.name)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        filter(&self.link.name) || filter(&self.link.upstream)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        let flag = |is_set: bool| Some(Key::Number(u8::from(is_set).into()));
        match field {
            "name" => Some(Key::Text(self.name())),
            "failing" => flag(self.link.state.is_failing()),
            "paused" => flag(self.link.state == LinkState::Paused),
            "mesh" => flag(self.link.is_mesh),
            "backlog" => Some(Key::Number(self.link.backlog.unwrap_or(0) as f64)),
            _ => None,
        }
    }

    fn show(&self) -> Value {
        let link = &self.link;
        let since = stats::time_text(link.since_ms);
        let mut shown = json!({
            "node": self.node,
            "vhost": &*link.vhost,
            "type": link.kind(),
            "id": link.id,
            "upstream": &*link.upstream,
            "uri": &*link.uri,
            "status": link.state.status(),
            "timestamp": since.split('.').next().map(|seconds| seconds.replace('T', " ")),
            "name": &*link.name,
            "mesh": link.is_mesh,
            "state": link.state.name(),
            "since": link.since_ms,
            "consuming": link.is_consuming,
            "forwarded": link.forwarded,
            "bytes": link.bytes,
            "repeated": link.repeated,
            "dropped": link.dropped,
            "diverted": link.diverted,
            "discarded": link.discarded,
            "rate": link.rate,
            "backlog": link.backlog,
        });
        shown[link.kind()] = (*link.name).into();
        shown[format!("upstream_{}", link.kind())] = (*link.remote_name).into();
        if let Some(error) = &link.error {
            shown["error"] = (**error).into();
        }
        shown
    }
}

/// The exact names in the query.
#[derive(Deserialize)]
pub(in crate::api) struct Filter {
    queue: Option<String>,
    exchange: Option<String>,
    upstream: Option<String>,
}

impl Filter {
    fn accepts(&self, link: &FederationLink) -> bool {
        self.queue.as_deref().is_none_or(|name| link.is_queue && *name == *link.name)
            && self.exchange.as_deref().is_none_or(|name| !link.is_queue && *name == *link.name)
            && self.upstream.as_deref().is_none_or(|name| *name == *link.upstream)
    }
}

async fn answer(
    api: &Api,
    vhosts: Vec<Arc<str>>,
    part: Part,
    accepts: impl Fn(&FederationLink) -> bool + Send + 'static,
) -> Result<Response, ApiError> {
    let (links, node) = (all(api).await?, api.node_name());
    let page = move || {
        let vhosts: HashSet<Arc<str>> = vhosts.into_iter().collect();
        let seen = links.into_iter().filter(|link| vhosts.contains(&link.vhost) && accepts(link));
        part.old_of(&seen.map(|link| LinkRow { link, node: &node }).collect::<Vec<_>>())
    };
    spawn_blocking(page).await?
}

pub(in crate::api) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    Query(filter): Query<Filter>,
    part: Part,
) -> Result<Response, ApiError> {
    let vhosts = caller.vhosts(&api, vhost).await?;
    answer(&api, vhosts, part, move |link| filter.accepts(link)).await
}

pub(in crate::api) async fn list_down(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    Query(filter): Query<Filter>,
    part: Part,
) -> Result<Response, ApiError> {
    let vhosts = caller.vhosts(&api, vhost).await?;
    let accepts =
        move |link: &FederationLink| link.state.status() == "error" && filter.accepts(link);
    answer(&api, vhosts, part, accepts).await
}

/// The node in the path is not needed: the leader runs all links.
pub(in crate::api) async fn restart(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, id, _node)): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    if !api.federation()?.restart(&vhost, &id) {
        return Err(ApiError::NotFound);
    }
    api.audit(Action::Restarted, "federation_link", &vhost, &id);
    Ok(StatusCode::NO_CONTENT)
}
