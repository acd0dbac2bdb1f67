//! Accounts for every stored message through generated configurations and operations.
//!
//! The test predicts no results, so it can combine any features. It follows the committed facts, and
//! asks of each removal whether a client requested it or the queue's configuration permits it
//! ([`books`]). Whenever the broker is idle, it also checks the counters and the consumers ([`idle`]).
//!
//! `ISTHMUS_SEED=N` repeats a seed, and prints its operations.

mod books;
mod config;
mod departures;
mod idle;
mod operations;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_model::{ConsumerId, Event, ExchangeDef, ExchangeKind, Reply, SessionId, Token};
use isthmus_test_support::seeds::{Announce, seeds};

use self::books::Books;
use self::config::Random;
use self::operations::{Client, OPERATIONS, TRASH_OPERATIONS, Work};
use super::rig::*;
use crate::testing::{Fault, cases};
use crate::{Fact, HandoverOptions, Output};

/// The last may be non-durable or auto-delete, so nothing is moved to it.
const QUEUES: [&str; 4] = ["q0", "q1", "q2", "q3"];
const CLIENTS: [&str; 3] = ["c0", "c1", "c2"];
const STREAM: &str = "stream";
const STEPS: usize = 250;

struct World {
    rig: Rig,
    random: Random,
    books: Books,
    clients: BTreeMap<SessionId, Client>,
    /// The messages that each unanswered request would confirm, and whether it is a transaction.
    unconfirmed: BTreeMap<Token, (Vec<usize>, bool)>,
    /// The XA branches whose prepare was requested.
    branches: BTreeMap<u64, Work>,
    purges: BTreeSet<Token>,
    /// The consumers that got a delivery since this was last cleared.
    served: BTreeSet<ConsumerId>,
    /// Whether a queue has waited for a page or its watermark, so that others could go first.
    has_stalled: bool,
    holds_moves: bool,
    /// Whether purges and deletions may use the trash.
    has_trash: bool,
    is_verbose: bool,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let mut rig = Rig::with_outbox(random.pick(&[u64::MAX, u64::MAX, 1, 500]));
        rig.slice_fan_outs(random.pick(&[1, 1000]));
        rig.limit_pages(random.pick(&[u64::MAX, 4000]));
        rig.set_handover(HandoverOptions {
            transient_bytes_max: random.pick(&[u64::MAX, 4000]),
            watermark_window: random.pick(&[1, 3, 256]),
            ..HandoverOptions::default()
        });
        rig.open("setup");
        rig.declare_exchange("setup", exchange("all", ExchangeKind::Fanout));
        let later = ExchangeDef { delayed: true, ..exchange("later", ExchangeKind::Direct) };
        rig.declare_exchange("setup", later);
        rig.declare("setup", config::stream());
        rig.run();
        let mut world = World {
            books: Books::new(&rig),
            rig,
            random,
            clients: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
            branches: BTreeMap::new(),
            purges: BTreeSet::new(),
            served: BTreeSet::new(),
            has_stalled: false,
            holds_moves: false,
            has_trash: seed.is_multiple_of(2),
            is_verbose: std::env::var_os("ISTHMUS_SEED").is_some(),
        };
        world.connect_all();
        world.declare_missing();
        world
    }

    fn trace(&self, what: impl std::fmt::Debug) {
        if self.is_verbose {
            eprintln!("{} {what:?}", self.rig.clock.log.as_millis());
        }
    }

    /// Takes note of all that the dispatcher did since the last call.
    fn observe(&mut self) {
        for (session, output) in self.rig.dispatcher.take_outputs() {
            self.trace((session, in_words(&output)));
            self.receive(session, &output);
        }
        let removals = std::mem::take(&mut self.rig.dispatcher.stats.removals);
        removals.iter().for_each(|removal| self.trace(removal));
        self.books.observe(&self.rig, &removals);
    }

    fn receive(&mut self, session: SessionId, output: &Output) {
        let client = self.clients.entry(session).or_default();
        match output {
            Output::Delivery { delivery, bytes } => {
                let is_settled = client.auto_ack.contains(&delivery.consumer);
                self.served.insert(delivery.consumer);
                client.unread_bytes += bytes;
                for got in Got::of(output) {
                    self.books.delivered(&got, is_settled);
                    client.held.extend((!is_settled).then_some(got));
                }
            }
            Output::Event(Event::Done { token, result: Ok(reply) }) => {
                let mut refused = Vec::new();
                match reply {
                    Reply::Taken(taken) => {
                        client.taken.extend(taken.deliveries.iter().flat_map(Got::of_run))
                    }
                    Reply::Messages(count) if self.purges.remove(token) => {
                        self.books.term.purged += count
                    }
                    Reply::Published { exceptions } => {
                        refused.extend(exceptions.iter().map(|e| e.record as usize))
                    }
                    Reply::Enqueued(each) => {
                        refused.extend((0..each.len()).filter(|at| each[*at].is_err()))
                    }
                    _ => {}
                }
                let (messages, is_atomic) = self.unconfirmed.remove(token).unwrap_or_default();
                for (at, message) in messages.into_iter().enumerate() {
                    if is_atomic && !refused.is_empty() {
                        self.books.rolled_back(message);
                    } else if !refused.contains(&at) {
                        self.books.confirmed(&self.rig, message);
                    }
                }
            }
            Output::Event(_) => {}
        }
    }

    fn dispatch(&mut self) {
        self.observe();
        self.rig.dispatcher.dispatch(&self.rig.ledger);
        self.observe();
    }

    fn commit(&mut self) -> bool {
        self.observe();
        let is_committed = self.rig.commit();
        if is_committed {
            self.trace("commit");
            let entry = self.rig.last_entry();
            self.has_stalled |= entry.facts.iter().any(|it| matches!(it, Fact::Watermark { .. }));
            self.books.apply(&entry);
            self.observe();
        }
        is_committed
    }

    fn read_pages(&mut self) -> bool {
        let wanted = self.rig.dispatcher.take_wanted_pages();
        wanted.iter().for_each(|key| self.rig.read_page(*key));
        self.has_stalled |= !wanted.is_empty();
        !wanted.is_empty()
    }

    /// Works until nothing is left to do at this time, and checks that state.
    fn run(&mut self) {
        for _ in 0..10_000 {
            self.dispatch();
            let is_busy = self.read_pages() || self.rig.propose() || self.commit();
            if !is_busy && self.rig.timeout_ms() != Some(0) {
                self.books.policies_are_applied(&self.rig);
                return self.check_idle();
            }
        }
        panic!("the dispatcher never becomes idle");
    }

    /// A handover that succeeds, is cancelled, or crashes after any of its entries.
    fn hand_over(&mut self) {
        self.rig.dispatcher.pause_deliveries();
        self.dispatch();
        while self.random.percent(90) && (self.rig.propose() || self.commit()) {
            self.dispatch();
        }
        if self.random.percent(20) {
            self.rig.dispatcher.log_watermarks(&self.rig.ledger);
            return self.rig.dispatcher.resume_deliveries();
        }
        self.rig.seal();
        let success_percent = self.random.pick(&[100, 100, 70]);
        while self.random.percent(success_percent) && self.rig.commit_sealed() {
            self.books.apply(&self.rig.last_entry());
        }
        self.crash();
    }

    fn crash(&mut self) {
        self.observe();
        self.rig.crash();
        self.books.begin_term(&self.rig);
        self.holds_moves = false;
        self.purges.clear();
        self.connect_all();
    }
}

/// Runs a seed, and returns how stored messages have left their queues.
fn run(seed: u64) -> BTreeSet<String> {
    let _announce = Announce(seed);
    let mut world = World::new(seed);
    // Leaving operations out reaches states that an even mix would keep cleaning up.
    let mut mix = Vec::new();
    let of_trash = if world.has_trash { TRASH_OPERATIONS } else { &[] };
    for (name, weight, operation) in OPERATIONS.iter().chain(of_trash) {
        let factor = world.random.pick(&[usize::from(*name == "publish"), 1, 1, 3]);
        mix.extend(std::iter::repeat_n((name, operation), weight * factor));
    }
    for _ in 0..STEPS {
        let (name, operation) = world.random.pick(&mix);
        world.rig.advance_ms(1);
        world.trace(name);
        operation(&mut world);
        world.observe();
    }
    world.depart_all();
    world.drain();
    world.crash();
    world.books.exits
}

#[test]
fn every_stored_message_is_accounted_for() {
    let seeds = seeds(cases(300).into());
    let is_single = seeds.end - seeds.start == 1;
    let exits: BTreeSet<String> = seeds.flat_map(run).collect();
    let mut expected = Vec::from(
        ["Acknowledged", "AutoAcknowledged", "Transferred", "Released", "Trashed", "Restored"]
            .map(String::from),
    );
    expected.extend(
        ["Purged", "Deleted", "Replaced", "Retention"].map(|it| format!("Discarded({it})")),
    );
    expected.push("Parked".to_owned());
    for cause in ["Expired", "Rejected", "MaxLength", "DeliveryLimit"] {
        expected.extend([format!("DeadLettered({cause})"), format!("Dropped({cause}, {cause})")]);
    }
    expected.extend(departures::rows());
    expected.retain(|exit| !exits.contains(exit));
    assert!(is_single || expected.is_empty(), "no seed has reached {expected:?}");
}

#[test]
fn a_consumer_outside_a_shared_prefetch_does_not_starve_one_inside() {
    run(1185);
}

#[test]
fn a_commit_is_atomic_while_an_earlier_fan_out_fills_a_queue() {
    run(1519);
}

#[test]
fn an_acknowledgement_does_not_put_a_consumer_ahead_of_those_that_wait_for_the_outbox() {
    run(100_413);
}

fn search(fault: Fault) {
    fault.plant();
    (0..1000).map(run).for_each(drop);
}

#[test]
#[should_panic(expected = "the count after")]
fn finds_deliveries_that_a_stopping_node_counts_as_failed() {
    search(Fault::CountedStops);
}

#[test]
#[should_panic(expected = "is starved")]
fn finds_queues_that_a_shared_prefetch_starves() {
    search(Fault::UnorderedWaiters);
}

#[test]
#[should_panic(expected = "nothing permits Acknowledged")]
fn finds_deletions_that_are_not_counted_as_discards() {
    search(Fault::UncountedDeletions);
}

#[test]
#[should_panic(expected = "nothing permits Dropped")]
fn finds_discards_that_nobody_has_asked_for() {
    search(Fault::NoParking);
}

#[test]
#[should_panic(expected = "(Expired")]
fn finds_a_ttl_policy_that_expires_the_backlog_after_a_failover() {
    search(Fault::UnloggedPolicyTtl);
}
