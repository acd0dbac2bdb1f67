//! The status of all bridges at once, for the paged list and the health model.

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::Value;

use super::super::pages::{Key, Row};
use super::super::view::apart;
use super::super::{Api, ApiError};

/// Source queues that are read in one turn.
const SLICE: usize = 100;

/// Whether a bridge wants to move messages and cannot.
pub(in crate::api) fn is_failing(bridge: &Value) -> bool {
    let state = bridge["state"].as_str().unwrap_or_default();
    matches!(state, "refused" | "retrying" | "unroutable" | "full" | "stalled" | "blocked")
}

pub(in crate::api) fn is_paused(bridge: &Value) -> bool {
    bridge["state"] == "paused" || bridge["state"] == "drained"
}

/// The virtual host and name of a bridge's source, if that is a queue of this broker.
pub(in crate::api) fn source_queue(bridge: &Value) -> Option<(Arc<str>, Arc<str>)> {
    let queue = &bridge["source_queue"];
    Some((queue["vhost"].as_str()?.into(), queue["name"].as_str()?.into()))
}

/// Every bridge, with the backlog of a local source even while the bridge is not consuming.
pub(in crate::api) async fn summaries(api: &Api) -> Result<Vec<Value>, ApiError> {
    let Some(bridges) = api.bridges.get().cloned() else { return Ok(Vec::new()) };
    let mut all = apart(move || bridges.summaries()).await?;
    for slice in all.chunks_mut(SLICE) {
        let sources: Vec<_> = slice.iter().map(source_queue).collect();
        let backlogs = api.inspect(move |leader| {
            let dispatcher = leader.dispatcher();
            let backlog = |source: Option<(Arc<str>, Arc<str>)>| {
                let (vhost, name) = source?;
                let queue = dispatcher.topology().queue(&vhost, &name).ok();
                // What a stream keeps is no backlog.
                let id = queue.filter(|queue| !queue.def.is_stream())?.id;
                Some(dispatcher.backlogs_of(leader.ledger(), &[id]).pop()?.1)
            };
            sources.into_iter().map(backlog).collect::<Vec<_>>()
        });
        for (bridge, backlog) in slice.iter_mut().zip(backlogs.await?) {
            let Some(backlog) = backlog else { continue };
            bridge["backlog"] = backlog.figures.ready.into();
            if backlog.figures.ready > 0 && bridge["in_flight"] == 0 {
                bridge["oldest_seconds"] = (backlog.oldest_age.as_millis() as f64 / 1000.0).into();
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(all)
}

/// A row of the paged list. `having` and `without` also take `failing` and `paused`.
pub(super) struct BridgeRow(pub(super) Value);

impl Row for BridgeRow {
    fn name(&self) -> Cow<'_, str> {
        self.0["name"].as_str().unwrap_or_default().into()
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        ["name", "from", "to"].iter().filter_map(|field| self.0[field].as_str()).any(filter)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        match (field, &self.0[field]) {
            ("failing", _) => Some(Key::Number(u8::from(is_failing(&self.0)).into())),
            ("paused", _) => Some(Key::Number(u8::from(is_paused(&self.0)).into())),
            (_, Value::String(text)) => Some(Key::Text(text.into())),
            (_, other) => other.as_f64().map(Key::Number),
        }
    }

    fn show(&self) -> Value {
        self.0.clone()
    }
}
