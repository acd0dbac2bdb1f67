//! How many logins have succeeded and failed, for operators who look for mistakes and attacks.

mod streaks;

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::streaks::{Repeater, Streak, Streaks};

/// Ends a streak of failed logins. Client libraries back off for up to two minutes.
const FAILURES_PAUSE: Duration = Duration::from_secs(150);

/// Ends a streak of reconnects. Slower clients may connect for each reading by design.
const RECONNECTS_PAUSE: Duration = Duration::from_secs(5);

/// Sources of failed logins that are remembered. Those that were there first go first.
const SOURCES_MAX: usize = 1000;

/// Bytes of a name that are kept: clients may send names of 64 KiB.
const NAME_BYTES_MAX: usize = 256;

/// Succeeded and failed logins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginCount {
    /// Those that succeeded.
    pub succeeded: u64,
    /// Those that failed.
    pub failed: u64,
    /// When the last one failed.
    pub last_failed: Option<SystemTime>,
}

impl LoginCount {
    fn add(&mut self, has_succeeded: bool) {
        if has_succeeded {
            self.succeeded += 1;
        } else {
            self.failed += 1;
            self.last_failed = Some(SystemTime::now());
        }
    }
}

/// Where logins come from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LoginSource {
    /// The protocol and its version.
    pub protocol: &'static str,
    /// The client's address.
    pub address: IpAddr,
    /// The name that it gave.
    pub user: Arc<str>,
}

/// Counters of successful and failed logins.
#[derive(Debug)]
pub struct LoginCounts {
    counts: Mutex<Counts>,
    failures: Streaks,
    disconnects: Streaks,
}

impl Default for LoginCounts {
    fn default() -> LoginCounts {
        LoginCounts {
            counts: Mutex::default(),
            failures: Streaks::new(FAILURES_PAUSE),
            disconnects: Streaks::new(RECONNECTS_PAUSE),
        }
    }
}

#[derive(Debug, Default)]
struct Counts {
    by_protocol: Vec<(&'static str, LoginCount)>,
    /// Those from which a login has failed.
    by_source: HashMap<LoginSource, LoginCount>,
    /// Oldest first.
    sources: VecDeque<LoginSource>,
}

impl Counts {
    fn add_to_protocol(&mut self, protocol: &'static str, has_succeeded: bool) {
        match self.by_protocol.iter_mut().find(|(known, _)| *known == protocol) {
            Some((_, count)) => count.add(has_succeeded),
            None => {
                let mut count = LoginCount::default();
                count.add(has_succeeded);
                self.by_protocol.push((protocol, count));
            }
        }
    }
}

impl LoginCounts {
    /// Counts a login.
    pub fn count(&self, protocol: &'static str, address: IpAddr, user: &str, has_succeeded: bool) {
        if !has_succeeded {
            self.failures.count(address, user, None, Instant::now());
        }
        let mut counts = self.counts.lock();
        counts.add_to_protocol(protocol, has_succeeded);
        if has_succeeded && counts.by_source.is_empty() {
            return;
        }
        let user = user[..user.floor_char_boundary(NAME_BYTES_MAX)].into();
        let source = LoginSource { protocol, address: address.to_canonical(), user };
        if let Some(count) = counts.by_source.get_mut(&source) {
            return count.add(has_succeeded);
        }
        if has_succeeded {
            return;
        }
        if counts.sources.len() >= SOURCES_MAX
            && let Some(oldest) = counts.sources.pop_front()
        {
            counts.by_source.remove(&oldest);
        }
        counts.sources.push_back(source.clone());
        counts.by_source.entry(source).or_default().add(false);
    }

    /// Counts a login that failed because a backend is down. The client is not at fault, so it is
    /// not listed as a source.
    pub fn count_unverified(&self, protocol: &'static str) {
        self.counts.lock().add_to_protocol(protocol, false);
    }

    /// Counts the end of a connection that had logged in.
    pub(crate) fn count_disconnect(&self, address: IpAddr, user: &str, client: Option<&str>) {
        self.disconnects.count(address, user, client, Instant::now());
    }

    /// Repeated failed logins, by user name and address.
    pub fn failures(&self) -> &Streaks {
        &self.failures
    }

    /// Repeated disconnects after a login, by user, address and client ID.
    pub fn disconnects(&self) -> &Streaks {
        &self.disconnects
    }

    /// The logins of each protocol.
    pub fn by_protocol(&self) -> Vec<(&'static str, LoginCount)> {
        self.counts.lock().by_protocol.clone()
    }

    /// The logins of sources from which one has failed, oldest source first. Logins before the first
    /// failure are not counted.
    pub fn by_source(&self) -> Vec<(LoginSource, LoginCount)> {
        let counts = self.counts.lock();
        let count = |source: &LoginSource| (source.clone(), counts.by_source[source]);
        counts.sources.iter().map(count).collect()
    }

    /// Counts from zero again.
    pub fn reset(&self) {
        *self.counts.lock() = Counts::default();
        self.failures.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_kept_once_a_login_has_failed() {
        let counts = LoginCounts::default();
        let address = "192.0.2.1".parse().expect("an address");
        for (user, has_succeeded) in [("a", true), ("b", false), ("a", true), ("b", true)] {
            counts.count("MQTT 5.0", address, user, has_succeeded);
        }
        let (succeeded, failed) = (3, 1);
        let of_protocol = counts.by_protocol();
        assert_eq!((of_protocol[0].1.succeeded, of_protocol[0].1.failed), (succeeded, failed));
        let of_sources = counts.by_source();
        assert_eq!(of_sources.len(), 1);
        let (source, count) = &of_sources[0];
        assert_eq!((&*source.user, count.succeeded, count.failed), ("b", 1, 1));
        assert!(count.last_failed.is_some());

        let long = "ä".repeat(1000);
        (0..SOURCES_MAX).for_each(|n| {
            counts.count("MQTT 5.0", address, &format!("{n}{long}"), false);
        });
        let of_sources = counts.by_source();
        assert_eq!(of_sources.len(), SOURCES_MAX);
        assert!(of_sources.iter().all(|(source, _)| source.user.len() <= NAME_BYTES_MAX));
        assert!(of_sources[0].0.user.starts_with('0'), "the oldest has gone");
        counts.reset();
        assert!(counts.by_protocol().is_empty() && counts.by_source().is_empty());
    }
}
