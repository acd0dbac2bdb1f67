//! Scans one run of messages for a selective consumer, and decides what to do with each.

use isthmus_model::{Calendar, Candidate, Encodings, FilterContext, Sequence, SharedFilter, Time};

use super::deliver::outbox_cost;
use crate::MessageRun;
use crate::dispatcher::consumers::Owners;
use crate::dispatcher::queues::Ranges;
use crate::groups::group_of;

/// What becomes of a message that was looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The consumer gets it.
    Take,
    /// It stays for others.
    Leave,
    /// Its time to live is over.
    Expired,
}

/// Neighbours with the same verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stretch {
    pub(super) verdict: Verdict,
    pub(crate) len: u32,
    /// What they count in an outbox, in bytes.
    pub(crate) cost: u64,
}

/// How much one turn of a consumer may deliver, and look at.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    pub(crate) looks: u64,
}

/// What the verdicts depend on beside the messages.
pub(super) struct Scan<'c> {
    /// What the consumer wants; `None` for everything.
    pub(crate) filter: Option<&'c SharedFilter>,
    /// Messages that it does not want again.
    pub(crate) declined: Option<&'c Ranges>,
    /// Where groups stay with their consumers: who has which, and the consumer's number.
    pub(crate) groups: Option<(&'c Owners, u64, Encodings)>,
    /// How many messages of groups without an owner it may take before another consumer's turn.
    pub(super) new_groups_max: &'c dyn Fn() -> u32,
    /// Whether the messages may have been delivered before.
    pub(crate) redelivered: bool,
    /// Messages below this sequence may expire; 0 if none may.
    pub(super) expires_below: Sequence,
    /// The time to live that the queue gives to each.
    pub(crate) ttl_ms: Option<u64>,
    /// Log time.
    pub(crate) now: Time,
    pub(super) calendar: &'c Calendar,
}

impl Scan<'_> {
    /// Looks at the messages of `run`, until the allowance is used up. Returns the verdicts in order,
    /// and how many looks they took. There is none only if the first message begins a group that the
    /// consumer may not take yet.
    pub(super) fn judge(&self, run: &MessageRun, mut allowance: Allowance) -> (Vec<Stretch>, u64) {
        let mut stretches: Vec<Stretch> = Vec::new();
        let (mut takes_any, mut looks, mut new_groups) = (false, 0, 0);
        for offset in 0..run.len {
            let mut is_new_group = false;
            let (verdict, own_looks) = self.look(run, offset, &mut is_new_group);
            looks += own_looks;
            if is_new_group && verdict == Verdict::Take {
                new_groups += 1;
                if new_groups > (self.new_groups_max)() {
                    break;
                }
            }
            let mut cost = 0;
            if verdict == Verdict::Take {
                cost = outbox_cost(&run.batch.records[(run.record + offset) as usize]);
                // The first goes however large it is.
                if takes_any && cost > allowance.bytes {
                    break;
                }
                takes_any = true;
                allowance.messages -= 1;
                allowance.bytes = allowance.bytes.saturating_sub(cost);
            }
            match stretches.last_mut() {
                Some(last) if last.verdict == verdict => {
                    last.len += 1;
                    last.cost += cost;
                }
                _ => stretches.push(Stretch { verdict, len: 1, cost }),
            }
            if allowance.messages == 0 || looks >= allowance.looks {
                break;
            }
        }
        (stretches, looks)
    }

    /// The verdict on one message, and as how many looks it counts.
    fn look(&self, run: &MessageRun, offset: u32, is_new_group: &mut bool) -> (Verdict, u64) {
        let may_expire = run.first + u64::from(offset) < self.expires_below;
        if may_expire && run.expires_at(offset, self.ttl_ms) <= self.now {
            return (Verdict::Expired, 1);
        }
        if self.declined.is_some_and(|all| all.contains(run.first + u64::from(offset))) {
            return (Verdict::Leave, 1);
        }
        let record = &run.batch.records[(run.record + offset) as usize];
        if let Some((owners, consumer, encodings)) = self.groups {
            let group = group_of(encodings, &run.batch, record);
            match owners.of(group) {
                Some(owner) if owner != consumer => {
                    owners.pass(group, run.first + u64::from(offset));
                    return (Verdict::Leave, 1);
                }
                owner => *is_new_group = owner.is_none() && group != 0,
            }
        }
        let Some(filter) = self.filter else { return (Verdict::Take, 1) };
        let candidate = Candidate {
            batch: &run.batch,
            record,
            redelivered: self.redelivered,
            delivery_count: run.delivery_count,
            annotations: run.annotations.as_deref(),
            context: FilterContext { arrived_at: self.calendar.to_unix(run.enqueued_at) },
        };
        let verdict = if filter.0.wants(&candidate) { Verdict::Take } else { Verdict::Leave };
        (verdict, filter.0.looks(&candidate))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_model::Filter;

    use super::*;
    use crate::testing;

    /// Wants every third message, and takes two looks for each.
    #[derive(Debug)]
    struct EveryThird;

    impl Filter for EveryThird {
        fn wants(&self, candidate: &Candidate<'_>) -> bool {
            candidate.batch.body(candidate.record)[0].is_multiple_of(3)
        }

        fn looks(&self, _: &Candidate<'_>) -> u64 {
            2
        }
    }

    /// Ten messages with the sequences 1 to 10, enqueued at 5 ms.
    fn run() -> MessageRun {
        MessageRun {
            first: 1,
            len: 10,
            batch: testing::batch(10, 8),
            record: 0,
            enqueued_at: Time::from_millis(5),
            delivery_count: 0,
            annotations: None,
            logged_at: 0,
        }
    }

    const PLENTY: Allowance = Allowance { messages: 100, bytes: 100_000, looks: 100 };

    /// The verdicts with the number of messages each is about, and the looks.
    fn judge(scan: &Scan<'_>, allowance: Allowance) -> (Vec<(Verdict, u32)>, u64) {
        let (stretches, looks) = scan.judge(&run(), allowance);
        (stretches.iter().map(|stretch| (stretch.verdict, stretch.len)).collect(), looks)
    }

    #[test]
    fn filter_decides_until_the_allowance_is_used_up() {
        use Verdict::{Leave, Take};
        let filter = SharedFilter(Arc::new(EveryThird));
        let scan = Scan {
            filter: Some(&filter),
            groups: None,
            new_groups_max: &|| 0,
            calendar: &Calendar::default(),
            declined: None,
            redelivered: false,
            expires_below: 0,
            ttl_ms: Some(1),
            now: Time::NEVER,
        };
        let all =
            vec![(Take, 1), (Leave, 2), (Take, 1), (Leave, 2), (Take, 1), (Leave, 2), (Take, 1)];
        assert_eq!(judge(&scan, PLENTY), (all, 20));
        let two = Allowance { messages: 2, ..PLENTY };
        assert_eq!(judge(&scan, two), (vec![(Take, 1), (Leave, 2), (Take, 1)], 8));
        let few_looks = Allowance { looks: 3, ..PLENTY };
        assert_eq!(judge(&scan, few_looks), (vec![(Take, 1), (Leave, 1)], 4));
        let no_room = Allowance { bytes: 0, ..PLENTY };
        assert_eq!(judge(&scan, no_room).0, [(Take, 1), (Leave, 2)], "the first goes anyway");
    }

    #[test]
    fn only_messages_below_the_bound_expire() {
        let scan = Scan {
            filter: None,
            groups: None,
            new_groups_max: &|| 0,
            calendar: &Calendar::default(),
            declined: None,
            redelivered: false,
            expires_below: 4,
            ttl_ms: Some(10),
            now: Time::from_millis(15),
        };
        assert_eq!(judge(&scan, PLENTY).0, [(Verdict::Expired, 3), (Verdict::Take, 7)]);
        let earlier = Scan { now: Time::from_millis(14), ..scan };
        assert_eq!(judge(&earlier, PLENTY).0, [(Verdict::Take, 10)]);
    }
}
