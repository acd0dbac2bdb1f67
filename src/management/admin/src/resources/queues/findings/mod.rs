//! Chooses the queues that may have a problem, and collects what the rules need to know of them.
//!
//! Empty queues cost one look at the mirror's marks. Only the largest of the others are read from
//! the core.

mod consumed;
mod dead_letters;
mod rules;

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_broker::{Backlog, ConsumerStatus, Leader, QueueEntry, QueueStats};
use isthmus_model::federation::{FEDERATION, MESH};
use isthmus_model::internal::PARKED_PREFIX;
use isthmus_model::{IdMap, QueueId, now_ms};

use self::consumed::Consumed;
use self::dead_letters::Routes;
use self::rules::{Queue, Role, Track, check};
use crate::api::findings::finding::{Finding, Name};
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError};
use crate::mirror::{Placed, QueueFlags, Queues, Wanted};
use crate::{internal, pace};

/// Queues that are examined in one evaluation: those with the most messages.
const EXAMINED_MAX: usize = 1_000;

/// Queues that are read in one turn.
const SLICE: usize = 20;

/// The consumers of a queue are not listed if it has more.
const CONSUMERS_MAX: u32 = 200;

/// What bridges and SNS use queues for.
#[derive(Debug)]
pub(crate) struct Roles {
    pub(crate) bridge_sources: HashSet<Name>,
    pub(crate) dead_letter_queues: HashSet<Name>,
}

#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// Of queues that have messages, or were polled recently.
    tracks: IdMap<QueueId, Track>,
    dead_letters: Routes,
}

/// A queue that is examined.
struct Suspect {
    name: Name,
    entry: QueueEntry,
}

/// What the core knows of it.
type Reading = (Backlog, Vec<ConsumerStatus>);

impl Checks {
    pub(crate) async fn check(
        &mut self,
        api: &Api,
        view: View,
        roles: Roles,
        now: Instant,
    ) -> Result<Vec<Finding>, ApiError> {
        let mut known = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
        let mut this = std::mem::take(self);
        let (mut this, suspects, consumed, view) = spawn_blocking(move || {
            known.sort(&view.topology);
            let suspects = this.choose(&known, now);
            (this, suspects, Consumed::read(&view, &known), view)
        })
        .await?;
        consumed.store(api).await;

        let mut readings: IdMap<QueueId, Reading> = IdMap::default();
        for slice in suspects.chunks(SLICE) {
            let ids: Vec<_> = slice.iter().map(|suspect| suspect.entry.id).collect();
            readings.extend(api.inspect(move |leader| read(leader, &ids)).await?);
            tokio::task::yield_now().await;
        }
        for suspect in suspects.iter().filter(|it| roles.bridge_sources.contains(&it.name)) {
            let Some((_, consumers)) = readings.get_mut(&suspect.entry.id) else { continue };
            // A bridge holds messages while its destination is down, and has its own findings.
            let broker = api.broker()?;
            consumers.retain(|consumer| {
                broker.connection(consumer.session).is_some_and(|it| it.protocol != "bridge")
            });
        }
        if readings.values().any(|(backlog, _)| backlog.stats.consumers == 0) {
            this.dead_letters.refresh(api, &view).await?;
        }

        let (this, found) = spawn_blocking(move || {
            let examine = |suspect: &Suspect| {
                let (backlog, consumers) = readings.get(&suspect.entry.id)?;
                let role = role(suspect, backlog, &view, (&roles, &consumed), &this.dead_letters);
                let queue = Queue { name: &suspect.name, role, backlog, consumers };
                check(&queue, this.tracks.get_mut(&suspect.entry.id)?, now)
            };
            let found = pace::each(&suspects).filter_map(examine).collect();
            (this, found)
        })
        .await?;
        *self = this;
        Ok(found)
    }

    /// Updates the tracks, and returns the queues to examine, the largest first.
    fn choose(&mut self, known: &Queues, now: Instant) -> Vec<Suspect> {
        let mut chosen: Vec<(u64, &Placed)> = Vec::new();
        for (placed, queue) in
            known.select(|_| true, Wanted::with(QueueFlags::MESSAGES), now_ms()).0
        {
            let Some(queue) = queue else { continue };
            let stats = &queue.stats;
            if is_meant_to_wait(&placed.entry, stats) {
                continue;
            }
            let track = self.tracks.entry(placed.entry.id).or_insert_with(|| Track::new(now));
            track.observe(stats, now);
            if stats.ready + stats.unacked > 0 {
                chosen.push((stats.ready + stats.unacked, placed));
            }
        }
        self.tracks.retain(|id, track| {
            pace::step();
            track.was_observed_at(now)
                || known.get(*id).is_some_and(|stats| {
                    track.observe(&stats.stats, now);
                    track.is_polled(now)
                })
        });
        let order = |(messages, placed): &(u64, &Placed)| (Reverse(*messages), placed.entry.id);
        if chosen.len() > EXAMINED_MAX {
            chosen.select_nth_unstable_by_key(EXAMINED_MAX, order);
            chosen.truncate(EXAMINED_MAX);
        }
        chosen.sort_unstable_by_key(order);
        let suspect = |(_, Placed { vhost, entry, .. }): (u64, &Placed)| Suspect {
            name: (Arc::clone(vhost), Arc::clone(&entry.def.name)),
            entry: entry.clone(),
        };
        chosen.into_iter().map(suspect).collect()
    }
}

/// Whether waiting messages say nothing of a queue's health.
fn is_meant_to_wait(queue: &QueueEntry, stats: &QueueStats) -> bool {
    match internal::purpose(&queue.def) {
        // Devices come and go, so only messages behind unacknowledged ones count.
        Some("mqtt-session") => stats.consumers == 0 || stats.ready == 0 || stats.unacked == 0,
        // SNS reports its own deliveries.
        Some("sns") => true,
        // They are reported for their downstream broker.
        Some(FEDERATION | MESH) => true,
        // The subscriber is offline.
        Some(_) => stats.consumers == 0,
        // Parked messages have their own finding.
        None => queue.def.is_stream() || queue.def.name.starts_with(PARKED_PREFIX),
    }
}

fn read(leader: &Leader<'_>, ids: &[QueueId]) -> Vec<(QueueId, Reading)> {
    let dispatcher = leader.dispatcher();
    let with_consumers = |(id, backlog): (QueueId, Backlog)| {
        // Consumers matter only if messages wait for them.
        let is_needed = backlog.oldest_age >= Duration::from_secs(1)
            && backlog.stats.consumers <= CONSUMERS_MAX;
        (id, (backlog, if is_needed { dispatcher.consumers_of(id) } else { Vec::new() }))
    };
    dispatcher.backlogs_of(leader.ledger(), ids).into_iter().map(with_consumers).collect()
}

/// What a queue is for.
fn role(
    Suspect { name, entry }: &Suspect,
    Backlog { stats, .. }: &Backlog,
    view: &View,
    (roles, consumed): (&Roles, &Consumed),
    routes: &Routes,
) -> Role {
    if roles.bridge_sources.contains(name) {
        return Role::BridgeSource;
    }
    if stats.consumers > 0 {
        return Role::Work;
    }
    if roles.dead_letter_queues.contains(name) {
        return Role::DeadLetters;
    }
    let options = view.policies.of_queue(&name.0, &entry.def).options(&entry.def);
    let expires = options.message_ttl_ms.is_some() || stats.counters.expired > 0;
    let was_consumed = consumed.contains(name, stats);
    match options.dead_letter_exchange {
        Some(_) if expires && !was_consumed => Role::Delay,
        // In a retry loop, the work queue gets the dead letters of the delay queue.
        Some(_) if was_consumed => Role::Work,
        _ if routes.lead_to(view, name) => Role::DeadLetters,
        _ => Role::Work,
    }
}
