//! Finds members whose address has changed. Only a leader can update the membership, and none can
//! be elected until the members have found each other.
//!
//! A stale address is harmless, because the handshake verifies which member responds.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::conn::Conn;
use super::control::Request;
use super::handshake::Agreed;
use super::{Dialer, MemberId, Purpose};

/// How long one address is tried before the next is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(250);

/// The addresses that this node knows in addition to those in the membership.
#[derive(Debug, Default)]
pub struct Addresses(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// By node number, including this node.
    configured: BTreeMap<u16, String>,
    /// Where each member last responded.
    reached: BTreeMap<MemberId, String>,
    /// Sent by members that connected to this node.
    announced: BTreeMap<MemberId, String>,
    /// Sent by members that this node connected to. Only these are stored in the membership, so
    /// that a copy of a running member cannot take over its address.
    advertised: BTreeMap<MemberId, String>,
}

impl Addresses {
    /// Sets the configured addresses by node number, including that of this node.
    pub fn configure(&self, nodes: impl IntoIterator<Item = (u16, String)>) {
        self.0.lock().configured = nodes.into_iter().collect();
    }

    pub(crate) fn configured(&self, node: u16) -> Option<String> {
        self.0.lock().configured.get(&node).cloned()
    }

    pub(crate) fn reached(&self, member: MemberId) -> Option<String> {
        self.0.lock().reached.get(&member).cloned()
    }

    /// The address of `member` in its own configuration.
    pub(crate) fn advertised(&self, member: MemberId) -> Option<String> {
        self.0.lock().advertised.get(&member).cloned()
    }

    pub(super) fn note_announced(&self, member: MemberId, address: String) {
        self.0.lock().announced.insert(member, address);
    }

    /// The distinct addresses to try, the most likely first.
    fn candidates(&self, member: MemberId, stored: &str) -> Vec<String> {
        let (state, stored) = (self.0.lock(), stored.to_owned());
        let all = [
            state.reached.get(&member),
            state.configured.get(&member.node()),
            Some(&stored),
            state.announced.get(&member),
        ];
        let mut distinct = Vec::new();
        for address in all.into_iter().flatten() {
            if !distinct.contains(address) {
                distinct.push(address.clone());
            }
        }
        distinct
    }
}

impl Dialer {
    /// Connects to `target` at `address`, or at any other address that is known for it.
    pub(super) async fn connect(
        &self,
        address: &str,
        purpose: Purpose,
        target: MemberId,
    ) -> io::Result<(Conn, Agreed)> {
        if target == MemberId::NONE {
            return self.connect_at(address, purpose, target).await;
        }
        let addresses = self.local().directory.addresses();
        let mut untried = addresses.candidates(target, address).into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut failure = io::Error::from(io::ErrorKind::ConnectionRefused);
        loop {
            if let Some(address) = untried.next() {
                attempts.push(async move {
                    let connected = self.connect_at(&address, purpose, target).await;
                    (address, connected)
                });
            }
            match timeout(HEAD_START, attempts.next()).await {
                Ok(Some((address, Ok(connected)))) => {
                    addresses.0.lock().reached.insert(target, address);
                    return Ok(connected);
                }
                // Callers conclude from a refusal that the process has ended, so other errors win.
                Ok(Some((_, Err(error)))) if failure.kind() == io::ErrorKind::ConnectionRefused => {
                    failure = error;
                }
                Ok(None) => return Err(failure),
                Ok(Some(_)) | Err(_) => {}
            }
        }
    }

    /// Checks that `member` is running, at any of its addresses.
    pub(crate) async fn probe(&self, member: MemberId, address: &str) -> io::Result<()> {
        self.connect(address, Purpose::Control, member).await.map(drop)
    }

    /// Whether `member` responds at exactly this address.
    pub(crate) async fn responds_at(&self, member: MemberId, address: &str) -> bool {
        self.connect_at(address, Purpose::Control, member).await.is_ok()
    }

    /// Sends this node's address to `member`, and notes the address in its response.
    pub(super) async fn exchange_addresses(
        &self,
        conn: &mut Conn,
        member: MemberId,
    ) -> io::Result<()> {
        let directory = &self.local().directory;
        let addresses = directory.addresses();
        if let Some(own) = addresses.configured(directory.own().node)
            && let Some(address) = Request::Address(own).send(conn).await?
        {
            addresses.0.lock().advertised.insert(member, address);
        }
        Ok(())
    }
}
