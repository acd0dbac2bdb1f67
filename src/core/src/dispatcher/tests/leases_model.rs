//! Random requests for messages, changes of leases, delays, consumers and failovers, against a model that
//! knows where each message is. With strict groups and without.

use isthmus_model::{
    EnqueueOptions, Event, LeaseAnswer, LeaseEnd, ManageOp, Outcome, Reply, Take, TopologyChange,
    Value, attributes,
};
use proptest::collection::vec;
use proptest::prelude::*;

use super::rig::*;
use crate::dispatcher::Output;
use crate::testing::cases;

#[derive(Clone, Debug)]
enum Op {
    /// Messages of these groups, with a delay in milliseconds.
    Send {
        groups: Vec<u8>,
        is_durable: bool,
        delay_ms: u32,
    },
    Take {
        max: u32,
        lease_ms: u64,
    },
    /// Ends or changes the lease of a delivery, which may be over.
    Change {
        which: usize,
        to: LeaseEnd,
    },
    /// A consumer comes with so much credit, or goes.
    Consume {
        credit: Option<u32>,
    },
    Settle {
        outcome: Outcome,
    },
    Wait {
        ms: u64,
    },
    Purge,
    PageOut,
    Crash,
}

fn op() -> impl Strategy<Value = Op> {
    let end = prop_oneof![
        3 => Just(LeaseEnd::Delete),
        2 => prop_oneof![Just(0u64), 1u64..200].prop_map(LeaseEnd::VisibleAfter),
        2 => prop_oneof![Just(0u64), 1u64..200].prop_map(LeaseEnd::UnlessChanged),
        1 => Just(LeaseEnd::NotDelivered),
    ];
    let outcome = prop_oneof![Just(Outcome::Accept), Just(Outcome::Requeue)];
    prop_oneof![
        5 => (vec(0u8..3, 1..5), any::<bool>(), prop_oneof![2 => Just(0u32), 1 => 1u32..200])
            .prop_map(|(groups, is_durable, delay_ms)| Op::Send { groups, is_durable, delay_ms }),
        6 => (1u32..6, prop_oneof![1 => Just(0u64), 4 => 1u64..300])
            .prop_map(|(max, lease_ms)| Op::Take { max, lease_ms }),
        6 => (0usize..8, end).prop_map(|(which, to)| Op::Change { which, to }),
        1 => prop::option::of(1u32..4).prop_map(|credit| Op::Consume { credit }),
        2 => outcome.prop_map(|outcome| Op::Settle { outcome }),
        3 => (1u64..200).prop_map(|ms| Op::Wait { ms }),
        1 => Just(Op::Purge),
        1 => Just(Op::PageOut),
        1 => Just(Op::Crash),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Ready,
    /// By the lease of an epoch; 0 is nobody's.
    Hidden {
        epoch: u64,
        until_ms: u64,
        is_changed: bool,
    },
    /// With the consumer.
    Held,
    Gone,
}

#[derive(Clone, Debug)]
struct Message {
    group: u8,
    is_durable: bool,
    count: u32,
    place: Place,
}

struct Model {
    rig: Rig,
    is_strict: bool,
    /// By body.
    messages: Vec<Message>,
    /// What was taken, latest last.
    taken: Vec<Got>,
    held: Vec<Got>,
    has_consumer: bool,
    /// Whether messages may be on disk alone.
    lacks_pages: bool,
}

impl Model {
    fn new(is_strict: bool) -> Model {
        let mut rig = Rig::new();
        rig.open("anna");
        let way = if is_strict { "strict" } else { "none" };
        let attributes = table(&[(attributes::GROUPS, Value::String(way.into()))]);
        rig.topology("anna", TopologyChange::DeclareQueueWith { def: queue("q"), attributes });
        rig.run();
        let (messages, taken, held) = (Vec::new(), Vec::new(), Vec::new());
        let (has_consumer, lacks_pages) = (false, false);
        Model { rig, is_strict, messages, taken, held, has_consumer, lacks_pages }
    }

    fn now_ms(&self) -> u64 {
        self.rig.clock.log.as_millis()
    }

    /// Whether an earlier message of the group keeps one back.
    fn waits(&self, id: usize) -> bool {
        let group = self.messages[id].group;
        let mut earlier = self.messages[..id].iter().filter(|m| m.group == group);
        self.is_strict && earlier.any(|m| matches!(m.place, Place::Hidden { .. } | Place::Held))
    }

    fn available(&self) -> Vec<usize> {
        let ready = (0..self.messages.len()).filter(|id| self.messages[*id].place == Place::Ready);
        ready.filter(|id| !self.waits(*id)).collect()
    }

    /// Leases end, and the consumer gets what it can.
    fn settle_down(&mut self) {
        self.rig.run();
        let now = self.now_ms();
        for message in &mut self.messages {
            if let Place::Hidden { epoch, until_ms, .. } = message.place
                && until_ms <= now
            {
                message.count += u32::from(epoch != 0);
                message.place = Place::Ready;
            }
        }
        for got in self.rig.got("anna") {
            let id: usize = got.body.parse().unwrap();
            self.given(&got, id, true);
            self.held.push(got);
        }
    }

    /// Messages are given in the order of their groups.
    fn given(&mut self, got: &Got, id: usize, is_held: bool) {
        let message = &self.messages[id];
        assert_eq!(message.place, Place::Ready, "{got:?}");
        assert_eq!(message.count, got.delivery_count, "{got:?}");
        let group = message.group;
        let mut earlier = self.messages[..id].iter().filter(|m| m.group == group);
        let passes = earlier.any(|m| m.place == Place::Ready);
        assert!(!self.is_strict || !passes, "{got:?} passes its group");
        self.messages[id].place = if is_held { Place::Held } else { Place::Gone };
    }

    fn carry_out(&mut self, op: &Op) {
        match op {
            Op::Send { groups, is_durable, delay_ms } => {
                let options = EnqueueOptions { delay_ms: *delay_ms, ..EnqueueOptions::default() };
                let until_ms = self.now_ms() + u64::from(*delay_ms) + 1;
                let place = match delay_ms {
                    0 => Place::Ready,
                    _ => Place::Hidden { epoch: 0, until_ms, is_changed: false },
                };
                let mut batch = Vec::new();
                for group in groups {
                    let body = self.messages.len().to_string();
                    let message =
                        if *is_durable { durable("q", body) } else { transient("q", body) };
                    batch.push(message.head(format!(".group_id={group}")));
                    let (group, is_durable) = (*group, *is_durable);
                    self.messages.push(Message { group, is_durable, count: 0, place });
                }
                self.rig.enqueue("anna", "q", &options, batch);
            }
            Op::Take { max, lease_ms } => self.take(*max, *lease_ms),
            Op::Change { which, to } => {
                let from_end = self.taken.len().checked_sub(which + 1);
                if let Some(got) = from_end.map(|at| self.taken[at].clone()) {
                    self.change(&got, *to);
                }
            }
            Op::Consume { credit } => {
                if self.has_consumer {
                    self.rig.detach("anna", 1);
                }
                if let Some(credit) = credit {
                    self.rig.attach("anna", prefetching(1, "q", *credit));
                }
                self.has_consumer = credit.is_some();
            }
            Op::Settle { outcome } => {
                for got in std::mem::take(&mut self.held) {
                    let message = &mut self.messages[got.body.parse::<usize>().unwrap()];
                    // It may have been deleted meanwhile.
                    if message.place == Place::Held {
                        message.count += u32::from(*outcome == Outcome::Requeue);
                        let is_done = *outcome == Outcome::Accept;
                        message.place = if is_done { Place::Gone } else { Place::Ready };
                    }
                    self.rig.settle("anna", *outcome, [&got]);
                }
            }
            Op::Wait { ms } => self.rig.advance_ms(*ms),
            Op::Purge => {
                self.rig.manage("anna", ManageOp::PurgeAll { queue: "q".into() });
                self.messages.iter_mut().for_each(|message| message.place = Place::Gone);
            }
            Op::PageOut => self.rig.page_out(20, 0, |_, _| true),
            Op::Crash => {
                self.rig.crash();
                self.rig.open("anna");
                self.lacks_pages = self.rig.pages() > 0;
                (self.has_consumer, self.held) = (false, Vec::new());
                for message in &mut self.messages {
                    message.place = match message.place {
                        _ if !message.is_durable => Place::Gone,
                        Place::Held => Place::Ready,
                        place => place,
                    };
                }
            }
        }
        self.settle_down();
        self.check();
    }

    fn take(&mut self, max: u32, lease_ms: u64) {
        let available = self.available();
        let now = self.now_ms();
        self.rig.take("anna", Take { max, lease_ms, ..ten("q") });
        self.rig.dispatch();
        self.rig.run();
        let outputs = self.rig.outputs("anna");
        let got: Vec<Got> = outputs.iter().flat_map(taken_of).collect();
        let most = available.len().min(max as usize);
        // Nobody waits for the pages of more once there is one.
        let least = if self.lacks_pages { most.min(1) } else { most };
        assert!((least..=most).contains(&got.len()), "{got:?} of {available:?}");
        for got in &got {
            let id: usize = got.body.parse().unwrap();
            assert!(available.contains(&id), "{got:?} waits for an earlier message");
            self.given(got, id, false);
        }
        for got in &got {
            let message = &mut self.messages[got.body.parse::<usize>().unwrap()];
            let (epoch, until_ms) = (got.epoch.0, now + lease_ms);
            message.place = match lease_ms {
                0 => Place::Ready,
                _ => Place::Hidden { epoch, until_ms, is_changed: false },
            };
            message.count += u32::from(lease_ms == 0);
        }
        // Those that are ready again may be with the consumer by now.
        for got in outputs.iter().flat_map(Got::of) {
            let id: usize = got.body.parse().unwrap();
            self.given(&got, id, true);
            self.held.push(got);
        }
        self.taken.extend(got);
    }

    fn change(&mut self, got: &Got, to: LeaseEnd) {
        let now = self.now_ms();
        let is_strict = self.is_strict;
        let message = &mut self.messages[got.body.parse::<usize>().unwrap()];
        let is_own = matches!(message.place, Place::Hidden { epoch, .. } if epoch == got.epoch.0);
        let holder = if let Place::Hidden { epoch, .. } = message.place { epoch } else { 0 };
        let was_changed = matches!(message.place, Place::Hidden { is_changed: true, .. });
        // Without strict groups, every handle changes the time of a message that is taken.
        let is_for_all = !is_strict && holder != 0 && matches!(to, LeaseEnd::VisibleAfter(_));
        let others = match message.place {
            Place::Gone => Some(LeaseAnswer::Gone),
            _ if is_own || is_for_all => None,
            Place::Held | Place::Hidden { epoch: 1.., .. } if to != LeaseEnd::Delete => {
                Some(LeaseAnswer::TakenSince)
            }
            _ if is_strict => Some(LeaseAnswer::Ended),
            _ => None,
        };
        let expected = others.unwrap_or(LeaseAnswer::Done);
        if others.is_none() {
            match to {
                LeaseEnd::Delete | LeaseEnd::Discard => message.place = Place::Gone,
                LeaseEnd::NotDelivered if is_own => message.place = Place::Ready,
                LeaseEnd::NotDelivered => {}
                LeaseEnd::UnlessChanged(_) if !is_own || was_changed => {}
                LeaseEnd::VisibleAfter(0) | LeaseEnd::UnlessChanged(0) => {
                    message.count += u32::from(holder != 0);
                    message.place = Place::Ready;
                }
                LeaseEnd::VisibleAfter(ms) | LeaseEnd::UnlessChanged(ms) => {
                    let is_changed = to == LeaseEnd::VisibleAfter(ms);
                    message.place = Place::Hidden { epoch: holder, until_ms: now + ms, is_changed };
                }
            }
        }
        self.rig.change("anna", "q", std::slice::from_ref(got), to);
        self.rig.run();
        let outputs = self.rig.outputs("anna");
        let answer = outputs.iter().find_map(|output| match output {
            Output::Event(Event::Done { result: Ok(Reply::Leases(answers)), .. }) => {
                Some(answers[0])
            }
            _ => None,
        });
        assert_eq!(answer, Some(expected), "{got:?} {to:?}");
        for got in outputs.iter().flat_map(Got::of) {
            let id: usize = got.body.parse().unwrap();
            self.given(&got, id, true);
            self.held.push(got);
        }
    }

    fn check(&mut self) {
        let count = |is: fn(&Place) -> bool| {
            self.messages.iter().filter(|message| is(&message.place)).count() as u64
        };
        let ready = count(|place| *place == Place::Ready);
        let unacked =
            count(|place| matches!(place, Place::Held | Place::Hidden { epoch: 1.., .. }));
        assert_eq!(self.rig.counts("q"), (ready, unacked));
    }
}

fn taken_of(output: &Output) -> Vec<Got> {
    match output {
        Output::Event(Event::Done { result: Ok(Reply::Taken(taken)), .. }) => {
            taken.deliveries.iter().flat_map(Got::of_run).collect()
        }
        _ => Vec::new(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(64)))]

    #[test]
    fn leases_follow_the_model(is_strict in any::<bool>(), ops in vec(op(), 1..60)) {
        let mut model = Model::new(is_strict);
        for op in &ops {
            model.carry_out(op);
        }
        model.rig.crash();
    }
}
