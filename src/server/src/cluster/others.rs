//! Asking the other nodes how they are, for the management API.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use isthmus_admin::{EncryptionFailure, EncryptionOperation, EncryptionResult, OtherNodes};
use isthmus_broker::Broker;
use isthmus_broker::cluster::peer::Dialer;
use serde_json::Value;
use tokio::time::timeout;

use super::control::{Answer, MALFORMED, Question, ask};

/// How long a node may take to answer. The console asks every two seconds, and waits meanwhile.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long a node may take to list its data directory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// A node that was silent for this long is not asked.
const SILENT_MAX: Duration = Duration::from_secs(3);

/// The other members of the cluster, as the leader knows them.
pub(super) struct Others {
    pub(super) broker: Broker,
    pub(super) dialer: Dialer,
}

impl Others {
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
            let (dialer, question) = (&self.dialer, &Question::Figures);
            let asked = others.map(|peer| async move {
                match timeout(PATIENCE, ask(dialer, &peer.peer.addr, question)).await {
                    Ok(Ok((_, Answer::Figures(figures)))) => Some((peer.peer.id.0, figures)),
                    // A node of an earlier release does not know the question.
                    _ => None,
                }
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
                Ok(Answer::Refused { reason, .. }) if reason.starts_with(MALFORMED) => {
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
