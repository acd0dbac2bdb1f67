//! The flow map of a virtual host: producers, exchanges and topics, queues, and consumers.
//!
//! The [`builder`] joins measured links with definitions into a [`graph`], of which a readable part
//! is shown. [`clients`] groups connections by application.

mod builder;
mod clients;
mod graph;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::flow::FlowMap;
use isthmus_broker::Leader;
use isthmus_model::{AttachMode, IdMap, IdSet, QueueId, SessionId};
use serde::Deserialize;

use self::builder::{Builder, DeadLetterTarget, Facts};
use self::clients::Clients;
use self::graph::{Focus, Selection};
use crate::api::caller::{Caller, Tag};
use crate::api::routes::{Route, table};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::pace;
use crate::resources::connections::with_roster;
use crate::resources::vhosts;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/flow/{vhost}" management get "The flow map: producers, exchanges, topics, queues and consumers, with rates";
};

/// Queues or consumers that are read in one turn of the core.
const SLICE: usize = 500;

/// Nodes in a column.
const LIMIT: usize = 15;
const LIMIT_MAX: usize = 200;

#[derive(Debug, Deserialize)]
struct Parameters {
    /// `KIND:NAME`: only what is upstream and downstream of this object.
    focus: Option<String>,
    /// The same for all nodes whose name contains this text.
    name: Option<String>,
    #[serde(default)]
    idle: bool,
    limit: Option<usize>,
}

impl Parameters {
    fn read(self) -> Result<Selection, ApiError> {
        let limit = self.limit.unwrap_or(LIMIT);
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(ApiError::Invalid(format!("limit must be between 1 and {LIMIT_MAX}")));
        }
        let focus = self.focus.filter(|focus| !focus.is_empty());
        let focus = focus.map(|focus| Focus::parse(&focus).map_err(ApiError::Invalid));
        let name = self.name.filter(|name| !name.is_empty()).map(|name| name.to_lowercase());
        Ok(Selection { focus: focus.transpose()?, name, shows_idle: self.idle, limit })
    }
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(parameters): Query<Parameters>,
) -> Result<Json<FlowMap>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let selection = parameters.read()?;
    let viewer = (!caller.is(Tag::Monitoring)).then(|| Arc::clone(caller.user.name()));
    let facts = gather(&api, &caller, vhost.into()).await?;
    let routing = api.mirror.shared_routing();
    with_roster(&api, caller, true, move |members| {
        let clients = Clients::new(&facts.vhost, members, viewer);
        let mut routing = routing.blocking_lock();
        let (window, partial) = (routing.links.window(), routing.links.is_partial());
        let mut builder = Builder::new(&facts, clients);
        builder.add_traffic(&mut routing);
        drop(routing);
        let (nodes, edges) = builder.finish(&selection).show(&selection);
        Json(FlowMap { nodes, edges, window_s: window.seconds.round(), partial })
    })
    .await
}

async fn gather(api: &Api, caller: &Caller, vhost: Arc<str>) -> Result<Facts, ApiError> {
    let known = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    let view = api.view().await?;
    let (topology, name) = (view.topology.clone(), Arc::clone(&vhost));
    let queues: IdMap<_, _> = spawn_blocking(move || {
        let all = pace::each(topology.unsorted_queues(&name).into_iter().flatten());
        let messages = |id| known.get(id).map_or(0, |known| known.messages());
        all.map(|queue| (queue.id, (Arc::clone(&queue.def), messages(queue.id)))).collect()
    })
    .await?;
    let (dead_letters, paused) = queue_states(api, queues.keys().copied().collect()).await?;
    Ok(Facts {
        consumers: consumers(api, &vhost).await?,
        visible_vhosts: vhosts::seen_by(caller, api).await?,
        usage: api.stream_usage(Some(&vhost)).await?,
        sns: api.mirror.topics.get().cloned(),
        vhost,
        view,
        queues,
        dead_letters,
        paused,
    })
}

/// Where these queues send their dead letters, and which of them are paused.
async fn queue_states(
    api: &Api,
    ids: Vec<QueueId>,
) -> Result<(Vec<DeadLetterTarget>, IdSet<QueueId>), ApiError> {
    let (mut targets, mut paused) = (Vec::new(), IdSet::default());
    for slice in ids.chunks(SLICE).map(<[_]>::to_vec) {
        let look = move |leader: &Leader<'_>| {
            let target = |queue| {
                let options = leader.dispatcher().queue_options(queue)?;
                let exchange = options.dead_letter_exchange.clone()?;
                let key = options.dead_letter_routing_key.clone();
                Some(DeadLetterTarget { queue, exchange, key })
            };
            let backlogs = leader.dispatcher().backlogs_of(leader.ledger(), &slice);
            let paused = backlogs.into_iter().filter(|(_, it)| it.is_paused).map(|(id, _)| id);
            (Vec::from_iter(slice.into_iter().filter_map(target)), Vec::from_iter(paused))
        };
        let found = api.inspect(look).await?;
        targets.extend(found.0);
        paused.extend(found.1);
        tokio::task::yield_now().await;
    }
    Ok((targets, paused))
}

/// The queue and the session of each consumer.
async fn consumers(api: &Api, vhost: &str) -> Result<Vec<(Arc<str>, SessionId)>, ApiError> {
    let (mut all, mut from) = (Vec::new(), Some(0));
    while let Some(place) = from {
        let look = move |leader: &Leader<'_>| leader.dispatcher().consumers_from(place, SLICE);
        let (mut found, next) = api.inspect(look).await?;
        found.retain(|one| *one.vhost == *vhost && one.mode != AttachMode::Browse);
        all.extend(found.into_iter().map(|one| (one.queue, one.session)));
        from = next;
        tokio::task::yield_now().await;
    }
    Ok(all)
}
