//! Clients that send to a queue with strict groups and take from it as those of Amazon SQS do: by leases
//! that last longer than the run, which any connection may end. The queue is a FIFO queue, or has a
//! policy that orders it by key and may limit its rate.

use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::{Command, Reply, TopologyChange};
use isthmus_model::{
    Batch, BatchBuilder, ChangeLeases, EncodingId, Enqueue, EnqueueOptions, LeaseAnswer,
    LeaseChange, LeaseEnd, Lifetime, Properties, QueueDef, RecordAddress, RecordFlags, SettingKey,
    SettingKind, SharedOptions, Table, Take, Value, attributes,
};
use isthmus_storage::fs::Rng;
use parking_lot::Mutex;

use crate::client::{Client, Disconnected, TIMEOUT, id_of};
use crate::node::VHOST;
use crate::oracle::{Oracle, Violation};
use crate::protocols::ENCODINGS;
use crate::workload::ClientContext;

const QUEUE: &str = "groups";

/// Longer than a run, with all jumps of its clocks.
const LEASE_MS: u64 = 12 * 3600 * 1000;

#[derive(Debug, Default)]
struct Message {
    group: u64,
    /// Whether its sender was told that it is stored.
    is_stored: bool,
    /// Whether a client has it, and has not begun to give it back.
    is_held: bool,
    /// Whether a client has tried to delete it, and was told that it is.
    is_deleting: bool,
    is_deleted: bool,
    /// How often clients were told that they have given it back.
    returns: u32,
}

/// What clients of the queue did and were told. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Groups {
    /// By their numbers, from 1.
    messages: Arc<Mutex<Vec<Message>>>,
    oracle: Oracle,
    /// The policy of the queue, unless it is a FIFO queue.
    policy: Option<Table>,
}

impl Groups {
    /// A cluster that `begins_old` refuses these policies until it has switched its format.
    pub(crate) fn new(oracle: &Oracle, mut rng: Rng, begins_old: bool) -> Groups {
        let text = |text: &str| Value::String(text.to_owned());
        let mut definition = vec![("order-by-header".to_owned(), text("JMSXGroupID"))];
        if rng.chance(50) {
            definition.push(("delivery-rate".to_owned(), Value::Uint(5 + rng.below(50))));
        }
        let policy = Table(vec![
            ("pattern".to_owned(), text(&format!("^{QUEUE}$"))),
            ("definition".to_owned(), Value::Map(Table(definition))),
        ]);
        let policy = (!begins_old && rng.chance(50)).then_some(policy);
        Groups { messages: Arc::default(), oracle: oracle.clone(), policy }
    }

    fn sending(&self, group: u64, count: u64) -> Vec<u64> {
        let mut messages = self.messages.lock();
        let first = messages.len() as u64 + 1;
        messages.extend((0..count).map(|_| Message { group, ..Message::default() }));
        (first..first + count).collect()
    }

    fn change(&self, id: u64, change: impl FnOnce(&mut Message)) {
        if let Some(message) = self.messages.lock().get_mut(id as usize - 1) {
            change(message);
        }
    }

    /// A client has taken messages, each with so many failed deliveries.
    fn taken(&self, taken: &[(u64, u32)]) {
        for (at, (id, count)) in taken.iter().enumerate() {
            if let Some(problem) = self.problem(taken, at) {
                let text = format!("group message {id} with count {count} {problem}: {taken:?}");
                self.oracle.report_violation(text);
            }
            self.change(*id, |message| message.is_held = true);
        }
        self.oracle.taken(taken.len());
    }

    /// What is wrong with the message at a place among those that were taken together.
    fn problem(&self, taken: &[(u64, u32)], at: usize) -> Option<String> {
        let messages = self.messages.lock();
        let (id, count) = taken[at];
        let message = messages.get(id as usize - 1)?;
        if message.is_held {
            return Some("is taken while somebody has it".to_owned());
        }
        if message.is_deleted {
            return Some("is taken though it is deleted".to_owned());
        }
        if count < message.returns {
            return Some(format!("was given back {} times", message.returns));
        }
        let earlier = messages[..id as usize - 1].iter().zip(1..);
        let mut earlier = earlier.filter(|(other, _)| other.group == message.group);
        let passed = earlier.find(|(other, id)| {
            let is_with_it =
                self.policy.is_none() && taken[..at].iter().any(|(before, _)| before == id);
            other.is_stored && !other.is_deleting && !is_with_it
        });
        passed.map(|(other, id)| format!("is taken before {id} of its group, {other:?}"))
    }

    /// Compares the number of messages in the queue with what clients were told.
    fn finish(&self, count: u64) -> Result<(), Violation> {
        let messages = self.messages.lock();
        let least = messages.iter().filter(|m| m.is_stored && !m.is_deleting).count() as u64;
        let most = messages.iter().filter(|m| !m.is_deleted).count() as u64;
        if (least..=most).contains(&count) {
            return Ok(());
        }
        Err(format!("{count} messages are in the queue with groups, not {least} to {most}"))
    }
}

async fn set_policy(policy: &Table, context: &ClientContext) -> Result<(), Disconnected> {
    let leader = context.running.all().into_iter().find(|(_, node)| *node.broker.leads().borrow());
    let (_, leader) = leader.ok_or(Disconnected)?;
    let key = SettingKey::of_vhost(SettingKind::Policy, VHOST, QUEUE);
    let set = async { leader.broker.operator().await?.set(key, Some(policy.clone())).await };
    tokio::time::timeout(TIMEOUT, set).await.ok().and_then(Result::ok).ok_or(Disconnected)
}

async fn declare(
    groups: &Groups,
    context: &ClientContext,
    client: &mut Client,
) -> Result<(), Disconnected> {
    let def = QueueDef {
        name: QUEUE.into(),
        lifetime: Lifetime::Durable,
        auto_delete: false,
        options: SharedOptions::default(),
        arguments: Table::default(),
    };
    if let Some(policy) = &groups.policy {
        set_policy(policy, context).await?;
        return client.declare(QUEUE).await;
    }
    let strict = (attributes::GROUPS.to_owned(), Value::String("strict".to_owned()));
    let change = TopologyChange::DeclareQueueWith { def, attributes: Table(vec![strict]) };
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

/// Sends until the run ends. There is one such client, so that the numbers of a group are in order.
pub(crate) async fn sender(groups: Groups, context: ClientContext, mut rng: Rng) {
    while let Some(mut client) = context.connect(&mut rng).await {
        send(&groups, &context, &mut rng, &mut client).await.unwrap_or_default();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn send(
    groups: &Groups,
    context: &ClientContext,
    rng: &mut Rng,
    client: &mut Client,
) -> Result<(), Disconnected> {
    declare(groups, context, client).await?;
    for _ in 0..30 {
        if context.stops() {
            break;
        }
        let group = rng.below(4);
        let ids = groups.sending(group, 1 + rng.below(3));
        let batch = batch(group, &ids);
        let each = vec![EnqueueOptions::default(); ids.len()];
        let enqueue = |token| Command::Enqueue(Enqueue { token, queue: QUEUE.into(), batch, each });
        if let Reply::Enqueued(each) = client.ask(enqueue).await? {
            for (id, _) in ids.iter().zip(each).filter(|(_, each)| each.is_ok()) {
                groups.change(*id, |message| message.is_stored = true);
            }
        }
        tokio::time::sleep(Duration::from_millis(rng.below(150))).await;
    }
    Ok(())
}

/// Takes, deletes and gives back until the run ends.
pub(crate) async fn receiver(groups: Groups, context: ClientContext, mut rng: Rng) {
    // Kept from one connection to the next.
    let mut held: Vec<(u64, LeaseChange)> = Vec::new();
    while let Some(mut client) = context.connect(&mut rng).await {
        receive(&groups, &context, &mut rng, &mut client, &mut held).await.unwrap_or_default();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn receive(
    groups: &Groups,
    context: &ClientContext,
    rng: &mut Rng,
    client: &mut Client,
    held: &mut Vec<(u64, LeaseChange)>,
) -> Result<(), Disconnected> {
    declare(groups, context, client).await?;
    for _ in 0..30 {
        if context.stops() {
            break;
        }
        let (max, wait_ms) = (1 + rng.below(10) as u32, rng.below(400) as u32);
        let take = |token| {
            let (queue, lease_ms, attempt) = (QUEUE.into(), LEASE_MS, 0);
            Command::Take(Take { token, queue, max, wait_ms, lease_ms, attempt })
        };
        if let Reply::Taken(taken) = client.ask(take).await? {
            let mut ids = Vec::new();
            for run in &taken.deliveries {
                for at in 0..run.len {
                    let record = &run.batch.records[(run.record + at) as usize];
                    let id = id_of(run.batch.body(record));
                    let sequence = run.first + u64::from(at);
                    let (queue, epoch, to) = (run.queue, run.epoch, LeaseEnd::Delete);
                    held.push((id, LeaseChange { queue, sequence, salt: run.salt, epoch, to }));
                    ids.push((id, run.delivery_count));
                }
            }
            groups.taken(&ids);
        }
        while !held.is_empty() && rng.chance(80) {
            let (id, change) = held.swap_remove(rng.below(held.len() as u64) as usize);
            end(groups, rng, client, id, change).await?;
        }
    }
    Ok(())
}

/// Deletes a message, or gives it back.
async fn end(
    groups: &Groups,
    rng: &mut Rng,
    client: &mut Client,
    id: u64,
    change: LeaseChange,
) -> Result<(), Disconnected> {
    let deletes = rng.chance(75);
    let to = if deletes { LeaseEnd::Delete } else { LeaseEnd::VisibleAfter(0) };
    groups.change(id, |message| {
        message.is_held = false;
        message.is_deleting |= deletes;
    });
    let changes = vec![LeaseChange { to, ..change }];
    let change =
        |token| Command::ChangeLeases(ChangeLeases { token, queue: QUEUE.into(), changes });
    let Reply::Leases(answers) = client.ask(change).await? else { return Ok(()) };
    if answers != [LeaseAnswer::Done] {
        let text = format!("the lease of group message {id} has not lasted: {answers:?}");
        groups.oracle.report_violation(text);
    }
    groups.change(id, |message| match deletes {
        true => message.is_deleted = true,
        false => message.returns += 1,
    });
    Ok(())
}

/// Compares what is in the queue at the end with what clients were told.
pub(crate) async fn check(
    groups: &Groups,
    context: &ClientContext,
    rng: &mut Rng,
) -> Result<(), Violation> {
    for _ in 0..100 {
        let Some(mut client) = context.connect(rng).await else { break };
        let change = TopologyChange::DescribeQueue { name: QUEUE.into() };
        if declare(groups, context, &mut client).await.is_ok()
            && let Ok(Reply::QueueDescription(queue)) =
                client.ask(|token| Command::Topology { token, change }).await
        {
            return groups.finish(queue.ready + queue.taken + queue.delayed);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err("the queue with groups is not usable".to_owned())
}

fn batch(group: u64, ids: &[u64]) -> Arc<Batch> {
    let encoding = EncodingId::AMQP_0_9_1;
    let properties = Properties { group_id: Some(group.to_string()), ..Properties::default() };
    let head = ENCODINGS.get(encoding).and_then(|encoding| encoding.head_of(&properties));
    let head = head.unwrap_or_default();
    let mut batch = BatchBuilder::new(encoding);
    for id in ids {
        batch.add(RecordAddress::default(), &head, &id.to_le_bytes(), RecordFlags::DURABLE.into());
    }
    Arc::new(batch.finish())
}
