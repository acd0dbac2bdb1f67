//! What `/metrics` reports of the broker.

use std::path::Path;
use std::time::Duration;

use isthmus_admin::{Cluster, Histogram, ProtocolTraffic, ReplicaState, Snapshot};
use isthmus_api::aws::{StreamSource, TopicSource};
use isthmus_broker::cluster::member::{ClusterStatus, Drain, PeerStatus, Role};
use isthmus_broker::{Durations, RestorePause};

use super::Broker;

/// A replica counts as reachable if it was heard of within this time.
const REPLICA_HEARD_WITHIN: Duration = Duration::from_secs(3);

/// A voter counts as present if it was heard of within this time.
const HEARD_WITHIN: Duration = Duration::from_secs(1);

impl Broker {
    /// The current statistics; the caller fills in those of connections and alarms.
    pub(crate) fn stats(&self) -> Snapshot {
        let stats = self.broker.stats();
        let (counters, on_channels) = (stats.counters, self.broker.channel_counts());
        let (received_bytes_total, sent_bytes_total) = self.broker.traffic_bytes();
        let logins = self.broker.logins().by_protocol();
        Snapshot {
            connections_served: self.broker.connection_count() as u64,
            connections_served_total: self.broker.connections_opened(),
            received_bytes_total,
            sent_bytes_total,
            logins_succeeded_total: logins.iter().map(|(_, count)| count.succeeded).sum(),
            logins_failed_total: logins.iter().map(|(_, count)| count.failed).sum(),
            messages_ready_bytes: stats.queues.ready_bytes,
            queues: stats.queues.queues,
            queues_declared_total: counters.queues_declared,
            queues_created_total: counters.queues_created,
            queues_deleted_total: counters.queues_deleted,
            consumers: stats.consumers as u64,
            channels: self.broker.channel_count(),
            channels_opened_total: on_channels.opened,
            publishers: on_channels.publishers,
            sessions_open: stats.sessions_open as u64,
            sessions_kept: stats.sessions_kept as u64,
            messages_published_total: counters.published,
            messages_delivered_total: counters.delivered,
            messages_delivered_settled_total: counters.delivered_settled,
            messages_fetched_total: counters.fetched,
            messages_fetched_settled_total: counters.fetched_settled,
            messages_acknowledged_total: counters.acknowledged,
            messages_redelivered_total: counters.redelivered,
            messages_unroutable_total: counters.unroutable,
            messages_returned_total: counters.returned,
            messages_to_confirm_total: on_channels.to_confirm,
            messages_confirmed_total: on_channels.confirmed,
            messages_unconfirmed: on_channels.unconfirmed,
            fetches_empty_total: on_channels.found_empty,
            messages_expired_total: counters.expired,
            messages_dead_lettered_total: counters.dead_lettered,
            messages_dropped_total: counters.dropped,
            messages_discarded_total: counters.discarded,
            messages_ready: stats.queues.ready,
            messages_unacked: stats.queues.unacked,
            messages_delayed: stats.queues.delayed,
            stream_messages: stats.queues.stream_messages,
            stream_bytes: stats.queues.stream_bytes,
            stream_trimmed_total: counters.stream_trimmed,
            stream_missed_total: counters.stream_missed,
            scheduled_messages: stats.scheduled,
            parked_messages: stats.parked,
            retained_messages: stats.retained.messages,
            retained_bytes: stats.retained.bytes,
            is_paused_after_restore: RestorePause::of(&self.broker.settings().borrow()).is_some(),
            clocks: self.broker.clock_status(),
            log_bytes: bytes_of_files(&self.data_dir),
            log_appends_total: stats.log_entries,
            log_syncs_total: stats.log_syncs,
            management_hold_max: stats.longest_look,
            publishers_held: stats.held_times.by_cause().collect(),
            turn_times: histogram(&stats.turn_times),
            sync_times: histogram(&stats.sync_times),
            housekeeping_times: histogram(&stats.housekeeping_times),
            commit_times: histogram(&stats.commit_times),
            disk_pending: stats.disk_pending,
            cluster: self.broker.membership().map(|membership| {
                let format = self.broker.format();
                Cluster {
                    is_damaged: membership.is_damaged(),
                    is_isolated: membership.member().health().own().progress.is_isolated,
                    repairs: membership.repairs(),
                    format: format.in_use.into(),
                    forwarding: membership.member().forwarding_stats(),
                    fenced_nodes: membership.member().fenced_nodes() as u64,
                    members_without_newest_format: format.waits_for.len() as u64,
                    ..cluster(&membership.status())
                }
            }),
            protocols: ProtocolTraffic::all(
                &stats.protocols,
                counters.notified,
                TopicSource::totals(&self.aws),
                StreamSource::totals(&self.aws),
            ),
            counts: crate::aws::counts(&self.aws.stats()),
            ..Snapshot::default()
        }
    }
}

fn histogram(durations: &Durations) -> Histogram {
    Histogram { sum: durations.seconds(), groups: durations.groups().collect() }
}

fn cluster(status: &ClusterStatus) -> Cluster {
    let voters = || status.peers.iter().filter(|peer| peer.is_established_voter);
    let is_leader = status.role == Role::Leader;
    let is_heard = |peer: &&PeerStatus| {
        peer.peer.id == status.id || peer.silent.is_some_and(|silent| silent < HEARD_WITHIN)
    };
    let lags = status
        .peers
        .iter()
        .filter_map(|peer| Some((peer.peer.id.0, status.last.saturating_sub(peer.matched?))));
    let replicas = || status.peers.iter().filter(|peer| peer.is_replica);
    let state = |peer: &PeerStatus| ReplicaState {
        node: peer.peer.id.node(),
        is_up: peer.silent.is_some_and(|silent| silent < REPLICA_HEARD_WITHIN),
        lag: peer.lag,
    };
    let is_replica = replicas().any(|peer| peer.peer.id == status.id);
    Cluster {
        is_leader,
        term: status.term,
        last_entry: status.last,
        committed_entry: status.committed,
        voters: voters().count() as u64,
        voters_heard: if is_leader { voters().filter(is_heard).count() as u64 } else { 0 },
        lags: lags.collect(),
        replicas: replicas().filter(|_| is_leader).map(state).collect(),
        is_replica,
        leader_silent: status.leader_silent.filter(|_| is_replica),
        is_fenced: status.drain == Drain::Fenced,
        is_drained: status.drain != Drain::Off,
        ..Cluster::default()
    }
}

/// The size of the files in a directory, as far as they can be read.
fn bytes_of_files(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten();
    entries.filter_map(|entry| entry.ok()?.metadata().ok()).map(|file| file.len()).sum()
}
