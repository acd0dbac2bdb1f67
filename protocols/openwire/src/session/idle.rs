//! Connections that have agreed on a version and not logged in.
//!
//! ActiveMQ's clients log in when a connection is first used, which may be hours after it was opened.
//! So such connections outlast the handshake timeout, up to a limit. Beyond it, the address that has
//! the most loses its oldest: a client that opens thousands displaces only its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

/// The idle connections of a node.
#[derive(Default)]
pub struct IdleConnections(Mutex<Table>);

/// The connections of one address by their tickets, oldest first.
type Waiting = BTreeMap<u64, Option<Waker>>;

#[derive(Default)]
struct Table {
    by_source: BTreeMap<IpAddr, Waiting>,
    /// Each address with its number of connections and its oldest ticket. The last is evicted first.
    ranking: BTreeSet<(usize, Reverse<u64>, IpAddr)>,
    len: usize,
    last_ticket: u64,
    evicted: u64,
}

/// One connection's place among them. Dropping it frees the place.
pub(super) struct IdleSlot {
    all: Arc<IdleConnections>,
    source: IpAddr,
    ticket: u64,
}

impl Table {
    /// Changes the connections of an address, and keeps the ranking and the count up to date.
    fn change<T>(&mut self, source: IpAddr, change: impl FnOnce(&mut Waiting) -> T) -> T {
        let rank = |all: &Waiting| Some((all.len(), Reverse(*all.keys().next()?), source));
        let mut waiting = self.by_source.remove(&source).unwrap_or_default();
        if let Some(before) = rank(&waiting) {
            self.ranking.remove(&before);
        }
        self.len -= waiting.len();
        let result = change(&mut waiting);
        self.len += waiting.len();
        if let Some(after) = rank(&waiting) {
            self.ranking.insert(after);
            self.by_source.insert(source, waiting);
        }
        result
    }
}

impl IdleConnections {
    /// How many there are.
    pub fn count(&self) -> u64 {
        self.0.lock().len as u64
    }

    /// How many were closed because of the limit.
    pub fn evicted_total(&self) -> u64 {
        self.0.lock().evicted
    }

    /// Adds a connection, and evicts one if there are more than `max` then.
    pub(super) fn add(self: &Arc<Self>, address: IpAddr, max: usize) -> IdleSlot {
        let source = match address.to_canonical() {
            // One host may have a whole /64.
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
            v4 => v4,
        };
        let mut table = self.0.lock();
        table.last_ticket += 1;
        let ticket = table.last_ticket;
        table.change(source, |waiting| waiting.insert(ticket, None));
        if table.len > max
            && let Some(&(.., busiest)) = table.ranking.last()
        {
            table.evicted += 1;
            if let Some((_, Some(waker))) = table.change(busiest, Waiting::pop_first) {
                waker.wake();
            }
        }
        IdleSlot { all: Arc::clone(self), source, ticket }
    }
}

impl IdleSlot {
    /// Whether it was evicted. If not, `waker` is woken when it is.
    pub(super) fn is_evicted(&self, waker: &Waker) -> bool {
        let mut table = self.all.0.lock();
        let own = table.by_source.get_mut(&self.source).and_then(|all| all.get_mut(&self.ticket));
        own.map(|own| *own = Some(waker.clone())).is_none()
    }
}

impl Drop for IdleSlot {
    fn drop(&mut self) {
        self.all.0.lock().change(self.source, |waiting| waiting.remove(&self.ticket));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_with_many_connections_displaces_only_its_own() {
        let all = Arc::new(IdleConnections::default());
        let quiet = all.add([10, 0, 0, 1].into(), 3);
        let busy: Vec<_> = (0..5).map(|n| all.add([1, 0, 0, 0, 0, 0, 0, n].into(), 3)).collect();
        let evicted: Vec<bool> = busy.iter().map(|slot| slot.is_evicted(Waker::noop())).collect();
        assert_eq!(evicted, [true, true, true, false, false]);
        assert!(!quiet.is_evicted(Waker::noop()));
        assert_eq!((all.count(), all.evicted_total()), (3, 3));
        drop((quiet, busy));
        assert!(all.count() == 0 && all.0.lock().by_source.is_empty());
    }
}
