//! Reads this broker: for the roles of queues, and for a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use isthmus_api::migrations::MoveKind;
use isthmus_bridge::old_broker::{Alignment, Contents, SCHEDULER};
use isthmus_broker::{
    JobFilter, Leader, QueueEntry, QueueStats, Scheduler, Topology, Unrestricted,
};
use isthmus_contract::Command;
use isthmus_model::internal::Internal;
use isthmus_model::{CommandError, Lifetime, QueueDef, TopologyChange};

use super::roles::{Use, roles};
use super::{Live, shown};
use crate::Side;
use crate::snapshot::{Backlog, QueueKey, Role, Room, Snapshot};

/// Queues that are read in one turn.
const SLICE: usize = 200;

/// Bounds the cost of a check.
const JOBS_MAX: usize = 1_000;

/// A queue of this broker.
pub(super) struct Local {
    pub(super) def: Arc<QueueDef>,
    pub(super) stats: QueueStats,
    pub(super) uses: Use,
    /// Its length limits, which the old broker's queue has too.
    limits: Room,
    /// Whether a persistent session holds it.
    is_held: bool,
    /// Whether its policy sends its messages on, as a composite queue of ActiveMQ does.
    forwards: bool,
    /// The offset that a stream's next message gets.
    next: u64,
}

fn read(leader: &Leader<'_>, QueueEntry { id, def }: QueueEntry) -> Option<Local> {
    let dispatcher = leader.dispatcher();
    let (options, (_, stats)) = (dispatcher.queue_options(id)?, dispatcher.stats_of(&[id]).pop()?);
    let counters = stats.counters;
    let uses = Use {
        dead_letters_to: options
            .dead_letter_exchange
            .clone()
            .map(|it| (it, options.dead_letter_routing_key.clone())),
        has_ttl: options.message_ttl_ms.is_some(),
        has_consumers: dispatcher.receivers_of(id)?.consumers > 0,
        was_read: counters.delivered
            + counters.delivered_settled
            + counters.fetched
            + counters.fetched_settled
            > 0,
    };
    let next = dispatcher.next_sequence(id).unwrap_or(0);
    Some(Local {
        def,
        stats,
        uses,
        limits: Room { messages: options.length_max, bytes: options.bytes_max },
        is_held: dispatcher.clients().is_held(id),
        forwards: dispatcher.forwards(id),
        next,
    })
}

impl Local {
    pub(super) fn room(&self) -> Room {
        let QueueStats { ready, ready_bytes, .. } = self.stats;
        Room {
            messages: self.limits.messages.map(|it| it.saturating_sub(ready)),
            bytes: self.limits.bytes.map(|it| it.saturating_sub(ready_bytes)),
        }
    }

    fn messages(&self) -> u64 {
        self.stats.messages()
    }

    /// Why it would stay behind, for a queue whose messages cannot go back.
    fn why_immovable(&self, class: Option<Internal>) -> Option<String> {
        let outlives_client = !self.def.auto_delete && self.def.lifetime == Lifetime::Durable;
        let what = match class {
            Some(Internal::MqttSession | Internal::MqttShared) if self.is_held => {
                "the MQTT session in queue"
            }
            Some(class) if class.is_jms_subscription() && outlives_client => {
                "the subscription that the old broker lacks, in queue"
            }
            Some(Internal::Parked) if self.messages() > 0 => "the parked messages in queue",
            None | Some(Internal::Temporary) if self.messages() > 0 && !self.uses.has_consumers => {
                "the temporary queue"
            }
            _ => return None,
        };
        Some(format!("{what} '{}' (messages: {})", self.def.name, self.messages()))
    }
}

impl Live<'_> {
    async fn inspect<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Leader<'_>) -> T + Send + 'static,
    ) -> Result<T, CommandError> {
        self.coordinator.broker.inspect(look).await.ok_or(CommandError::NotLeader)
    }

    pub(super) async fn topology(&self) -> Result<Topology, CommandError> {
        self.inspect(|leader| leader.dispatcher().topology().clone()).await
    }

    /// The state of those of `queues` that still exist, by name.
    pub(super) async fn locals(
        &self,
        queues: Vec<&QueueEntry>,
    ) -> Result<BTreeMap<String, Local>, CommandError> {
        let mut all = BTreeMap::new();
        for slice in queues.chunks(SLICE) {
            let slice = Vec::from_iter(slice.iter().map(|it| QueueEntry::clone(it)));
            let found = self.inspect(|leader| {
                Vec::from_iter(slice.into_iter().filter_map(|it| read(leader, it)))
            });
            all.extend(found.await?.into_iter().map(|it| (it.def.name.to_string(), it)));
        }
        Ok(all)
    }

    /// The messages of these queues. Their consumers are this broker's bridges, if no client is served.
    pub(super) async fn count_here(
        &self,
        vhost: &str,
        names: &[&str],
    ) -> Result<Vec<(u64, u32)>, CommandError> {
        let topology = self.topology().await?;
        let all = self
            .locals(names.iter().filter_map(|name| topology.queue(vhost, name).ok()).collect())
            .await?;
        Ok(names.iter().map(|name| (all.get(*name).map_or(0, Local::messages), 0)).collect())
    }

    /// Disconnects this broker's clients. Their auto-delete queues would wait for them to return, and
    /// fill meanwhile, so they are deleted as after any lost connection.
    pub(super) async fn disconnect_here(&self) -> Result<(), CommandError> {
        let (topology, mut consumed) = (self.topology().await?, Vec::new());
        for vhost in topology.vhosts() {
            let mut queues = topology.queues(vhost).unwrap_or_default();
            queues.retain(|it| {
                it.def.auto_delete && !matches!(it.def.lifetime, Lifetime::Exclusive(_))
            });
            let mut all = self.locals(queues).await?;
            all.retain(|_, it| it.uses.has_consumers && !it.is_held);
            consumed.extend((!all.is_empty()).then_some((vhost, all)));
        }
        self.coordinator.relay.disconnect_own_clients().await;
        for (vhost, queues) in consumed {
            let client =
                self.coordinator.broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await?;
            let mut deletions = Vec::new();
            for name in queues.into_keys() {
                let change = TopologyChange::DeleteQueue {
                    name: name.into(),
                    if_unused: true,
                    if_empty: false,
                };
                deletions.push(client.ask(|token| Command::Topology { token, change }));
            }
            // One that a bridge reads stays, and so does one that cannot be deleted: the check lists it.
            join_all(deletions).await;
        }
        Ok(())
    }

    /// The next offset of each stream that has had messages.
    pub(super) async fn stream_ends(&self) -> Result<BTreeSet<(QueueKey, u64)>, CommandError> {
        let (topology, mut ends) = (self.topology().await?, BTreeSet::new());
        for vhost in topology.vhosts() {
            let mut streams = topology.queues(vhost).unwrap_or_default();
            streams.retain(|it| it.def.is_stream() && Internal::of(&it.def).is_none());
            let all = self.locals(streams).await?.into_iter();
            ends.extend(
                all.map(|(name, it)| (QueueKey { vhost: vhost.to_string(), name }, it.next)),
            );
        }
        Ok(ends)
    }

    async fn add_queues_here(
        &self,
        snapshot: &mut Snapshot,
        vhost: &str,
        old: &Contents,
    ) -> Result<(), CommandError> {
        let topology = self.topology().await?;
        let mut queues = topology.queues(vhost).unwrap_or_default();
        queues.retain(|it| {
            !matches!(it.def.lifetime, Lifetime::Exclusive(_))
                && !old.service_queues.contains(&it.def.name)
        });
        let (all, subscribed) = (self.locals(queues).await?, old.subscription_queues());
        let uses = all.iter().map(|(name, it)| (name.clone(), it.uses.clone())).collect();
        let (roles, ends) =
            (roles(&topology, vhost, &uses), self.record.lock().latest.stream_ends.clone());
        for (name, local) in &all {
            let (key, class) = (
                QueueKey { vhost: vhost.to_owned(), name: name.clone() },
                Internal::guess(&local.def),
            );
            let (kind, role) = if subscribed.contains(&local.def.name) {
                (MoveKind::Subscriptions, Role::Subscribed)
            } else if class.is_some() || local.def.auto_delete {
                snapshot.immovable.extend(
                    local.why_immovable(class).map(|it| format!("{it} in vhost '{vhost}'")),
                );
                continue;
            } else if local.def.is_stream() {
                let is_written = local.messages() > 0 && !ends.contains(&(key.clone(), local.next));
                snapshot.immovable.extend(
                    is_written
                        .then(|| format!("the messages that were published here to stream {key}")),
                );
                continue;
            } else if local.forwards && self.old.address().is_activemq {
                let text = || {
                    format!("composite queue {key}, whose messages ActiveMQ would forward again")
                };
                snapshot.immovable.extend((local.messages() > 0).then(text));
                continue;
            } else {
                (MoveKind::Queue, roles[name.as_str()])
            };
            snapshot.backlogs.push(Backlog {
                key,
                kind,
                role,
                messages: local.messages(),
                consumers: 0,
                reported_messages: 0,
                reported_bytes: local.stats.ready_bytes,
                room: local.limits,
                // This broker has their messages back as soon as their clients are disconnected.
                is_used: false,
            });
        }
        Ok(())
    }

    /// Adds what this broker holds outside its queues.
    async fn add_state_here(
        &self,
        snapshot: &mut Snapshot,
        vhosts: Vec<String>,
    ) -> Result<(), CommandError> {
        let vhost = vhosts.first().cloned().unwrap_or_default();
        // Jobs fire here, and only queues pass their messages on.
        if self.old.address().is_activemq {
            let operator = self.coordinator.broker.operator().await?;
            let mut scheduler =
                Scheduler::new(operator, Box::new(Unrestricted), vhost.as_str().into());
            let (jobs, more) = scheduler.list(&JobFilter::between(None, None), 0, JOBS_MAX).await?;
            if jobs.iter().any(|it| !it.exchange.is_empty()) {
                snapshot.immovable.push("scheduled messages for topics".to_owned());
            } else if more.is_some() {
                snapshot.immovable.push(format!(
                    "any scheduled messages for topics, after the first {JOBS_MAX} jobs"
                ));
            }
        }
        let read = self.inspect(move |leader| {
            let is_moved = |vhost: &str| vhosts.iter().any(|it| it == vhost);
            let mut retained = leader.dispatcher().retained().iter();
            (
                leader.ledger().branches().keys().filter(|it| is_moved(&it.vhost)).count(),
                retained.any(|(vhost, _, topic, _)| is_moved(vhost) && !topic.starts_with("$SYS")),
                leader.dispatcher().scheduled_count(),
            )
        });
        let (prepared, has_retained, messages) = read.await?;
        snapshot
            .immovable
            .extend((prepared > 0).then(|| format!("prepared XA transactions ({prepared})")));
        snapshot.immovable.extend(has_retained.then(|| "retained messages".to_owned()));
        snapshot.backlogs.push(Backlog {
            key: QueueKey { vhost, name: SCHEDULER.to_owned() },
            kind: MoveKind::Scheduled,
            role: Role::Timed,
            messages,
            consumers: 0,
            reported_messages: 0,
            reported_bytes: 0,
            room: Room::default(),
            is_used: false,
        });
        Ok(())
    }

    pub(super) async fn observe_here(&self, alignment: Alignment) -> Result<Snapshot, String> {
        let (mut snapshot, vhosts) = (Snapshot::default(), self.old.vhosts().await?);
        let topology = self.topology().await.map_err(shown)?;
        for vhost in &vhosts {
            if !topology.vhost_names().contains(vhost.as_str()) {
                continue;
            }
            let old = self.old.contents(vhost, Side::Here, alignment).await?;
            self.add_queues_here(&mut snapshot, vhost, &old).await.map_err(shown)?;
            snapshot.drift.extend(old.drift.iter().map(|it| format!("in vhost '{vhost}', {it}")));
        }
        // Clients of another virtual host would be relayed to one that does not exist, or to the wrong one.
        let others =
            topology.vhosts().into_iter().filter(|it| !vhosts.iter().any(|old| **old == ***it));
        let used = others.filter(|it| topology.queue_count(it).is_ok_and(|count| count > 0));
        snapshot.drift.extend(used.map(|it| format!("vhost '{it}' exists only here")));
        self.add_state_here(&mut snapshot, vhosts).await.map_err(shown)?;
        if matches!(alignment, Alignment::Check | Alignment::Copy) {
            snapshot.unprepared.extend(self.manual_moves());
            if snapshot.backlogs.iter().any(|it| it.messages > 0 && it.kind == MoveKind::Queue) {
                snapshot.refusals.extend(self.old.users_unable_to_retry().await?.iter().map(|user| {
                    format!(
                        "RabbitMQ's user '{user}' would lose a returned message that it retries through \
                         the delivery's exchange; add |^isthmus\\.rollback\\. to its write permission"
                    )
                }));
            }
            snapshot
                .unchecked
                .push("whether the old broker accepts the clients' passwords".to_owned());
        }
        Ok(snapshot)
    }
}
