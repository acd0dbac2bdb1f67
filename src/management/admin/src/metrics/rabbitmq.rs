//! The broker's statistics under RabbitMQ's names, for the dashboards and alerts that people have.
//! They are those that RabbitMQ sums over all objects, as far as there is the like here.

use super::text::{Page, Type};
use super::{Identity, Snapshot};
use crate::health::Status;
use crate::process::ProcessUsage;

/// The version of RabbitMQ whose names and meanings these are.
const VERSION: &str = "4.0.0";

pub(super) fn write(page: &mut Page, now: &Snapshot, usage: &ProcessUsage, status: &Status) {
    totals(page, now);
    messages(page, now);
    resources(page, now, usage, status);
    if let Some(cluster) = &now.cluster {
        page.counter("rabbitmq_raft_term_total", "Current term number", cluster.term);
        let help = "Index of the last committed entry";
        page.gauge("rabbitmq_raft_log_commit_index", help, cluster.committed_entry);
        let help = "Index of the last written entry";
        page.gauge("rabbitmq_raft_log_last_written_index", help, cluster.last_entry);
    }
}

/// What dashboards join all other statistics with.
pub(crate) fn identity(page: &mut Page, identity: &Identity, version: &str) {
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
    let labels = [("rabbitmq_node", &*identity.node), ("rabbitmq_cluster", &*identity.cluster)];
    page.sample(name, &labels, 1);
}

fn totals(page: &mut Page, now: &Snapshot) {
    let closed = now.connections_opened_total.saturating_sub(now.connections);
    let channels_closed = now.channels_opened_total.saturating_sub(now.channels);
    for (name, help, total) in [
        ("connections_opened", "Connections opened", now.connections_opened_total),
        ("connections_closed", "Connections closed", closed),
        ("channels_opened", "Channels opened", now.channels_opened_total),
        ("channels_closed", "Channels closed", channels_closed),
        ("queues_declared", "Declarations of queues", now.queues_declared_total),
        ("queues_created", "Queues created", now.queues_created_total),
        ("queues_deleted", "Queues deleted", now.queues_deleted_total),
    ] {
        page.counter(&format!("rabbitmq_{name}_total"), help, total);
    }
    let unacked = now.messages_unacked;
    for (name, help, value) in [
        ("connections", "Connections open", now.connections),
        ("channels", "Channels open", now.channels),
        ("global_publishers", "Channels on which something was published", now.publishers),
        ("channel_messages_unconfirmed", "Messages not yet confirmed", now.messages_unconfirmed),
        ("consumers", "Consumers attached", now.consumers),
        ("channel_consumers", "Consumers attached", now.consumers),
        ("global_consumers", "Consumers attached", now.consumers),
        ("queue_consumers", "Consumers attached", now.consumers),
        ("queues", "Queues that exist", now.queues),
        ("queue_messages_ready", "Messages waiting for a consumer", now.messages_ready),
        ("queue_messages_unacked", "Messages delivered and not yet acknowledged", unacked),
        ("queue_messages", "Messages in queues", now.messages_ready + unacked),
    ] {
        page.gauge(&format!("rabbitmq_{name}"), help, value);
    }
}

/// Each count under its present name, and under the one that older dashboards ask for.
fn messages(page: &mut Page, now: &Snapshot) {
    let (settled, fetched) = (now.messages_delivered_settled_total, now.messages_fetched_total);
    let fetched_settled = now.messages_fetched_settled_total;
    let delivered =
        now.messages_delivered_total.saturating_sub(settled + fetched + fetched_settled);
    let routed = now.messages_published_total.saturating_sub(now.messages_unroutable_total);
    let dropped = now.messages_unroutable_total.saturating_sub(now.messages_returned_total);
    for (names, help, total) in [
        (
            &["global_messages_received", "channel_messages_published"][..],
            "Messages published",
            now.messages_published_total,
        ),
        (
            &["global_messages_routed", "queue_messages_published"],
            "Messages routed to queues",
            routed,
        ),
        (
            &["global_messages_unroutable_dropped", "channel_messages_unroutable_dropped"],
            "Messages routed to no queue, and dropped",
            dropped,
        ),
        (
            &["global_messages_unroutable_returned", "channel_messages_unroutable_returned"],
            "Messages routed to no queue, and returned to their publishers",
            now.messages_returned_total,
        ),
        (
            &["global_messages_received_confirm"],
            "Messages published on channels with publisher confirms",
            now.messages_to_confirm_total,
        ),
        (
            &["global_messages_confirmed", "channel_messages_confirmed"],
            "Messages confirmed to their publishers",
            now.messages_confirmed_total,
        ),
        (
            &["global_messages_delivered"],
            "Messages delivered to consumers",
            now.messages_delivered_total,
        ),
        (
            &["global_messages_delivered_consume_manual_ack", "channel_messages_delivered_ack"],
            "Messages delivered to consumers in manual acknowledgement mode",
            delivered,
        ),
        (
            &["global_messages_delivered_consume_auto_ack", "channel_messages_delivered"],
            "Messages delivered to consumers in automatic acknowledgement mode",
            settled,
        ),
        (
            &["global_messages_delivered_get_manual_ack", "channel_get_ack"],
            "Messages fetched with basic.get in manual acknowledgement mode",
            fetched,
        ),
        (
            &["global_messages_delivered_get_auto_ack", "channel_get"],
            "Messages fetched with basic.get in automatic acknowledgement mode",
            fetched_settled,
        ),
        (
            &["global_messages_get_empty", "channel_get_empty"],
            "Requests for a message that found the queue empty",
            now.fetches_empty_total,
        ),
        (
            &["global_messages_redelivered", "channel_messages_redelivered"],
            "Messages delivered again",
            now.messages_redelivered_total,
        ),
        (
            &["global_messages_acknowledged", "channel_messages_acked"],
            "Messages acknowledged",
            now.messages_acknowledged_total,
        ),
    ] {
        for name in names {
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
