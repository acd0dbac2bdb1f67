//! Deletes the items of the trash that have expired, or take space that is needed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::trash_record::EXPIRES;
use isthmus_broker::{CUT_IDLE_TIME, Environment, LeaderService};
use isthmus_model::loss::{Loss, LossReason, Subject, SubjectKind};
use isthmus_model::trash::TrashOp;
use tokio::time::{sleep, timeout};

use super::record::Item;
use super::{TrashLimits, audited_deletion};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};

/// The space that stays free above every node's disk alarm, besides the size of the trash. Publishers
/// continue while deleted messages are compacted.
pub(super) const DISK_MARGIN: u64 = 512 << 20;

/// The same for items that nobody has asked for, whose eviction is a loss.
const LAST_MARGIN: u64 = 64 << 20;

/// How long a service may take to delete its queues after a request, also across a failover.
const CAPTURE_TIME: Duration = Duration::from_mins(2);

pub(super) const ITEMS_MAX: usize = 1000;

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
        let _turn = api.trash.turn.lock().await;
        let (all, now) = api.trash_items().await?;
        let has_items = !all.is_empty();
        let (mut in_use, mut unrequested, mut items) = (Vec::new(), Vec::new(), Vec::new());
        for item in all {
            let is_capturing = self.close_if_idle(&item).await? && !item.is_open_cut();
            if api.is_restoring(&item) || is_capturing {
                in_use.push(item);
            } else if item.stored.idle.is_none()
                && (!item.is_shown() || item.expires_at(limits).is_some_and(|at| at <= now))
            {
                api.delete_trash_item(&item).await?;
            } else if item.is_unrequested() {
                unrequested.push(item);
            } else {
                items.push(item);
            }
        }
        let headroom = if has_items { api.disk_headroom().await? } else { u64::MAX };
        self.make_room(&mut items, limits.bytes.min(headroom.saturating_sub(DISK_MARGIN))).await?;
        // One at a time, because that may free enough.
        if headroom < LAST_MARGIN && !unrequested.is_empty() {
            self.evict(&unrequested.remove(0), Some(LossReason::TrashEvicted)).await?;
        }
        let left = || in_use.iter().chain(&unrequested).chain(&items);
        let totals = (left().map(Item::messages).sum(), left().map(Item::bytes).sum());
        *api.trash.totals.lock() = totals;
        Ok(has_items)
    }

    /// Ends a cut that is over, or a capture that its request has left. Returns whether it was open.
    async fn close_if_idle(&self, item: &Item) -> Result<bool, ApiError> {
        let Some(idle) = item.stored.idle else { return Ok(false) };
        let is_in_use = self.0.trash.captures_in_use.lock().contains(&item.stored.id);
        if !is_in_use && idle >= if item.is_open_cut() { CUT_IDLE_TIME } else { CAPTURE_TIME } {
            self.0.manage_trash(TrashOp::Close(item.stored.id)).await?;
        }
        Ok(true)
    }

    /// Evicts items until the rest is within the limits.
    async fn make_room(&self, items: &mut Vec<Item>, bytes_max: u64) -> Result<(), ApiError> {
        let mut bytes: u64 = items.iter().map(Item::bytes).sum();
        let mut count = items.iter().filter(|item| item.is_shown()).count();
        while bytes > bytes_max || count > ITEMS_MAX {
            // The oldest one that helps: too many empty queues must not displace messages, and one
            // that can never fit must not displace the others.
            let is_large = bytes > bytes_max;
            let helps = |item: &Item| item.is_shown() && (item.bytes() > 0) == is_large;
            let first = items.iter().position(|item| item.bytes() > bytes_max);
            let first = first.or_else(|| items.iter().position(helps));
            let Some(first) = first.or_else(|| items.iter().position(Item::is_shown)) else {
                break;
            };
            let item = items.remove(first);
            (bytes, count) = (bytes - item.bytes(), count.saturating_sub(1));
            // The size of these shows only now, so they were never admitted.
            let has_expired = item.stored.record.get(EXPIRES).is_some() && item.bytes() > bytes_max;
            self.evict(
                &item,
                (item.is_open_cut() || has_expired).then_some(LossReason::NotInTrash),
            )
            .await?;
        }
        Ok(())
    }

    async fn evict(&self, item: &Item, loss: Option<LossReason>) -> Result<(), ApiError> {
        let api = &self.0;
        if let Some(reason) = loss {
            let subject = Subject::new(SubjectKind::Queue, &item.stored.vhost, &item.stored.queue);
            api.broker()?.record_loss(Loss::new(subject, reason, item.messages()));
        }
        api.delete_trash_item(item).await?;
        if item.messages() > 0 {
            api.audit_own(audited_deletion(item, Some("evicted")));
        }
        Ok(())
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
