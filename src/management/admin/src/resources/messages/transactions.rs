//! Prepared two-phase (XA) transactions. RabbitMQ's API has no counterpart.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::field;
use isthmus_api::messages::{XaConsumed, XaPublished, XaState, XaTransaction};
use isthmus_broker::Topology;
use isthmus_broker::branches::{Branch, Branches};
use isthmus_model::{BranchKey, BranchState, Command, IdMap, ManageOp, QueueId, Resolution};

use crate::api::caller::{Caller, Tag};
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};

/// Virtual host, user and xid.
type Named = Path<(String, String, String)>;

/// A transaction in a list.
struct Listed<'a> {
    key: &'a BranchKey,
    branch: &'a Branch,
    names: &'a IdMap<QueueId, &'a str>,
}

impl Row for Listed<'_> {
    type Shown = XaTransaction;

    fn name(&self) -> Cow<'_, str> {
        self.key.xid.to_string().into()
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        filter(&self.name()) || filter(&self.key.user) || filter(&self.key.vhost)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const XID: &str = field!(XaTransaction, xid);
        const USER: &str = field!(XaTransaction, user);
        const PREPARED_AT: &str = field!(XaTransaction, prepared_at);
        Some(match field {
            XID => Key::Text(self.name()),
            USER => Key::Text(Cow::Borrowed(&self.key.user)),
            PREPARED_AT => Key::Number(self.branch.prepared_at.as_millis() as f64),
            _ => return None,
        })
    }

    fn show(&self) -> XaTransaction {
        show(self.key, self.branch, self.names)
    }
}

/// The transactions that `caller` may see: with the tag `monitoring` all, otherwise the caller's own.
pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<List<XaTransaction>, ApiError> {
    let (branches, topology) = api
        .inspect(|leader| (leader.ledger().branches().clone(), leader.ledger().topology().clone()))
        .await?;
    let only = (!caller.is(Tag::Monitoring)).then(|| caller.user.name().clone());
    spawn_blocking(move || {
        let names = queue_names(&branches, &topology);
        let seen = branches.iter().filter(|(key, _)| only.as_ref().is_none_or(|u| *u == key.user));
        part.of(&seen
            .map(|(key, branch)| Listed { key, branch, names: &names })
            .collect::<Vec<_>>())
    })
    .await?
}

/// The names of the queues in virtual hosts that have transactions.
fn queue_names<'t>(branches: &Branches, topology: &'t Topology) -> IdMap<QueueId, &'t str> {
    let vhosts: BTreeSet<&str> = branches.keys().map(|key| &*key.vhost).collect();
    let queues = vhosts.into_iter().flat_map(|vhost| topology.unsorted_queues(vhost)).flatten();
    queues.map(|queue| (queue.id, &*queue.def.name)).collect()
}

fn show(key: &BranchKey, branch: &Branch, names: &IdMap<QueueId, &str>) -> XaTransaction {
    let mut published = BTreeMap::<(&str, &str), u64>::new();
    for batch in &branch.batches {
        for record in &batch.records {
            *published.entry((batch.exchange(record), batch.routing_key(record))).or_default() += 1;
        }
    }
    let mut consumed = BTreeMap::<&str, u64>::new();
    for run in &branch.consumed {
        if let Some(name) = names.get(&run.queue) {
            *consumed.entry(name).or_default() += run.len;
        }
    }
    let to = published.iter().map(|(&(exchange, key), &messages)| XaPublished {
        exchange: exchange.to_owned(),
        routing_key: key.to_owned(),
        messages,
    });
    let from =
        consumed.iter().map(|(&queue, &messages)| XaConsumed { queue: queue.to_owned(), messages });
    let state = match branch.state {
        BranchState::CommittedByOperator => XaState::Committed,
        BranchState::RolledBackByOperator => XaState::RolledBack,
        _ => XaState::Prepared,
    };
    XaTransaction {
        vhost: key.vhost.to_string(),
        user: key.user.to_string(),
        xid: key.xid.to_string(),
        state,
        prepared_at: branch.prepared_at.as_millis(),
        messages_published: published.values().sum(),
        messages_consumed: consumed.values().sum(),
        published: to.collect(),
        consumed: from.collect(),
    }
}

pub(super) async fn commit(
    State(api): ApiState,
    caller: Caller,
    named: Named,
) -> Result<StatusCode, ApiError> {
    resolve(&api, &caller, named, Resolution::Commit).await
}

pub(super) async fn rollback(
    State(api): ApiState,
    caller: Caller,
    named: Named,
) -> Result<StatusCode, ApiError> {
    resolve(&api, &caller, named, Resolution::Rollback).await
}

pub(super) async fn forget(
    State(api): ApiState,
    caller: Caller,
    named: Named,
) -> Result<StatusCode, ApiError> {
    resolve(&api, &caller, named, Resolution::Forget).await
}

async fn resolve(
    api: &Api,
    caller: &Caller,
    Path((vhost, user, xid)): Named,
    resolution: Resolution,
) -> Result<StatusCode, ApiError> {
    let parsed = xid.parse().map_err(|why: &str| ApiError::Invalid(why.to_owned()))?;
    let branch =
        BranchKey { vhost: vhost.as_str().into(), user: user.as_str().into(), xid: parsed };
    let op = ManageOp::Resolve { branch, resolution };
    api.operator().await?.ask(|token| Command::Manage { token, op }).await?;
    let by = caller.user.name();
    tracing::warn!(?by, ?vhost, ?user, xid, ?resolution, "an operator resolved a transaction");
    Ok(StatusCode::NO_CONTENT)
}
