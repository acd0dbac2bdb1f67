//! The broker's statistics under RabbitMQ's names, for the dashboards and alerts that people have.
//! They are those that RabbitMQ sums over all objects, as far as there is the like here.

use super::text::{Page, Type};
use super::{Identity, Snapshot};
use crate::health::Status;
use crate::process::ProcessUsage;

/// The version of RabbitMQ whose names and meanings these are.
const VERSION: &str = "4.0.0";

/// All but the [`queue_totals`], whose names `/metrics/per-object` has for each queue.
pub(crate) fn write(page: &mut Page, now: &Snapshot, usage: &ProcessUsage, status: &Status) {
    totals(page, now);
    messages(page, now, false);
    resources(page, now, usage, status);
    if let Some(cluster) = &now.cluster {
        page.counter("rabbitmq_raft_term_total", "Current term number", cluster.term);
        let help = "Index of the last committed entry";
        page.gauge("rabbitmq_raft_log_commit_index", help, cluster.committed_entry);
        page.gauge("rabbitmq_raft_commit_index", help, cluster.committed_entry);
        let help = "Index of the last written entry";
        page.gauge("rabbitmq_raft_log_last_written_index", help, cluster.last_entry);
        page.gauge("rabbitmq_raft_last_written_index", help, cluster.last_entry);
        page.gauge("rabbitmq_raft_term", "Current term number", cluster.term);
    }
    // Only the leader is in contact with all voters.
    if now.cluster.as_ref().is_none_or(|cluster| cluster.is_leader) {
        let count = now.cluster.as_ref().map_or(0, |it| it.voters.saturating_sub(it.voters_heard));
        page.gauge("rabbitmq_unreachable_cluster_peers_count", "Voters that do not respond", count);
    }
    let help = "Time spent syncing the log";
    page.counter("rabbitmq_io_sync_time_seconds_total", help, now.sync_times.sum);
}

pub(super) fn queue_totals(page: &mut Page, now: &Snapshot) {
    let unacked = now.messages_unacked;
    for (name, help, value) in [
        ("consumers", "Consumers attached", now.consumers),
        ("messages_ready", "Messages waiting for a consumer", now.messages_ready),
        ("messages_ready_bytes", "Size of the ready messages", now.messages_ready_bytes),
        ("messages_unacked", "Messages delivered and not yet acknowledged", unacked),
        ("messages", "Messages in queues", now.messages_ready + unacked + now.messages_delayed),
    ] {
        page.gauge(&format!("rabbitmq_queue_{name}"), help, value);
    }
    messages(page, now, true);
}

/// What dashboards join all other statistics with.
pub(crate) fn identity(page: &mut Page, identity: &Identity, version: &str, endpoint: &str) {
    let name = "rabbitmq_build_info";
    page.family(name, Type::Gauge, "Versions");
    let labels = [
        ("rabbitmq_version", VERSION),
        ("product_name", "Isthmus"),
        ("product_version", version),
        ("prometheus_plugin_version", version),
        ("prometheus_client_version", version),
        ("erlang_version", "none"),
    ];
    page.sample(name, &labels, 1);
    let name = "rabbitmq_identity_info";
    page.family(name, Type::Gauge, "Node and cluster names");
    let labels = [
        ("rabbitmq_node", &*identity.node),
        ("rabbitmq_cluster", &*identity.cluster),
        ("rabbitmq_cluster_permanent_id", &*identity.cluster_id),
        ("rabbitmq_endpoint", endpoint),
    ];
    page.sample(name, &labels, 1);
}

fn totals(page: &mut Page, now: &Snapshot) {
    // Dashboards add up all nodes, so a forwarded client counts only on the leader.
    let closed = now.connections_served_total.saturating_sub(now.connections_served);
    let channels_closed = now.channels_opened_total.saturating_sub(now.channels);
    for (name, help, total) in [
        ("connections_opened", "Connections opened", now.connections_served_total),
        ("connections_closed", "Connections closed", closed),
        ("channels_opened", "Channels opened", now.channels_opened_total),
        ("channels_closed", "Channels closed", channels_closed),
        ("queues_declared", "Declarations of queues", now.queues_declared_total),
        ("queues_created", "Queues created", now.queues_created_total),
        ("queues_deleted", "Queues deleted", now.queues_deleted_total),
        ("connection_incoming_bytes", "Bytes received from clients", now.received_bytes_total),
        ("connection_outgoing_bytes", "Bytes sent to clients", now.sent_bytes_total),
        ("auth_attempts", "Logins", now.logins_succeeded_total + now.logins_failed_total),
        ("auth_attempts_succeeded", "Successful logins", now.logins_succeeded_total),
        ("auth_attempts_failed", "Failed logins", now.logins_failed_total),
        ("io_sync_ops", "Syncs of the log", now.log_syncs_total),
    ] {
        page.counter(&format!("rabbitmq_{name}_total"), help, total);
    }
    let unacked = now.messages_unacked;
    for (name, help, value) in [
        ("connections", "Connections open", now.connections_served),
        ("channels", "Channels open", now.channels),
        ("global_publishers", "Channels on which something was published", now.publishers),
        ("channel_messages_unconfirmed", "Messages not yet confirmed", now.messages_unconfirmed),
        ("consumers", "Consumers attached", now.consumers),
        ("channel_consumers", "Consumers attached", now.consumers),
        ("global_consumers", "Consumers attached", now.consumers),
        ("connection_channels", "Channels open", now.channels),
        ("queues", "Queues that exist", now.queues),
        ("channel_messages_unacked", "Messages delivered and not yet acknowledged", unacked),
    ] {
        page.gauge(&format!("rabbitmq_{name}"), help, value);
    }
}

/// Each count under all of RabbitMQ's names: either those of queues, or the others.
fn messages(page: &mut Page, now: &Snapshot, of_queues: bool) {
    let (settled, fetched) = (now.messages_delivered_settled_total, now.messages_fetched_total);
    let fetched_settled = now.messages_fetched_settled_total;
    let delivered =
        now.messages_delivered_total.saturating_sub(settled + fetched + fetched_settled);
    let routed = now.messages_published_total.saturating_sub(now.messages_unroutable_total);
    let dropped = now.messages_unroutable_total.saturating_sub(now.messages_returned_total);
    for (names, help, total) in [
        (
            &[
                "global_messages_received",
                "channel_messages_published",
                "exchange_messages_published",
            ][..],
            "Messages published",
            now.messages_published_total,
        ),
        (
            &["global_messages_routed", "queue_messages_published"],
            "Messages routed to queues",
            routed,
        ),
        (
            &[
                "global_messages_unroutable_dropped",
                "channel_messages_unroutable_dropped",
                "exchange_messages_unroutable_dropped",
            ],
            "Messages routed to no queue, and dropped",
            dropped,
        ),
        (
            &[
                "global_messages_unroutable_returned",
                "channel_messages_unroutable_returned",
                "exchange_messages_unroutable_returned",
            ],
            "Messages routed to no queue, and returned to their publishers",
            now.messages_returned_total,
        ),
        (
            &["global_messages_received_confirm"],
            "Messages published on channels with publisher confirms",
            now.messages_to_confirm_total,
        ),
        (
            &[
                "global_messages_confirmed",
                "channel_messages_confirmed",
                "exchange_messages_confirmed",
            ],
            "Messages confirmed to their publishers",
            now.messages_confirmed_total,
        ),
        (
            &["global_messages_delivered"],
            "Messages delivered to consumers",
            now.messages_delivered_total,
        ),
        (
            &[
                "global_messages_delivered_consume_manual_ack",
                "channel_messages_delivered_ack",
                "queue_messages_delivered_ack",
            ],
            "Messages delivered to consumers in manual acknowledgement mode",
            delivered,
        ),
        (
            &[
                "global_messages_delivered_consume_auto_ack",
                "channel_messages_delivered",
                "queue_messages_delivered",
            ],
            "Messages delivered to consumers in automatic acknowledgement mode",
            settled,
        ),
        (
            &["global_messages_delivered_get_manual_ack", "channel_get_ack", "queue_get_ack"],
            "Messages fetched with basic.get in manual acknowledgement mode",
            fetched,
        ),
        (
            &["global_messages_delivered_get_auto_ack", "channel_get", "queue_get"],
            "Messages fetched with basic.get in automatic acknowledgement mode",
            fetched_settled,
        ),
        (
            &["global_messages_get_empty", "channel_get_empty", "queue_get_empty"],
            "Requests for a message that found the queue empty",
            now.fetches_empty_total,
        ),
        (
            &[
                "global_messages_redelivered",
                "channel_messages_redelivered",
                "queue_messages_redelivered",
            ],
            "Messages delivered again",
            now.messages_redelivered_total,
        ),
        (
            &["global_messages_acknowledged", "channel_messages_acked", "queue_messages_acked"],
            "Messages acknowledged",
            now.messages_acknowledged_total,
        ),
    ] {
        for name in names.iter().filter(|name| name.starts_with("queue_") == of_queues) {
            page.counter(&format!("rabbitmq_{name}_total"), help, total);
        }
    }
}

fn resources(page: &mut Page, now: &Snapshot, usage: &ProcessUsage, status: &Status) {
    let alarms = &now.alarms;
    for (name, help, value) in [
        ("process_resident_memory_bytes", "Memory used", usage.resident_bytes),
        ("resident_memory_limit_bytes", "Memory alarm threshold", alarms.memory_limit_bytes),
        ("disk_space_available_bytes", "Free disk space", alarms.disk_free_bytes),
        (
            "disk_space_available_limit_bytes",
            "Disk alarm threshold",
            Some(alarms.disk_free_limit_bytes),
        ),
        ("process_open_fds", "File descriptors open", usage.open_fds),
        ("process_max_fds", "Maximum number of open file descriptors", usage.max_fds),
        ("process_open_tcp_sockets", "Connections open", Some(now.connections)),
        (
            "process_max_tcp_sockets",
            "Maximum number of client connections",
            Some(now.connections_max),
        ),
        (
            "alarms_memory_used_watermark",
            "Whether the memory alarm is set",
            Some(alarms.memory.into()),
        ),
        (
            "alarms_free_disk_space_watermark",
            "Whether the disk alarm is set",
            Some(alarms.disk.into()),
        ),
        (
            "erlang_uptime_seconds",
            "Time since the process started",
            Some(status.uptime().as_secs()),
        ),
    ] {
        if let Some(value) = value {
            page.gauge(&format!("rabbitmq_{name}"), help, value);
        }
    }
}
