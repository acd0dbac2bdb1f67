//! Decides in which direction a queue is forwarded.

use std::time::Duration;

use isthmus_api::migrations::following::FollowDirection as Direction;
use tokio::time::Instant;

/// Forwarding continues for this long after the destination's last consumer has left, because some
/// clients create a consumer for each message.
const LINGER: Duration = Duration::from_secs(2);

/// A queue at one broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Side {
    has_consumers: bool,
    /// A polling client keeps messages where they are, but attracts none: it may be an operator.
    is_polled: bool,
    /// The time since either was last true.
    unused_for: Duration,
}

impl Side {
    fn is_used(self) -> bool {
        self.has_consumers || self.is_polled
    }
}

/// When a queue was last used at one broker; `None` for long ago.
#[derive(Clone, Copy, Debug)]
pub(super) struct Presence(Option<Instant>);

impl Presence {
    /// After a failover or an outage, consumers may be about to reconnect, so the hold time begins.
    /// It has already passed at the source of a running move.
    pub(super) fn new(now: Instant, is_source: bool) -> Presence {
        Presence((!is_source).then_some(now))
    }

    pub(super) fn see(&mut self, now: Instant, has_consumers: bool, is_polled: bool) -> Side {
        if has_consumers || is_polled {
            self.0 = Some(now);
        }
        Side { has_consumers, is_polled, unused_for: self.0.map_or(Duration::MAX, |at| now - at) }
    }
}

/// `old` is `None` while the old broker cannot be observed. Then nothing starts.
pub(super) fn decide(
    current: Direction,
    here: Side,
    old: Option<Side>,
    hold: Duration,
) -> Direction {
    let keeps = |to: Side| to.has_consumers || !to.is_polled && to.unused_for < LINGER;
    let starts =
        |from: Side, to: Side| !from.is_used() && from.unused_for >= hold && to.has_consumers;
    match (current, old) {
        (Direction::Here, _) if !old.is_some_and(Side::is_used) && keeps(here) => current,
        (Direction::Old, _) if !here.is_used() && old.is_none_or(keeps) => current,
        (_, Some(old)) if starts(old, here) => Direction::Here,
        (_, Some(old)) if starts(here, old) => Direction::Old,
        _ => Direction::None,
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Whether a broker has consumers, and whether it is polled.
    type Use = (bool, bool);

    const CONSUMED: Use = (true, false);
    const UNUSED: Use = (false, false);

    /// The direction after each second.
    fn run(history: &[(Use, Option<Use>)], hold: u32) -> Vec<Direction> {
        let (mut now, mut current) = (Instant::now(), Direction::None);
        let [mut here, mut old] = [Presence::new(now, false); 2];
        let step = |(at_here, at_old): &(Use, Option<Use>)| {
            let seen = at_old.map(|it| old.see(now, it.0, it.1));
            if seen.is_none() {
                old = Presence::new(now, false);
            }
            current = decide(current, here.see(now, at_here.0, at_here.1), seen, SECOND * hold);
            now += SECOND;
            current
        };
        history.iter().map(step).collect()
    }

    fn random_history(rng: &mut StdRng) -> Vec<(Use, Option<Use>)> {
        let mut history = Vec::new();
        while history.len() < 300 {
            let [here, old] = [(); 2].map(|()| (rng.random_bool(0.5), rng.random_bool(0.1)));
            let state = (here, rng.random_bool(0.9).then_some(old));
            history.extend(std::iter::repeat_n(state, rng.random_range(1..15)));
        }
        history
    }

    #[test]
    fn messages_leave_only_an_unused_broker_after_the_hold_time() {
        let mut starts = 0;
        for seed in 0..500 {
            let mut rng = StdRng::seed_from_u64(seed);
            let (history, hold) = (random_history(&mut rng), rng.random_range(1..10));
            let directions = run(&history, hold);
            for (at, direction) in directions.iter().copied().enumerate() {
                let ends = |at: usize| match (direction, history[at]) {
                    (Direction::Here, (here, old)) => (old, Some(here)),
                    (_, (here, old)) => (Some(here), old),
                };
                if direction == Direction::None {
                    continue;
                }
                assert!(ends(at).0.is_none_or(|from| from == UNUSED), "seed {seed} at {at}");
                let had_consumers = |at| ends(at).1.is_none_or(|to| to != UNUSED);
                assert!((at.saturating_sub(2)..=at).any(had_consumers), "seed {seed} at {at}");
                if at == 0 || directions[at - 1] != direction {
                    starts += 1;
                    assert!(ends(at).1.is_some_and(|to| to.0), "seed {seed} at {at}");
                    let mut held = at + 1 - hold as usize..=at;
                    assert!(held.all(|at| ends(at).0 == Some(UNUSED)), "seed {seed} at {at}");
                }
            }
        }
        assert!(starts > 1000, "{starts}");
    }

    #[test]
    fn any_history_ends_in_the_direction_of_the_consumers() {
        let ends = [
            (CONSUMED, UNUSED, Direction::Here),
            (UNUSED, CONSUMED, Direction::Old),
            (CONSUMED, CONSUMED, Direction::None),
            (UNUSED, UNUSED, Direction::None),
            (CONSUMED, (false, true), Direction::None),
        ];
        for seed in 0..500 {
            let mut rng = StdRng::seed_from_u64(seed);
            let (before, hold) = (random_history(&mut rng), rng.random_range(2..10));
            for (here, old, expected) in ends {
                let rest = std::iter::repeat_n((here, Some(old)), hold as usize + 1);
                let history: Vec<_> = before.iter().copied().chain(rest).collect();
                assert_eq!(run(&history, hold).last(), Some(&expected), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_restart_within_the_hold_time_moves_nothing() {
        let (both, restarting) = ((CONSUMED, Some(CONSUMED)), (UNUSED, Some(CONSUMED)));
        let history = [[both; 9], [restarting; 9], [both; 9]].concat();
        assert!(run(&history, 10).iter().all(|it| *it == Direction::None));
        assert!(run(&history, 9).contains(&Direction::Old));
    }
}
