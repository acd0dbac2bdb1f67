//! Limits on failed logins, so that passwords cannot be guessed by trying.
//!
//! Behind a proxy all clients can have one address. Once its failures have used up what all names
//! have together, names that have logged in there lately go on with a share of their own, and the
//! others with a few shares, by their hashes: one client cannot use up those of all. A password is
//! never looked at before the limits are: whoever guesses would learn from that which one is right.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hash};
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Each failure costs some time, which passes again. Whoever has used up this much must wait.
const CREDIT: Duration = Duration::from_secs(60);

/// What a failure costs at the login form.
pub(crate) const OF_FORMS: Duration = Duration::from_secs(6);

/// What a failure costs otherwise: a program with an old password must not lock out others that run on
/// the same machine as the same user.
pub(crate) const OF_REQUESTS: Duration = Duration::from_secs(1);

/// Failures with different names cost an address this part. Many users can share one.
const OF_ADDRESS: u32 = 5;

/// Shares of an address for names that have not logged in there lately.
const SHARES: u64 = 16;

/// Failures cost such a share so many times as much: all shares together allow about as many as the
/// address does, so that a flood with ever new names is limited as well.
const OF_SHARE: u32 = 4;

/// How long a name counts as one that has logged in lately.
const LATELY: Duration = Duration::from_secs(24 * 60 * 60);

/// Names and addresses that are remembered for their failures, and names for their logins.
const REMEMBERED_MAX: usize = 10_000;

/// Rate limits for failed logins.
#[derive(Default)]
pub(crate) struct Failures {
    hasher: RandomState,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// By the hash of an address, of a share of it, or of an address and a name: when its failures
    /// are forgotten.
    forgotten_at: HashMap<u64, Instant>,
    /// By the hash of an address and a name: when it has logged in last.
    succeeded_at: HashMap<u64, Instant>,
}

impl Known {
    fn wait(&self, key: u64, now: Instant) -> Option<Duration> {
        let until = *self.forgotten_at.get(&key)?;
        until.checked_duration_since(now)?.checked_sub(CREDIT).filter(|wait| !wait.is_zero())
    }

    fn has_succeeded_lately(&self, of_name: u64, now: Instant) -> bool {
        let at = self.succeeded_at.get(&of_name);
        at.is_some_and(|at| now.saturating_duration_since(*at) < LATELY)
    }
}

impl Failures {
    /// How long `name` must wait at `address` before the next login.
    pub(crate) fn wait(&self, address: IpAddr, name: &str, now: Instant) -> Option<Duration> {
        let [of_name, of_address] = self.keys(address, name);
        let known = self.known.lock();
        let of_all = known.wait(of_address, now).and_then(|wait| {
            let (share, _) = self.share(&known, of_name, of_address, now);
            Some(known.wait(share, now)?.min(wait))
        });
        known.wait(of_name, now).max(of_all)
    }

    /// A login has failed.
    pub(crate) fn add(&self, address: IpAddr, name: &str, cost: Duration, now: Instant) {
        let [of_name, of_address] = self.keys(address, name);
        let mut known = self.known.lock();
        let of_all = if known.wait(of_address, now).is_none() {
            (of_address, cost / OF_ADDRESS)
        } else {
            let (share, times) = self.share(&known, of_name, of_address, now);
            (share, cost * times)
        };
        let forgotten_at = &mut known.forgotten_at;
        if forgotten_at.len() >= REMEMBERED_MAX {
            forgotten_at.retain(|_, until| *until > now);
        }
        for (key, cost) in [(of_name, cost), of_all] {
            if forgotten_at.len() < REMEMBERED_MAX || forgotten_at.contains_key(&key) {
                let until = forgotten_at.entry(key).or_insert(now);
                *until = (*until).max(now) + cost;
            }
        }
    }

    /// `name` has logged in: its earlier failures were mistakes.
    pub(crate) fn forgive(&self, address: IpAddr, name: &str, now: Instant) {
        let [of_name, _] = self.keys(address, name);
        let mut known = self.known.lock();
        known.forgotten_at.remove(&of_name);
        let succeeded_at = &mut known.succeeded_at;
        if succeeded_at.len() >= REMEMBERED_MAX && !succeeded_at.contains_key(&of_name) {
            let oldest = succeeded_at.iter().min_by_key(|(_, at)| **at).map(|(key, _)| *key);
            if let Some(key) = oldest {
                succeeded_at.remove(&key);
            }
        }
        succeeded_at.insert(of_name, now);
    }

    /// The share of a name that counts once its address is used up, and how many times as much
    /// failures cost there.
    fn share(&self, known: &Known, of_name: u64, of_address: u64, now: Instant) -> (u64, u32) {
        if known.has_succeeded_lately(of_name, now) {
            return (self.hash((of_address, of_name)), 1);
        }
        (self.hash((of_address, of_name % SHARES)), OF_SHARE)
    }

    fn keys(&self, address: IpAddr, name: &str) -> [u64; 2] {
        let address = match address.to_canonical() {
            // Whoever has one address of IPv6 has all of its network.
            IpAddr::V6(v6) => {
                let [a, b, c, d, ..] = v6.segments();
                IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
            }
            v4 => v4,
        };
        [self.hash((address, Some(name))), self.hash((address, None::<&str>))]
    }

    fn hash(&self, key: impl Hash) -> u64 {
        self.hasher.hash_one(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(failures: &Failures, address: &str, name: &str, cost: Duration, now: Instant) -> bool {
        let address = address.parse().expect("an address");
        if failures.wait(address, name, now).is_some() {
            return false;
        }
        failures.add(address, name, cost, now);
        true
    }

    #[test]
    fn failures_are_limited_by_name_and_address() {
        let (failures, now) = (Failures::default(), Instant::now());
        let tried = |address, name, cost, now| {
            (0..1000).take_while(|_| fail(&failures, address, name, cost, now)).count()
        };
        assert_eq!(tried("192.0.2.1", "anna", OF_FORMS, now), 11);
        assert!(!fail(&failures, "::ffff:192.0.2.1", "anna", OF_FORMS, now));
        assert!(fail(&failures, "192.0.2.1", "bert", OF_FORMS, now), "another name");
        assert!(fail(&failures, "192.0.2.2", "anna", OF_FORMS, now), "another address");
        let later = now + Duration::from_secs(12);
        assert_eq!(tried("192.0.2.1", "anna", OF_FORMS, later), 2);
        assert_eq!(tried("2001:db8::1", "anna", OF_REQUESTS, now), 61);
        assert!(!fail(&failures, "2001:db8::2", "anna", OF_REQUESTS, now), "the same network");
        failures.forgive("192.0.2.1".parse().expect("an address"), "anna", later);
        assert_eq!(tried("192.0.2.1", "anna", OF_FORMS, later), 11);
    }

    #[test]
    fn a_flood_does_not_lock_out_the_others_of_its_address() {
        let (failures, now) = (Failures::default(), Instant::now());
        let address = "192.0.2.9".parse().expect("an address");
        let tried = |name: &str| {
            (0..1000).take_while(|_| fail(&failures, "192.0.2.9", name, OF_FORMS, now)).count()
        };
        failures.forgive(address, "anna", now);
        // Five names use up what the address has, and the shares of a few.
        let few: usize = (0..5).map(|n| tried(&format!("few {n}"))).sum();
        assert_eq!(few, 51 + 3);
        let others = (0..1000).filter(|n| failures.wait(address, &n.to_string(), now).is_none());
        assert!(others.count() > 500, "most others have a share");
        // Many names use up all shares.
        let many =
            (0..1000).filter(|n| fail(&failures, "192.0.2.9", &n.to_string(), OF_FORMS, now));
        assert_eq!(few + many.count(), 51 + 3 * 16, "all names of an address");
        assert!(failures.wait(address, "bert", now).is_some());
        assert_eq!(tried("anna"), 11, "she has logged in lately");
        failures.forgive(address, "anna", now);
        assert_eq!(tried("anna"), 0, "logins do not give a share back");
        assert!(failures.wait(address, "bert", now + CREDIT).is_none());
    }

    #[test]
    fn memory_is_bounded() {
        let (failures, now) = (Failures::default(), Instant::now());
        for n in 0..REMEMBERED_MAX as u32 {
            let address = IpAddr::V4((0x0a00_0000 + n).into());
            failures.add(address, "anna", OF_FORMS, now);
        }
        assert_eq!(failures.known.lock().forgotten_at.len(), REMEMBERED_MAX);
        failures.add("192.0.2.1".parse().expect("an address"), "anna", OF_FORMS, now + CREDIT);
        assert_eq!(failures.known.lock().forgotten_at.len(), 2);
        let address = "192.0.2.1".parse().expect("an address");
        for n in 0..=REMEMBERED_MAX as u64 {
            failures.forgive(address, &n.to_string(), now + Duration::from_millis(n));
        }
        let [first, _] = failures.keys(address, "0");
        let known = failures.known.lock();
        assert_eq!(known.succeeded_at.len(), REMEMBERED_MAX);
        assert!(!known.succeeded_at.contains_key(&first), "the oldest makes room");
    }
}
