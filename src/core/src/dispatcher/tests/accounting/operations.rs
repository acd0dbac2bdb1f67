//! What clients, operators and the engine do.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::jms::Failure;
use isthmus_model::{
    Attach, Candidate, Command, ConsumerId, Credit, EnqueueOptions, Filter, LeaseEnd, ManageOp,
    Outcome, SettingKind, SharedFilter, Take, TopologyChange, TransactionId, Transfer, TwoPhaseOp,
    Value, WindowId, Xid,
};

use super::super::rig::*;
use super::books::{BODY_BYTES_MAX, Sent, index_of};
use super::{CLIENTS, QUEUES, World, config};
use crate::dispatcher::queues::Exit;
use crate::policy::Policy;

type Operation = fn(&mut World);

/// Each with its name and its usual weight.
pub(super) const OPERATIONS: &[(&str, usize, Operation)] = &[
    ("publish", 40, World::publish),
    ("send", 10, World::send),
    ("attach", 12, World::attach),
    ("detach", 4, World::detach),
    ("settle", 30, World::settle),
    ("read", 10, |world| CLIENTS.iter().for_each(|name| world.read_outbox(name))),
    ("take", 8, World::take),
    ("change leases", 8, World::change_leases),
    ("transaction", 10, World::transact),
    ("complete a branch", 4, World::complete_branch),
    ("reconnect", 5, World::reconnect),
    ("work", 1, World::work_through_backlog),
    ("transfer", 6, World::transfer),
    ("purge", 2, World::purge),
    ("delete", 2, World::delete),
    ("declare", 6, World::declare_missing),
    ("policy", 8, World::change_policy),
    ("pressure", 3, World::change_pressure),
    ("wait", 8, |world| world.rig.advance_ms(world.random.pick(&[10, 10, 100, 1000]))),
    ("page out", 5, World::page_out),
    ("read pages", 10, |world| _ = world.read_pages()),
    ("dispatch", 30, World::dispatch),
    ("propose", 20, |world| _ = world.rig.propose()),
    ("commit", 20, |world| _ = world.commit()),
    ("run", 20, World::run),
    ("hand over", 3, World::hand_over),
    ("crash", 2, World::crash),
    ("commit and crash", 2, |world| {
        world.rig.propose();
        while world.commit() {}
        world.crash();
    }),
];

pub(super) const TRASH_OPERATIONS: &[(&str, usize, Operation)] =
    &[("restore", 6, World::begin_restore), ("evict", 1, World::evict)];

#[derive(Default)]
pub(super) struct Client {
    consumers: Vec<u64>,
    pub(super) auto_ack: BTreeSet<ConsumerId>,
    pub(super) held: Vec<Got>,
    pub(super) taken: Vec<Got>,
    pub(super) unread_bytes: u64,
}

/// What a transaction publishes and settles.
pub(super) struct Work {
    messages: Vec<usize>,
    settled: Vec<Got>,
    outcome: Outcome,
}

pub(super) fn is_selected(message: usize) -> bool {
    message.is_multiple_of(2)
}

#[derive(Debug)]
struct Selector;

impl Filter for Selector {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        is_selected(index_of(candidate.batch.body(candidate.record)))
    }
}

fn xid(number: u64) -> Xid {
    Xid { format: 1, global: number.to_le_bytes().into(), branch: [].into() }
}

impl World {
    pub(super) fn client(&mut self, name: &str) -> &mut Client {
        self.clients.entry(self.rig.session(name)).or_default()
    }

    /// A new session, whose requests wait for nothing.
    fn operator(&mut self) -> &'static str {
        self.rig.open("operator");
        "operator"
    }

    fn connect(&mut self, name: &str) {
        self.rig.open(name);
        self.rig.window(name, 1, Some(self.random.pick(&[1, 2, 8])));
    }

    pub(super) fn connect_all(&mut self) {
        CLIENTS.iter().for_each(|name| self.connect(name));
    }

    fn reconnect(&mut self) {
        let name = self.random.pick(&CLIENTS);
        self.reconnect_as(name);
    }

    pub(super) fn reconnect_as(&mut self, name: &str) {
        self.rig.close(name);
        self.connect(name);
    }

    /// New messages for some queues, with their indexes.
    fn messages(
        &mut self,
        count: u64,
        to: &[&str],
        delay_ms: Option<u64>,
    ) -> (Vec<usize>, Vec<Message>) {
        let targets: Vec<_> =
            to.iter().filter_map(|name| Some(self.rig.find_status(name)?.id)).collect();
        let random = &mut self.random;
        let one = |_| {
            let (index, bytes) = (self.books.messages.len(), random.below(BODY_BYTES_MAX) as usize);
            let sent = Sent {
                is_persistent: !random.sometimes(),
                ttl_ms: random.maybe(&[0, 15, 150, 1500]),
                key: random.sometimes().then(|| random.below(8)),
                delay_ms,
                targets: targets.clone(),
                ..Sent::default()
            };
            let head = [
                random.sometimes().then(|| "jms".to_owned()),
                random.percent(70).then(|| format!(".group_id={}", random.below(3))),
                sent.key.map(|key| format!("key={key};x-deduplication-header={key}")),
                delay_ms.map(|ms| format!("x-delay={ms}")),
            ];
            let body = format!("{index:.<bytes$}");
            let message =
                if sent.is_persistent { durable(to[0], body) } else { transient(to[0], body) };
            let message = sent.ttl_ms.into_iter().fold(message, Message::ttl_ms);
            let message = message.head(head.into_iter().flatten().collect::<Vec<_>>().join(";"));
            self.books.messages.push(sent);
            (index, message.priority(random.maybe(&[1, 5, 9]).unwrap_or(0)))
        };
        (0..count).map(one).unzip()
    }

    fn routed_messages(&mut self) -> (Vec<usize>, Vec<Message>) {
        let (one, count) = ([self.random.pick(&QUEUES)], self.random.pick(&[1, 1, 2, 6]));
        let delay_ms = Some(self.random.pick(&[5, 50, 500]));
        let (to, delay_ms, address): (&[&str], _, fn(Message) -> Message) =
            match self.random.below(10) {
                0 => (&one, delay_ms, Message::delayed),
                1 => (&one, delay_ms, |message| message.through("later")),
                2 | 3 => (&QUEUES, None, |message| message.through("all")),
                _ => (&one, None, |message| message),
            };
        let (indexes, messages) = self.messages(count, to, delay_ms);
        self.trace(&messages);
        (indexes, messages.into_iter().map(address).collect())
    }

    fn publish(&mut self) {
        let (indexes, messages) = self.routed_messages();
        let token = self.rig.publish(self.random.pick(&CLIENTS), messages);
        self.unconfirmed.insert(token, (indexes, false));
    }

    pub(super) fn publish_backlog(&mut self, count: u64) {
        let ((indexes, messages), name) = (self.messages(count, &QUEUES, None), self.operator());
        let token = self.rig.publish(name, messages.into_iter().map(|it| it.through("all")));
        self.unconfirmed.insert(token, (indexes, false));
    }

    fn send(&mut self) {
        let (name, queue) = (self.random.pick(&CLIENTS), self.random.pick(&QUEUES));
        let (indexes, messages) = self.messages(2, &[queue], None);
        let options = EnqueueOptions { delay_ms: self.random.pick(&[0, 0, 50]), identity: None };
        self.trace((&options, &messages));
        let token = self.rig.enqueue(name, queue, &options, messages);
        self.unconfirmed.insert(token, (indexes, false));
    }

    fn attach(&mut self) {
        let name = self.random.pick(&CLIENTS);
        self.attach_to(name);
    }

    pub(super) fn attach_to(&mut self, name: &str) {
        let (id, queue) = (self.rig.token().0, self.random.pick(&QUEUES));
        let shared =
            Credit::Window { limit: self.random.maybe(&[1, 3]), shared: Some(WindowId(1)) };
        let mut attach = match self.random.below(10) {
            0 => {
                self.client(name).auto_ack.insert(ConsumerId(id));
                taking(id, queue)
            }
            1..4 => prefetching(id, queue, self.random.pick(&[1, 3, 20])),
            _ => Attach { credit: shared, ..consuming(id, queue) },
        };
        attach.filter = self.random.sometimes().then(|| SharedFilter(Arc::new(Selector)));
        if let Some(priority) = self.random.maybe(&[-1, 1]) {
            attach.arguments = table(&[("x-priority", Value::Int(priority))]);
        }
        self.trace((name, &attach));
        self.client(name).consumers.push(id);
        self.rig.attach(name, attach);
    }

    fn detach(&mut self) {
        let name = self.random.pick(&CLIENTS);
        if let Some(consumer) = self.client(name).consumers.pop() {
            self.rig.detach(name, consumer);
        }
    }

    pub(super) fn read_outbox(&mut self, name: &str) {
        let bytes = std::mem::take(&mut self.client(name).unread_bytes);
        self.rig.dispatcher.written(self.rig.session(name), bytes);
    }

    /// Takes out some deliveries of a client. They may be stale.
    fn some_held(&mut self) -> (&'static str, Vec<Got>, Outcome) {
        let name = self.random.pick(&CLIENTS);
        let held = &mut self.clients.entry(self.rig.session(name)).or_default().held;
        let some: Vec<Got> = held.extract_if(.., |_| self.random.percent(60)).collect();
        let outcome = self.random.pick(&[
            Outcome::Accept,
            Outcome::Accept,
            Outcome::Requeue,
            Outcome::Requeue,
            Outcome::Reject,
            Outcome::DeadLetter(Failure::Poison),
            Outcome::Modify { delivery_failed: false, undeliverable_here: false },
        ]);
        self.trace((name, bodies(&some), outcome));
        (name, some, outcome)
    }

    fn settle(&mut self) {
        let (name, held, outcome) = self.some_held();
        // This is how the console deletes messages.
        let outcome = if self.random.percent(10) { Outcome::Delete } else { outcome };
        self.settle_these(name, &held, outcome);
    }

    pub(super) fn settle_these(&mut self, name: &str, held: &[Got], outcome: Outcome) {
        held.iter().for_each(|got| self.books.settled(got, outcome));
        self.rig.settle(name, outcome, held);
    }

    fn take(&mut self) {
        let (lease_ms, wait_ms) = (self.random.pick(&[5, 100, 1000]), self.random.pick(&[0, 50]));
        let take = Take { max: 3, lease_ms, wait_ms, ..ten(self.random.pick(&QUEUES)) };
        self.trace(&take);
        self.rig.take(self.random.pick(&CLIENTS), take);
    }

    fn queue_of(&self, got: &Got) -> Arc<str> {
        self.books.accounts.get(&got.queue).map_or("deleted".into(), |it| Arc::clone(&it.def.name))
    }

    fn change_leases(&mut self) {
        let name = self.random.pick(&CLIENTS);
        for taken in
            std::mem::take(&mut self.client(name).taken).chunk_by(|a, b| a.queue == b.queue)
        {
            let later = LeaseEnd::VisibleAfter(self.random.pick(&[0, 100]));
            let to = self.random.pick(&[LeaseEnd::Delete, later, later, LeaseEnd::NotDelivered]);
            if to == LeaseEnd::Delete {
                taken.iter().for_each(|got| self.books.settled(got, Outcome::Accept));
            } else if self.random.percent(50) {
                self.client(name).taken.extend_from_slice(taken);
            }
            self.trace((bodies(taken), to));
            self.rig.change(name, &self.queue_of(&taken[0]), taken, to);
        }
    }

    fn transact(&mut self) {
        let ((name, settled, outcome), (indexes, messages)) =
            (self.some_held(), self.routed_messages());
        indexes.iter().for_each(|index| self.books.messages[*index].is_withheld = true);
        let number = self.rig.begin(name, 1).0;
        self.rig.settle_in(name, Some(1), outcome, &settled);
        self.rig.publish_in(name, 1, messages);
        // They stay with the client if the transaction fails.
        self.client(name).held.extend_from_slice(&settled);
        let work = Work { messages: indexes, settled, outcome };
        match self.random.below(4) {
            0 => _ = self.rig.rollback(name, 1),
            1 => {
                self.trace(("prepare", number));
                let end = TwoPhaseOp::End { transaction: TransactionId(1), xid: xid(number) };
                for op in [end, TwoPhaseOp::Prepare(xid(number))] {
                    self.rig.ask(name, |token| Command::TwoPhase { token, op });
                }
                self.branches.insert(number, work);
            }
            _ => {
                self.permit(&work);
                self.unconfirmed.insert(self.rig.commit_tx(name, 1), (work.messages, true));
            }
        }
    }

    fn permit(&mut self, work: &Work) {
        work.messages.iter().for_each(|index| self.books.messages[*index].is_withheld = false);
        work.settled.iter().for_each(|got| self.books.settled(got, work.outcome));
    }

    /// As a coordinator does, it tries again until the branch is known to be gone.
    pub(super) fn complete_branch(&mut self) {
        let Some((number, work)) = self.branches.pop_first() else { return };
        let (name, commits) = (self.random.pick(&CLIENTS), number % 3 != 0);
        self.trace((number, commits));
        if commits {
            self.permit(&work);
            let op = TwoPhaseOp::Commit { xid: xid(number), one_phase: false };
            let token = self.rig.ask(name, |token| Command::TwoPhase { token, op });
            self.unconfirmed.insert(token, (work.messages.clone(), true));
        } else {
            self.rig.ask(name, |token| Command::TwoPhase {
                token,
                op: TwoPhaseOp::Rollback(xid(number)),
            });
        }
        let waits = !self.holds_moves && self.random.percent(50);
        if waits {
            self.run();
        }
        if !waits || self.rig.ledger.branches().keys().any(|key| key.xid == xid(number)) {
            self.branches.insert(number, work);
        }
    }

    fn transfer(&mut self) {
        let (name, held, _) = self.some_held();
        for held in held.chunk_by(|a, b| a.queue == b.queue) {
            let (from, to, copies) =
                (self.queue_of(&held[0]), self.random.target().into(), self.random.percent(25));
            held.iter()
                .filter(|_| !copies)
                .for_each(|got| self.books.request(got, Exit::Transferred));
            let messages = held.iter().map(|got| got.settlement(Outcome::Accept)).collect();
            self.trace((&from, &to, copies));
            self.rig.manage(
                name,
                ManageOp::Transfer(Transfer { from, to, messages, copies, redrives: false }),
            );
        }
        self.client(name).held.extend(held);
    }

    fn purge(&mut self) {
        let Some(status) = self.rig.find_status(self.random.pick(&QUEUES)) else { return };
        let (name, queue) = (self.operator(), status.name);
        let next = self.rig.dispatcher.next_sequence(status.id).unwrap();
        self.books.accounts.get_mut(&status.id).unwrap().purged_below = next;
        let op = if self.random.percent(50) {
            ManageOp::Purge { queue }
        } else {
            ManageOp::PurgeAll { queue }
        };
        self.trace(&op);
        // The item of the other purge stays open until the management API closes it.
        if matches!(op, ManageOp::Purge { .. }) {
            self.may_use_trash(name);
        }
        self.purges.insert(self.rig.manage(name, op));
    }

    fn delete(&mut self) {
        let Some(status) = self.rig.find_status(self.random.pick(&QUEUES)) else { return };
        let name = self.operator();
        self.trace(&status.name);
        let must_keep = self.may_use_trash(name);
        let account = self.books.accounts.get_mut(&status.id).unwrap();
        account.must_keep = must_keep && (account.must_keep || !account.is_deletion_requested);
        account.is_deletion_requested = true;
        self.rig.delete(name, &status.name);
    }

    fn may_use_trash(&mut self, name: &str) -> bool {
        let uses_trash = self.has_trash && self.random.percent(80);
        if uses_trash {
            self.trace("use the trash");
            self.rig.use_trash(name);
        }
        uses_trash
    }

    /// A client takes messages from the trash, which it may then transfer.
    fn begin_restore(&mut self) {
        let Some(item) = self.rig.dispatcher.trash(&self.rig.ledger).pop() else { return };
        let (name, id) = (self.random.pick(&CLIENTS), self.rig.token().0);
        self.client(name).consumers.push(id);
        self.rig.attach(name, prefetching(id, &item.name, 3));
    }

    fn evict(&mut self) {
        let Some(item) = self.rig.dispatcher.trash(&self.rig.ledger).into_iter().next() else {
            return;
        };
        let name = self.operator();
        self.books.accounts.get_mut(&item.id).unwrap().is_deletion_requested = true;
        self.rig.delete(name, &item.name);
    }

    pub(super) fn declare_missing(&mut self) {
        for queue in QUEUES {
            if self.rig.find_status(queue).is_some() {
                continue;
            }
            let ((def, attributes, limits), name) =
                (config::declaration(&mut self.random, queue), self.operator());
            self.trace((&def, &attributes));
            self.rig.declare(name, def);
            self.rig.topology(
                name,
                TopologyChange::SetQueueAttributes { name: queue.into(), attributes },
            );
            self.rig.bind(name, "all", "", queue);
            self.rig.bind(name, "later", queue, queue);
            self.observe();
            self.books.accounts.get_mut(&self.rig.status(queue).id).unwrap().limits = limits;
        }
    }

    fn change_policy(&mut self) {
        let (name, queue) = (self.operator(), self.random.pick(&QUEUES));
        let policy = self.random.percent(80).then(|| config::policy(&mut self.random, queue));
        let (table, limits) = policy.unzip();
        self.trace((queue, &table));
        table.iter().for_each(|table| drop(Policy::parse(SettingKind::Policy, table).unwrap()));
        self.books.set_policy(&self.rig, queue, table.clone(), limits.unwrap_or_default());
        self.rig.set(name, SettingKind::Policy, queue, table);
    }

    fn change_pressure(&mut self) {
        let (memory, disk) = (self.random.percent(30), self.random.percent(30));
        self.set_pressure(memory, disk);
    }

    pub(super) fn set_pressure(&mut self, memory: bool, disk: bool) {
        self.trace((memory, disk));
        (self.holds_moves, self.books.term.is_disk_full) = (memory, disk);
        self.rig.dispatcher.hold_moves(memory);
        self.rig.dispatcher.set_move_space(disk.then_some(0));
    }

    fn page_out(&mut self) {
        self.rig.page_out(self.random.pick(&[200, 1000]), self.random.pick(&[0, 2]), |_, _| false);
    }
}
