//! Limits the memory of open and prepared transactions.
//!
//! No consumer can free this memory, and a connection that the memory alarm blocks cannot commit.
//! So a transaction is refused before it could raise the alarm.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use isthmus_model::CommandError;

/// A connection may use this many times what it leaves free. So a large transaction reaches its limit
/// while the small ones of other clients still fit.
const USED_PER_FREE: u64 = 4;

/// The memory of all transactions. Atomics only make it `Send`: one thread at a time uses it.
#[derive(Debug)]
pub(super) struct TransactionMemory {
    limit: u64,
    used: AtomicU64,
}

/// The share of one connection.
#[derive(Debug)]
struct Account {
    all: Arc<TransactionMemory>,
    used: AtomicU64,
}

/// The memory of one transaction. Dropping it releases the memory.
#[derive(Debug)]
pub(crate) struct Reservation {
    account: Arc<Account>,
    bytes: u64,
}

impl TransactionMemory {
    pub(crate) fn new(limit: u64) -> Arc<TransactionMemory> {
        Arc::new(TransactionMemory { limit, used: 0.into() })
    }

    /// Reserves `bytes` in a new account, even beyond the limit.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: u64) -> Reservation {
        self.used.fetch_add(bytes, Relaxed);
        Reservation {
            account: Arc::new(Account { all: Arc::clone(self), used: bytes.into() }),
            bytes,
        }
    }
}

impl Reservation {
    /// An empty reservation in the same account.
    pub(super) fn sibling(&self) -> Reservation {
        Reservation { account: Arc::clone(&self.account), bytes: 0 }
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// If the connection would exceed its share.
    pub(super) fn grow(&mut self, bytes: u64) -> Result<(), CommandError> {
        let Account { all, used } = &*self.account;
        let own = used.load(Relaxed);
        let available = all.limit.saturating_sub(all.used.load(Relaxed) - own);
        let share = available / (USED_PER_FREE + 1) * USED_PER_FREE;
        if bytes > share.saturating_sub(own) {
            return Err(CommandError::Limit(format!(
                "the transactions of this connection exceed the {} KiB of memory available to \
                 them; commit more often, or raise alarms.memory",
                share >> 10
            )));
        }
        self.add(bytes);
        Ok(())
    }

    /// Takes over the memory of `other`.
    pub(crate) fn merge(&mut self, other: Reservation) {
        self.add(other.bytes);
        drop(other);
    }

    fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.account.used.fetch_add(bytes, Relaxed);
        self.account.all.used.fetch_add(bytes, Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.account.used.fetch_sub(self.bytes, Relaxed);
        self.account.all.used.fetch_sub(self.bytes, Relaxed);
    }
}
