//! Two brokers in memory, which notice late that a client has gone, and report late statistics.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use isthmus_api::migrations::MoveKind;
use isthmus_bridge::old_broker::Alignment;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::Side;
use crate::brokers::Brokers;
use crate::snapshot::{Backlog, QueueKey, Role, Room, Snapshot};
use crate::stage::Stage;

/// Each has a producer, except the idle one. The first three have a reader too.
pub(super) const QUEUES: [(&str, Role); 5] = [
    ("consumed", Role::Ordered),
    ("polled", Role::Ordered),
    ("shard", Role::Hashed),
    ("dead letters", Role::Later),
    ("idle", Role::Ordered),
];
const POLLED: usize = 1;
const SHARD: usize = 2;
pub(super) const READ: usize = 3;
pub(super) const IDLE: usize = 4;

/// A message that was delivered and not acknowledged.
struct Held {
    number: u64,
    /// Set when its reader has gone.
    returns_at: Option<Instant>,
    is_polled: bool,
}

#[derive(Default)]
pub(super) struct Queue {
    pub(super) ready: VecDeque<u64>,
    held: Option<Held>,
    /// What a transfer has stored here, and not yet settled at its source.
    noted: BTreeSet<u64>,
    reported: u64,
}

impl Queue {
    fn take(&mut self, is_polled: bool) -> Option<u64> {
        let number = self.ready.pop_front()?;
        self.held = Some(Held { number, returns_at: None, is_polled });
        Some(number)
    }
}

pub(super) struct State {
    random: StdRng,
    pub(super) stage: Stage,
    queues: [[Queue; QUEUES.len()]; 2],
    /// Where the applications are connected.
    connected: Option<Side>,
    /// Until when the old broker lists their closed connections.
    listed_until: Instant,
    pub(super) has_direct_client: bool,
    pub(super) is_producing: bool,
    /// Out of a hundred calls.
    pub(super) failures: u32,
    /// By queue: how many messages were confirmed, and what its reader has seen.
    pub(super) sent: [u64; QUEUES.len()],
    pub(super) seen: [Vec<u64>; QUEUES.len()],
    pub(super) violations: Vec<String>,
}

pub(super) struct World(pub(super) Mutex<State>);

impl State {
    pub(super) fn queue(&mut self, at: Side, number: usize) -> &mut Queue {
        &mut self.queues[at as usize][number]
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.random.random_range(0..limit)
    }

    fn after_ms(&mut self, limit: u64) -> Instant {
        Instant::now() + Duration::from_millis(self.below(limit))
    }

    fn disconnect(&mut self) {
        let Some(at) = self.connected.take() else { return };
        // This broker cleans up before it answers.
        let lag_ms = if at == Side::Old { 300 } else { 1 };
        self.listed_until = self.after_ms(lag_ms);
        for number in 0..READ {
            // Nothing shows what a polling client holds, so that returns soon after its connection ends.
            let more = if number == POLLED { lag_ms.min(50) } else { lag_ms };
            let returns_at = self.listed_until + Duration::from_millis(self.below(more));
            self.queue(at, number).held.iter_mut().for_each(|it| it.returns_at = Some(returns_at));
        }
    }

    fn return_held(&mut self) {
        for queue in self.queues.iter_mut().flatten() {
            let returned =
                queue.held.take_if(|it| it.returns_at.is_some_and(|at| at <= Instant::now()));
            returned.into_iter().for_each(|it| queue.ready.push_front(it.number));
        }
    }

    /// Lets each application do a little.
    pub(super) fn tick(&mut self) {
        self.return_held();
        if self.below(100) == 0 {
            self.queues.iter_mut().flatten().for_each(|it| it.reported = it.ready.len() as u64);
        }
        self.connected = self.stage.reached();
        let Some(at) = self.connected else { return };
        for number in 0..IDLE {
            if self.is_producing && self.below(if number == SHARD { 30 } else { 3 }) == 0 {
                let next = self.sent[number];
                self.queue(at, number).ready.push_back(next);
                self.sent[number] += 1;
            }
            if number < READ && self.below(5) < 2 {
                let queue = self.queue(at, number);
                // A message that an earlier connection holds comes first, as for a single active consumer.
                if queue.held.take_if(|it| it.returns_at.is_none()).is_some()
                    || queue.held.is_none()
                {
                    let taken = queue.take(number == POLLED);
                    self.seen[number].extend(taken);
                }
            }
        }
    }

    fn count(&mut self, at: Side, backlog: &mut Backlog) {
        self.return_held();
        let (number, is_connected) = (number_of(&backlog.key), self.connected == Some(at));
        let queue = self.queue(at, number);
        let has_reader = is_connected && number < READ && number != POLLED;
        let holds = queue.held.as_ref().is_some_and(|it| !it.is_polled);
        // This broker counts unacknowledged messages, and RabbitMQ does not.
        backlog.messages =
            (queue.ready.len() + usize::from(at == Side::Here && queue.held.is_some())) as u64;
        backlog.consumers = u32::from(at == Side::Old && (has_reader || holds));
        backlog.reported_messages = queue.reported;
    }
}

fn number_of(key: &QueueKey) -> usize {
    QUEUES.iter().position(|it| it.0 == key.name).expect("a known queue")
}

/// Returns the message of a transfer that is interrupted.
struct Transfer<'a>(&'a World, Side, usize);

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        let returns_at = state.after_ms(if self.1 == Side::Old { 2000 } else { 1 });
        let held = state.queue(self.1, self.2).held.as_mut();
        held.into_iter().for_each(|it| it.returns_at = it.returns_at.or(Some(returns_at)));
    }
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        World(Mutex::new(State {
            random: StdRng::seed_from_u64(seed),
            stage: Stage::Settled { at: Side::Old },
            queues: Default::default(),
            connected: None,
            listed_until: Instant::now(),
            has_direct_client: false,
            is_producing: true,
            failures: 0,
            sent: Default::default(),
            seen: Default::default(),
            violations: Vec::new(),
        }))
    }

    /// A call takes time, and may fail.
    async fn call(&self, ms_max: u64) -> Result<(), String> {
        let ms = self.0.lock().below(ms_max);
        sleep(Duration::from_millis(ms)).await;
        let mut state = self.0.lock();
        if state.below(100) < state.failures.into() { Err("injected".to_owned()) } else { Ok(()) }
    }
}

impl Brokers for World {
    async fn store(&self, stage: Stage) -> Result<(), String> {
        self.call(10).await?;
        let mut state = self.0.lock();
        if stage.in_charge() != state.stage.in_charge() {
            let from = state.stage.in_charge();
            let shard = state.queue(from, SHARD);
            if !shard.ready.is_empty()
                || shard.held.is_some()
                || state.has_direct_client && from == Side::Old
            {
                state.violations.push("it has switched despite an obstacle".to_owned());
            }
        }
        if stage.reached() != state.stage.reached() {
            state.disconnect();
        }
        state.stage = stage;
        Ok(())
    }

    async fn observe(&self, from: Side, alignment: Alignment) -> Result<Snapshot, String> {
        self.call(60).await?;
        let mut state = self.0.lock();
        let backlogs = QUEUES.iter().enumerate().map(|(number, (name, role))| {
            let key = QueueKey { vhost: "/".into(), name: (*name).into() };
            let (role, kind, is_used) = (*role, MoveKind::Queue, number < READ);
            let mut backlog = Backlog {
                key,
                kind,
                role,
                messages: 0,
                consumers: 0,
                reported_messages: 0,
                reported_bytes: 0,
                room: Room::default(),
                is_used,
            };
            state.count(from, &mut backlog);
            backlog
        });
        let backlogs = backlogs.collect();
        // A client that has just connected is not listed yet.
        let is_listed =
            state.has_direct_client && alignment == Alignment::Copy && state.below(2) == 0;
        let direct_clients = Vec::from_iter((is_listed && from == Side::Old).then(String::new));
        Ok(Snapshot { backlogs, direct_clients, ..Snapshot::default() })
    }

    async fn count(&self, at: Side, backlogs: &mut [Backlog]) -> Result<(), String> {
        self.call(10).await?;
        backlogs.iter_mut().for_each(|it| self.0.lock().count(at, it));
        Ok(())
    }

    async fn disconnect(&self, from: Side) -> Result<Vec<String>, String> {
        self.call(10).await?;
        let state = self.0.lock();
        let is_listed =
            from == Side::Old && (state.has_direct_client || Instant::now() < state.listed_until);
        Ok(Vec::from_iter(is_listed.then(String::new)))
    }

    async fn forget_transfers(&self) -> Result<(), String> {
        self.call(10).await?;
        self.0.lock().queues.iter_mut().flatten().for_each(|it| it.noted.clear());
        Ok(())
    }

    async fn transfer(
        &self,
        from: Side,
        backlog: &Backlog,
        stop: watch::Receiver<bool>,
    ) -> Result<u64, String> {
        let (queue, mut moved) = (number_of(&backlog.key), 0);
        let _transfer = Transfer(self, from, queue);
        while moved < backlog.messages && !*stop.borrow() {
            let number = {
                let mut state = self.0.lock();
                if queue == IDLE || from == state.stage.in_charge() {
                    state
                        .violations
                        .push(format!("a needless or harmful transfer of {}", backlog.key));
                }
                state.return_held();
                let source = state.queue(from, queue);
                let Some(number) = source.held.is_none().then(|| source.take(false)).flatten()
                else {
                    break;
                };
                let target = state.queue(from.other(), queue);
                if target.noted.insert(number) {
                    target.ready.push_back(number);
                }
                number
            };
            self.call(6).await?;
            let mut state = self.0.lock();
            state.queue(from, queue).held = None;
            state.queue(from.other(), queue).noted.remove(&number);
            moved += 1;
        }
        Ok(moved)
    }

    fn report(&self, _: Result<u64, String>) {}
}
