//! Asking the other nodes how they are, for the management API.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use isthmus_admin::{EncryptionFailure, EncryptionOperation, EncryptionResult, OtherNodes};
use isthmus_broker::Broker;
use isthmus_broker::cluster::member::MemberAddress;
use isthmus_broker::cluster::peer::Dialer;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::timeout;

use super::control::{Answer, Question, ask, is_unknown_question};

/// How long a node may take to answer. The console asks every two seconds, and waits meanwhile.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long a replica may take to answer. Nobody waits for it.
const REPLICA_PATIENCE: Duration = Duration::from_secs(5);

/// How long a node may take to list its data directory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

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
    figures: Option<Value>,
    is_refreshing: bool,
}

async fn ask_figures(dialer: &Dialer, addr: &str, patience: Duration) -> Option<Value> {
    match timeout(patience, ask(dialer, addr, &Question::Figures)).await {
        Ok(Ok((_, Answer::Figures(figures)))) => Some(figures),
        // A node of an earlier release does not know the question.
        _ => None,
    }
}

impl Others {
    pub(super) fn new(broker: Broker, dialer: Dialer) -> Others {
        Others { broker, dialer, replicas: Arc::default() }
    }

    /// The last answer of a replica, which is too distant to wait for. Asks for the next one.
    fn cached_figures(&self, replica: &MemberAddress) -> Option<Value> {
        let (node, mut replicas) = (replica.id.node(), self.replicas.lock());
        let cached = replicas.entry(node).or_default();
        if !std::mem::replace(&mut cached.is_refreshing, true) {
            let (dialer, addr) = (self.dialer.clone(), replica.addr.clone());
            let replicas = Arc::clone(&self.replicas);
            tokio::spawn(async move {
                let figures = ask_figures(&dialer, &addr, REPLICA_PATIENCE).await;
                replicas.lock().insert(node, Cached { figures, is_refreshing: false });
            });
        }
        cached.figures.clone()
    }

    async fn ask_encryption(
        &self,
        member: u64,
        operation: EncryptionOperation,
    ) -> Result<Answer, String> {
        let peers = self.broker.membership().map(|membership| membership.status().peers);
        let peer = peers.into_iter().flatten().find(|peer| peer.peer.id.0 == member);
        let peer = peer.ok_or("the node has left the cluster")?;
        if let Some(silent) = peer.silent.filter(|silent| *silent >= SILENT_MAX) {
            return Err(format!("the node has not responded for {} s", silent.as_secs()));
        }
        let question = Question::Encryption(operation);
        let asking = ask(&self.dialer, &peer.peer.addr, &question);
        // A rotation waits for the key service, within the dialer's own timeout.
        let answered = match operation {
            EncryptionOperation::Status => timeout(STATUS_TIMEOUT, asking)
                .await
                .unwrap_or_else(|_| Err("timed out".to_owned())),
            _ => asking.await,
        };
        let (_, answer) =
            answered.map_err(|error| format!("the node does not respond: {error}"))?;
        Ok(answer)
    }
}

impl OtherNodes for Others {
    fn figures(&self) -> BoxFuture<'_, HashMap<u64, Value>> {
        Box::pin(async move {
            let Some(membership) = self.broker.membership() else { return HashMap::new() };
            let status = membership.status();
            let others = status.peers.iter().filter(|peer| {
                peer.peer.id != status.id && peer.silent.is_some_and(|silent| silent < SILENT_MAX)
            });
            let asked = others.map(|peer| async move {
                let figures = match peer.is_replica {
                    true => self.cached_figures(&peer.peer),
                    false => ask_figures(&self.dialer, &peer.peer.addr, PATIENCE).await,
                };
                Some((peer.peer.id.0, figures?))
            });
            join_all(asked).await.into_iter().flatten().collect()
        })
    }

    fn encryption(
        &self,
        member: u64,
        operation: EncryptionOperation,
    ) -> BoxFuture<'_, EncryptionResult> {
        Box::pin(async move {
            match self.ask_encryption(member, operation).await {
                Ok(Answer::Encryption(result)) => result,
                Ok(Answer::Refused { reason, .. }) if is_unknown_question(&reason) => {
                    Err(EncryptionFailure::Unsupported)
                }
                Ok(Answer::Refused { reason, .. }) | Err(reason) => {
                    Err(EncryptionFailure::Unavailable(reason))
                }
                Ok(_) => Err(EncryptionFailure::Failed("unexpected response".to_owned())),
            }
        })
    }
}
