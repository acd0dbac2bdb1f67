//! Storage quotas: what each virtual host uses, and which have reached their `max-bytes` (ADR 76).
//!
//! No arrival is refused here. The engine reports a reached quota to the host's sessions, which
//! refuse or hold back their publishers. A message that was accepted is therefore never dropped.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{MAX_BYTES, SettingKey, SettingKind, Time};

use super::Dispatcher;
use crate::Ledger;

/// How often all quotas are checked. This finds the changes that neither an entry nor a queue
/// reports: paging, and the retained messages of exchanges that are not stored.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Publishers resume once this fraction of the quota is free, so that they do not stop and start
/// with every acknowledgement.
const RESUME_DIVISOR: u64 = 20;

/// The storage that a virtual host uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageUsage {
    /// Its name.
    pub vhost: Arc<str>,
    /// All that counts towards its quota.
    pub bytes: u64,
    /// The part of that in the trash.
    pub trash_bytes: u64,
    /// Its quota.
    pub bytes_max: Option<u64>,
    /// Whether its publishers are refused.
    pub is_blocked: bool,
}

#[derive(Clone, Copy, Debug)]
struct Quota {
    bytes_max: u64,
    is_reached: bool,
}

/// The virtual hosts that have a quota.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    by_vhost: HashMap<Arc<str>, Quota>,
    /// How many are reached.
    reached: usize,
    /// See [`Dispatcher::take_quota_changes`].
    changes: Vec<(Arc<str>, bool)>,
    /// In monotonic time.
    next_check: Time,
}

impl Quotas {
    #[inline]
    pub(crate) fn is_reached(&self, vhost: &str) -> bool {
        self.reached > 0 && self.by_vhost.get(vhost).is_some_and(|quota| quota.is_reached)
    }

    /// Blocked publishers cause no turns, so their release needs a timer.
    pub(super) fn next_due(&self) -> Time {
        if self.reached > 0 { self.next_check } else { Time::NEVER }
    }

    fn set(&mut self, vhost: &Arc<str>, quota: Option<Quota>) {
        let before = match quota {
            Some(quota) => self.by_vhost.insert(Arc::clone(vhost), quota),
            None => self.by_vhost.remove(vhost),
        };
        let [was_reached, is_reached] = [before, quota].map(|it| it.is_some_and(|q| q.is_reached));
        if was_reached != is_reached {
            self.reached = self.reached + usize::from(is_reached) - usize::from(was_reached);
            self.changes.push((Arc::clone(vhost), is_reached));
        }
    }
}

impl Dispatcher {
    fn used_bytes(&self, ledger: &Ledger, vhost: &Arc<str>) -> u64 {
        ledger.vhost_bytes().of(vhost)
            + self.stats.transient_bytes.of(vhost)
            + self.routing.retained().size_of_vhost(vhost).bytes
            + self.transactions.prepared_bytes(vhost)
    }

    /// Reads all quotas, at the beginning of a term.
    pub(super) fn recover_quotas(&mut self, ledger: &Ledger) {
        for (key, _) in ledger.settings().of_kind(SettingKind::VhostLimit) {
            self.read_quota(ledger, &key.vhost);
        }
    }

    /// Applies the committed quota of a virtual host.
    pub(super) fn read_quota(&mut self, ledger: &Ledger, vhost: &Arc<str>) {
        let limits =
            ledger.settings().get(&SettingKey::of_vhost(SettingKind::VhostLimit, vhost, ""));
        // A negative number stands for no limit.
        let bytes_max = limits.and_then(|it| u64::try_from(it.get(MAX_BYTES)?.as_i64()?).ok());
        let quota = bytes_max.map(|bytes_max| Quota {
            bytes_max,
            is_reached: self.used_bytes(ledger, vhost) >= bytes_max,
        });
        self.turn.quotas.set(vhost, quota);
    }

    fn check_quotas(&mut self, ledger: &Ledger, vhosts: &[Arc<str>]) {
        for vhost in vhosts {
            let Some(&quota) = self.turn.quotas.by_vhost.get(vhost) else { continue };
            let margin = if quota.is_reached { quota.bytes_max / RESUME_DIVISOR } else { 0 };
            let is_reached = self.used_bytes(ledger, vhost) >= quota.bytes_max - margin;
            if is_reached != quota.is_reached {
                self.turn.quotas.set(vhost, Some(Quota { is_reached, ..quota }));
            }
        }
    }

    /// Checks the virtual hosts that the latest entry has changed.
    #[inline]
    pub(super) fn check_committed_quotas(&mut self, ledger: &Ledger) {
        if !self.turn.quotas.by_vhost.is_empty() {
            self.check_quotas(ledger, ledger.vhost_bytes().changed());
        }
    }

    /// Checks those whose transient messages this turn has changed, and from time to time all.
    #[inline]
    pub(super) fn check_remaining_quotas(&mut self, ledger: &Ledger) {
        let (quotas, now) = (&mut self.turn.quotas, self.turn.clock.monotonic);
        if !quotas.by_vhost.is_empty() {
            let vhosts = if quotas.next_check <= now {
                quotas.next_check = now + CHECK_PERIOD;
                let mut all = Vec::from_iter(quotas.by_vhost.keys().cloned());
                // A simulation must repeat exactly.
                all.sort_unstable();
                all
            } else {
                let changed = self.stats.transient_bytes.changed().iter();
                changed.filter(|vhost| quotas.by_vhost.contains_key(*vhost)).cloned().collect()
            };
            self.check_quotas(ledger, &vhosts);
        }
        self.stats.transient_bytes.forget_changes();
    }

    /// Whether the publishers of a virtual host are to be refused.
    pub fn is_at_quota(&self, vhost: &str) -> bool {
        self.turn.quotas.is_reached(vhost)
    }

    /// The bytes that a virtual host uses, and its quota, if it has one.
    pub fn quota_usage(&self, ledger: &Ledger, vhost: &Arc<str>) -> Option<(u64, u64)> {
        let quota = self.turn.quotas.by_vhost.get(vhost)?;
        Some((self.used_bytes(ledger, vhost), quota.bytes_max))
    }

    /// The virtual hosts for which [`Dispatcher::is_at_quota`] has changed, with its values in order.
    pub fn take_quota_changes(&mut self) -> Vec<(Arc<str>, bool)> {
        std::mem::take(&mut self.turn.quotas.changes)
    }

    /// The usage of every virtual host, in the order of their names.
    pub fn storage_usage(&self, ledger: &Ledger) -> Vec<StorageUsage> {
        let mut in_trash: HashMap<&str, u64> = HashMap::new();
        for item in self.catalog.trash_ids().filter_map(|id| ledger.queue(id)) {
            *in_trash.entry(&item.vhost).or_default() += item.quota_bytes();
        }
        let usage = |vhost: &Arc<str>| StorageUsage {
            vhost: Arc::clone(vhost),
            bytes: self.used_bytes(ledger, vhost),
            trash_bytes: in_trash.get(&**vhost).copied().unwrap_or(0),
            bytes_max: self.turn.quotas.by_vhost.get(vhost).map(|quota| quota.bytes_max),
            is_blocked: self.is_at_quota(vhost),
        };
        self.catalog.topology().vhost_names().iter().map(usage).collect()
    }
}
