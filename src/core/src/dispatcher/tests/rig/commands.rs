//! The commands that a session of the rig can give, each by the session's name.

use super::*;

impl Rig {
    pub(crate) fn topology(&mut self, name: &str, change: TopologyChange) -> Token {
        self.ask(name, |token| Command::Topology { token, change })
    }

    /// Acts on the broker as an operator would.
    pub(crate) fn manage(&mut self, name: &str, op: ManageOp) -> Token {
        self.ask(name, |token| Command::Manage { token, op })
    }

    pub(crate) fn declare(&mut self, name: &str, def: QueueDef) -> Token {
        self.topology(name, TopologyChange::DeclareQueue(def))
    }

    pub(crate) fn declare_exchange(&mut self, name: &str, def: ExchangeDef) -> Token {
        self.topology(name, TopologyChange::DeclareExchange(def))
    }

    pub(crate) fn bind(&mut self, name: &str, exchange: &str, key: &str, queue: &str) -> Token {
        self.topology(name, TopologyChange::Bind(binding(exchange, key, queue)))
    }

    pub(crate) fn look_up(&mut self, name: &str, queue: &str) -> Token {
        self.topology(name, TopologyChange::LookUpQueue { name: queue.into() })
    }

    pub(crate) fn delete(&mut self, name: &str, queue: &str) -> Token {
        let change =
            TopologyChange::DeleteQueue { name: queue.into(), if_unused: false, if_empty: false };
        self.topology(name, change)
    }

    pub(crate) fn use_trash(&mut self, name: &str) -> Token {
        self.manage(name, ManageOp::UseTrash { record: Table::default() })
    }

    pub(crate) fn purge(&mut self, name: &str, queue: &str) -> Token {
        self.manage(name, ManageOp::Purge { queue: queue.into() })
    }

    /// Publishes messages as one batch.
    pub(crate) fn publish(
        &mut self,
        name: &str,
        messages: impl IntoIterator<Item = Message>,
    ) -> Token {
        let (batch, transaction) = (batch(messages), None);
        self.ask(name, |token| {
            Command::Publish(Publish { token, batch, transaction, independent: false })
        })
    }

    /// Publishes messages as one batch of a transaction.
    pub(crate) fn publish_in(
        &mut self,
        name: &str,
        tx: u32,
        messages: impl IntoIterator<Item = Message>,
    ) -> Token {
        let (batch, transaction) = (batch(messages), Some(TransactionId(tx)));
        self.ask(name, |token| {
            Command::Publish(Publish { token, batch, transaction, independent: false })
        })
    }

    /// Puts messages into a queue, all with the same options.
    pub(crate) fn enqueue(
        &mut self,
        name: &str,
        queue: &str,
        options: &EnqueueOptions,
        messages: impl IntoIterator<Item = Message>,
    ) -> Token {
        let (queue, batch) = (queue.into(), batch(messages));
        let each = vec![options.clone(); batch.records.len()];
        self.ask(name, |token| Command::Enqueue(Enqueue { token, queue, batch, each }))
    }

    /// Takes messages; the token of `take` does not matter.
    pub(crate) fn take(&mut self, name: &str, take: Take) -> Token {
        self.ask(name, |token| Command::Take(Take { token, ..take }))
    }

    /// Takes messages at once, and returns them.
    pub(crate) fn taken_now(&mut self, name: &str, take: Take) -> Vec<Got> {
        self.take(name, take);
        self.run();
        self.taken(name)
    }

    /// Changes the leases of messages that were taken.
    pub(crate) fn change(&mut self, name: &str, queue: &str, got: &[Got], to: LeaseEnd) -> Token {
        let change = |got: &Got| {
            let Got { queue, sequence, salt, epoch, .. } = *got;
            LeaseChange { queue, sequence, salt, epoch, to }
        };
        let (queue, changes) = (queue.into(), got.iter().map(change).collect());
        self.ask(name, |token| Command::ChangeLeases(ChangeLeases { token, queue, changes }))
    }

    pub(crate) fn attach(&mut self, name: &str, attach: Attach) -> Token {
        self.ask(name, |token| Command::Attach(Attach { token, ..attach }))
    }

    /// Asks for what an exchange keeps.
    pub(crate) fn recall(&mut self, name: &str, exchange: &str, key: &str, queue: &str) -> Token {
        let (exchange, pattern, queue) = (exchange.into(), key.into(), queue.into());
        self.ask(name, |token| {
            Command::Recall(Recall { token, exchange, pattern, queue, subscription_id: None })
        })
    }

    pub(crate) fn detach(&mut self, name: &str, consumer: u64) -> Token {
        self.ask(name, |token| Command::Detach { token, consumer: ConsumerId(consumer) })
    }

    pub(crate) fn credit(&mut self, name: &str, consumer: u64, credit: Credit) {
        self.ask(name, |_| Command::Credit { consumer: ConsumerId(consumer), credit });
    }

    pub(crate) fn window(&mut self, name: &str, window: u32, limit: Option<u32>) {
        self.ask(name, |_| Command::Window { window: WindowId(window), limit });
    }

    /// Settles deliveries, neighbours as one.
    pub(crate) fn settle<'a>(
        &mut self,
        name: &str,
        outcome: Outcome,
        deliveries: impl IntoIterator<Item = &'a Got>,
    ) -> Token {
        self.settle_in(name, None, outcome, deliveries)
    }

    pub(crate) fn settle_in<'a>(
        &mut self,
        name: &str,
        tx: Option<u32>,
        outcome: Outcome,
        deliveries: impl IntoIterator<Item = &'a Got>,
    ) -> Token {
        let mut settlements: Vec<Settlement> = Vec::new();
        for next in deliveries.into_iter().map(|d| d.settlement(outcome)) {
            match settlements.last_mut() {
                Some(s)
                    if (s.queue, s.epoch) == (next.queue, next.epoch)
                        && s.first + u64::from(s.len) == next.first =>
                {
                    s.len += 1;
                }
                _ => settlements.push(next),
            }
        }
        let transaction = tx.map(TransactionId);
        self.ask(name, |token| Command::Settle { token, settlements, transaction })
    }

    pub(crate) fn begin(&mut self, name: &str, tx: u32) -> Token {
        self.transact(name, tx, TransactOp::Begin)
    }

    pub(crate) fn commit_tx(&mut self, name: &str, tx: u32) -> Token {
        self.transact(name, tx, TransactOp::Commit)
    }

    pub(crate) fn rollback(&mut self, name: &str, tx: u32) -> Token {
        self.transact(name, tx, TransactOp::Rollback)
    }

    fn transact(&mut self, name: &str, tx: u32, op: TransactOp) -> Token {
        let transaction = TransactionId(tx);
        self.ask(name, |token| Command::Transact { token, transaction, op })
    }

    /// Gives a setting of the virtual host `/` a value, or none.
    pub(crate) fn set(
        &mut self,
        name: &str,
        kind: SettingKind,
        setting: &str,
        value: Option<Table>,
    ) -> Token {
        let key = SettingKey::of_vhost(kind, VHOST, setting);
        self.manage(name, ManageOp::Set { key, value: value.map(Arc::new) })
    }

    pub(crate) fn delete_vhost(&mut self, name: &str, vhost: &str) -> Token {
        self.manage(name, ManageOp::DeleteVhost { name: vhost.into() })
    }
}
