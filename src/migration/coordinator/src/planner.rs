//! Decides whether the other broker can take over, and which backlogs must arrive first. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use isthmus_api::migrations::MoveKind;
use isthmus_api::migrations::cutover::{
    self, Obstacle, ObstacleKind, PAUSE_SECONDS_MAX, SwitchBrokers, SwitchCheck,
};

use crate::Side;
use crate::snapshot::{Backlog, QueueKey, Role, Snapshot};

/// The estimate of the pause. A small machine on a local network is about twice as fast.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PER_QUEUE: Duration = Duration::from_micros(500);
const PER_BACKLOG: Duration = Duration::from_millis(40);
const PER_MESSAGE: Duration = Duration::from_micros(400);
const PER_MIB: Duration = Duration::from_millis(50);
/// Only silence shows that a stream has been copied.
const FOR_STREAMS: Duration = Duration::from_secs(4);

/// The most obstacles of a kind, and the most backlogs, that a check lists.
const LISTED_MAX: usize = 50;

/// The most queues that the obstacle of a long pause names.
const LARGEST_MAX: usize = 5;

pub(crate) struct Plan {
    pub(crate) check: SwitchCheck,
    /// The queues that do not move during the pause.
    pub(crate) later: BTreeSet<QueueKey>,
}

impl Plan {
    /// Whether nothing is in the way but queues that may empty by themselves.
    pub(crate) fn is_only_busy(&self) -> bool {
        self.check.obstacles.iter().all(|it| it.kind == ObstacleKind::Busy)
    }
}

fn advice(kind: ObstacleKind, from: Side) -> &'static str {
    match (kind, from) {
        (ObstacleKind::Client, _) => {
            "Point these clients at this broker, or stop them. Stop the old broker's shovels and \
             federation links, and resume their copies here after the cutover."
        }
        (ObstacleKind::Login, _) => {
            "Correct these users or their permissions, or ignore this with --force."
        }
        (ObstacleKind::Drift, Side::Old) => {
            "Repeat these changes here, for example with `isthmus migrate apply --overwrite`, and \
             delete what exists only here, unless you want it. --force ignores them."
        }
        (ObstacleKind::Drift, Side::Here) => {
            "Repeat these changes at the old broker, or ignore them with --force."
        }
        (ObstacleKind::Busy, _) => {
            "Let their consumers empty them, and try again. If they are never empty, stop their \
             publishers briefly. --force ignores this."
        }
        (ObstacleKind::Pause, _) => {
            "Let consumers shorten these backlogs, raise --max-pause, or name with --later the queues \
             whose order does not matter."
        }
        (ObstacleKind::Loss, _) => {
            "This stays behind. Let its clients empty and delete it, or accept that with --accept-loss."
        }
        (ObstacleKind::Setup, _) => "Fix this first.",
    }
}

fn is_accepted(kind: ObstacleKind, terms: &SwitchBrokers) -> bool {
    match kind {
        ObstacleKind::Login | ObstacleKind::Drift | ObstacleKind::Busy => terms.force,
        ObstacleKind::Loss => terms.accept_loss,
        ObstacleKind::Client | ObstacleKind::Pause | ObstacleKind::Setup => false,
    }
}

fn estimate(queues: usize, first: &[&Backlog], has_streams: bool) -> Duration {
    let moving = first.iter().map(|it| {
        PER_BACKLOG
            + PER_MESSAGE.mul_f64(it.messages as f64)
            + PER_MIB.mul_f64((it.reported_bytes >> 20) as f64)
    });
    PAUSE_MIN
        + PER_QUEUE.mul_f64(queues as f64)
        + FOR_STREAMS * u32::from(has_streams)
        + moving.sum::<Duration>()
}

fn why_busy(backlog: &Backlog) -> String {
    let what = match backlog.role {
        Role::Hashed => "is behind a hash exchange, whose keys will change queues",
        Role::Subscribed => "is a durable subscription, whose messages cannot go back",
        _ => "would exceed its length limit at the other broker, unless it is named with --later",
    };
    format!("{} {what}, and has {} messages", backlog.key, backlog.messages)
}

/// The plan for a switch away from the broker `from`.
pub(crate) fn plan(snapshot: &Snapshot, from: Side, terms: &SwitchBrokers) -> Plan {
    let all = &snapshot.backlogs;
    let is_named = |it: &Backlog| terms.later.contains(&it.key.name);
    let is_later = |it: &Backlog| match it.role {
        Role::Ordered | Role::Hashed => is_named(it),
        Role::Copied => false,
        Role::Later | Role::Timed | Role::Subscribed => true,
    };
    let mut filled =
        Vec::from_iter(all.iter().filter(|it| it.messages > 0 && it.role != Role::Copied));
    filled.sort_by_key(|it| Reverse(it.messages));
    let (later, first): (Vec<&Backlog>, Vec<&Backlog>) = filled.iter().partition(|it| is_later(it));
    let streams = Vec::from_iter(all.iter().filter(|it| it.kind == MoveKind::Stream));
    let pause_seconds =
        estimate(all.len(), &first, !streams.is_empty()).as_secs_f64().ceil() as u64;
    let limit = terms.max_pause_seconds.unwrap_or(PAUSE_SECONDS_MAX);
    let too_long = (pause_seconds > limit).then(|| {
        let largest = first
            .iter()
            .take(LARGEST_MAX)
            .map(|it| format!("; {} has {} messages", it.key, it.messages));
        format!(
            "clients would wait about {pause_seconds} s, and the limit is {limit} s{}",
            String::from_iter(largest)
        )
    });
    let renumbered = streams.iter().map(|it| {
        format!(
            "the offsets in stream {}: its messages are copied, but numbered from 0 again, and only \
             the stored offsets of the names in --stream-consumer are translated",
            it.key
        )
    });
    let unknown = terms.later.iter().filter(|name| !all.iter().any(|it| it.key.name == **name));
    let unknown = unknown.map(|name| format!("there is no queue '{name}' (--later)"));
    let found: [(ObstacleKind, Vec<String>); 7] = [
        (ObstacleKind::Client, snapshot.direct_clients.clone()),
        (ObstacleKind::Login, snapshot.refusals.clone()),
        (ObstacleKind::Drift, snapshot.drift.clone()),
        (
            ObstacleKind::Busy,
            filled
                .iter()
                .filter(|it| it.must_be_empty() || it.exceeds_limit() && !is_later(it))
                .map(|it| why_busy(it))
                .collect(),
        ),
        (ObstacleKind::Pause, Vec::from_iter(too_long)),
        (ObstacleKind::Loss, snapshot.immovable.iter().cloned().chain(renumbered).collect()),
        (ObstacleKind::Setup, snapshot.unprepared.iter().cloned().chain(unknown).collect()),
    ];
    let obstacles = found.into_iter().flat_map(|(kind, texts)| {
        let advice = advice(kind, from);
        shortened(texts).map(move |text| Obstacle { kind, text, advice: advice.to_owned() })
    });
    let (accepted, obstacles): (Vec<_>, Vec<_>) =
        obstacles.partition(|it| is_accepted(it.kind, terms));
    let shown = filled.iter().take(LISTED_MAX).map(|it| cutover::Backlog {
        vhost: it.key.vhost.clone(),
        name: it.key.name.clone(),
        messages: it.messages,
        first: !is_later(it),
    });
    let check = SwitchCheck {
        ready: obstacles.is_empty(),
        obstacles,
        accepted,
        unchecked: snapshot.unchecked.clone(),
        pause_seconds,
        messages_first: first.iter().map(|it| it.messages).sum(),
        messages_later: later.iter().map(|it| it.messages).sum(),
        backlogs: shown.collect(),
    };
    Plan { check, later: all.iter().filter(|it| is_later(it)).map(|it| it.key.clone()).collect() }
}

/// The first of `texts`, and how many more there are.
pub(crate) fn shortened(texts: Vec<String>) -> impl Iterator<Item = String> {
    let more = texts.len().saturating_sub(LISTED_MAX);
    texts.into_iter().take(LISTED_MAX).chain((more > 0).then(|| format!("and {more} more")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Room;

    fn backlog(name: &str, role: Role, messages: u64) -> Backlog {
        Backlog {
            key: QueueKey { vhost: "/".into(), name: name.into() },
            kind: MoveKind::Queue,
            role,
            messages,
            consumers: 0,
            reported_messages: 0,
            reported_bytes: 0,
            room: Room::default(),
            is_used: false,
        }
    }

    fn obstacles(snapshot: &Snapshot, terms: &SwitchBrokers) -> Vec<ObstacleKind> {
        plan(snapshot, Side::Old, terms).check.obstacles.iter().map(|it| it.kind).collect()
    }

    #[test]
    fn only_ordered_backlogs_lengthen_the_pause() {
        let of =
            |role| Snapshot { backlogs: vec![backlog("q", role, 500_000)], ..Snapshot::default() };
        let terms = SwitchBrokers::default();
        assert_eq!(obstacles(&of(Role::Ordered), &terms), [ObstacleKind::Pause]);
        assert_eq!(obstacles(&of(Role::Later), &terms), []);
        let named =
            |name: &str| SwitchBrokers { later: vec![name.into()], ..SwitchBrokers::default() };
        assert_eq!(plan(&of(Role::Ordered), Side::Old, &named("q")).later.len(), 1);
        assert_eq!(obstacles(&of(Role::Ordered), &named("q")), []);
        assert_eq!(obstacles(&of(Role::Later), &named("misspelt")), [ObstacleKind::Setup]);
    }

    #[test]
    fn a_backlog_must_fit_into_its_queue() {
        let with = |room| {
            let room = Room { messages: Some(room), bytes: None };
            let backlogs = vec![Backlog { room, ..backlog("q", Role::Ordered, 25) }];
            obstacles(&Snapshot { backlogs, ..Snapshot::default() }, &SwitchBrokers::default())
        };
        assert_eq!((with(24), with(25)), (vec![ObstacleKind::Busy], vec![]));
    }

    #[test]
    fn no_option_accepts_a_direct_client_and_force_accepts_no_loss() {
        let one = || vec![String::new()];
        let snapshot = Snapshot {
            backlogs: vec![backlog("shard", Role::Hashed, 1)],
            direct_clients: one(),
            refusals: one(),
            drift: one(),
            immovable: one(),
            ..Snapshot::default()
        };
        let forced = SwitchBrokers { force: true, ..SwitchBrokers::default() };
        assert_eq!(obstacles(&snapshot, &SwitchBrokers::default()).len(), 5);
        assert_eq!(obstacles(&snapshot, &forced), [ObstacleKind::Client, ObstacleKind::Loss]);
        assert_eq!(
            obstacles(&snapshot, &SwitchBrokers { accept_loss: true, ..forced }),
            [ObstacleKind::Client]
        );
    }
}
