//! What is wrong with one queue, given how it has changed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use isthmus_broker::{Backlog, ConsumerStatus, QueueStats};

use crate::api::findings::finding::{About, Finding, GRACE, Kind, Name};
use crate::api::findings::trend::Growth;
use crate::api::findings::words::{counted, duration, growing, messages, quoted};

/// A polling consumer may stay away this long.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// Consumers may hold messages this long without settling any, while others are waiting.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// The same while none are waiting: it may be one long job.
const STUCK_ALONE_AFTER: Duration = Duration::from_secs(600);

/// One of several consumers may do so this long, or this many times as long as the slowest job so far.
const HUNG_AFTER: Duration = Duration::from_secs(120);
const HUNG_FACTOR: u32 = 3;

/// Messages are in a loop after this many redeliveries in this time, if fewer have left the queue.
const LOOP_REDELIVERIES_MIN: u64 = 10;
const LOOP_AFTER: Duration = Duration::from_secs(60);

/// Dead letters are not reported while somebody has removed one within this time.
const HANDLED_WITHIN: Duration = Duration::from_secs(60);

/// A queue counts as limited by its rate for this long after a delivery has waited for it.
const THROTTLED_WITHIN: Duration = Duration::from_secs(60);

/// Selectors that a finding names.
const SELECTORS_MAX: usize = 3;

/// What a queue is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Work,
    DeadLetters,
    /// Its messages wait until they expire into another queue.
    Delay,
    /// A bridge reads it, and reports its backlog.
    BridgeSource,
}

pub(super) struct Queue<'q> {
    pub(super) name: &'q Name,
    pub(super) role: Role,
    pub(super) backlog: &'q Backlog,
    /// Empty if they were not listed.
    pub(super) consumers: &'q [ConsumerStatus],
}

/// The counters of the last evaluation that the next one compares.
#[derive(Clone, Copy, Debug)]
struct Counts {
    deliveries: u64,
    fetches: u64,
    unacked: u64,
    acknowledged: u64,
    redelivered: u64,
    /// Messages that have left the queue.
    finished: u64,
    rate_waits: u64,
    consumers: u32,
}

impl Counts {
    fn of(QueueStats { counters, unacked, consumers, .. }: &QueueStats) -> Counts {
        let fetches = counters.fetched + counters.fetched_settled;
        Counts {
            deliveries: counters.delivered + counters.delivered_settled + fetches,
            fetches,
            unacked: *unacked,
            acknowledged: counters.acknowledged,
            redelivered: counters.redelivered,
            finished: counters.acknowledged + counters.dead_lettered + counters.dropped,
            rate_waits: counters.rate_waits,
            consumers: *consumers,
        }
    }

    /// Changes whenever a delivery is acknowledged, rejected or returned.
    fn settled(&self) -> u64 {
        self.deliveries.wrapping_sub(self.unacked)
    }
}

/// A period in which redeliveries outnumber the messages that leave the queue.
#[derive(Clone, Copy, Debug)]
struct Redelivering {
    since: Instant,
    /// The counters then.
    first: Counts,
    last_at: Instant,
}

/// What is remembered of a queue.
#[derive(Debug)]
pub(super) struct Track {
    counts: Option<Counts>,
    observed_at: Instant,
    /// When a message was last settled, or none was outstanding.
    progress_at: Instant,
    polled_at: Option<Instant>,
    acknowledged_at: Option<Instant>,
    /// When deliveries last waited for the queue's rate.
    throttled_at: Option<Instant>,
    redelivering: Option<Redelivering>,
    growth: Growth,
    growth_rate: Option<f64>,
    empty_takes: u64,
    /// When it was last examined, with its oldest message's age and its ready messages.
    head: Option<(Instant, Duration, u64)>,
}

fn is_within(at: Option<Instant>, time: Duration, now: Instant) -> bool {
    at.is_some_and(|at| now.duration_since(at) < time)
}

impl Track {
    pub(super) fn new(now: Instant) -> Track {
        Track {
            counts: None,
            observed_at: now,
            progress_at: now,
            polled_at: None,
            acknowledged_at: None,
            throttled_at: None,
            redelivering: None,
            growth: Growth::default(),
            growth_rate: None,
            empty_takes: 0,
            head: None,
        }
    }

    pub(super) fn observe(&mut self, stats: &QueueStats, now: Instant) {
        let counts = Counts::of(stats);
        let before = self.counts.replace(counts);
        let was_polled = before.map_or(counts.fetches > 0, |before| {
            // A JMS `receive` may use a consumer that exists only between two evaluations.
            counts.fetches != before.fetches
                || (counts.deliveries != before.deliveries
                    && counts.consumers + before.consumers == 0)
        });
        if was_polled {
            self.polled_at = Some(now);
        }
        if before.is_some_and(|before| before.acknowledged != counts.acknowledged) {
            self.acknowledged_at = Some(now);
        }
        if before.map_or(0, |before| before.rate_waits) != counts.rate_waits {
            self.throttled_at = Some(now);
        }
        if before.is_none_or(|before| before.unacked == 0 || before.settled() != counts.settled()) {
            self.progress_at = now;
        }
        if let Some(first) = before.filter(|before| before.redelivered < counts.redelivered) {
            let new = Redelivering { since: now, first, last_at: now };
            self.redelivering.get_or_insert(new).last_at = now;
        }
        self.redelivering.take_if(|Redelivering { first, last_at, .. }| {
            now.duration_since(*last_at) > LOOP_AFTER / 2
                || counts.finished + first.redelivered >= counts.redelivered + first.finished
        });
        self.growth_rate = self.growth.of_backlog(stats.ready, now);
        self.observed_at = now;
    }

    pub(super) fn was_observed_at(&self, now: Instant) -> bool {
        self.observed_at == now
    }

    pub(super) fn is_polled(&self, now: Instant) -> bool {
        is_within(self.polled_at, POLL_INTERVAL_MAX, now)
    }

    /// The redeliveries of a loop, the messages that have left meanwhile, and its duration.
    fn redelivery_loop(&self, now: Instant) -> Option<(u64, u64, Duration)> {
        let (Redelivering { since, first, .. }, counts) = self.redelivering.zip(self.counts)?;
        let (redelivered, time) =
            (counts.redelivered.saturating_sub(first.redelivered), now.duration_since(since));
        let finished = counts.finished.saturating_sub(first.finished);
        (redelivered >= LOOP_REDELIVERIES_MIN && time >= LOOP_AFTER).then_some((
            redelivered,
            finished,
            time,
        ))
    }

    /// Messages that polling consumers hold return by themselves, so only attached consumers count.
    fn stuck_for(&self, stats: &QueueStats, now: Instant) -> Option<Duration> {
        let limit = if stats.ready > 0 { STUCK_AFTER } else { STUCK_ALONE_AFTER };
        let time = now.duration_since(self.progress_at);
        (stats.consumers > 0 && stats.unacked > 0 && time >= limit).then_some(time)
    }

    /// Whether the oldest message is the same as last time, and the backlog no smaller.
    fn observe_head(&mut self, backlog: &Backlog, now: Instant) -> bool {
        let (age, ready) = (backlog.oldest_age, backlog.stats.ready);
        self.head.replace((now, age, ready)).is_some_and(|(at, age_before, ready_before)| {
            let expected = age_before + now.duration_since(at);
            ready >= ready_before && age + Duration::from_secs(1) >= expected
        })
    }
}

pub(super) fn check(queue: &Queue<'_>, track: &mut Track, now: Instant) -> Option<Finding> {
    let Backlog { stats, pollers, empty_takes, is_paused, oldest_age } = queue.backlog;
    if *is_paused {
        return Some(paused(queue));
    }
    if queue.role == Role::BridgeSource {
        return hung(queue);
    }
    if std::mem::replace(&mut track.empty_takes, *empty_takes) != *empty_takes {
        track.polled_at = Some(now);
    }
    let is_polled = *pollers > 0 || track.is_polled(now);
    let is_head_stuck = track.observe_head(queue.backlog, now);
    if let Some(time) = track.stuck_for(stats, now) {
        return Some(stuck(queue, time));
    }
    if let Some(finding) = hung(queue) {
        return Some(finding);
    }
    // Younger messages are in a retry queue's cycle, which ends.
    if let Some(found) = track.redelivery_loop(now).filter(|_| *oldest_age >= LOOP_AFTER) {
        return Some(redelivery_loop(queue, found));
    }
    if stats.ready == 0 {
        return None;
    }
    let is_throttled = is_within(track.throttled_at, THROTTLED_WITHIN, now);
    // The oldest message may also wait for the rate, or for its key.
    let is_withheld = is_throttled || stats.blocked > 0;
    if is_head_stuck
        && !is_withheld
        && let Some(finding) = unmatched(queue)
    {
        return Some(finding);
    }
    match queue.role {
        Role::Delay | Role::BridgeSource => None,
        Role::DeadLetters if !is_within(track.acknowledged_at, HANDLED_WITHIN, now) => {
            Some(dead_letters(queue).after(if is_polled { GRACE } else { Duration::ZERO }))
        }
        Role::Work if stats.consumers == 0 && !is_polled => Some(no_consumer(queue)),
        Role::Work | Role::DeadLetters => {
            track.growth_rate.map(|rate| falls_behind(queue, rate, is_throttled))
        }
    }
}

fn finding(
    queue: &Queue<'_>,
    kind: Kind,
    what: &str,
    reason: String,
    advice: &'static str,
) -> Finding {
    let title = format!("Queue {} {what}", queue.name.1);
    Finding::new(kind, About::Queue(queue.name.clone()), title, reason, advice)
}

fn paused(queue: &Queue<'_>) -> Finding {
    let waiting = messages(queue.backlog.stats.ready, "is", "are");
    let reason = format!("An operator has paused its deliveries, and {waiting} waiting.");
    finding(
        queue,
        Kind::QueuePaused,
        "is paused",
        reason,
        "Resume it when its consumers are ready.",
    )
}

/// The consumer that has been silent longest, if that is much longer than jobs take.
fn hung(queue: &Queue<'_>) -> Option<Finding> {
    let slowest = queue.consumers.iter().map(|consumer| consumer.slowest).max()?;
    let is_hung = |consumer: &&ConsumerStatus| {
        let blocks_others = consumer.unacked > 1 || queue.backlog.stats.ready > 0;
        let limit = if blocks_others { HUNG_AFTER } else { STUCK_ALONE_AFTER };
        consumer.silent_for >= Some(limit.max(slowest * HUNG_FACTOR))
    };
    let all = Vec::from_iter(queue.consumers.iter().filter(is_hung));
    let worst = all.iter().max_by_key(|consumer| consumer.silent_for)?;
    let mut reason = format!(
        "Consumer '{}' holds {}, and has settled none for {}.",
        worst.tag,
        counted(worst.unacked.into(), "message"),
        duration(worst.silent_for?)
    );
    if all.len() > 1 {
        reason += &format!(" {} are in that state.", counted(all.len() as u64, "consumer"));
    }
    let advice = "Check that worker. Close its connection to requeue the messages, and set a \
                  consumer timeout.";
    Some(finding(queue, Kind::HungConsumer, "has a hung consumer", reason, advice))
}

fn redelivery_loop(
    queue: &Queue<'_>,
    (redelivered, finished, time): (u64, u64, Duration),
) -> Finding {
    let reason = format!(
        "In {}, {} redelivered and {} processed.",
        duration(time),
        messages(redelivered, "was", "were"),
        messages(finished, "was", "were")
    );
    let advice = "Check why the consumers fail. A delivery limit with a dead-letter queue sets \
                  poison messages aside.";
    finding(queue, Kind::RedeliveryLoop, "keeps redelivering messages", reason, advice)
}

fn no_consumer(queue: &Queue<'_>) -> Finding {
    let ready = messages(queue.backlog.stats.ready, "is", "are");
    let reason = format!("{ready} ready, and no client is consuming or polling.");
    let advice = "Start the consuming application, or check that it uses this queue.";
    finding(queue, Kind::NoConsumer, "has no consumers", reason, advice).after(GRACE)
}

fn dead_letters(queue: &Queue<'_>) -> Finding {
    let reason =
        format!("{} could not be processed.", counted(queue.backlog.stats.ready, "message"));
    let advice = "Inspect the messages, fix the cause, and redrive them.";
    finding(queue, Kind::DeadLetters, "has dead letters", reason, advice)
}

fn falls_behind(queue: &Queue<'_>, rate: f64, is_throttled: bool) -> Finding {
    let reason = growing(rate, queue.backlog.stats.ready);
    let QueueStats { ready, blocked, .. } = queue.backlog.stats;
    let advice = if is_throttled {
        "Its policy limits deliveries. Raise its delivery-rate, or publish less."
    } else if blocked > ready / 2 {
        "Most messages wait for an earlier one with their key. Check what slows that key down."
    } else {
        "Add consumers, or check what slows them down."
    };
    finding(queue, Kind::FallsBehind, "is falling behind", reason, advice)
}

/// Whether a consumer cannot take another message until it settles one.
fn is_full(consumer: &ConsumerStatus) -> bool {
    consumer.unacked > 0 && consumer.prefetch.is_some_and(|limit| consumer.unacked >= limit)
}

fn stuck(queue: &Queue<'_>, time: Duration) -> Finding {
    let QueueStats { ready, unacked, .. } = queue.backlog.stats;
    let held = messages(unacked, "has", "have");
    let mut reason = format!("{held} been unacknowledged for {}.", duration(time));
    let mut active = queue.consumers.iter().filter(|consumer| consumer.is_active).peekable();
    if ready > 0 && active.peek().is_some() && active.all(is_full) {
        let waiting = messages(ready, "is", "are");
        reason += &format!(" Every consumer is at its prefetch limit, and {waiting} waiting.");
    }
    let advice = "Check that the consumers acknowledge messages. If one hangs, close its \
                  connection to requeue them.";
    finding(queue, Kind::Stuck, "has stuck consumers", reason, advice)
}

/// If every consumer has a selector and room for more, then no selector matches what is ready.
fn unmatched(queue: &Queue<'_>) -> Option<Finding> {
    let mut selectors = BTreeSet::new();
    for consumer in queue.consumers.iter().filter(|consumer| consumer.is_active) {
        let has_room = consumer.unacked == 0 || (consumer.prefetch.is_some() && !is_full(consumer));
        selectors.insert(consumer.selector.as_deref().filter(|_| has_room)?);
    }
    let mut named: Vec<&str> = selectors.iter().copied().take(SELECTORS_MAX).collect();
    named.extend((selectors.len() > SELECTORS_MAX).then_some("and others"));
    let which = match selectors.len() {
        0 => return None,
        1 => "the selector",
        _ => "any of the selectors",
    };
    let ready = messages(queue.backlog.stats.ready, "does", "do");
    let reason = format!("{ready} not match {which}: {}", quoted(&named.join("; ")));
    let advice = "Start a consumer for these messages, or fix the selector or their properties.";
    let what = "has messages that no consumer selects";
    Some(finding(queue, Kind::UnmatchedSelector, what, reason, advice).after(GRACE))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The finding after `seconds`, in which `change` sets the queue's state every five.
    fn after(seconds: u64, role: Role, change: impl Fn(u64, &mut QueueStats)) -> Option<Kind> {
        let (start, name) = (Instant::now(), ("/".into(), "q".into()));
        let (mut track, mut found) = (Track::new(start), None);
        for second in (0..=seconds).step_by(5) {
            let (now, mut backlog) = (start + Duration::from_secs(second), Backlog::default());
            change(second, &mut backlog.stats);
            backlog.oldest_age = Duration::from_secs(second);
            track.observe(&backlog.stats, now);
            let queue = Queue { name: &name, role, backlog: &backlog, consumers: &[] };
            found = check(&queue, &mut track, now);
        }
        found.map(|finding| finding.kind)
    }

    #[test]
    fn polling_consumers_count_until_they_stay_away() {
        let polled_once =
            |_, queue: &mut QueueStats| (queue.ready, queue.counters.fetched) = (5, 1);
        assert_eq!(after(60, Role::Work, polled_once), None);
        assert_eq!(after(300, Role::Work, polled_once), Some(Kind::NoConsumer));
        let brief_consumers = |second, queue: &mut QueueStats| {
            (queue.ready, queue.counters.delivered) = (5, second / 30);
        };
        assert_eq!(after(595, Role::Work, brief_consumers), None);
    }

    #[test]
    fn a_polled_queue_can_fall_behind() {
        let growing = |second: u64, queue: &mut QueueStats| {
            (queue.ready, queue.counters.fetched) = (1 + 3 * second, 1 + second);
        };
        assert_eq!(after(55, Role::Work, growing), None);
        assert_eq!(after(60, Role::Work, growing), Some(Kind::FallsBehind));
    }

    #[test]
    fn the_role_decides_what_waiting_messages_mean() {
        let waiting = |role| after(20, role, |_, queue| queue.ready = 5);
        assert_eq!(waiting(Role::Work), Some(Kind::NoConsumer));
        assert_eq!(waiting(Role::DeadLetters), Some(Kind::DeadLetters));
        assert_eq!(waiting(Role::Delay), None);
    }

    #[test]
    fn redeliveries_are_a_loop_unless_more_messages_are_processed() {
        let failing = |acknowledged_per_s: u64| {
            after(70, Role::Work, |second, queue| {
                (queue.unacked, queue.consumers) = (1, 1);
                queue.counters.redelivered = second;
                queue.counters.acknowledged = second * acknowledged_per_s;
                queue.counters.delivered = 1 + second + queue.counters.acknowledged;
            })
        };
        assert_eq!((failing(0), failing(2)), (Some(Kind::RedeliveryLoop), None));
    }

    #[test]
    fn consumers_are_stuck_if_they_settle_nothing() {
        let holding = |seconds, ready, deliveries_per_s: u64| {
            after(seconds, Role::Work, |second, queue| {
                (queue.ready, queue.unacked, queue.consumers) = (ready, 9, 1);
                queue.counters.delivered = 9 + second * deliveries_per_s;
            })
        };
        assert_eq!(holding(60, 5, 0), Some(Kind::Stuck));
        assert_eq!(holding(60, 5, 1), None);
        assert_eq!(holding(60, 0, 0), None, "one long job");
        assert_eq!(holding(600, 0, 0), Some(Kind::Stuck));
    }
}
