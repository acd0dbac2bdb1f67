//! Stops a move that has reached its own cluster, as after a DNS cutover.
//!
//! Bridges run on the leader, which also serves every client. So a move looks for its own connection
//! among those of this node, which works through proxies and in protocols without a server identity.

use hyper::HeaderMap;
use isthmus_model::Value;

use crate::context::Context;
use crate::end::Failure;

/// Connections that are older than this many seconds cannot be one that has just logged in.
const LOGIN_S_MAX: u64 = 30;

fn failure() -> Failure {
    Failure::refused(
        "this address is Isthmus itself; finish the move, or pause it and start it with an address \
         of the old broker",
    )
}

/// The name that the other broker shows. That of a move is unique among clusters.
pub(crate) fn connection_name(cx: &Context) -> String {
    match cx.definition.migration {
        Some(_) => format!("Bridge {} ({})", cx.name, cx.vhost_mark),
        None => format!("Bridge {}", cx.name),
    }
}

/// Fails if a move's connection, which has just logged in with this name or id, ends at this node.
pub(crate) async fn refuse(cx: &Context, name: &str) -> Result<(), Failure> {
    if cx.definition.migration.is_none() {
        return Ok(());
    }
    let (broker, mut ids) = (&cx.shared.broker, cx.shared.broker.connection_ids());
    let now = broker.wall_clock();
    let age = |id| now.duration_since(broker.connection(id)?.since).ok();
    let old = ids.iter().rposition(|id| age(*id).is_some_and(|it| it.as_secs() > LOGIN_S_MAX));
    ids.drain(..old.unwrap_or(0));
    let is_own = broker.describe(&ids).await.iter().any(|(_, it)| {
        let id = it.client_properties.get("connection_id").and_then(Value::as_str);
        id.or(it.client_name.as_deref()) == Some(name)
    });
    if is_own { Err(failure()) } else { Ok(()) }
}

/// Fails if this node has answered a move's request to SQS or SNS.
pub(crate) fn refuse_response(cx: &Context, headers: &HeaderMap) -> Result<(), Failure> {
    let is_own = cx.definition.migration.as_ref().and_then(|_| {
        let id = headers.get("x-amzn-requestid")?.to_str().ok()?.replace('-', "");
        Some(id.starts_with(&format!("{:016x}", cx.shared.broker.request_id_prefix().get()?)))
    });
    if is_own == Some(true) { Err(failure()) } else { Ok(()) }
}
