//! The status of links, with the routes and fields of RabbitMQ's federation management plugin.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::federation::{FederationLink, FederationLinkDetails, LinkKind, LinkState};
use isthmus_api::field;
use serde::Deserialize;

use crate::api::caller::Caller;
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::resources::audit_log::Action;
use crate::resources::bridges::timestamp;

/// All links of this node.
pub(crate) async fn all(api: &Api) -> Result<Vec<FederationLink>, ApiError> {
    let Some(federation) = api.federation.get().cloned() else { return Ok(Vec::new()) };
    spawn_blocking(move || federation.links()).await
}

/// A row of the list. `having` and `without` also take `failing`, `paused` and `mesh`.
struct LinkRow<'n> {
    link: FederationLink,
    node: &'n str,
}

impl Row for LinkRow<'_> {
    type Shown = FederationLinkDetails;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.link.name)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        filter(&self.link.name) || filter(&self.link.upstream)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const NAME: &str = field!(FederationLink, name);
        const MESH: &str = field!(FederationLink, mesh);
        const BACKLOG: &str = field!(FederationLink, backlog);
        let flag = |is_set: bool| Some(Key::Number(u8::from(is_set).into()));
        match field {
            NAME => Some(Key::Text(self.name())),
            "failing" => flag(self.link.state.is_failing()),
            "paused" => flag(self.link.state == LinkState::Paused),
            MESH => flag(self.link.mesh),
            BACKLOG => Some(Key::Number(self.link.backlog.unwrap_or(0) as f64)),
            _ => None,
        }
    }

    fn show(&self) -> FederationLinkDetails {
        let link = &self.link;
        let names = |kind| {
            (link.kind == kind).then(|| (link.name.clone(), link.remote_name.clone())).unzip()
        };
        let (queue, upstream_queue) = names(LinkKind::Queue);
        let (exchange, upstream_exchange) = names(LinkKind::Exchange);
        FederationLinkDetails {
            link: link.clone(),
            node: self.node.to_owned(),
            status: link.state.status().to_owned(),
            timestamp: timestamp(link.since),
            queue,
            upstream_queue,
            exchange,
            upstream_exchange,
        }
    }
}

/// The exact names in the query.
#[derive(Deserialize)]
pub(crate) struct Filter {
    queue: Option<String>,
    exchange: Option<String>,
    upstream: Option<String>,
}

impl Filter {
    fn accepts(&self, link: &FederationLink) -> bool {
        let is_queue = link.kind == LinkKind::Queue;
        self.queue.as_deref().is_none_or(|name| is_queue && *name == *link.name)
            && self.exchange.as_deref().is_none_or(|name| !is_queue && *name == *link.name)
            && self.upstream.as_deref().is_none_or(|name| *name == *link.upstream)
    }
}

async fn respond(
    api: &Api,
    vhosts: Vec<Arc<str>>,
    part: Part,
    accepts: impl Fn(&FederationLink) -> bool + Send + 'static,
) -> Result<List<FederationLinkDetails>, ApiError> {
    let (links, node) = (all(api).await?, api.node_name());
    let page = move || {
        let vhosts: HashSet<Arc<str>> = vhosts.into_iter().collect();
        let seen = links.into_iter().filter(|link| vhosts.contains(&link.vhost) && accepts(link));
        part.of(&seen.map(|link| LinkRow { link, node: &node }).collect::<Vec<_>>())
    };
    spawn_blocking(page).await?
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    Query(filter): Query<Filter>,
    part: Part,
) -> Result<List<FederationLinkDetails>, ApiError> {
    let vhosts = caller.vhosts(&api, vhost).await?;
    respond(&api, vhosts, part, move |link| filter.accepts(link)).await
}

pub(super) async fn list_down(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    Query(filter): Query<Filter>,
    part: Part,
) -> Result<List<FederationLinkDetails>, ApiError> {
    let vhosts = caller.vhosts(&api, vhost).await?;
    let accepts =
        move |link: &FederationLink| link.state.status() == "error" && filter.accepts(link);
    respond(&api, vhosts, part, accepts).await
}

/// The node in the path is not needed: the leader runs all links.
pub(super) async fn restart(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, id, _node)): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    api.audit_intent("federation_link", &vhost, &id).await?;
    if !api.federation()?.restart(&vhost, &id) {
        return Err(ApiError::NotFound);
    }
    api.audit(Action::Restarted, "federation_link", &vhost, &id);
    Ok(StatusCode::NO_CONTENT)
}
