//! The finding and the metrics of the storage that virtual hosts use. The quota itself is a limit.

use std::sync::Arc;

use isthmus_broker::{Broker, StorageUsage};

use crate::api::findings::finding::{About, Finding, Kind, Severity};
use crate::api::findings::words::bytes;
use crate::api::object_metrics::{Metric, gauge};
use crate::metrics::Page;

pub(crate) const GROUP: &str = "vhost_storage_metrics";

const USAGE: [Metric<StorageUsage>; 2] = [
    gauge("isthmus_vhost_storage_bytes", "Bytes that count towards the storage quota", |it| {
        it.bytes
    }),
    gauge("isthmus_vhost_storage_trash_bytes", "The part of them in the trash", |it| {
        it.trash_bytes
    }),
];

const QUOTA: [Metric<StorageUsage>; 2] = [
    gauge("isthmus_vhost_storage_limit_bytes", "The storage quota, max-bytes", |it| {
        it.bytes_max.unwrap_or_default()
    }),
    gauge("isthmus_vhost_storage_blocked", "1 while the quota refuses publishers", |it| {
        it.is_blocked.into()
    }),
];

/// Writes the usage of the virtual hosts that `sees` selects, and the quotas of those that have one.
pub(crate) async fn write_metrics(
    page: &mut Page,
    broker: &Broker,
    sees: &(dyn Fn(&str) -> bool + Sync),
) {
    let mut hosts = broker.storage_usage().await;
    hosts.retain(|host| sees(&host.vhost));
    write(page, &USAGE, &hosts);
    hosts.retain(|host| host.bytes_max.is_some());
    write(page, &QUOTA, &hosts);
}

fn write(page: &mut Page, metrics: &[Metric<StorageUsage>], hosts: &[StorageUsage]) {
    for metric in metrics {
        page.family(metric.name, metric.kind, metric.help);
        for host in hosts {
            page.sample(metric.name, &[("vhost", &host.vhost)], (metric.value)(host));
        }
    }
}

/// The virtual hosts that have used nine tenths of their quota.
pub(crate) async fn findings(broker: &Broker) -> Vec<Finding> {
    broker.storage_usage().await.iter().filter_map(finding).collect()
}

fn finding(usage: &StorageUsage) -> Option<Finding> {
    let max = usage.bytes_max.filter(|max| usage.bytes >= max - max / 10)?;
    let vhost = &usage.vhost;
    let title = match usage.is_blocked {
        true => format!("Publishers in {vhost} are refused by its storage quota"),
        false => format!("Virtual host {vhost} is near its storage quota"),
    };
    let in_trash = match usage.trash_bytes {
        0 => String::new(),
        size => format!(", including {} in the trash", bytes(size)),
    };
    let finding = Finding::new(
        Kind::StorageQuota,
        About::Vhost((Arc::clone(vhost), Arc::clone(vhost))),
        title,
        format!("It stores {}{in_trash}; max-bytes is {}.", bytes(usage.bytes), bytes(max)),
        "Consume its messages, purge queues with --permanent, delete items of the trash, shorten \
         the retention of streams, or raise max-bytes.",
    );
    Some(finding.graded(Severity::Urgent, usage.is_blocked))
}
