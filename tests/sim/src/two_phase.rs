//! A coordinator of two-phase transactions. Each consumes from one queue and publishes to it. The
//! coordinator never forgets a decision, so it knows exactly what the queue must hold.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isthmus_model::{
    BranchState, Command, ConsumerId, Credit, Event, Outcome, Publish, Reply, Settlement, Time,
    TransactOp, TransactionId, TwoPhaseOp, Xid,
};
use isthmus_storage::fs::Rng;

use crate::client::{Client, Disconnected, TIMEOUT, batch, id_of, ids, settlement};
use crate::oracle::{Oracle, Violation};
use crate::workload::ClientContext;

const QUEUE: &str = "two-phase";

/// What the coordinator knows. Branch `n` publishes the messages `2n` and `2n + 1`.
pub(crate) struct Coordinator {
    oracle: Oracle,
    /// The number of the latest branch.
    last: u64,
    /// Prepared branches without a decision, with what they have consumed.
    undecided: BTreeMap<u64, Vec<u64>>,
    /// Branches that are to commit. All others are rolled back.
    commits: BTreeSet<u64>,
    /// Branches whose completion was confirmed.
    completed: BTreeSet<u64>,
    /// The messages that consumers may get.
    visible: BTreeSet<u64>,
}

fn xid(number: u64) -> Xid {
    Xid { format: 1, global: number.to_le_bytes().into(), branch: [].into() }
}

async fn step(client: &mut Client, op: TwoPhaseOp) -> Result<Reply, Disconnected> {
    client.ask(|token| Command::TwoPhase { token, op }).await
}

/// Takes up to `credit` messages that are ready.
pub(crate) async fn fetch(
    client: &mut Client,
    queue: &str,
    credit: u32,
) -> Result<(Vec<u64>, Vec<Settlement>), Disconnected> {
    client.consume(queue, 1, Credit::Explicit { credit, drain: true, deadline: Time(0) }).await;
    let (mut got, mut settlements) = (Vec::new(), Vec::new());
    loop {
        match client.event(TIMEOUT).await?.ok_or(Disconnected)? {
            Event::Deliveries(runs) => {
                for run in &runs {
                    got.extend(ids(run));
                    settlements
                        .push(Settlement { len: run.len, ..settlement(run, 0, Outcome::Accept) });
                }
            }
            Event::CreditState { .. } => break,
            _ => {}
        }
    }
    client.ask(|token| Command::Detach { token, consumer: ConsumerId(1) }).await?;
    Ok((got, settlements))
}

impl Coordinator {
    /// Runs transactions until the run ends, and leaves some of them prepared.
    pub(crate) async fn run(context: ClientContext, mut rng: Rng) -> Coordinator {
        let mut coordinator = Coordinator {
            oracle: context.oracle.clone(),
            last: 0,
            undecided: BTreeMap::new(),
            commits: BTreeSet::new(),
            completed: BTreeSet::new(),
            visible: BTreeSet::new(),
        };
        while let Some(client) = context.connect(&mut rng).await {
            coordinator.work(client, &mut rng).await.unwrap_or_default();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        coordinator
    }

    async fn work(&mut self, mut client: Client, rng: &mut Rng) -> Result<(), Disconnected> {
        self.recover(&mut client).await?;
        for _ in 0..5 {
            self.prepare(&mut client, 1 + rng.below(2) as u32).await?;
            tokio::time::sleep(Duration::from_millis(rng.below(150))).await;
            while rng.chance(55)
                && let Some(number) = self.decide(rng)
            {
                self.complete(&mut client, number).await?;
            }
        }
        Ok(())
    }

    /// Compares the broker's branches with the coordinator's, and completes those that are decided.
    async fn recover(&mut self, client: &mut Client) -> Result<(), Disconnected> {
        client.declare(QUEUE).await?;
        let Reply::Xids(xids) = step(client, TwoPhaseOp::Recover).await? else {
            return Err(Disconnected);
        };
        let stored: BTreeSet<u64> = xids.iter().map(|xid| id_of(&xid.global)).collect();
        if let Some(lost) = self.undecided.keys().find(|number| !stored.contains(number)) {
            self.oracle.report_violation(format!("prepared branch {lost} is lost"));
        }
        if let Some(back) = stored.intersection(&self.completed).next() {
            self.oracle.report_violation(format!("completed branch {back} is prepared again"));
        }
        for number in stored {
            if !self.undecided.contains_key(&number) {
                self.complete(client, number).await?;
            }
        }
        Ok(())
    }

    async fn prepare(&mut self, client: &mut Client, credit: u32) -> Result<(), Disconnected> {
        let (consumed, settlements) = fetch(client, QUEUE, credit).await?;
        if let Some(id) = consumed.iter().find(|id| !self.visible.contains(id)) {
            let text = format!("message {id} is delivered, though it is uncommitted or consumed");
            self.oracle.report_violation(text);
        }
        self.last += 1;
        let (number, id) = (self.last, TransactionId(1));
        let (batch, transaction) = (batch(QUEUE, &[2 * number, 2 * number + 1]), Some(id));
        client
            .ask(|token| Command::Transact { token, transaction: id, op: TransactOp::Begin })
            .await?;
        client.ask(|token| Command::Settle { token, settlements, transaction }).await?;
        client
            .ask(|token| {
                Command::Publish(Publish { token, batch, transaction, independent: false })
            })
            .await?;
        step(client, TwoPhaseOp::End { transaction: id, xid: xid(number) }).await?;
        let answer = step(client, TwoPhaseOp::Prepare(xid(number))).await?;
        if !matches!(answer, Reply::Branch(BranchState::Prepared)) {
            self.oracle.report_violation(format!("branch {number} is not prepared: {answer:?}"));
        }
        self.oracle.prepared();
        self.visible.retain(|id| !consumed.contains(id));
        self.undecided.insert(number, consumed);
        Ok(())
    }

    /// Decides on the oldest prepared branch, and returns its number.
    fn decide(&mut self, rng: &mut Rng) -> Option<u64> {
        let (number, consumed) = self.undecided.pop_first()?;
        if rng.chance(70) {
            self.commits.insert(number);
            self.visible.extend([2 * number, 2 * number + 1]);
        } else {
            self.visible.extend(consumed);
        }
        Some(number)
    }

    async fn complete(&mut self, client: &mut Client, number: u64) -> Result<(), Disconnected> {
        let op = match self.commits.contains(&number) {
            true => TwoPhaseOp::Commit { xid: xid(number), one_phase: false },
            false => TwoPhaseOp::Rollback(xid(number)),
        };
        step(client, op).await?;
        self.completed.insert(number);
        Ok(())
    }

    /// Completes every branch in the healed cluster. The queue must hold each visible message once.
    pub(crate) async fn check(
        mut self,
        context: &ClientContext,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        while self.decide(rng).is_some() {}
        for _ in 0..100 {
            let Some(mut client) = context.connect(rng).await else { break };
            if self.recover(&mut client).await.is_ok()
                && let Ok((mut held, _)) = fetch(&mut client, QUEUE, u32::MAX).await
            {
                held.sort_unstable();
                if held.iter().eq(&self.visible) {
                    return Ok(());
                }
                return Err(format!("transactions have left {held:?}, not {:?}", self.visible));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err("the queue of two-phase transactions is not usable".to_owned())
    }
}
