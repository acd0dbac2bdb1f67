//! Asking the other nodes how they are, for the management API.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use isthmus_admin::{
    EncryptionFailure, EncryptionOperation, EncryptionResult, LogLevelOperation, LogLevelResult,
    OtherNodes,
};
use isthmus_api::connections::RefusedClient;
use isthmus_api::nodes::NodeStats;
use isthmus_broker::Broker;
use isthmus_broker::cluster::member::MemberAddress;
use isthmus_broker::cluster::peer::Dialer;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::control::{Answer, Question, ask};

/// How long a node may take to answer. The console asks every two seconds, and waits meanwhile.
const TIMEOUT: Duration = Duration::from_millis(500);

/// How long a replica may take to answer. Nobody waits for it.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node may take to list its data directory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a node may take to change its log level.
const LOG_LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that was silent for this long is not asked.
const SILENT_MAX: Duration = Duration::from_secs(3);

/// The other members of the cluster, as the leader knows them.
pub(super) struct Others {
    broker: Broker,
    dialer: Dialer,
    /// The last answer of each replica, by node number.
    replicas: Arc<Mutex<HashMap<u16, Cached>>>,
}

#[derive(Default)]
struct Cached {
    stats: Option<NodeStats>,
    is_refreshing: bool,
}

async fn request_stats(dialer: &Dialer, addr: &str, time_limit: Duration) -> Option<NodeStats> {
    match timeout(time_limit, ask(dialer, addr, &Question::Stats)).await {
        Ok(Ok((_, Answer::Stats(stats)))) => Some(*stats),
        _ => None,
    }
}

impl Others {
    pub(super) fn new(broker: Broker, dialer: Dialer) -> Others {
        Others { broker, dialer, replicas: Arc::default() }
    }

    /// The last answer of a replica, which is too distant to wait for. Asks for the next one.
    fn cached_stats(&self, replica: &MemberAddress) -> Option<NodeStats> {
        let (node, mut replicas) = (replica.id.node(), self.replicas.lock());
        let cached = replicas.entry(node).or_default();
        if !std::mem::replace(&mut cached.is_refreshing, true) {
            let (dialer, addr) = (self.dialer.clone(), replica.addr.clone());
            let replicas = Arc::clone(&self.replicas);
            isthmus_tasks::reported("peer-request", async move {
                let stats = request_stats(&dialer, &addr, REPLICA_TIMEOUT).await;
                replicas.lock().insert(node, Cached { stats, is_refreshing: false });
            })
            .spawn();
        }
        cached.stats.clone()
    }

    async fn ask_member(
        &self,
        member: u64,
        question: &Question,
        time_limit: Option<Duration>,
    ) -> Result<Answer, String> {
        let peers = self.broker.membership().map(|membership| membership.status().peers);
        let peer = peers.into_iter().flatten().find(|peer| peer.peer.id.0 == member);
        let peer = peer.ok_or("the node has left the cluster")?;
        if let Some(silent) = peer.silent.filter(|silent| *silent >= SILENT_MAX) {
            return Err(format!("the node has not responded for {} s", silent.as_secs()));
        }
        let asking = ask(&self.dialer, &peer.peer.addr, question);
        let answered = match time_limit {
            Some(limit) => {
                timeout(limit, asking).await.unwrap_or_else(|_| Err("timed out".to_owned()))
            }
            None => asking.await,
        };
        let (_, answer) =
            answered.map_err(|error| format!("the node does not respond: {error}"))?;
        Ok(answer)
    }
}

impl OtherNodes for Others {
    fn stats(&self) -> BoxFuture<'_, HashMap<u64, NodeStats>> {
        Box::pin(async move {
            let Some(membership) = self.broker.membership() else { return HashMap::new() };
            let status = membership.status();
            let others = status.peers.iter().filter(|peer| {
                peer.peer.id != status.id && peer.silent.is_some_and(|silent| silent < SILENT_MAX)
            });
            let asked = others.map(|peer| async move {
                let stats = match peer.is_replica {
                    true => self.cached_stats(&peer.peer),
                    false => request_stats(&self.dialer, &peer.peer.addr, TIMEOUT).await,
                };
                Some((peer.peer.id.0, stats?))
            });
            join_all(asked).await.into_iter().flatten().collect()
        })
    }

    fn refused_clients(&self) -> BoxFuture<'_, Vec<RefusedClient>> {
        Box::pin(async move {
            let Some(membership) = self.broker.membership() else { return Vec::new() };
            let status = membership.status();
            let others = status.peers.iter().filter(|peer| peer.peer.id != status.id);
            let asked = others.map(|peer| async move {
                let question = Question::RefusedClients;
                match timeout(TIMEOUT, ask(&self.dialer, &peer.peer.addr, &question)).await {
                    Ok(Ok((_, Answer::RefusedClients(clients)))) => clients,
                    _ => Vec::new(),
                }
            });
            join_all(asked).await.into_iter().flatten().collect()
        })
    }

    fn log_level(
        &self,
        member: u64,
        operation: LogLevelOperation,
    ) -> BoxFuture<'_, LogLevelResult> {
        Box::pin(async move {
            let question = Question::LogLevel(operation);
            match self.ask_member(member, &question, Some(LOG_LEVEL_TIMEOUT)).await? {
                Answer::LogLevel(result) => result,
                Answer::Refused { reason, .. } => Err(reason),
                _ => Err("unexpected response".to_owned()),
            }
        })
    }

    fn encryption(
        &self,
        member: u64,
        operation: EncryptionOperation,
    ) -> BoxFuture<'_, EncryptionResult> {
        Box::pin(async move {
            // A rotation waits for the key service, within the dialer's own timeout.
            let time_limit = (operation == EncryptionOperation::Status).then_some(STATUS_TIMEOUT);
            match self.ask_member(member, &Question::Encryption(operation), time_limit).await {
                Ok(Answer::Encryption(result)) => result,
                Ok(Answer::Refused { reason, .. }) | Err(reason) => {
                    Err(EncryptionFailure::Unavailable(reason))
                }
                Ok(_) => Err(EncryptionFailure::Failed("unexpected response".to_owned())),
            }
        })
    }
}
