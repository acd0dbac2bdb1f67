//! Sends proposals to a cluster and checks that all nodes have applied them.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use isthmus_cluster::raft::{Proposal, RaftTypes};
use openraft::{Raft, storage::RaftStateMachine};

use super::nodes::{Node, TIMEOUT};

/// Proposals in one call of openraft.
const BATCH: u64 = 20;
/// Concurrent calls.
const IN_FLIGHT: usize = 8;

/// A proposal of `len` bytes that differs from those of other numbers.
pub(crate) fn proposal(number: u64, len: usize) -> Proposal {
    let mut bytes = number.to_le_bytes().to_vec();
    bytes.resize(len, 0);
    Proposal(Bytes::from(bytes))
}

/// Proposes `from..to` in concurrent calls with many proposals each, and waits for all.
pub(crate) async fn propose<M>(raft: &Raft<RaftTypes, M>, from: u64, to: u64)
where
    M: RaftStateMachine<RaftTypes>,
{
    stream::iter((from..to).step_by(BATCH as usize))
        .map(|first| async move {
            let numbers = first..to.min(first + BATCH);
            let batch = numbers.map(|number| proposal(number, 100 + number as usize % 100));
            let answers =
                raft.client_write_many(batch, Default::default()).await.expect("openraft runs");
            let answers: Vec<_> = answers.try_collect().await.expect("openraft runs");
            for answer in answers {
                answer.unwrap_or_else(|e| panic!("a proposal was refused: {e:?}"));
            }
        })
        .buffered(IN_FLIGHT)
        .collect::<()>()
        .await;
}

/// Waits until all nodes have applied the same entries as `leader`, and compares their states.
pub(crate) async fn converge<M>(leader: &Node<M>, nodes: &[&Node<M>], proposals: u64)
where
    M: RaftStateMachine<RaftTypes>,
{
    let expected = leader.fold.folded();
    assert_eq!(expected.proposals, proposals);
    let applied = expected.applied.map(|id| id.index);
    for node in nodes {
        let wait = node.raft.wait(Some(TIMEOUT));
        wait.applied_index_at_least(applied, "what the leader has applied").await.expect("applied");
        let folded = node.fold.folded();
        assert_eq!((folded.proposals, folded.hash), (expected.proposals, expected.hash));
    }
}
