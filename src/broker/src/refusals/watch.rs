//! Collects refusals during a migration rehearsal, including those that are not logged.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{RefusalLog, printable};

/// Distinct refusals that a watch keeps.
const KEPT: usize = 100;

/// The refusals in one virtual host, and of clients that have not entered any.
#[derive(Debug)]
pub struct RefusalWatch {
    vhost: Arc<str>,
    seen: Mutex<BTreeSet<String>>,
}

impl RefusalWatch {
    /// Each with its user and protocol, where those are known.
    pub fn list(&self) -> Vec<String> {
        self.seen.lock().iter().cloned().collect()
    }
}

impl RefusalLog {
    /// Collects refusals until the result is dropped.
    pub fn watch(&self, vhost: Arc<str>) -> Arc<RefusalWatch> {
        let watch = Arc::new(RefusalWatch { vhost, seen: Mutex::default() });
        let mut watches = self.watches.lock();
        watches.retain(|each| each.strong_count() > 0);
        watches.push(Arc::downgrade(&watch));
        watch
    }

    pub(crate) fn notify_watches(
        &self,
        vhost: Option<&str>,
        user: Option<&str>,
        protocol: Option<&str>,
        reason: &str,
    ) {
        for watch in self.watches.lock().iter().filter_map(Weak::upgrade) {
            let mut seen = watch.seen.lock();
            if seen.len() < KEPT && vhost.is_none_or(|vhost| *vhost == *watch.vhost) {
                let user = user.map_or("a client".into(), |it| format!("user '{}'", printable(it)));
                let protocol = protocol.map(|it| format!(" ({it})")).unwrap_or_default();
                seen.insert(format!("{user}{protocol}: {}", printable(reason)));
            }
        }
    }
}
