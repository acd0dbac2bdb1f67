//! How many channels a user may have open at once, over all connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::ChannelTotals;

/// The channels of a user, or what a protocol has in their place (sessions), shared by all
/// connections of that user.
#[derive(Debug)]
pub struct ChannelQuota {
    open: AtomicU64,
    /// `u64::MAX` for no limit.
    max: AtomicU64,
    totals: Arc<ChannelTotals>,
}

/// An open channel in its [`ChannelQuota`]; dropping it makes room for another.
#[derive(Debug)]
pub struct ChannelPermit {
    quota: Arc<ChannelQuota>,
    has_published: bool,
    /// Messages whose publisher waits for a confirm.
    unconfirmed: u64,
}

impl Default for ChannelQuota {
    fn default() -> ChannelQuota {
        ChannelQuota::new(Arc::default())
    }
}

impl ChannelQuota {
    /// A quota without a limit. What happens on its channels is counted in `totals`.
    pub fn new(totals: Arc<ChannelTotals>) -> ChannelQuota {
        ChannelQuota { open: AtomicU64::new(0), max: AtomicU64::new(u64::MAX), totals }
    }

    /// From now on so many may be open; `None` for any number. Those that are open stay so.
    pub fn set_max(&self, max: Option<u64>) {
        self.max.store(max.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// How many are open.
    pub fn open(&self) -> u64 {
        self.open.load(Ordering::Relaxed)
    }

    /// Counts another channel as open.
    ///
    /// # Errors
    /// The maximum, if as many are open.
    pub fn acquire(self: &Arc<ChannelQuota>) -> Result<ChannelPermit, u64> {
        let max = self.max.load(Ordering::Relaxed);
        let one_more = |open| (open < max).then_some(open + 1);
        match self.open.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more) {
            Ok(_) => {
                self.totals.opened.fetch_add(1, Ordering::Relaxed);
                let quota = Arc::clone(self);
                Ok(ChannelPermit { quota, has_published: false, unconfirmed: 0 })
            }
            Err(_) => Err(max),
        }
    }
}

impl ChannelPermit {
    /// Counts messages that were published. `confirms` says whether the publisher waits for confirms.
    pub fn published(&mut self, messages: u64, confirms: bool) {
        let totals = &self.quota.totals;
        if !self.has_published {
            self.has_published = true;
            totals.publishers.fetch_add(1, Ordering::Relaxed);
        }
        if confirms {
            self.unconfirmed += messages;
            totals.to_confirm.fetch_add(messages, Ordering::Relaxed);
        }
    }

    /// Counts messages that were confirmed, or refused if not `taken`.
    pub fn confirmed(&mut self, messages: u64, taken: bool) {
        self.unconfirmed = self.unconfirmed.saturating_sub(messages);
        let totals = &self.quota.totals;
        let count = if taken { &totals.confirmed } else { &totals.never_confirmed };
        count.fetch_add(messages, Ordering::Relaxed);
    }

    /// Counts a request for a message that found the queue empty.
    pub fn found_empty(&self) {
        self.quota.totals.found_empty.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for ChannelPermit {
    fn drop(&mut self) {
        let totals = &self.quota.totals;
        if self.has_published {
            totals.publishers.fetch_sub(1, Ordering::Relaxed);
        }
        if self.unconfirmed > 0 {
            totals.never_confirmed.fetch_add(self.unconfirmed, Ordering::Relaxed);
        }
        self.quota.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ChannelCounts;

    #[test]
    fn the_latest_maximum_holds_and_closed_channels_make_room() {
        let quota = Arc::new(ChannelQuota::default());
        let first = quota.acquire().expect("no limit");
        quota.set_max(Some(2));
        let second = quota.acquire().expect("the second");
        assert_eq!(quota.acquire().expect_err("full"), 2);
        drop(first);
        let third = quota.acquire().expect("room again");
        quota.set_max(Some(0));
        drop((second, third));
        assert_eq!(quota.acquire().expect_err("none at all"), 0);
        quota.set_max(None);
        assert!(quota.acquire().is_ok());
    }

    #[test]
    fn totals_count_what_happens_on_all_channels() {
        let totals = Arc::new(ChannelTotals::default());
        let [anna, bert] = [0; 2].map(|_| Arc::new(ChannelQuota::new(Arc::clone(&totals))));
        let (mut first, mut second) = (anna.acquire().expect("one"), bert.acquire().expect("two"));
        first.published(5, true);
        first.confirmed(2, true);
        first.confirmed(1, false);
        second.published(7, false);
        second.found_empty();
        let expected = ChannelCounts {
            opened: 2,
            publishers: 2,
            to_confirm: 5,
            confirmed: 2,
            unconfirmed: 2,
            found_empty: 1,
        };
        assert_eq!(totals.counts(), expected);
        drop(first);
        assert_eq!(totals.counts(), ChannelCounts { publishers: 1, unconfirmed: 0, ..expected });
    }
}
