//! A node's memory in the shape of RabbitMQ's breakdown. Only the total is measured.

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::nodes::{MemoryBreakdown, MemoryTotal, NodeDetails, NodeMemory};
use serde::Deserialize;

use super::nodes::find;
use crate::api::{ApiError, ApiState};

/// `rabbitmqadmin` 2 cannot decode a response without these.
const CATEGORIES: &str = "allocated_unused atom binary code connection_channels connection_other \
    connection_readers connection_writers metadata_store metadata_store_ets metrics mgmt_db mnesia \
    msg_index other_ets other_proc plugins queue_procs quorum_ets quorum_queue_dlx_procs \
    quorum_queue_procs reserved_unallocated stream_queue_coordinator_procs stream_queue_procs \
    stream_queue_replica_reader_procs";

fn breakdown(rss: u64) -> NodeMemory {
    NodeMemory {
        strategy: "rss".to_owned(),
        total: MemoryTotal::Bytes { rss, erlang: 0, allocated: 0 },
        other_system: rss,
        categories: CATEGORIES.split(' ').map(|name| (name.to_owned(), 0)).collect(),
    }
}

/// 0 for a node that does not respond.
fn resident_bytes(node: &NodeDetails) -> u64 {
    node.stats.usage.as_ref().and_then(|usage| usage.mem_used).unwrap_or(0)
}

#[derive(Deserialize)]
pub(super) struct Wanted {
    #[serde(default)]
    memory: String,
}

pub(super) async fn node(
    State(api): ApiState,
    Path(name): Path<String>,
    Query(wanted): Query<Wanted>,
) -> Result<Json<NodeDetails>, ApiError> {
    let node = find(&api, &name).await?;
    let memory = (wanted.memory == "true").then(|| breakdown(resident_bytes(&node)));
    Ok(Json(NodeDetails { memory, ..node }))
}

pub(super) async fn absolute(
    State(api): ApiState,
    Path(name): Path<String>,
) -> Result<Json<MemoryBreakdown>, ApiError> {
    Ok(Json(MemoryBreakdown { memory: breakdown(resident_bytes(&find(&api, &name).await?)) }))
}

pub(super) async fn relative(
    State(api): ApiState,
    Path(name): Path<String>,
) -> Result<Json<MemoryBreakdown>, ApiError> {
    let percent = if resident_bytes(&find(&api, &name).await?) > 0 { 100 } else { 0 };
    let memory = NodeMemory { total: MemoryTotal::Percent(percent), ..breakdown(percent) };
    Ok(Json(MemoryBreakdown { memory }))
}
