//! The status of all bridges at once, for the paged list and the health model.

use std::borrow::Cow;

use isthmus_api::bridges::{BridgeSourceQueue, BridgeSourceType, BridgeStatus};
use isthmus_broker::{Backlog, Leader};

use crate::api::pages::{Key, Row};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::resources::streams::reading::lag;

/// Source queues that are read in one turn.
const SLICE: usize = 100;

/// What waits at a bridge's local source.
enum Source {
    Queue(Backlog),
    /// The lag of the bridge's stored offset, if it has one yet.
    Stream(Option<u64>),
}

impl Source {
    fn read(leader: &Leader<'_>, queue: &BridgeSourceQueue) -> Option<Source> {
        let dispatcher = leader.dispatcher();
        let id = dispatcher.topology().queue(&queue.vhost, &queue.name).ok()?.id;
        Some(match dispatcher.stream_status(leader.ledger(), id) {
            Some(stream) => {
                let next = stream.offsets.get(queue.offset_name.as_str());
                Source::Stream(next.map(|next| lag(&stream.description, *next)))
            }
            None => Source::Queue(dispatcher.backlogs_of(leader.ledger(), &[id]).pop()?.1),
        })
    }

    fn add_to(self, bridge: &mut BridgeStatus) {
        let in_flight = bridge.in_flight;
        match self {
            Source::Queue(Backlog { stats, oldest_age, .. }) => {
                bridge.backlog = Some(bridge.state.backlog(stats.ready, stats.unacked, in_flight));
                if stats.ready > 0 && in_flight == 0 {
                    bridge.oldest_seconds = Some(oldest_age.as_millis() as f64 / 1000.0);
                }
            }
            Source::Stream(lag) => {
                if let Some(queue) = &mut bridge.source_queue {
                    queue.kind = Some(BridgeSourceType::Stream);
                }
                if let Some(lag) = lag {
                    bridge.backlog = Some(lag.saturating_sub(in_flight));
                }
            }
        }
    }
}

/// Every bridge, with the backlog of a local source even while the bridge is not consuming.
pub(crate) async fn summaries(api: &Api) -> Result<Vec<BridgeStatus>, ApiError> {
    let Some(bridges) = api.bridges.get().cloned() else { return Ok(Vec::new()) };
    let shared = bridges.clone();
    let mut all = spawn_blocking(move || shared.summaries()).await?;
    // A paused bridge does not list its shards itself.
    for bridge in all.iter_mut().filter(|it| it.state.is_paused() && it.backlog.is_none()) {
        if bridge.ends.src_super_stream.is_some() {
            let status = bridges.list(Some(&bridge.vhost), Some(&bridge.name)).await.pop();
            bridge.backlog = status.and_then(|status| status.backlog);
        }
    }
    for slice in all.chunks_mut(SLICE) {
        let sources: Vec<_> = slice.iter().map(|bridge| bridge.source_queue.clone()).collect();
        let backlogs = api.inspect(move |leader| {
            let read = |queue: &Option<BridgeSourceQueue>| Source::read(leader, queue.as_ref()?);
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
pub(super) struct BridgeRow(pub(super) BridgeStatus);

impl Row for BridgeRow {
    type Shown = BridgeStatus;

    fn name(&self) -> Cow<'_, str> {
        self.0.name.as_str().into()
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        let BridgeStatus { name, from, to, .. } = &self.0;
        filter(name) || from.iter().chain(to).any(|end| filter(end))
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        let flag = match field {
            "failing" => self.0.state.is_failing(),
            "paused" => self.0.state.is_paused(),
            _ => return None,
        };
        Some(Key::Number(u8::from(flag).into()))
    }

    fn show(&self) -> BridgeStatus {
        self.0.clone()
    }
}
