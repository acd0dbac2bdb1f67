//! Requests between nodes beside consensus. They are rare, and encoded as JSON so that later
//! versions can add fields.

use std::time::Duration;

use bytes::Bytes;
use isthmus_admin::{EncryptionOperation, EncryptionResult, LogLevelOperation, LogLevelResult};
use isthmus_api::connections::RefusedClient;
use isthmus_api::nodes::NodeStats;
use isthmus_broker::cluster::peer::{Dialer, Identity};
use serde::{Deserialize, Serialize};

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// Who are you, and what do you know?
    Hello,
    /// Be a founding member of this cluster.
    Found {
        /// Its id, as 32 hexadecimal digits.
        cluster: String,
    },
    /// Add me to the cluster.
    Join(Join),
    /// Add me as a disaster-recovery replica.
    JoinAsReplica(Join),
    /// Am I still a member? Only the leader knows.
    Belongs {
        /// The cluster, as 32 hexadecimal digits.
        cluster: String,
        /// The asking member.
        member: u64,
    },
    /// I am stopping: close the clients that I forward, each as its protocol requires.
    CloseClients {
        /// The time to spread that over.
        within: Duration,
    },
    /// I am stopping, and you have no majority without me: store what you have in memory.
    StoreMemory,
    /// I am your replica, and your log contradicts an entry that I have committed.
    Diverged,
    /// How are your memory and disk?
    #[serde(rename = "figures")]
    Stats,
    /// Which clients have you refused recently?
    RefusedClients,
    /// Report or rotate your encryption keys.
    Encryption(EncryptionOperation),
    /// Report or change your log level.
    LogLevel(LogLevelOperation),
}

/// A node that asks to be added.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Join {
    /// Its number.
    pub(super) node: u16,
    /// Its address for peers.
    pub(super) addr: String,
    /// Its member id, if it was accepted before.
    pub(super) member: Option<u64>,
    /// It has neither a master key nor `cluster.join_unencrypted`.
    pub(super) lacks_master_key: bool,
}

/// An answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Answer {
    /// To [`Question::Hello`].
    Hello(Hello),
    /// To [`Question::Found`]: this node is a founding member from now on.
    Founding,
    /// To [`Question::Join`] and [`Question::JoinAsReplica`]: the node is added.
    Joined {
        /// The cluster, as 32 hexadecimal digits.
        cluster: String,
        /// Its member id.
        member: u64,
    },
    /// To [`Question::Belongs`].
    Belongs(bool),
    /// To [`Question::CloseClients`].
    ClosingClients,
    /// To [`Question::StoreMemory`]: the leader needs the asking node no longer.
    MayStop,
    /// To [`Question::Diverged`]: the cluster serves no more clients.
    Drained,
    /// To [`Question::Stats`]: what the management API shows of the node.
    #[serde(rename = "figures")]
    Stats(Box<NodeStats>),
    /// To [`Question::RefusedClients`].
    RefusedClients(Vec<RefusedClient>),
    /// To [`Question::Encryption`].
    Encryption(EncryptionResult),
    /// To [`Question::LogLevel`].
    LogLevel(LogLevelResult),
    /// The request is refused.
    Refused {
        /// Why.
        reason: String,
        /// The address of the node to ask instead.
        leader: Option<String>,
        /// The asking node has the number of a running member, and must not ask again.
        is_duplicate: bool,
    },
}

/// What a node knows of its cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Hello {
    /// Its id, as 32 hexadecimal digits.
    pub(super) cluster: Option<String>,
    /// Whether the cluster has been formed, as far as the node knows.
    pub(super) has_begun: bool,
    /// The leader's address for peers.
    pub(super) leader: Option<String>,
    /// The last entry of its log; `None` before it has read its data.
    pub(super) last: Option<u64>,
    /// The term of that entry.
    pub(super) last_term: Option<u64>,
    /// Whether it stores new data unencrypted.
    pub(super) is_unencrypted: bool,
    /// Whether it is stopping. Release 0.5 does not say.
    #[serde(default)]
    pub(super) is_leaving: bool,
}

/// Sends a request to the node at `addr`.
///
/// # Errors
/// Why there is no answer, as text.
pub(super) async fn ask(
    dialer: &Dialer,
    addr: &str,
    question: &Question,
) -> Result<(Identity, Answer), String> {
    let request = serde_json::to_vec(question).map_err(|error| error.to_string())?;
    let answered = dialer.control(addr, Bytes::from(request)).await;
    let (peer, answer) = answered.map_err(|error| error.to_string())?;
    let answer = serde_json::from_slice(&answer)
        .map_err(|error| format!("peer {addr}: malformed response: {error}"))?;
    Ok((peer, answer))
}
