//! Passes proposals to openraft.

use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::WriteOption;
use tokio::sync::{mpsc, watch};
use tokio::task::coop::unconstrained;

use super::{Raft, Role, RoleState};
use crate::raft::Proposal;

/// A proposal. It is encoded on the thread of consensus, or on another one if it is large.
pub trait Encode: Send + 'static {
    /// Its approximate size in bytes.
    fn size(&self) -> u64;

    /// Appends the bytes to `out`.
    fn encode(&self, out: &mut Vec<u8>);
}

/// Proposes entries in order while this node leads. When it is dropped, earlier proposals are still
/// made, but no longer wait for an expired lease.
#[derive(Debug)]
pub struct Proposer<E> {
    proposals: mpsc::UnboundedSender<E>,
}

/// How many proposals are passed to openraft in one call.
const AT_ONCE_MAX: usize = 64;

/// From this size on, in bytes, proposals are encoded on another thread. Copying them could delay
/// heartbeats for longer than the lease lasts.
const LARGE: u64 = 8 << 20;

/// How much memory is kept for encoding, in bytes.
const SCRATCH_MAX: usize = 1 << 20;

/// The pause before proposals are repeated while the lease is expired.
const RETRY_AFTER: Duration = Duration::from_millis(10);

impl<E: Encode> Proposer<E> {
    pub(super) fn start(
        raft: Raft,
        role_state: watch::Receiver<RoleState>,
        on_refused: impl FnOnce() + Send + 'static,
    ) -> Proposer<E> {
        // Unbounded: the caller limits how much is not committed yet.
        let (proposals, received) = mpsc::unbounded_channel();
        let term = role_state.borrow().term;
        let leads = move || {
            let now = role_state.borrow();
            now.role == Role::Leader && now.term == term
        };
        isthmus_tasks::critical("proposer", run(raft, leads, received, on_refused)).spawn();
        Proposer { proposals }
    }

    /// Proposes an entry. It is either committed later, or the `on_refused` callback is called.
    pub fn propose(&self, proposal: E) {
        // After a refusal the task has ended, and the callback was called.
        self.proposals.send(proposal).ok();
    }
}

async fn run<E: Encode>(
    raft: Raft,
    leads: impl Fn() -> bool + Send + 'static,
    mut proposals: mpsc::UnboundedReceiver<E>,
    on_refused: impl FnOnce() + Send + 'static,
) {
    let mut answers: FuturesUnordered<BoxFuture<'static, bool>> = FuturesUnordered::new();
    let mut batch = Vec::with_capacity(AT_ONCE_MAX);
    let mut scratch = Vec::new();
    let mut is_open = true;
    while is_open || !answers.is_empty() {
        tokio::select! {
            biased;
            Some(accepted) = answers.next(), if !answers.is_empty() => {
                if !accepted {
                    return on_refused();
                }
            }
            count = proposals.recv_many(&mut batch, AT_ONCE_MAX), if is_open => {
                if count == 0 {
                    is_open = false;
                    continue;
                }
                #[cfg(debug_assertions)]
                if let Some(time) = crate::planted::refusal() {
                    batch.remove(0);
                    answers.push(Box::pin(async move {
                        tokio::time::sleep(time).await;
                        false
                    }));
                    if batch.is_empty() {
                        continue;
                    }
                }
                let encoded = if batch.iter().map(E::size).sum::<u64>() < LARGE {
                    encode_all(batch.drain(..), &mut scratch)
                } else {
                    let large = std::mem::take(&mut batch);
                    let encoding = move || encode_all(large.into_iter(), &mut Vec::new());
                    match tokio::task::spawn_blocking(encoding).await {
                        Ok(encoded) => encoded,
                        // The runtime is shutting down.
                        Err(_) => return on_refused(),
                    }
                };
                // Later proposals wait, because they depend on these. The owner limits the wait by
                // dropping the proposer.
                loop {
                    match append(&raft, &encoded).await {
                        Outcome::Appended(committed) => break answers.push(committed),
                        Outcome::LeaseExpired => tokio::time::sleep(RETRY_AFTER).await,
                        Outcome::Refused => return on_refused(),
                    }
                    if proposals.is_closed() || !leads() {
                        return on_refused();
                    }
                }
            }
        }
    }
}

/// What openraft did with a batch of proposals.
enum Outcome {
    /// They are in the log. The future tells whether they were all committed.
    Appended(BoxFuture<'static, bool>),
    /// None is in the log, and this node still leads.
    LeaseExpired,
    Refused,
}

async fn append(raft: &Raft, batch: &[Proposal]) -> Outcome {
    let Ok(mut answers) = raft.client_write_many(batch.to_vec(), WriteOption::default()).await
    else {
        return Outcome::Refused;
    };
    // openraft does not report an append. But it handles requests in order, and refuses a batch at
    // once and as a whole, so any refusal has arrived when it answers the next request.
    if raft.with_raft_state(|_| ()).await.is_err() {
        return Outcome::Refused;
    }
    // Unconstrained, because a task that has used up its budget would not see the answer.
    match unconstrained(answers.next()).now_or_never().flatten() {
        None | Some(Ok(Ok(_))) => {
            Outcome::Appended(Box::pin(answers.all(|answer| ready(matches!(answer, Ok(Ok(_)))))))
        }
        Some(Ok(Err(ClientWriteError::ForwardToLeader(refusal))))
            if refusal.reason == ForwardReason::LeaseExpired =>
        {
            Outcome::LeaseExpired
        }
        Some(_) => Outcome::Refused,
    }
}

fn encode_all<E: Encode>(
    proposals: impl Iterator<Item = E>,
    scratch: &mut Vec<u8>,
) -> Vec<Proposal> {
    proposals.map(|proposal| encode(&proposal, scratch)).collect()
}

/// Encodes in `scratch` and copies the result into memory of the exact size. Entries stay in memory
/// for a while, and a buffer that grew while it was filled may take up to twice the size.
fn encode<E: Encode>(proposal: &E, scratch: &mut Vec<u8>) -> Proposal {
    scratch.clear();
    proposal.encode(scratch);
    let encoded = Proposal(Bytes::copy_from_slice(scratch));
    if scratch.capacity() > SCRATCH_MAX {
        *scratch = Vec::new();
    }
    encoded
}
