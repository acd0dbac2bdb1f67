//! One step of the follower: it defines the missing moves, and turns the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use isthmus_api::migrations::following::{Attention, FollowDirection as Direction, FollowedQueue};
use isthmus_broker::{Client, Receivers, Topology, User};
use isthmus_model::CommandError;
use tokio::time::Instant;

use super::limits::Budget;
use super::local;
use super::old::{OldBroker, OldSource};
use super::rule::{self, Presence};
use super::stored::Migration;
use super::topics::Topics;
use crate::migration::actions::Acting;
use crate::migration::subscribers::{Hold, relay};
use crate::migration::{Kind, Move, names, replaced};
use crate::stored::{Key, Owner};
use crate::supervisor::Bridges;

/// How long a poll counts as a use. RabbitMQ updates its statistics every 5 s.
const POLL_COUNTS_FOR: Duration = Duration::from_secs(10);

/// How long RabbitMQ may list the consumer of a move that has stopped.
const LISTED_FOR: Duration = Duration::from_secs(15);

/// When a move that could not be defined or turned is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Moves that are turned at the same time.
const TURNS_MAX: usize = 32;

/// What the follower remembers of a queue during a term.
pub(super) struct Track {
    here: Presence,
    old: Presence,
    /// The old broker's count of polls, and when it last grew.
    polls: Option<(u64, Option<Instant>)>,
    /// When its move last read from the old broker.
    read_at: Option<Instant>,
    /// When a topic last had a subscriber, or may have had one.
    subscribed_at: Instant,
    /// Since when a topic's move has been forwarding in both directions.
    forwards_since: Option<Instant>,
    /// The last attempt, if it has failed.
    failed: Option<(Change, Instant, String)>,
}

pub(super) type Tracks = BTreeMap<Key, Track>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Define,
    Turn(Direction),
    /// A wildcard's move begins to forward to the old broker, in place of those that it covers.
    TakeOver,
    /// Its queue is gone at both brokers, or its topic no longer needs it.
    Delete,
}

pub(super) struct Step<'a> {
    pub(super) bridges: &'a Bridges,
    pub(super) migration: &'a Migration,
    pub(super) user: &'a dyn User,
    pub(super) operator: &'a Client,
    /// `None` if it could not be observed.
    pub(super) old: Option<&'a OldBroker>,
    /// Whether backlogs without consumers are moved too.
    pub(super) is_draining: bool,
    /// Whether existing moves get the migration's current settings.
    pub(super) redefines: bool,
}

/// One queue, topic or client ID.
struct Seen<'a> {
    key: &'a Key,
    found: Option<&'a Move>,
    here: Option<Receivers>,
    old: Option<&'a OldSource>,
    /// Whether it would drop or reject messages at either broker while they wait.
    is_limited: bool,
    /// Whether its move omits a durable subscription.
    is_outdated: bool,
}

impl Move {
    pub(super) fn direction(&self) -> Direction {
        match (self.forward.is_running(), self.rollback().is_some()) {
            (true, true) => Direction::Both,
            (true, false) => Direction::Here,
            (false, true) => Direction::Old,
            (false, false) => Direction::None,
        }
    }

    pub(super) fn id(&self) -> Key {
        Key::new(&self.forward.key.vhost, &self.name)
    }

    pub(super) fn set_followed(&self, is_followed: bool) {
        for leg in self.back.iter().chain([&self.forward]) {
            leg.meter.lock().is_followed = is_followed;
        }
    }
}

impl Track {
    fn new(now: Instant, current: Direction) -> Track {
        Track {
            here: Presence::new(now, current == Direction::Old),
            old: Presence::new(now, current == Direction::Here),
            polls: None,
            read_at: None,
            subscribed_at: now,
            forwards_since: None,
            failed: None,
        }
    }

    /// The applications' consumers at the old broker.
    fn old_consumers(&self, old: &OldSource, now: Instant) -> u32 {
        let may_be_own = self.read_at.is_some_and(|at| now - at < LISTED_FOR);
        old.consumers - u32::from(old.has_anonymous_link && may_be_own)
    }

    /// Notes what was seen, and applies the rule.
    fn decide(&mut self, seen: &Seen<'_>, hold: Duration, now: Instant) -> Direction {
        let hold = if seen.is_limited { Duration::ZERO } else { hold };
        let current = seen.found.map_or(Direction::None, Move::direction);
        if current == Direction::Here {
            self.read_at = Some(now);
        }
        let here = seen.here.unwrap_or_default();
        let is_polled = here.polled_ago.is_some_and(|ago| ago < POLL_COUNTS_FOR);
        let here = self.here.see(now, here.consumers > 0, is_polled);
        let Some(old) = seen.old else {
            self.old = Presence::new(now, false);
            return rule::decide(current, here, None, hold);
        };
        let polled_at =
            self.polls.and_then(|(before, at)| if old.polls > before { Some(now) } else { at });
        self.polls = Some((old.polls, polled_at));
        let is_polled = polled_at.is_some_and(|at| now - at < POLL_COUNTS_FOR);
        let has_consumers = self.old_consumers(old, now) > 0;
        let old = self.old.see(now, has_consumers, is_polled);
        rule::decide(current, here, Some(old), hold)
    }
}

impl Step<'_> {
    pub(super) fn topics(&self, topology: &Topology, moves: &BTreeMap<Key, Move>) -> Topics {
        let old = self.old.filter(|_| self.migration.is_activemq);
        old.map(|old| Topics::new(topology, &self.migration.vhost, &old.topics, moves))
            .unwrap_or_default()
    }

    /// What to do about the existing move of a topic.
    fn change_of_topic(&self, found: &Move, topics: &Topics, tracks: &Tracks) -> Option<Change> {
        let track = tracks.get(&found.id()).filter(|_| self.old.is_some())?;
        let replacements = topics.replacements(&found.name);
        if !replacements.is_empty() {
            let mut since = replacements.iter().filter_map(|it| tracks.get(*it)?.forwards_since);
            return since.any(|time| found.has_passed(time)).then_some(Change::Delete);
        }
        if track.subscribed_at.elapsed() > Duration::from_secs(self.migration.hold_seconds) {
            Some(Change::Delete)
        } else if self.redefines {
            Some(Change::Define)
        } else if found.direction() != Direction::Both {
            Some(Change::Turn(Direction::Both))
        } else {
            let is_waiting = found.is_connected_both_ways() && track.forwards_since.is_none();
            is_waiting.then_some(Change::TakeOver)
        }
    }

    /// Why the follower must not touch a move.
    fn obstacle(&self, found: &Move) -> Option<String> {
        let failures = found.forward.meter.lock().failures.clone();
        if !self.migration.covers(found) {
            Some("it has a move from another broker; finish that move".to_owned())
        } else if found.forward.plan.owner == Owner::Nobody {
            Some("its move was imported; resume or delete its bridges".to_owned())
        } else {
            // Resuming it could use up the deliveries of a message.
            failures.into_iter().flatten().find(|it| it.halts()).map(|it| it.text.to_string())
        }
    }

    /// What to do about `seen`, for which the rule says `ruled`. If it `drains`, its backlog is moved
    /// although it has no consumers here.
    fn change(&self, seen: &Seen<'_>, ruled: Direction, drains: bool) -> Option<Change> {
        let (name, is_observed) = (&*seen.key.name, self.old.is_some());
        let current = seen.found.map(Move::direction);
        let is_stream = seen.old.is_some_and(|old| old.attention.contains(&Attention::Stream))
            || seen.found.is_some_and(|it| it.kind() == Kind::Stream);
        let is_client = name.starts_with(names::CLIENT);
        let wanted = match (seen.here, seen.old) {
            _ if name == names::SCHEDULER && self.is_draining => Direction::Here,
            _ if name == names::SCHEDULER => Direction::None,
            _ if name.starts_with(names::TOPIC) && self.is_draining => Direction::Here,
            _ if name.starts_with(names::TOPIC) => Direction::Both,
            _ if !is_observed && (is_stream || is_client) => return None,
            (Some(_), None) if !is_observed => ruled,
            (None, None) if is_observed && current == Some(Direction::None) => {
                return Some(Change::Delete);
            }
            // A bridge would create a deleted queue again.
            (None, _) | (_, None) => {
                return current
                    .is_some_and(|it| it != Direction::None)
                    .then_some(Change::Turn(Direction::None));
            }
            _ if is_stream => Direction::Here,
            // Moving the messages of a retry queue would restart their timers.
            (Some(here), Some(old))
                if drains
                    && !here.is_timer
                    && (old.messages != Some(0)
                        || is_client
                        || current == Some(Direction::Here)) =>
            {
                Direction::Here
            }
            _ if is_client && ruled == Direction::Old => Direction::None,
            _ => ruled,
        };
        match current {
            // Defining it creates the subscriptions here, which would collect messages.
            None if is_client && wanted != Direction::Here => None,
            None => is_observed.then_some(Change::Define),
            Some(_) if self.redefines => Some(Change::Define),
            Some(_) if seen.is_outdated && wanted == Direction::Here => Some(Change::Define),
            Some(current) => (current != wanted).then_some(Change::Turn(wanted)),
        }
    }

    fn row(&self, seen: &Seen<'_>, track: &Track, now: Instant) -> FollowedQueue {
        let mut attention = seen.old.map(|old| old.attention.clone()).unwrap_or_default();
        attention.extend(seen.here.into_iter().flat_map(local::attention));
        let running = seen.found.map(|it| it.rollback().unwrap_or(&it.forward));
        let failure =
            running.and_then(|leg| leg.meter.lock().failures.iter().flatten().next().cloned());
        FollowedQueue {
            vhost: seen.key.vhost.to_string(),
            name: seen.key.name.to_string(),
            direction: seen.found.map_or(Direction::None, Move::direction),
            manual: self.migration.is_manual(seen.key),
            consumers_here: seen.here.map(|here| here.consumers),
            consumers_old: seen.old.map(|old| track.old_consumers(old, now)),
            messages_here: seen.here.map(|here| here.messages),
            messages_old: seen.old.and_then(|old| old.messages),
            attention: attention.into_iter().collect(),
            problem: (track.failed.as_ref().map(|failed| failed.2.clone()))
                .or(failure.map(|it| it.text.to_string())),
        }
    }

    /// Returns the state of each queue before the changes.
    pub(super) async fn run(
        &self,
        tracks: &mut Tracks,
    ) -> Result<Vec<FollowedQueue>, CommandError> {
        let (shared, migration) = (&self.bridges.shared, self.migration);
        let moves = self.bridges.moves(None, None).into_iter().map(|each| (each.id(), each));
        let moves: BTreeMap<Key, Move> = moves.collect();
        let topology = local::topology(shared).await?;
        let mut keys: BTreeSet<Key> =
            moves.values().filter(|each| migration.covers(each)).map(Move::id).collect();
        keys.extend(self.old.iter().flat_map(|old| old.sources.keys().cloned()));
        let topics = self.topics(&topology, &moves);
        let closed_relays = self.bridges.closed_relays(&migration.vhost);
        let mut more = topics.wanted.clone();
        if self.is_draining && self.old.is_some_and(|old| old.has_jobs) {
            more.push(names::SCHEDULER.to_owned());
        }
        keys.extend(more.iter().map(|name| Key::new(&migration.vhost, name)));
        let subscriptions = self.old.map_or(&[][..], |old| &old.subscriptions[..]);
        let (ended, alike): (Vec<_>, Vec<_>) = (subscriptions.iter().cloned())
            .partition(|old| replaced::is_old_replaced(&topology, &migration.vhost, old));
        if migration.is_activemq && self.old.is_some() {
            self.bridges
                .hold_subscriptions(&migration.vhost, Hold::Followed, subscriptions)
                .await?;
        }
        let policies = local::policies(shared).await?;
        let sources = local::sources(shared, &topology, &keys, subscriptions).await?;

        let (now, hold) = (Instant::now(), Duration::from_secs(migration.hold_seconds));
        tracks.retain(|key, _| keys.contains(key));
        let (mut rows, mut changes) = (Vec::new(), Vec::new());
        for key in &keys {
            let (found, here) = (moves.get(key), sources.get(key));
            let old = self.old.and_then(|it| it.sources.get(key));
            let is_limited = here.is_some_and(|it| it.is_limited)
                || old.is_some_and(|it| it.is_limited)
                || migration.is_activemq && policies.is_selector_aware(&key.vhost, &key.name);
            let is_outdated =
                found.is_some_and(|it| alike.iter().any(|old| it.omits(&topology, old)));
            let here = here.map(|it| it.receivers);
            let seen = Seen { key, found, here, old, is_limited, is_outdated };
            let current = found.map_or(Direction::None, Move::direction);
            let track = tracks.entry(key.clone()).or_insert_with(|| Track::new(now, current));
            let ruled = track.decide(&seen, hold, now);
            let (is_manual, obstacle) =
                (migration.is_manual(key), found.and_then(|it| self.obstacle(it)));
            let is_followed = !is_manual && obstacle.is_none();
            if let Some(found) = found {
                found.set_followed(is_followed);
            }
            let drains =
                self.is_draining && seen.old.is_some_and(|old| track.old_consumers(old, now) == 0);
            let change = match found.filter(|it| it.kind() == Kind::Topic && !self.is_draining) {
                Some(found) => {
                    if self.old.is_none() || !is_followed || topics.has_subscribers(&key.name) {
                        track.subscribed_at = now;
                    }
                    let forwards = found.is_connected_both_ways()
                        && !closed_relays.contains(&relay(&key.name));
                    track.forwards_since = forwards.then(|| track.forwards_since.unwrap_or(now));
                    self.change_of_topic(found, &topics, tracks)
                }
                None => self.change(&seen, ruled, drains),
            };
            let change = change.filter(|_| is_followed);
            let Some(track) = tracks.get_mut(key) else { continue };
            track.failed.take_if(|failed| Some(failed.0) != change);
            if track.failed.as_ref().is_none_or(|failed| now - failed.1 >= RETRY_AFTER) {
                changes.extend(change.map(|change| (key, change)));
            }
            let row = self.row(&seen, track, now);
            let client_id = key.name.strip_prefix(names::CLIENT);
            let problem = (obstacle.or(row.problem.clone())).or_else(|| {
                let old = ended.iter().find(|old| Some(&*old.client_id) == client_id)?;
                Some(replaced::advice(&old.name))
            });
            rows.push(FollowedQueue { problem, ..row });
        }

        let mut failures = self.withhold_excess(&mut changes, &moves);
        failures.extend(self.turn(&changes, &moves).await);
        failures.extend(self.define(&changes).await);
        for (key, change, problem) in failures {
            if let Some(row) =
                rows.iter_mut().find(|it| *it.vhost == *key.vhost && *it.name == *key.name)
            {
                row.problem = Some(problem.clone());
            }
            let Some(track) = tracks.get_mut(&key) else { continue };
            if track.failed.as_ref().is_none_or(|failed| failed.2 != problem) {
                let (vhost, queue) = (&*key.vhost, &*key.name);
                tracing::warn!(
                    vhost,
                    queue,
                    error = problem,
                    "a queue cannot follow its consumers; see `isthmus migrate status`"
                );
            }
            track.failed = Some((change, Instant::now(), problem));
        }
        Ok(rows)
    }

    /// Removes the new moves that the old broker has no connections for, and returns them as failures.
    fn withhold_excess(
        &self,
        changes: &mut Vec<(&Key, Change)>,
        moves: &BTreeMap<Key, Move>,
    ) -> Vec<(Key, Change, String)> {
        let mut budget =
            Budget::new(self.migration, self.old.map_or(&[][..], |old| &old.limits[..]));
        for (key, _) in moves.iter().filter(|(_, each)| self.migration.covers(each)) {
            budget.add(key);
        }
        let mut failures = Vec::new();
        changes.retain(|&(key, change)| {
            let refusal = if moves.contains_key(key) { None } else { budget.admit(key).err() };
            let fits = refusal.is_none();
            failures.extend(refusal.map(|text| (key.clone(), change, text)));
            fits
        });
        failures
    }

    fn acting<'s>(&'s self, vhost: &'s str) -> Acting<'s> {
        Acting { bridges: self.bridges, user: self.user, operator: self.operator, vhost }
    }

    async fn apply(&self, key: &Key, found: &Move, change: Change) -> Result<(), CommandError> {
        let (acting, vhost, queue) = (self.acting(&key.vhost), &*key.vhost, &*key.name);
        let direction = match change {
            Change::Turn(direction) => direction,
            Change::TakeOver => return self.bridges.take_over_topics(found).await,
            _ => return acting.retire(found).await,
        };
        acting.turn(found, direction).await?;
        tracing::info!(vhost, queue, to = direction.name(), "migration direction changed");
        Ok(())
    }

    /// Turns and deletes moves. Returns the failures.
    async fn turn(
        &self,
        changes: &[(&Key, Change)],
        moves: &BTreeMap<Key, Move>,
    ) -> Vec<(Key, Change, String)> {
        let mut turns = Vec::new();
        for &(key, change) in changes {
            turns.extend(
                moves.get(key).filter(|_| change != Change::Define).map(|it| (key, it, change)),
            );
        }
        let mut failures = Vec::new();
        for group in turns.chunks(TURNS_MAX) {
            let mut running = Vec::new();
            for &(key, found, change) in group {
                running.push(self.apply(key, found, change));
            }
            for (&(key, _, change), result) in group.iter().zip(join_all(running).await) {
                failures.extend(result.err().map(|error| (key.clone(), change, error.to_string())));
            }
        }
        failures
    }

    /// Defines moves. Returns the failures.
    async fn define(&self, changes: &[(&Key, Change)]) -> Vec<(Key, Change, String)> {
        let mut by_vhost = BTreeMap::<Arc<str>, Vec<String>>::new();
        for (key, _) in changes.iter().filter(|it| it.1 == Change::Define) {
            by_vhost.entry(Arc::clone(&key.vhost)).or_default().push(key.name.to_string());
        }
        let mut failures = Vec::new();
        for (vhost, names) in by_vhost {
            let request = self.migration.request(&vhost, names.clone());
            let failed: Vec<_> = match self.acting(&vhost).start(request, true).await {
                Ok(all) => all.into_iter().filter_map(|it| Some((it.name, it.error?))).collect(),
                Err(error) => names.into_iter().map(|name| (name, error.to_string())).collect(),
            };
            for (name, problem) in failed {
                failures.push((Key::new(&vhost, &name), Change::Define, problem));
            }
        }
        failures
    }
}
