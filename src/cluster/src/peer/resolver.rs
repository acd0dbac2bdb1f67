//! Resolves the names of peers, and keeps their last addresses through a DNS outage.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a lookup may take before the last addresses are used.
const LOOKUP_WAIT: Duration = Duration::from_millis(50);

/// How often a name is looked up while its addresses do not respond.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Resolver(Mutex<HashMap<String, watch::Sender<Record>>>);

#[derive(Debug, Default)]
struct Record {
    /// From the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    error: Option<String>,
    pending_since: Option<Instant>,
}

impl Resolver {
    /// Connects to `name`, a host and port.
    pub(super) async fn connect(&self, name: &str) -> io::Result<TcpStream> {
        if let Ok(address) = name.parse::<SocketAddr>() {
            return TcpStream::connect(address).await;
        }
        let mut addresses = self.resolve(name).await?;
        loop {
            // A replaced machine's old address often drops packets instead of refusing them.
            addresses = tokio::select! {
                connected = TcpStream::connect(&addresses[..]) => return connected,
                changed = self.changed(name, &addresses) => changed?,
            };
        }
    }

    /// Why the last lookup of `name` failed, if it did.
    pub(super) fn error(&self, name: &str) -> Option<String> {
        self.0.lock().get(name)?.borrow().error.clone()
    }

    async fn changed(&self, name: &str, old: &[SocketAddr]) -> io::Result<Vec<SocketAddr>> {
        loop {
            sleep(REFRESH_INTERVAL).await;
            let new = self.resolve(name).await?;
            if new.iter().any(|address| !old.contains(address)) {
                return Ok(new);
            }
        }
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let record = self.0.lock().entry(name.to_owned()).or_default().clone();
        let (mut since, mut has_addresses) = (Instant::now(), false);
        let is_first = record.send_if_modified(|record| {
            let is_first = record.pending_since.is_none();
            since = *record.pending_since.get_or_insert(since);
            has_addresses = !record.addresses.is_empty();
            is_first
        });
        if is_first {
            // In its own task, so that a lookup that outlasts its caller serves the next one.
            isthmus_tasks::reported("dns-lookup", look_up(name.to_owned(), record.clone())).spawn();
        }
        let mut changes = record.subscribe();
        let finished =
            async { changes.wait_for(|it| it.pending_since != Some(since)).await.is_ok() };
        if has_addresses {
            timeout_at(since + LOOKUP_WAIT, finished).await.ok();
        } else {
            finished.await;
        }
        match &*record.borrow() {
            Record { addresses, error: Some(error), .. } if addresses.is_empty() => {
                Err(io::Error::other(error.clone()))
            }
            record => Ok(record.addresses.clone()),
        }
    }
}

async fn look_up(name: String, record: watch::Sender<Record>) {
    let found = lookup_host(name).await;
    record.send_modify(|record| {
        record.pending_since = None;
        match found {
            Ok(addresses) => (record.addresses, record.error) = (addresses.collect(), None),
            Err(error) => record.error = Some(error.to_string()),
        }
    });
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn uses_the_last_addresses_when_a_lookup_fails_or_hangs() {
        // Without a port, the lookup fails before it reaches a name server.
        let (resolver, name) = (Resolver::default(), "peer");
        assert!(resolver.connect(name).await.is_err());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        for pending_since in [None, Some(Instant::now())] {
            resolver.0.lock()[name].send_modify(|record| {
                (record.addresses, record.pending_since) = (vec![address], pending_since);
            });
            let stream = resolver.connect(name).await.expect("connected");
            assert_eq!(stream.peer_addr().expect("connected"), address);
            assert!(resolver.error(name).is_some());
        }
    }
}
