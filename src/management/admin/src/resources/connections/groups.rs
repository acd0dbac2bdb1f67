//! Connections by application, user or address: who has opened the most.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::connections::{ConnectionGroup, ConnectionGroups};
use serde::Deserialize;

use super::with_roster;
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, ApiState};
use crate::mirror::Member;
use crate::pace;

/// Groups that are shown. Each device may be a group of its own.
const SHOWN_MAX: usize = 200;

/// What connections are grouped by.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Application,
    User,
    Address,
}

impl By {
    fn read(name: &str) -> Result<By, ApiError> {
        match name {
            "application" => Ok(By::Application),
            "user" => Ok(By::User),
            "address" => Ok(By::Address),
            _ => Err(ApiError::Invalid(format!(
                "connections are grouped by application, user or address, not by '{name}'"
            ))),
        }
    }

    /// The name of a connection's group; empty for clients that have no name or have not logged in.
    fn group(self, member: &Member) -> &str {
        match self {
            By::Application => member.application.as_deref().unwrap_or_default(),
            By::User => member.user.as_deref().unwrap_or_default(),
            By::Address => &member.host,
        }
    }
}

#[derive(Default)]
struct Group {
    connections: usize,
    protocols: Vec<&'static str>,
}

/// Responds with what `look` makes of the connections that `caller` may see.
async fn respond<T: Send + 'static>(
    api: &Arc<Api>,
    caller: Caller,
    by: By,
    look: impl FnOnce(Vec<&Member>) -> T + Send + 'static,
) -> Result<Json<T>, ApiError> {
    with_roster(api, caller, by == By::Application, look).await.map(Json)
}

fn largest(by: By, members: &[&Member]) -> ConnectionGroups {
    let mut groups: HashMap<&str, Group> = HashMap::new();
    for member in pace::each(members) {
        let group = groups.entry(by.group(member)).or_default();
        group.connections += 1;
        if !group.protocols.contains(&member.protocol) {
            group.protocols.push(member.protocol);
        }
    }
    let count = groups.len();
    let mut groups: Vec<(&str, Group)> = groups.into_iter().collect();
    let order = |(a, first): &(&str, Group), (b, second): &(&str, Group)| {
        pace::step();
        (Reverse(first.connections), a).cmp(&(Reverse(second.connections), b))
    };
    if count > SHOWN_MAX {
        groups.select_nth_unstable_by(SHOWN_MAX, order);
        groups.truncate(SHOWN_MAX);
    }
    groups.sort_unstable_by(order);
    let shown = pace::each(groups).map(|(name, Group { connections, protocols })| {
        ConnectionGroup { name: name.into(), connections, protocols }
    });
    ConnectionGroups { connections: members.len(), groups: count, largest: shown.collect() }
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Path(by): Path<String>,
) -> Result<Json<ConnectionGroups>, ApiError> {
    let by = By::read(&by)?;
    respond(&api, caller, by, move |members| largest(by, &members)).await
}

/// Which group is meant.
#[derive(Deserialize)]
pub(super) struct Named {
    #[serde(default)]
    name: String,
}

pub(super) async fn connections(
    State(api): ApiState,
    caller: Caller,
    Path(by): Path<String>,
    Query(Named { name }): Query<Named>,
) -> Result<Json<Vec<String>>, ApiError> {
    let by = By::read(&by)?;
    respond(&api, caller, by, move |members| {
        let of_group = pace::each(members).filter(|member| by.group(member) == name);
        of_group.map(|member| member.name.to_string()).collect()
    })
    .await
}
