//! One search over everything that has a name.
//!
//! It reads copies that cost the core nothing, on a thread of its own, and keeps only the best few
//! matches of each kind. One search runs at a time.

mod ranking;
pub(crate) mod sources;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use isthmus_api::search::{SearchKind, SearchResults};
use serde::Deserialize;

use self::ranking::Wanted;
use self::sources::Sources;
use super::caller::{Caller, Tag};
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState};
use crate::resources::connections::{self, with_roster};
use crate::resources::{
    bridges, exchanges, firehose, kinesis, mqtt, policies, queues, sessions, sns, trash, users,
    vhosts,
};

/// Matches of each kind that are returned by default.
const LIMIT: usize = 5;

/// The most that can be requested.
const LIMIT_MAX: usize = 100;

/// The longest text to search for, in bytes.
const TEXT_BYTES_MAX: usize = 1024;

#[derive(Deserialize)]
pub(crate) struct Parameters {
    #[serde(default)]
    q: String,
    limit: Option<usize>,
}

impl Parameters {
    fn wanted(&self) -> Result<Wanted, ApiError> {
        let (text, limit) = (self.q.trim(), self.limit.unwrap_or(LIMIT));
        if text.is_empty() || text.len() > TEXT_BYTES_MAX {
            let why = format!("q must be the text to search for, of 1 to {TEXT_BYTES_MAX} bytes");
            return Err(ApiError::Invalid(why));
        }
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(ApiError::Invalid(format!("limit must be 1 to {LIMIT_MAX}, not {limit}")));
        }
        Ok(Wanted::new(text, limit))
    }
}

pub(crate) async fn sources(
    api: &Api,
    caller: &Caller,
    wanted: Wanted,
) -> Result<Sources, ApiError> {
    let mut vhosts = vhosts::seen_by(caller, api).await?;
    vhosts.sort_unstable();
    let copy = api.inspect(|leader| {
        (leader.dispatcher().clients().clone(), leader.dispatcher().retained().clone())
    });
    let (sessions, retained) = copy.await?;
    let bridges = match api.bridges.get() {
        Some(bridges) => bridges.list(None, None).await,
        None => Vec::new(),
    };
    Ok(Sources {
        wanted,
        vhosts,
        view: api.view().await?,
        sessions,
        retained,
        bridges,
        directory: api.directory.load_full(),
        mqtt: api.mqtt.get().cloned(),
        is_administrator: caller.is(Tag::Administrator),
        team: caller.team(api).ok().flatten(),
        internal_user: caller.user.is_internal().then(|| Arc::clone(caller.user.name())),
    })
}

pub(super) async fn search(
    State(api): ApiState,
    caller: Caller,
    Query(parameters): Query<Parameters>,
) -> Result<Json<SearchResults>, ApiError> {
    let wanted = parameters.wanted()?;
    // The work holds the lock, since it goes on if the client disconnects.
    let turn = Arc::new(Arc::clone(&api.searching).lock_owned().await);
    let sources = Arc::new(sources(&api, &caller, wanted).await?);
    let readable = sns::search::readable_topics(&caller, &sources).await?;
    let trashed = trash::search::items(&api, &caller).await?;

    let (of_clients, held, sees) =
        (Arc::clone(&sources), Arc::clone(&turn), sessions::sees(&caller));
    let clients = with_roster(&api, caller, true, move |members| {
        let _turn = held;
        [
            mqtt::search::clients(&of_clients, &members, sees),
            connections::search::find(&of_clients, &members),
        ]
    });
    let [mqtt_clients, connections] = clients.await?;
    spawn_blocking(move || {
        let _turn = turn;
        let mut groups = vec![
            queues::search::find(&sources, SearchKind::Queue),
            kinesis::search::find(&sources),
            queues::search::find(&sources, SearchKind::Stream),
            firehose::search::find(&sources),
            exchanges::search::find(&sources),
            sns::search::topics(&sources),
            mqtt_clients,
            connections,
            bridges::search::find(&sources),
            sns::search::subscriptions(&sources, readable.as_ref()),
            sessions::search::jms_subscriptions(&sources),
            mqtt::search::retained_topics(&sources),
            users::search::users(&sources),
            users::search::access_keys(&sources),
            vhosts::search::find(&sources),
            policies::search::find(&sources),
            trash::search::find(&sources, &trashed),
        ];
        groups.retain(|group| !group.items.is_empty());
        groups.sort_by_key(|group| group.items[0].rank);
        Json(SearchResults { groups })
    })
    .await
}
