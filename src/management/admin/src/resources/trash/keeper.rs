//! Deletes the items of the trash that have expired, or take space that is needed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::{Environment, LeaderService};
use tokio::time::{sleep, timeout};

use super::record::Item;
use super::{TrashLimits, audited_deletion};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};

/// The space that stays free above every node's disk alarm, besides the size of the trash. Publishers
/// continue while deleted messages are compacted.
pub(super) const DISK_MARGIN: u64 = 512 << 20;

const ITEMS_MAX: usize = 1000;

const PERIOD: Duration = Duration::from_secs(1);

/// An item is committed some time after it was announced, so an empty trash is checked too.
const IDLE_PERIOD: Duration = Duration::from_secs(10);

impl Api {
    /// The service that applies the limits of the trash while this node leads.
    pub fn trash_keeper(self: Arc<Self>, limits: TrashLimits) -> impl LeaderService {
        self.trash.limits.set(limits).ok();
        Keeper(self)
    }

    /// The headroom below which items are evicted; 0 if there are none, or this node does not lead.
    pub(crate) fn headroom_for_trash(&self) -> u64 {
        let (_, bytes) = *self.trash.totals.lock();
        if bytes == 0 { 0 } else { DISK_MARGIN + bytes }
    }

    /// The least that a node can write before its disk alarm, assuming that all have the same limit.
    pub(crate) async fn disk_headroom(&self) -> Result<u64, ApiError> {
        let Some(metrics) = self.metrics.get().cloned() else { return Ok(u64::MAX) };
        let own = spawn_blocking(move || metrics.alarms()).await?;
        if own.disk || own.blocking_nodes > 0 {
            return Ok(0);
        }
        let mut free = own.disk_free_bytes.unwrap_or(u64::MAX);
        if let Some(membership) = self.broker()?.membership() {
            let status = membership.status();
            let reports = status.peers.iter().filter(|peer| peer.peer.id != status.id);
            let reports =
                reports.filter_map(|peer| membership.member().health().node_report(peer.peer.id));
            free = reports.filter_map(|report| report.free_bytes).fold(free, u64::min);
        }
        Ok(free.saturating_sub(own.disk_free_limit_bytes))
    }
}

struct Keeper(Arc<Api>);

impl Keeper {
    /// Returns whether the trash has items.
    async fn apply_limits(&self) -> Result<bool, ApiError> {
        let (api, limits) = (&self.0, self.0.trash.limits());
        let (items, now) = api.trash_items().await?;
        let is_restoring =
            |item: &Item| api.jobs.is_running_on(&item.stored.vhost, &item.stored.name);
        let (expired, mut items): (Vec<Item>, Vec<Item>) = items
            .into_iter()
            .partition(|item| item.expires_at(limits) <= now && !is_restoring(item));
        for item in &expired {
            api.delete_trash_item(item).await?;
        }
        let headroom = if items.is_empty() { u64::MAX } else { api.disk_headroom().await? };
        let bytes_max = limits.bytes.min(headroom.saturating_sub(DISK_MARGIN));
        let mut bytes: u64 = items.iter().map(|item| item.bytes).sum();
        while bytes > bytes_max || items.len() > ITEMS_MAX {
            // The oldest one that helps: too many empty queues must not displace messages.
            let is_large = bytes > bytes_max;
            let first = items.iter().position(|item| (item.bytes > 0) == is_large);
            let item = items.remove(first.unwrap_or(0));
            bytes -= item.bytes;
            api.delete_trash_item(&item).await?;
            if item.stored.messages > 0 {
                api.audit_own(audited_deletion(&item, Some("evicted")));
            }
        }
        *api.trash.totals.lock() = (items.iter().map(|item| item.stored.messages).sum(), bytes);
        Ok(!items.is_empty())
    }
}

impl LeaderService for Keeper {
    fn name(&self) -> &'static str {
        "trash"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            loop {
                if matches!(self.apply_limits().await, Ok(false)) {
                    timeout(IDLE_PERIOD, self.0.trash.changed.notified()).await.ok();
                }
                sleep(PERIOD).await;
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { *self.0.trash.totals.lock() = (0, 0) })
    }
}
