//! How a cluster learns that one of its members was promoted or recovered, and has replaced it.
//! That member is its *successor*.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::control::Request;
use super::{ClusterId, Dialer, MemberId, Purpose};

/// What this node knows about the cluster that it has replaced, and about its own successors.
#[derive(Debug, Default)]
pub struct Succession {
    predecessor: OnceLock<ClusterId>,
    /// When each node of the predecessor last asked.
    fenced: Mutex<BTreeMap<u16, Instant>>,
    successors: Mutex<BTreeSet<MemberId>>,
}

impl Succession {
    /// Fences the nodes of `cluster` when they contact this node.
    pub fn set_predecessor(&self, cluster: ClusterId) {
        self.predecessor.get_or_init(|| cluster);
    }

    /// Responds to `node` of `cluster`: whether this node has replaced that cluster.
    pub(super) fn respond(&self, cluster: ClusterId, node: u16) -> bool {
        let is_replaced = self.predecessor.get() == Some(&cluster);
        if is_replaced && self.fenced.lock().insert(node, Instant::now()).is_none() {
            tracing::warn!(node, old_cluster = %cluster, "fencing a node of the old cluster");
        }
        is_replaced
    }

    /// How many nodes of the predecessor have asked within `period`.
    pub(crate) fn count_fenced(&self, period: Duration) -> usize {
        let mut fenced = self.fenced.lock();
        fenced.retain(|_, at| at.elapsed() < period);
        fenced.len()
    }

    /// Returns whether the successor is new.
    pub(crate) fn add_successor(&self, member: MemberId) -> bool {
        self.successors.lock().insert(member)
    }

    pub(crate) fn is_successor(&self, member: MemberId) -> bool {
        self.successors.lock().contains(&member)
    }
}

impl Dialer {
    /// Asks whether `member` has replaced this node's cluster.
    pub(crate) async fn is_replaced_by(&self, member: MemberId, address: &str) -> io::Result<bool> {
        let request = Request::Replaces(self.local().directory.own().cluster.0);
        // Members of different clusters refuse each other. Certificates and token are still verified.
        let outsider = self.without_cluster();
        let (mut conn, _) = outsider.connect(address, Purpose::Control, member).await?;
        Ok(request.send(&mut conn).await?.unwrap_or(false))
    }
}
