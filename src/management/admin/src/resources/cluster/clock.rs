//! The nodes' clocks and log time: status, correction and findings.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use isthmus_api::clock::{ClockCorrected, ClockReport, NodeClock};
use isthmus_broker::{Broker, ClockStatus, is_skewed};

use super::nodes::name_of;
use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::findings::words::duration;
use crate::api::{ApiError, ApiState, request};
use crate::resources::audit_log::Action;

pub(super) async fn get(State(api): ApiState) -> Result<Json<ClockReport>, ApiError> {
    let log_time = api.inspect(|leader| leader.dispatcher().unix_time().as_millis()).await?;
    let broker = api.broker()?;
    let clocks = broker.clock_status();
    let nodes = nodes(broker, &clocks);
    Ok(Json(ClockReport { log_time, log_offset_ms: clocks.log_offset_ms, nodes }))
}

pub(super) async fn correct(State(api): ApiState) -> Result<Json<ClockCorrected>, ApiError> {
    api.audit_intent("log_time", "", "correction").await?;
    // In its own task, so that the audit log is complete even if the client disconnects.
    let correcting = request::spawn(async move {
        let offset_ms = api.broker()?.correct_time().await?;
        if offset_ms != 0 {
            api.audit(Action::Changed, "log_time", "", &format!("{:+} ms", -offset_ms));
            api.findings.reset().await;
        }
        Ok(Json(ClockCorrected { offset_ms }))
    });
    correcting.await.map_err(|_| ApiError::Unavailable)?
}

fn nodes(broker: &Broker, clocks: &ClockStatus) -> Vec<NodeClock> {
    let Some(membership) = broker.membership() else { return Vec::new() };
    let status = membership.status();
    let nodes = status.peers.iter().map(|one| NodeClock {
        name: name_of(&status, one),
        offset_ms: clocks.offsets_ms.iter().find(|(id, _)| *id == one.peer.id).map(|(_, ms)| *ms),
    });
    nodes.collect()
}

pub(crate) fn check(broker: &Broker) -> Vec<Finding> {
    let clocks = broker.clock_status();
    let (others, reason) = if clocks.is_disputed {
        ("another node's", "No majority agrees, so either may be wrong. Messages may expire late.")
    } else {
        ("the majority's", "The cluster ignores it, and uses the majority's time.")
    };
    let skewed = nodes(broker, &clocks).into_iter().filter_map(|node| {
        let title = format!("The clock of {} is {} {others}", node.name, skew(node.offset_ms)?);
        let advice = "Synchronise the clocks of all nodes, for example with NTP.";
        Some(Finding::new(Kind::ClockSkew, About::Node(Some(node.name)), title, reason, advice))
    });
    let log_time = skew(clocks.log_offset_ms).map(|skew| {
        Finding::new(
            Kind::LogTimeOffset,
            About::Node(None),
            format!("Log time is {skew} the clock"),
            "The clock is wrong, or was wrong earlier. Timestamps and cron schedules use log time.",
            "If the clock is wrong, fix it. If it is right, run: isthmus clock correct",
        )
    });
    skewed.chain(log_time).collect()
}

/// Describes an offset that exceeds the tolerance.
fn skew(offset_ms: Option<i64>) -> Option<String> {
    let ms = offset_ms.filter(|ms| is_skewed(*ms))?;
    // Adds 1%, so that a moment less than 5 days does not read as 4 days.
    let amount = duration(Duration::from_millis(ms.unsigned_abs() / 100 * 101));
    Some(format!("{amount} {}", if ms > 0 { "ahead of" } else { "behind" }))
}
