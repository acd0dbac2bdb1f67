//! Checkouts: deliveries that are not settled yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isthmus_model::{LeaseEpoch, Sequence, SessionId, Time, WindowId};

/// Runs at which they are indexed by session: fewer are looked through as fast.
const INDEXED_FROM: usize = 256;

/// Stands for the session of a consumer whose node is silent, once that session has ended.
const DISCONNECTED: SessionId = SessionId(u64::MAX);

/// Consecutive messages that were delivered together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Checkout {
    pub(crate) first: Sequence,
    pub(crate) len: u32,
    pub(crate) epoch: LeaseEpoch,
    /// When the lease ends and the messages go back; [`Time::NEVER`] for not by itself.
    pub(crate) deadline: Time,
    /// When they were delivered, in monotonic time.
    pub(crate) since: Time,
    /// When the holder wants them delivered again if it returns them, in log time; 0 for no wish.
    pub(crate) retry_at: Time,
    pub(crate) holder: Holder,
}

/// The holder of unsettled deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) session: SessionId,
    /// The consumer's key in the dispatcher's table. It may have been reused since, which
    /// `consumer_number` tells.
    pub(crate) consumer: usize,
    /// The consumer's unique number.
    pub(crate) consumer_number: u64,
    /// The window that the delivery counts against.
    pub(crate) window: Option<WindowId>,
    /// Whether the consumer is a mesh link.
    pub(crate) is_link: bool,
    pub(crate) timeout: Timeout,
}

/// Which consumer timeout applies to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timeout {
    /// None. It may have a lease instead.
    Never,
    /// Its own, in milliseconds.
    Own(u64),
    /// Its queue's, or else the broker's default.
    OfQueue { default_ms: Option<u64> },
}

impl Timeout {
    /// Its milliseconds in a queue whose timeout is `queue_ms`.
    #[inline]
    pub(crate) fn ms(self, queue_ms: Option<u64>) -> Option<u64> {
        match self {
            Timeout::Never => None,
            Timeout::Own(ms) => Some(ms),
            Timeout::OfQueue { default_ms } => queue_ms.or(default_ms),
        }
    }
}

impl Checkout {
    pub(crate) fn end(&self) -> Sequence {
        self.first + u64::from(self.len)
    }

    /// The same deliveries, held until `deadline` for a consumer whose node is silent.
    pub(crate) fn disconnected_until(self, deadline: Time) -> Checkout {
        let holder =
            Holder { session: DISCONNECTED, window: None, timeout: Timeout::Never, ..self.holder };
        Checkout { deadline, holder, ..self }
    }

    pub(crate) fn is_disconnected(&self) -> bool {
        self.holder.session == DISCONNECTED
    }

    /// Its deadline if its queue has this consumer timeout.
    pub(crate) fn deadline_with(&self, timeout_ms: Option<u64>) -> Time {
        let timeout @ Timeout::OfQueue { .. } = self.holder.timeout else { return self.deadline };
        timeout.ms(timeout_ms).map_or(Time::NEVER, |ms| self.since + Duration::from_millis(ms))
    }
}

/// The checkouts of one queue, in runs by sequence.
#[derive(Debug, Default)]
pub(crate) struct Checkouts {
    runs: BTreeMap<Sequence, Checkout>,
    /// How many messages are checked out.
    len: u64,
    /// Which runs each session has, while there are many: nobody who leaves looks at those of others.
    by_session: Option<BTreeSet<(SessionId, Sequence)>>,
    /// The runs whose lease ends by itself, by when.
    by_deadline: BTreeSet<(Time, Sequence)>,
    /// When the timer for the first of them is set, if it is.
    timer_at: Option<Time>,
    /// This term has delivered no message from here on that is still in the queue.
    pub(crate) delivered_below: Sequence,
    /// A requeued message below this may have been processed, even if its delivery count is 0.
    pub(crate) interrupted_below: Sequence,
}

impl Checkouts {
    /// How many messages are checked out.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Whether any is held for a consumer whose node is silent.
    pub(crate) fn has_disconnected(&self) -> bool {
        match &self.by_session {
            Some(all) => all.last().is_some_and(|(session, _)| *session == DISCONNECTED),
            None => self.runs.values().any(Checkout::is_disconnected),
        }
    }

    /// Notes a checkout of sequences that are not checked out.
    pub(crate) fn insert(&mut self, checkout: Checkout) {
        self.len += u64::from(checkout.len);
        self.delivered_below = self.delivered_below.max(checkout.end());
        if let Some((_, last)) = self.runs.range_mut(..checkout.first).next_back()
            && last.end() == checkout.first
            && last.epoch == checkout.epoch
            && last.deadline == checkout.deadline
            && last.retry_at == checkout.retry_at
            && last.holder == checkout.holder
        {
            last.len += checkout.len;
            return;
        }
        self.put(checkout);
    }

    /// Adds a run to the map and its indexes.
    fn put(&mut self, run: Checkout) {
        if run.deadline != Time::NEVER {
            self.by_deadline.insert((run.deadline, run.first));
        }
        if let Some(by_session) = &mut self.by_session {
            by_session.insert((run.holder.session, run.first));
        }
        self.runs.insert(run.first, run);
        if self.by_session.is_none() && self.runs.len() >= INDEXED_FROM {
            let runs = self.runs.values().map(|run| (run.holder.session, run.first));
            self.by_session = Some(runs.collect());
        }
    }

    /// Takes a run out of the map and its indexes.
    fn pull(&mut self, first: Sequence) -> Option<Checkout> {
        let run = self.runs.remove(&first)?;
        if run.deadline != Time::NEVER {
            self.by_deadline.remove(&(run.deadline, first));
        }
        if self.runs.len() < INDEXED_FROM / 4 {
            self.by_session = None;
        } else if let Some(by_session) = &mut self.by_session {
            by_session.remove(&(run.holder.session, first));
        }
        Some(run)
    }

    /// As [`Checkouts::pull`], for a run whose messages are not checked out any more.
    fn take_run(&mut self, first: Sequence) -> Option<Checkout> {
        let run = self.pull(first)?;
        self.len -= u64::from(run.len);
        Some(run)
    }

    /// The first messages from `at` on that are checked out: first sequence, how many.
    pub(crate) fn next_from(&self, at: Sequence) -> Option<(Sequence, u64)> {
        let before = self.runs.range(..=at).next_back().filter(|(_, run)| run.end() > at);
        let (_, run) = before.or_else(|| self.runs.range(at..).next())?;
        let first = run.first.max(at);
        Some((first, run.end() - first))
    }

    pub(crate) fn get(&self, sequence: Sequence) -> Option<&Checkout> {
        self.runs.range(..=sequence).next_back().map(|it| it.1).filter(|run| run.end() > sequence)
    }

    /// Takes out what of `first..first + len` is checked out under `epoch`, in order.
    pub(crate) fn take(&mut self, first: Sequence, len: u32, epoch: LeaseEpoch) -> Vec<Checkout> {
        self.take_under(first, u64::from(len), Some(epoch))
    }

    /// Removes the checkouts in `first..first + len`, regardless of their holder.
    pub(crate) fn take_any(&mut self, first: Sequence, len: u64) -> Vec<Checkout> {
        self.take_under(first, len, None)
    }

    fn take_under(
        &mut self,
        first: Sequence,
        len: u64,
        epoch: Option<LeaseEpoch>,
    ) -> Vec<Checkout> {
        let end = first.saturating_add(len);
        let mut taken = Vec::new();
        let mut at = first;
        while at < end {
            let found = self.runs.range(..=at).next_back().filter(|(_, c)| c.end() > at);
            let Some(run) = found.or_else(|| self.runs.range(at..end).next()).map(|(_, c)| *c)
            else {
                break;
            };
            let (from, to) = (run.first.max(at), run.end().min(end));
            at = to;
            if epoch.is_some_and(|epoch| run.epoch != epoch) {
                continue;
            }
            if run.first == from {
                self.pull(run.first);
            } else if let Some(head) = self.runs.get_mut(&run.first) {
                head.len = (from - run.first) as u32;
            }
            if to < run.end() {
                self.put(Checkout { first: to, len: (run.end() - to) as u32, ..run });
            }
            let part = Checkout { first: from, len: (to - from) as u32, ..run };
            self.len -= u64::from(part.len);
            taken.push(part);
        }
        taken
    }

    /// What of `first..first + len` is checked out under `epoch`, in order: first sequence, how many.
    pub(crate) fn held(
        &self,
        first: Sequence,
        len: u32,
        epoch: LeaseEpoch,
    ) -> Vec<(Sequence, u64)> {
        let end = first.saturating_add(u64::from(len));
        let before = self.runs.range(..first).next_back();
        let runs = before.into_iter().chain(self.runs.range(first..end)).map(|(_, run)| run);
        runs.filter(|run| run.epoch == epoch)
            .map(|run| (run.first.max(first), run.end().min(end)))
            .filter(|(from, to)| from < to)
            .map(|(from, to)| (from, to - from))
            .collect()
    }

    /// Takes out what is past its deadline at `now`, `max` runs at the most, in order.
    pub(crate) fn take_due(&mut self, now: Time, max: usize) -> Vec<Checkout> {
        let mut due = Vec::new();
        while due.len() < max
            && let Some((deadline, first)) = self.by_deadline.first()
            && *deadline <= now
        {
            let first = *first;
            due.extend(self.take_run(first));
        }
        due.sort_unstable_by_key(|run| run.first);
        due
    }

    /// Applies a changed consumer timeout of the queue. Returns when a timer is to be set, if at all.
    pub(crate) fn set_timeout(&mut self, timeout_ms: Option<u64>) -> Option<Time> {
        for run in self.runs.values_mut() {
            run.deadline = run.deadline_with(timeout_ms);
        }
        let limited = self.runs.values().filter(|run| run.deadline != Time::NEVER);
        self.by_deadline = limited.map(|run| (run.deadline, run.first)).collect();
        let (first, _) = *self.by_deadline.first()?;
        self.needs_timer(first).then_some(first)
    }

    /// Notes that a timer is needed for a lease that ends at `deadline`; returns whether it is to be set.
    /// There is one for each queue, however much it delivers.
    pub(crate) fn needs_timer(&mut self, deadline: Time) -> bool {
        let needs = deadline != Time::NEVER && self.timer_at.is_none_or(|at| deadline < at);
        if needs {
            self.timer_at = Some(deadline);
        }
        needs
    }

    /// When the next timer is to be set, if the last has gone off by `now`.
    pub(crate) fn next_timer(&mut self, now: Time) -> Option<Time> {
        if self.timer_at.is_some_and(|at| at > now) {
            return None;
        }
        self.timer_at = self.by_deadline.first().map(|(at, _)| *at).filter(|at| *at > now);
        self.timer_at
    }

    /// Everything that is checked out, in order.
    pub(crate) fn into_runs(self) -> impl Iterator<Item = Checkout> + use<> {
        self.runs.into_values()
    }

    /// Takes out what `session` has, `max` runs at the most, in order.
    pub(crate) fn take_of(&mut self, session: SessionId, max: usize) -> Vec<Checkout> {
        let firsts: Vec<Sequence> = match &self.by_session {
            Some(by_session) => {
                let of_session = by_session.range((session, 0)..=(session, Sequence::MAX));
                of_session.take(max).map(|(_, first)| *first).collect()
            }
            None => {
                let of_session = self.runs.values().filter(|run| run.holder.session == session);
                of_session.take(max).map(|run| run.first).collect()
            }
        };
        firsts.into_iter().filter_map(|first| self.take_run(first)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn checkout(first: Sequence, len: u32, epoch: u64) -> Checkout {
        let holder = Holder {
            session: SessionId(1),
            consumer: 0,
            consumer_number: 1,
            window: None,
            is_link: false,
            timeout: Timeout::Never,
        };
        let (epoch, deadline) = (LeaseEpoch(epoch), Time::NEVER);
        Checkout { first, len, epoch, deadline, since: Time(0), retry_at: Time(0), holder }
    }

    #[test]
    fn only_the_delivered_epoch_settles() {
        let mut checkouts = Checkouts::default();
        checkouts.insert(checkout(1, 4, 1));
        checkouts.insert(checkout(5, 4, 1));
        checkouts.insert(checkout(9, 2, 2));
        assert_eq!(checkouts.runs.len(), 2, "neighbours of one epoch are one run");
        let spans =
            |taken: Vec<Checkout>| -> Vec<_> { taken.iter().map(|c| (c.first, c.len)).collect() };
        assert_eq!(checkouts.held(3, 8, LeaseEpoch(1)), [(3, 6)]);
        assert_eq!(checkouts.held(3, 8, LeaseEpoch(2)), [(9, 2)]);
        assert_eq!(checkouts.held(1, 2, LeaseEpoch(2)), []);
        assert_eq!(spans(checkouts.take(3, 8, LeaseEpoch(1))), [(3, 6)]);
        assert_eq!(spans(checkouts.take(3, 8, LeaseEpoch(1))), [], "settled is settled");
        assert_eq!(spans(checkouts.take(1, 10, LeaseEpoch(2))), [(9, 2)]);
        assert_eq!(checkouts.len(), 2);
        assert_eq!(spans(checkouts.take_of(SessionId(1), 9)), [(1, 2)]);
        assert_eq!(checkouts.len(), 0);
    }

    #[test]
    fn leases_end_in_their_time_however_many_there_are() {
        let mut checkouts = Checkouts::default();
        let ends =
            |first: Sequence| if first.is_multiple_of(3) { Time::NEVER } else { Time(first % 100) };
        for first in 1..=2000 {
            checkouts.insert(Checkout { deadline: ends(first), ..checkout(first, 1, first) });
        }
        let firsts = |taken: Vec<Checkout>| -> Vec<_> { taken.iter().map(|c| c.first).collect() };
        // Those that were extended end later.
        let extended = checkouts.take(4, 1, LeaseEpoch(4));
        checkouts.insert(Checkout { deadline: Time(99), ..extended[0] });
        let due = |now| (1..=2000).filter(move |n| ends(*n) <= Time(now) && *n != 4);
        assert_eq!(firsts(checkouts.take_due(Time(50), 2000)), due(50).collect::<Vec<_>>());
        assert!(checkouts.take_due(Time(50), 2000).is_empty());
        let left = checkouts.len();
        assert_eq!(checkouts.take_due(Time(99), 10).len(), 10);
        checkouts.take_due(Time(99), 2000);
        assert_eq!((checkouts.len(), checkouts.by_deadline.len()), (666, 0));
        assert!(left > 666);
    }

    proptest! {
        #[test]
        fn sessions_find_theirs_among_many(
            ops in proptest::collection::vec((0u64..5, 1u64..1200, 1u32..9, any::<bool>()), 1..600),
        ) {
            let (mut checkouts, mut model) = (Checkouts::default(), BTreeMap::new());
            let mut next = 1;
            for (session, at, len, takes) in ops {
                if takes {
                    let taken = checkouts.take(at, len, LeaseEpoch(1));
                    let named = at..at + u64::from(len);
                    let there: Vec<u64> = model.range(named.clone()).map(|(s, _)| *s).collect();
                    let found = taken.iter().flat_map(|c| c.first..c.end());
                    prop_assert_eq!(found.collect::<Vec<_>>(), there);
                    model.retain(|s, _| !named.contains(s));
                } else {
                    let mut new = checkout(next, len, 1);
                    new.holder.session = SessionId(session);
                    checkouts.insert(new);
                    model.extend((next..next + u64::from(len)).map(|s| (s, session)));
                    next += u64::from(len);
                }
                prop_assert_eq!(checkouts.len(), model.len() as u64);
            }
            for session in 0..5 {
                let mut found = Vec::new();
                loop {
                    let taken = checkouts.take_of(SessionId(session), 50);
                    if taken.is_empty() {
                        break;
                    }
                    found.extend(taken.iter().flat_map(|c| c.first..c.end()));
                }
                let own = model.iter().filter(|(_, of)| **of == session).map(|(s, _)| *s);
                prop_assert_eq!(found, own.collect::<Vec<_>>());
            }
            prop_assert_eq!(checkouts.len(), 0);
        }
    }
}
