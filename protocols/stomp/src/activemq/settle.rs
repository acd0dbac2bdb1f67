//! ACK, NACK and transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use isthmus_openwire::client::{Ticket, TransactionStep, Verdict};

use super::receipts::{Outcome, Then};
use super::{ActiveMqSession, header, required};
use crate::codec::{Command, Frame, Version};
use crate::fault::Fault;
use crate::session::AckMode;

/// A consumer's number and a delivery's tag.
type Key = (i64, i64);

pub(super) struct Delivered {
    pub(super) key: Key,
    /// What the client acknowledges it by: `ack` in 1.2, and `message-id` before.
    pub(super) name: Arc<str>,
    pub(super) ticket: Ticket,
}

#[derive(Default)]
pub(super) struct Unacked {
    by_key: BTreeMap<Key, Delivered>,
    /// Message IDs repeat between subscriptions.
    by_name: BTreeSet<(Arc<str>, Key)>,
}

impl Unacked {
    pub(super) fn insert(&mut self, delivered: Delivered) {
        self.by_name.insert((Arc::clone(&delivered.name), delivered.key));
        self.by_key.insert(delivered.key, delivered);
    }

    pub(super) fn take(&mut self, keys: RangeInclusive<Key>) -> Vec<Delivered> {
        let keys = Vec::from_iter(self.by_key.range(keys).map(|(key, _)| *key));
        let taken = Vec::from_iter(keys.iter().filter_map(|key| self.by_key.remove(key)));
        for Delivered { name, key, .. } in &taken {
            self.by_name.remove(&(Arc::clone(name), *key));
        }
        taken
    }

    pub(super) fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Key> + 'a {
        let from = self.by_name.range((Arc::from(name), (i64::MIN, i64::MIN))..);
        from.take_while(move |(other, _)| **other == *name).map(|(_, key)| *key)
    }
}

pub(super) struct Transaction {
    pub(super) number: i64,
    acknowledged: Vec<Delivered>,
    /// Why one of its messages was not accepted. It must not commit without that.
    pub(super) failure: Option<String>,
}

fn not_open(name: &str) -> Fault {
    Fault::new(format!("Invalid transaction id: {name}"), "it is not open: send BEGIN first")
}

impl ActiveMqSession {
    pub(super) fn transaction_of(
        &mut self,
        frame: &Frame<'_>,
    ) -> Result<Option<&mut Transaction>, Fault> {
        let Some(name) = header(frame.headers, "transaction") else { return Ok(None) };
        self.transactions.get_mut(&*name).map(Some).ok_or_else(|| not_open(&name))
    }

    pub(super) fn settle(&mut self, frame: &Frame<'_>, waits: bool) -> Result<Outcome, Fault> {
        let (name, id) = match self.version {
            Some(Version::V1_2) => (required(frame, "id")?, None),
            _ => (required(frame, "message-id")?, header(frame.headers, "subscription")),
        };
        let transaction = self.transaction_of(frame)?.map(|open| open.number);
        let found = self.unacked.named(&name).find_map(|key| {
            let subscription = self.subscriptions.get(&key.0)?;
            (id.is_none() || subscription.id.as_deref() == id.as_deref())
                .then_some((key, subscription))
        });
        let Some((key, subscription)) = found else {
            let message = format!("Unexpected {} received for message-id [{name}]", frame.command);
            return Err(Fault::new(message, "no subscription is waiting for that acknowledgement"));
        };
        let (verdict, first) = match (frame.command, subscription.mode) {
            (Command::Ack, AckMode::Client) => (Verdict::Consumed, (key.0, i64::MIN)),
            (Command::Ack, _) => (Verdict::Consumed, key),
            _ if transaction.is_some()
                || subscription.browses
                || self.version == Some(Version::V1_0) =>
            {
                let detail = "NACK is not available in transactions, browsers and STOMP 1.0";
                return Err(Fault::new("Invalid NACK", detail));
            }
            _ => (Verdict::Poison, key),
        };
        let (covered, mut command) = (self.unacked.take(first..=key), 0);
        for each in &covered {
            let waits = waits && each.key == key;
            command = self.commands.settle(
                &mut self.translated,
                &each.ticket,
                verdict,
                transaction,
                waits,
            );
        }
        if let Some(open) = self.transaction_of(frame)? {
            open.acknowledged.extend(covered);
        }
        Ok(Outcome::of(command, waits))
    }

    pub(super) fn begin(&mut self, frame: &Frame<'_>) -> Result<Outcome, Fault> {
        let (name, max) = (required(frame, "transaction")?, self.config.transactions_max);
        if self.transactions.contains_key(&*name) {
            return Err(Fault::header("transaction", format!("'{name}' is already open")));
        }
        if self.transactions.len() >= max {
            return Err(Fault::new(
                "Limit reached",
                format!("a connection can have {max} open transactions"),
            ));
        }
        let number = self.next_number();
        self.transactions
            .insert(name.into(), Transaction { number, acknowledged: Vec::new(), failure: None });
        Ok(Outcome::of(self.transact(number, TransactionStep::Begin), true))
    }

    /// Takes a COMMIT or an ABORT.
    pub(super) fn complete(&mut self, frame: &Frame<'_>) -> Result<Outcome, Fault> {
        let name = required(frame, "transaction")?;
        let open = self.transactions.remove(&*name).ok_or_else(|| not_open(&name))?;
        if frame.command == Command::Commit && open.failure.is_none() {
            let command = self.transact(open.number, TransactionStep::Commit);
            return Ok(Outcome::Awaited(command, Then::Commit(open.acknowledged)));
        }
        self.restore(open.acknowledged);
        let command = self.transact(open.number, TransactionStep::Rollback);
        match open.failure.filter(|_| frame.command == Command::Commit) {
            Some(why) => Err(Fault::new("Transaction rolled back", why)),
            None => Ok(Outcome::of(command, true)),
        }
    }

    fn transact(&mut self, number: i64, step: TransactionStep) -> i32 {
        self.commands.transact(&mut self.translated, number, step, true)
    }

    /// After a rollback, messages stay with their subscription and are not sent again.
    pub(super) fn restore(&mut self, acknowledged: Vec<Delivered>) {
        let open = acknowledged.into_iter().filter(|it| self.subscriptions.contains_key(&it.key.0));
        open.for_each(|delivered| self.unacked.insert(delivered));
    }
}
