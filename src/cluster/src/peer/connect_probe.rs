//! Tests that new connections to a member work. Lasting ones hide an expired certificate or a new
//! firewall rule until the next election needs another.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::dial::late;
use super::{Dialer, MemberId};

const INTERVAL: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(3);

impl Dialer {
    /// Probes `member` until the future is dropped.
    pub(crate) async fn probe_connections(self, member: MemberId, address: String) {
        let directory = &self.local().directory;
        let mut failed_before = false;
        loop {
            sleep(if failed_before { RETRY } else { INTERVAL }).await;
            let result = timeout(TIMEOUT, self.probe(member, &address)).await;
            let error = result.unwrap_or_else(|_| Err(late("connecting"))).err();
            // A single failure may be a lost packet or a restart.
            let is_repeated = std::mem::replace(&mut failed_before, error.is_some());
            let error = error.filter(|_| is_repeated).map(|error| error.to_string());
            if let Some(error) = &error
                && directory.health().is_reachable(member)
                && !directory.health().own().connect_errors.contains_key(&member.0)
            {
                tracing::warn!(
                    node = member.node(),
                    error,
                    "cannot open new connections to a running node, so the next election may fail; \
                     check certificates and firewalls"
                );
            }
            let reached = directory.addresses().reached(member);
            let lookup_error = self.lookup_error(reached.as_ref().unwrap_or(&address));
            directory.health().update(|condition| {
                set(&mut condition.connect_errors, member, error);
                set(&mut condition.lookup_errors, member, lookup_error);
            });
        }
    }
}

fn set(errors: &mut BTreeMap<u64, String>, member: MemberId, error: Option<String>) {
    match error {
        Some(error) => errors.insert(member.0, error),
        None => errors.remove(&member.0),
    };
}
