//! The status of all bridges at once, for the paged list and the health model.

use std::borrow::Cow;
use std::sync::Arc;

use isthmus_broker::{Backlog, Leader};
use serde_json::Value;

use super::super::pages::{Key, Row};
use super::super::streams::reading::lag;
use super::super::view::spawn_blocking;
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

/// What waits at a bridge's local source.
enum Source {
    Queue(Backlog),
    /// The lag of the bridge's stored offset, if it has one yet.
    Stream(Option<u64>),
}

impl Source {
    fn read(
        leader: &Leader<'_>,
        (vhost, name): &(Arc<str>, Arc<str>),
        offset_name: Option<&str>,
    ) -> Option<Source> {
        let dispatcher = leader.dispatcher();
        let id = dispatcher.topology().queue(vhost, name).ok()?.id;
        Some(match dispatcher.stream_status(leader.ledger(), id) {
            Some(stream) => {
                let next = offset_name.and_then(|name| stream.offsets.get(name));
                Source::Stream(next.map(|next| lag(&stream.description, *next)))
            }
            None => Source::Queue(dispatcher.backlogs_of(leader.ledger(), &[id]).pop()?.1),
        })
    }

    fn add_to(self, bridge: &mut Value) {
        let in_flight = bridge["in_flight"].as_u64().unwrap_or(0);
        match self {
            Source::Queue(Backlog { stats, oldest_age, .. }) => {
                bridge["backlog"] = stats.ready.into();
                if stats.ready > 0 && in_flight == 0 {
                    bridge["oldest_seconds"] = (oldest_age.as_millis() as f64 / 1000.0).into();
                }
            }
            Source::Stream(lag) => {
                bridge["source_queue"]["type"] = "stream".into();
                if let Some(lag) = lag {
                    bridge["backlog"] = lag.saturating_sub(in_flight).into();
                }
            }
        }
    }
}

/// Every bridge, with the backlog of a local source even while the bridge is not consuming.
pub(in crate::api) async fn summaries(api: &Api) -> Result<Vec<Value>, ApiError> {
    let Some(bridges) = api.bridges.get().cloned() else { return Ok(Vec::new()) };
    let mut all = spawn_blocking(move || bridges.summaries()).await?;
    for slice in all.chunks_mut(SLICE) {
        let offset_name =
            |bridge: &Value| bridge["source_queue"]["offset_name"].as_str().map(Box::from);
        let sources: Vec<_> =
            slice.iter().map(|one| (source_queue(one), offset_name(one))).collect();
        let backlogs = api.inspect(move |leader| {
            let read = |(queue, name): &(Option<_>, Option<Box<str>>)| {
                Source::read(leader, queue.as_ref()?, name.as_deref())
            };
            sources.iter().map(read).collect::<Vec<_>>()
        });
        for (bridge, source) in slice.iter_mut().zip(backlogs.await?) {
            source.into_iter().for_each(|source| source.add_to(bridge));
        }
        tokio::task::yield_now().await;
    }
    Ok(all)
}

/// A row of the paged list. `having` and `without` also take `failing` and `paused`.
pub(super) struct BridgeRow(pub(super) Value);

impl Row for BridgeRow {
    type Shown = Value;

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
