//! State of the current handshake. It is task-local, because rustls does not tell its verifier and
//! its session cache which connection they work for.

use std::cell::RefCell;
use std::io;

use rustls::CipherSuite;

use super::failure::{self, Failure};
use super::lockouts::Lockouts;

tokio::task_local! {
    static CURRENT: RefCell<Handshake>;
}

#[derive(Default)]
pub(super) struct Handshake {
    /// The client's preferred cipher suites; empty until its ClientHello has arrived.
    pub(super) offered: Vec<CipherSuite>,
    /// A more exact cause than the error that the handshake returns.
    pub(super) failure: Option<Failure>,
    /// When the client's certificate must be verified again, in seconds since 1970.
    pub(super) verified_until: Option<i64>,
    /// The subject of the certificate in the client's chain whose expiry has caused the failure.
    pub(super) expired: Option<String>,
}

impl Handshake {
    /// `None` outside [`run`].
    pub(super) fn with<T>(change: impl FnOnce(&mut Handshake) -> T) -> Option<T> {
        CURRENT.try_with(|current| change(&mut current.borrow_mut())).ok()
    }

    /// Lowers `verified_until` to `time`, and returns the result.
    pub(super) fn expire_by(&mut self, time: i64) -> i64 {
        let earliest = self.verified_until.map_or(time, |until| until.min(time));
        *self.verified_until.insert(earliest)
    }
}

/// Runs a handshake, and explains its failure.
pub(super) fn run<T>(
    lockouts: &Lockouts,
    handshake: impl Future<Output = io::Result<T>>,
) -> impl Future<Output = Result<T, Failure>> {
    CURRENT.scope(RefCell::default(), async move {
        handshake.await.map_err(|error| {
            let Handshake { offered, failure, expired, .. } = CURRENT.with(RefCell::take);
            if let Some(subject) = expired {
                lockouts.add(subject);
            }
            failure.unwrap_or_else(|| failure::explain(&error, &offered))
        })
    })
}
