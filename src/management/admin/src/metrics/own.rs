//! The broker's statistics under its own names, with the prefix `isthmus_`.

use std::collections::BTreeMap;

use super::text::{Page, Type};
use super::{Alarms, Cluster, Count, Expiry, ReplicaState, Snapshot, Traces};
use crate::ProtocolTraffic;
use crate::health::Status;
use crate::process::ProcessUsage;

pub(super) fn write(page: &mut Page, now: &Snapshot, usage: &ProcessUsage, status: &Status) {
    clients(page, now);
    messages(page, now);
    streams(page, now);
    protocols(page, now);
    log(page, now);
    alarms(page, &now.alarms);
    if let Some(cluster) = &now.cluster {
        write_cluster(page, cluster);
    }
    expiries(page, &now.expiries);
    if let Some(traces) = &now.traces {
        write_traces(page, traces);
    }
    if let Some(export) = &now.cloudwatch {
        let help = "Data points that CloudWatch has accepted";
        page.counter("isthmus_cloudwatch_data_points_total", help, export.data_points_total);
        let help = "Exports to CloudWatch that failed";
        page.counter("isthmus_cloudwatch_failures_total", help, export.failures_total);
    }
    for family in now.counts.chunk_by(|one, next| one.name == next.name) {
        page.family(family[0].name, Type::Counter, family[0].help);
        for Count { name, reason, total, .. } in family {
            page.sample(name, reason.map(|reason| ("reason", reason)).as_slice(), total);
        }
    }
    process(page, usage);
    page.gauge("isthmus_ready", "Whether clients are served", u64::from(status.is_ready()));
    let uptime = status.uptime().as_secs_f64();
    page.measure("isthmus_uptime_seconds", "Time since the process started", uptime);
}

fn clients(page: &mut Page, now: &Snapshot) {
    page.gauge("isthmus_connections", "Client connections open", now.connections);
    let help = "Maximum number of client connections";
    page.gauge("isthmus_connections_max", help, now.connections_max);
    let help = "Client connections accepted";
    page.counter("isthmus_connections_opened_total", help, now.connections_opened_total);
    let help = "Client connections refused because too many were open";
    page.counter("isthmus_connections_refused_total", help, now.connections_refused_total);
    let help = "OpenWire connections that have outlasted the handshake timeout without a login";
    page.gauge("isthmus_openwire_idle_connections", help, now.idle_connections);
    let name = "isthmus_openwire_idle_connections_evicted_total";
    let help = "Idle OpenWire connections closed because there were too many";
    page.counter(name, help, now.idle_connections_evicted_total);
    page.gauge("isthmus_queues", "Queues that exist", now.queues);
    page.gauge("isthmus_consumers", "Consumers attached", now.consumers);
    let name = "isthmus_sessions";
    let help = "Persistent sessions, by whether the client is connected";
    page.family(name, Type::Gauge, help);
    page.sample(name, &[("connected", "true")], now.sessions_open);
    page.sample(name, &[("connected", "false")], now.sessions_kept);
}

fn messages(page: &mut Page, now: &Snapshot) {
    for (name, help, total) in [
        ("published", "Messages published by clients", now.messages_published_total),
        ("delivered", "Messages delivered to clients", now.messages_delivered_total),
        ("acknowledged", "Deliveries acknowledged by clients", now.messages_acknowledged_total),
        ("redelivered", "Messages delivered again", now.messages_redelivered_total),
        (
            "unroutable",
            "Messages published that were routed to no queue",
            now.messages_unroutable_total,
        ),
        ("expired", "Messages that expired", now.messages_expired_total),
        (
            "dead_lettered",
            "Messages moved to dead-letter exchanges",
            now.messages_dead_lettered_total,
        ),
        (
            "dropped",
            "Messages rejected, expired or over a limit that had no dead-letter exchange",
            now.messages_dropped_total,
        ),
    ] {
        page.counter(&format!("isthmus_messages_{name}_total"), help, total);
    }
    let name = "isthmus_messages_discarded_total";
    page.family(name, Type::Counter, "Messages neither delivered nor dead-lettered, by reason");
    for (reason, total) in now.messages_discarded_total.by_label() {
        page.sample(name, &[("reason", reason)], total);
    }
    let help = "Messages waiting for a consumer";
    page.gauge("isthmus_messages_ready", help, now.messages_ready - now.stream_messages);
    let help = "Messages delivered and not yet acknowledged";
    page.gauge("isthmus_messages_unacked", help, now.messages_unacked);
    let help = "Messages in queues that wait for a delay or a retry";
    page.gauge("isthmus_messages_delayed", help, now.messages_delayed);
    let help = "Scheduled messages that wait for their next delivery";
    page.gauge("isthmus_scheduled_messages", help, now.scheduled_messages);
    let help = "Messages that the broker has given up on, and keeps for an operator";
    page.gauge("isthmus_parked_messages", help, now.parked_messages);
    page.gauge("isthmus_retained_messages", "Retained messages", now.retained_messages);
    let help = "Approximate memory used by retained messages";
    page.measure("isthmus_retained_bytes", help, now.retained_bytes as f64);
    let help = "1 while bridges and outgoing deliveries are paused after a restore";
    page.gauge("isthmus_paused_after_restore", help, u64::from(now.is_paused_after_restore));
    clocks(page, &now.clocks);
}

fn clocks(page: &mut Page, now: &isthmus_broker::ClockStatus) {
    if let Some(ms) = now.log_offset_ms {
        let help = "How far log time is ahead of the clock; negative if it is behind";
        page.measure("isthmus_log_time_offset_seconds", help, ms as f64 / 1000.0);
    }
    if !now.offsets_ms.is_empty() {
        let name = "isthmus_cluster_clock_offset_seconds";
        page.family(name, Type::Gauge, "How far a member's clock is ahead of the majority's");
        for (member, ms) in &now.offsets_ms {
            page.sample(name, &[("member", &member.0.to_string())], *ms as f64 / 1000.0);
        }
    }
}

fn streams(page: &mut Page, now: &Snapshot) {
    page.gauge("isthmus_streams_messages", "Messages in all streams", now.stream_messages);
    let help = "Size of the messages in all streams";
    page.measure("isthmus_streams_bytes", help, now.stream_bytes as f64);
    let help = "Messages removed from streams by retention";
    page.counter("isthmus_streams_trimmed_messages_total", help, now.stream_trimmed_total);
    let help = "Messages removed before a consumer had read them, counted for each consumer";
    page.counter("isthmus_streams_missed_messages_total", help, now.stream_missed_total);
}

fn protocols(page: &mut Page, now: &Snapshot) {
    let mut family = |name, kind, help, value: fn(&ProtocolTraffic) -> Option<u64>| {
        page.family(name, kind, help);
        for (one, value) in now.protocols.iter().filter_map(|one| Some((one, value(one)?))) {
            page.sample(name, &[("protocol", one.protocol)], value);
        }
    };
    let help = "Connections that have logged in, by protocol";
    family("isthmus_protocol_connections", Type::Gauge, help, |one| one.connections);
    let (name, help) = ("isthmus_protocol_received_total", "Messages received, by protocol");
    family(name, Type::Counter, help, |one| Some(one.received));
    let (name, help) = ("isthmus_protocol_delivered_total", "Messages delivered, by protocol");
    family(name, Type::Counter, help, |one| Some(one.delivered));
}

fn log(page: &mut Page, now: &Snapshot) {
    page.measure("isthmus_log_size_bytes", "Disk space used by the log", now.log_bytes as f64);
    let help = "Entries appended to the log";
    page.counter("isthmus_log_appends_total", help, now.log_appends_total);
    page.counter("isthmus_log_syncs_total", "Syncs of the log to disk", now.log_syncs_total);
    let help = "Longest time that a management API request has blocked message processing";
    let seconds = now.management_hold_max.as_secs_f64();
    page.measure("isthmus_management_hold_max_seconds", help, seconds);
    let help = "Duration of queue processing turns; each turn blocks all clients";
    page.histogram("isthmus_turn_duration_seconds", help, &now.turn_times);
    let name = "isthmus_publishers_held_seconds_total";
    page.family(name, Type::Counter, "Time during which backpressure held any publisher, by cause");
    for (cause, time) in &now.publishers_held {
        page.sample(name, &[("cause", cause)], time.as_secs_f64());
    }
    let panics: u64 = isthmus_tasks::failures().values().map(|failures| failures.count).sum();
    page.counter(
        "isthmus_task_panics_total",
        "Internal errors in tasks that the node survived",
        panics,
    );
    let help = "Duration of syncs in the data directory";
    page.histogram("isthmus_disk_sync_duration_seconds", help, &now.sync_times);
    let help = "Duration of deleting, renaming and preallocating files in the data directory";
    page.histogram("isthmus_disk_housekeeping_duration_seconds", help, &now.housekeeping_times);
    let help = "Time from proposing a log entry until it is committed and applied";
    page.histogram("isthmus_commit_duration_seconds", help, &now.commit_times);
    let help = "Age of the oldest disk operation that has not returned";
    page.measure("isthmus_disk_pending_seconds", help, now.disk_pending.as_secs_f64());
}

fn alarms(page: &mut Page, now: &Alarms) {
    let name = "isthmus_alarm";
    let help = "Whether publishers are blocked because memory or disk space is short";
    page.family(name, Type::Gauge, help);
    page.sample(name, &[("kind", "memory")], u64::from(now.memory));
    page.sample(name, &[("kind", "disk")], u64::from(now.disk));
    if let Some(bytes) = now.memory_limit_bytes {
        let help = "Resident memory above which publishers are blocked";
        page.measure("isthmus_memory_limit_bytes", help, bytes as f64);
    }
    let help = "Free disk space below which publishers are blocked";
    page.measure("isthmus_disk_free_limit_bytes", help, now.disk_free_limit_bytes as f64);
    let help = "Standbys whose disk alarms block publishers, because a majority needs them";
    page.measure("isthmus_disk_blocking_nodes", help, now.blocking_nodes as f64);
    let help = "Disk space that is set aside for a full disk";
    page.measure("isthmus_disk_reserve_bytes", help, now.disk_reserve_bytes as f64);
    if let Some(bytes) = now.disk_free_bytes {
        let help = "Free disk space on the file system of the data directory";
        page.measure("isthmus_disk_free_bytes", help, bytes as f64);
    }
    if let Some(bytes) = now.disk_size_bytes {
        let help = "Size of the file system of the data directory";
        page.measure("isthmus_disk_size_bytes", help, bytes as f64);
    }
}

fn write_cluster(page: &mut Page, now: &Cluster) {
    // Consensus calls a node the leader until it hears of a later term.
    let help = "Whether this node is the leader and reaches a majority of the voters";
    page.gauge("isthmus_cluster_leader", help, u64::from(now.is_leader && !now.is_isolated));
    page.gauge("isthmus_cluster_term", "The consensus term", now.term);
    let help = "Index of the last entry in this node's log";
    page.gauge("isthmus_cluster_last_entry", help, now.last_entry);
    let help = "Index of the last entry that this node knows to be committed";
    page.gauge("isthmus_cluster_committed_entry", help, now.committed_entry);
    page.gauge("isthmus_cluster_voters", "Voting members", now.voters);
    let help = "Voters in contact with the leader, itself included; 0 on other nodes";
    page.gauge("isthmus_cluster_voters_heard", help, now.voters_heard);
    let help = "Connections on which this node forwards clients to the leader";
    page.gauge("isthmus_cluster_tunnels", help, now.forwarding.tunnels);
    let help = "Clients that this node forwards through its tunnels";
    page.gauge("isthmus_cluster_forwarded_clients", help, now.forwarding.clients);
    let help = "Bytes of forwarded clients that are buffered in this node's end of the tunnels";
    page.gauge("isthmus_cluster_tunnel_buffered_bytes", help, now.forwarding.buffered_bytes);
    let help = "Whether this node has damaged data that is not repaired yet";
    page.gauge("isthmus_cluster_damaged", help, u64::from(now.is_damaged));
    let help = "Repairs of this node's data from other nodes";
    page.counter("isthmus_cluster_repairs_total", help, now.repairs);
    page.gauge("isthmus_cluster_data_format", "Data format version", now.format);
    let help = "Members that are not known to read the newest data format";
    let without = now.members_without_newest_format;
    page.gauge("isthmus_cluster_members_without_newest_format", help, without);
    let name = "isthmus_cluster_lag_entries";
    page.family(name, Type::Gauge, "Replication lag of a member, in log entries");
    for (member, entries) in &now.lags {
        page.sample(name, &[("member", &member.to_string())], entries);
    }
    write_replicas(page, now);
}

fn write_replicas(page: &mut Page, now: &Cluster) {
    let help = "Whether this node is a disaster-recovery replica";
    page.gauge("isthmus_cluster_replica", help, u64::from(now.is_replica));
    let help = "Whether the cluster is drained for a switchover";
    page.gauge("isthmus_cluster_drained", help, u64::from(now.is_drained));
    let help = "Whether a promoted or recovered node has replaced the cluster";
    page.gauge("isthmus_cluster_fenced", help, u64::from(now.is_fenced));
    if let Some(silent) = now.leader_silent {
        let help = "Time since a leader last reached this replica";
        page.measure("isthmus_replica_last_contact_seconds", help, silent.as_secs_f64());
    }
    if now.replicas.is_empty() {
        return;
    }
    let mut each = |name, help, value: fn(&ReplicaState) -> Option<f64>| {
        page.family(name, Type::Gauge, help);
        for replica in &now.replicas {
            if let Some(value) = value(replica) {
                page.sample(name, &[("node", &replica.node.to_string())], value);
            }
        }
    };
    let help = "Whether a disaster-recovery replica responds to the leader";
    each("isthmus_replica_up", help, |replica| Some(u8::from(replica.is_up).into()));
    let help = "Age of the oldest committed log entry that a replica lacks";
    each("isthmus_replica_lag_seconds", help, |replica| Some(replica.lag?.time.as_secs_f64()));
    let help = "Size of the committed log entries that a replica lacks";
    each("isthmus_replica_lag_bytes", help, |replica| Some(replica.lag?.bytes as f64));
}

fn expiries(page: &mut Page, expiries: &[Expiry]) {
    // Files of the same name are told apart by nothing here: the first to expire counts.
    let mut first: BTreeMap<(&str, &str), i64> = BTreeMap::new();
    for expiry in expiries {
        let at = first.entry((&expiry.kind, &expiry.file)).or_insert(expiry.at_s);
        *at = expiry.at_s.min(*at);
    }
    let name = "isthmus_expiry_timestamp_seconds";
    let help = "Expiry time of a certificate or revocation list, as a Unix timestamp";
    page.family(name, Type::Gauge, help);
    for ((kind, file), at) in first {
        page.sample(name, &[("kind", kind), ("file", file)], at);
    }
}

fn write_traces(page: &mut Page, now: &Traces) {
    let help = "Spans accepted by the OpenTelemetry collector";
    page.counter("isthmus_trace_spans_sent_total", help, now.spans_sent_total);
    let help = "Spans not accepted by the OpenTelemetry collector, or not in time";
    page.counter("isthmus_trace_spans_dropped_total", help, now.spans_dropped_total);
    let help = "Messages not traced because the message rate was too high";
    page.counter("isthmus_trace_messages_skipped_total", help, now.messages_skipped_total);
}

fn process(page: &mut Page, usage: &ProcessUsage) {
    if let Some(bytes) = usage.resident_bytes {
        let help = "Resident memory of the process";
        page.measure("isthmus_process_resident_memory_bytes", help, bytes as f64);
    }
    if let Some(seconds) = usage.cpu_seconds {
        let help = "CPU time used by the process";
        page.counter("isthmus_process_cpu_seconds_total", help, seconds);
    }
    if let Some(count) = usage.open_fds {
        let help = "File descriptors opened by the process";
        page.gauge("isthmus_process_open_fds", help, count);
    }
    if let Some(count) = usage.max_fds {
        let help = "Maximum number of open file descriptors";
        page.gauge("isthmus_process_max_fds", help, count);
    }
}
