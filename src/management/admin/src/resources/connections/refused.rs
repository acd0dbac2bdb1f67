//! Recently refused clients.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::SystemTime;

use axum::Json;
use axum::extract::State;
use isthmus_api::connections::RefusedClient;
use isthmus_broker::{Broker, RefusalLog};
use isthmus_model::unix_ms;

use crate::api::{Api, ApiError, ApiState};

impl Api {
    /// Adds the log of the HTTP listeners, which open before the broker starts.
    pub fn set_http_refusals(&self, log: Arc<RefusalLog>) {
        self.http_refusals.set(log).ok();
    }

    /// The clients that this node has refused recently.
    pub fn refused_clients(&self) -> Vec<RefusedClient> {
        let (node, now) = (self.node_name(), unix_ms(SystemTime::now()));
        let logs = [self.broker().ok().map(Broker::refusals), self.http_refusals.get()];
        let recent = logs.into_iter().flatten().flat_map(|log| log.recent());
        let clients = recent.map(|refusal| RefusedClient {
            node: node.clone(),
            event: refusal.event.to_owned(),
            peer_host: refusal.address.to_string(),
            protocol: refusal.protocol,
            client: refusal.client,
            user: refusal.user,
            reason: refusal.reason,
            remedy: refusal.remedy,
            count: refusal.count,
            last_at: now.saturating_sub(refusal.last.elapsed().as_millis() as u64),
        });
        clients.collect()
    }
}

pub(super) async fn list(State(api): ApiState) -> Result<Json<Vec<RefusedClient>>, ApiError> {
    let mut clients = api.refused_clients();
    // Each node does its own TLS handshakes.
    if let Some(others) = api.others.get() {
        clients.extend(others.refused_clients().await);
    }
    clients.sort_by_key(|client| Reverse(client.last_at));
    Ok(Json(clients))
}
