//! Running totals of the bytes that the queues of each virtual host hold (ADR 76).

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

/// What a message counts beside its own bytes, so that empty messages use up a quota too.
pub(crate) const MESSAGE_OVERHEAD_BYTES: u64 = 32;

/// The total that a queue adds to. With it, counting needs no lookup by name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Account(u32);

#[derive(Clone, Copy, Debug, Default)]
struct Total {
    bytes: u64,
    queues: u64,
}

/// The totals of all virtual hosts, and which of them have changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct VhostBytes {
    accounts: RedBlackTreeMapSync<Arc<str>, Account>,
    totals: Vec<Total>,
    /// Accounts whose last queue has left.
    unused: Vec<Account>,
    /// It may repeat a name.
    changed: Vec<Arc<str>>,
}

impl VhostBytes {
    /// Adds an empty queue.
    pub(crate) fn join(&mut self, vhost: &Arc<str>) -> Account {
        let account = self.accounts.get(vhost).copied().unwrap_or_else(|| {
            let account = self.unused.pop().unwrap_or_else(|| {
                self.totals.push(Total::default());
                Account(self.totals.len() as u32 - 1)
            });
            self.accounts.insert_mut(Arc::clone(vhost), account);
            account
        });
        self.totals[account.0 as usize].queues += 1;
        account
    }

    /// Removes a queue with its `bytes`.
    pub(crate) fn leave(&mut self, vhost: &Arc<str>, account: Account, bytes: u64) {
        self.update(vhost, account, bytes, 0);
        let total = &mut self.totals[account.0 as usize];
        total.queues -= 1;
        if total.queues == 0 {
            self.accounts.remove_mut(vhost);
            self.unused.push(account);
        }
    }

    /// A queue had `before` bytes, and now has `after`.
    #[inline]
    pub(crate) fn update(&mut self, vhost: &Arc<str>, account: Account, before: u64, after: u64) {
        if before != after {
            let total = &mut self.totals[account.0 as usize];
            total.bytes = total.bytes - before + after;
            self.note_change(vhost);
        }
    }

    /// Lists a virtual host as changed.
    #[inline]
    pub(crate) fn note_change(&mut self, vhost: &Arc<str>) {
        if self.changed.last() != Some(vhost) {
            self.changed.push(Arc::clone(vhost));
        }
    }

    pub(crate) fn of(&self, vhost: &str) -> u64 {
        self.accounts.get(vhost).map_or(0, |account| self.totals[account.0 as usize].bytes)
    }

    /// The virtual hosts that have changed since [`VhostBytes::forget_changes`].
    pub(crate) fn changed(&self) -> &[Arc<str>] {
        &self.changed
    }

    pub(crate) fn forget_changes(&mut self) {
        self.changed.clear();
    }
}
