//! Queue state beside the messages: invisible messages, mutable attributes and deduplication records.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::QueueId;

use super::{Ledger, QueueLedger};
use crate::Fact;
use crate::answers::Answers;
use crate::dedup::DedupScope;
use crate::groups::Groups;
use crate::leases::LeasedRun;

/// Answers in one fact of a checkpoint.
const ANSWERS_MAX: usize = 1024;

impl QueueLedger {
    /// How it treats messages of the same group.
    pub fn groups(&self) -> Groups {
        Groups::of(&self.attributes)
    }
}

impl Ledger {
    /// Answers that are given again, by queue or exchange, as far as there are any.
    pub fn answers(&self) -> &BTreeMap<DedupScope, Arc<Answers>> {
        &self.answers
    }

    pub(super) fn apply_invisible(&mut self, fact: &Fact) {
        match fact {
            Fact::Lease { queue, first, len, lease } => {
                self.change(*queue, |queue| queue.leases.set(*first, *len, *lease));
            }
            Fact::EndLease { queue, first, len } => {
                self.change(*queue, |queue| queue.leases.end(*first, *len));
            }
            Fact::FirstTaken { queue, first, len, at } => {
                self.change(*queue, |queue| queue.first_taken.set(*first, *len, *at));
            }
            Fact::MoveOn { queue, sequence, to, annotations, enqueued_at, delivery_count } => {
                let how = (annotations, *enqueued_at, *delivery_count);
                self.apply_move(*queue, *sequence, to, how);
            }
            Fact::QueueAttributes { id, attributes } => {
                self.change(*id, |queue| queue.attributes = Arc::clone(attributes));
            }
            Fact::RememberAnswers { of, answers } => {
                // Its exchange or queue may have been deleted before this was committed.
                if self.has_window(of) {
                    let known = Arc::make_mut(self.answers.entry(of.clone()).or_default());
                    answers.iter().for_each(|(key, answer)| known.remember(*key, *answer));
                }
            }
            Fact::ForgetAnswers { of, until } => {
                if let Some(known) = self.answers.get_mut(of) {
                    let known = Arc::make_mut(known);
                    known.forget_until(*until);
                    if known.is_empty() {
                        self.answers.remove(of);
                    }
                }
            }
            _ => unreachable!("not a fact of leases, attributes or answers: {fact:?}"),
        }
    }

    /// What a checkpoint says of a queue beside its messages.
    pub(super) fn invisible_facts(id: QueueId, queue: &QueueLedger) -> impl Iterator<Item = Fact> {
        let attributes = Arc::clone(&queue.attributes);
        let attributes =
            (!attributes.0.is_empty()).then_some(Fact::QueueAttributes { id, attributes });
        let lease =
            move |LeasedRun { first, len, lease }| Fact::Lease { queue: id, first, len, lease };
        let taken = move |(first, len, at)| Fact::FirstTaken { queue: id, first, len, at };
        let taken = queue.first_taken.runs_from(0).map(taken);
        attributes.into_iter().chain(queue.leases.iter().map(lease)).chain(taken)
    }

    pub(super) fn answer_facts(&self) -> impl Iterator<Item = Fact> + '_ {
        self.answers.iter().flat_map(|(of, answers)| {
            let mut answers = answers.iter();
            std::iter::from_fn(move || {
                let answers: Vec<_> = answers.by_ref().take(ANSWERS_MAX).collect();
                (!answers.is_empty()).then(|| Fact::RememberAnswers { of: of.clone(), answers })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::{Lifetime, QueueDef, SharedOptions, Table, Time, Value};

    use super::*;
    use crate::answers::Answer;
    use crate::dedup::DedupKey;
    use crate::groups::GROUPS;
    use crate::leases::Lease;
    use crate::testing::batch;
    use crate::{LogEntry, Placement, codec};

    const QUEUE: QueueId = QueueId(1);

    fn apply(ledger: &mut Ledger, facts: Vec<Fact>) {
        ledger.apply(&LogEntry { time: Time(1), facts });
    }

    fn lease(until: u64) -> Lease {
        Lease { until: Time(until), epoch: Lease::NOBODY, attempt: 7 }
    }

    /// A queue of ten messages, in a log of the newest format.
    fn queue() -> Ledger {
        let mut ledger = Ledger::new();
        let def = QueueDef {
            name: "q".into(),
            lifetime: Lifetime::Durable,
            auto_delete: false,
            options: SharedOptions::default(),
            arguments: Table::default(),
        };
        let placements = vec![Placement { queue: QUEUE, first: 1, record: 0, len: 10 }];
        let mut facts: Vec<Fact> = ledger.switch_to(crate::FORMAT_NEWEST).into_iter().collect();
        facts.extend([
            Fact::DeclareVhost("/".into()),
            Fact::DeclareQueue { vhost: "/".into(), id: QUEUE, def: def.into() },
            Fact::Enqueue { batch: batch(10, 1), placements, annotations: None },
        ]);
        apply(&mut ledger, facts);
        ledger
    }

    /// The ledger that a checkpoint of `ledger` makes.
    fn restored(ledger: &Ledger) -> Ledger {
        let mut read = Ledger::new();
        for entry in ledger.entries_without_log(100) {
            let mut payload = Vec::new();
            codec::encode(&entry, &mut payload);
            read.apply(&codec::decode(&payload.into()).expect("what was encoded"));
        }
        read.restored().expect("it refers to nothing outside");
        read
    }

    #[test]
    fn leases_go_with_their_messages() {
        let mut ledger = queue();
        let leased =
            |first, len, until| Fact::Lease { queue: QUEUE, first, len, lease: lease(until) };
        apply(&mut ledger, vec![leased(2, 6, 50), leased(4, 1, 90)]);
        apply(
            &mut ledger,
            vec![
                Fact::Settle { queue: QUEUE, first: 2, len: 1 },
                Fact::Count { queue: QUEUE, first: 3, len: 1 },
                Fact::EndLease { queue: QUEUE, first: 7, len: 9 },
            ],
        );
        for ledger in [&ledger, &restored(&ledger)] {
            let queue = ledger.queue(QUEUE).expect("the queue");
            let until = |at| queue.leases.get(at).map(|lease| lease.until.0);
            let found: Vec<_> = (1..=8).map(until).collect();
            let expected = [None, None, Some(50), Some(90), Some(50), Some(50), None, None];
            assert_eq!(found, expected);
        }
        let moved = Fact::Move {
            queue: QUEUE,
            sequence: 4,
            to: vec![(QUEUE, 20)],
            annotations: Arc::default(),
        };
        apply(&mut ledger, vec![moved, Fact::DeleteQueue { id: QueueId(9) }]);
        let queue = ledger.queue(QUEUE).expect("the queue");
        assert_eq!((queue.leases.get(4), queue.leases.get(20)), (None, None));
    }

    #[test]
    fn times_of_first_takes_outlive_leases_and_go_with_their_messages() {
        let mut ledger = queue();
        let facts = vec![
            Fact::FirstTaken { queue: QUEUE, first: 2, len: 3, at: Time(7) },
            Fact::EndLease { queue: QUEUE, first: 2, len: 3 },
            Fact::Settle { queue: QUEUE, first: 2, len: 1 },
        ];
        apply(&mut ledger, facts);
        for ledger in [&ledger, &restored(&ledger)] {
            let parts = ledger.queue(QUEUE).expect("the queue").first_taken.parts(1, 6);
            assert!(parts.eq([(1..3, None), (3..5, Some(Time(7))), (5..7, None)]));
        }
    }

    #[test]
    fn attributes_and_answers_belong_to_their_queue() {
        let mut ledger = queue();
        let strict = Table(vec![(GROUPS.to_owned(), Value::String("strict".to_owned()))]);
        let of = DedupScope::Queue(QUEUE);
        let key = DedupKey::of_bytes(b"a");
        let answer = Answer { until: Time(300), message_id: [3; 16], sequence: 4 };
        apply(
            &mut ledger,
            vec![
                Fact::QueueAttributes { id: QUEUE, attributes: strict.into() },
                Fact::RememberAnswers { of: of.clone(), answers: vec![(key, answer)] },
            ],
        );
        for ledger in [&ledger, &restored(&ledger)] {
            assert_eq!(ledger.queue(QUEUE).map(QueueLedger::groups), Some(Groups::Strict));
            assert_eq!(ledger.answers()[&of].get(&key, Time(299)), Some(&answer));
        }
        let mut forgetful = ledger.clone();
        apply(&mut forgetful, vec![Fact::ForgetAnswers { of, until: Time(300) }]);
        assert!(forgetful.answers().is_empty());
        apply(&mut ledger, vec![Fact::DeleteQueue { id: QUEUE }]);
        assert!(ledger.answers().is_empty());
    }
}
