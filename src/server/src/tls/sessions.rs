//! The cache of resumable TLS sessions (ADR 41).
//!
//! Resuming skips the verification of the client's certificate. So each listener has its own cache,
//! a reload replaces it, and a session expires with its certificate or revocation list.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use rustls::server::StoresServerSessions;
use x509_parser::time::ASN1Time;

use super::handshake::Handshake;

/// The lifetime that rustls announces in its tickets.
const LIFETIME_SECONDS: i64 = 24 * 60 * 60;

/// An estimate of a session's share of both maps.
const OVERHEAD_BYTES: usize = 200;

/// A TLS 1.2 session ID or a TLS 1.3 ticket.
type Id = [u8; 32];

pub(super) struct SessionCache {
    bytes_max: usize,
    sessions: Mutex<Sessions>,
}

#[derive(Default)]
struct Sessions {
    by_id: BTreeMap<Id, Session>,
    by_age: BTreeMap<u64, Id>,
    last_number: u64,
    bytes: usize,
}

struct Session {
    number: u64,
    /// In seconds since 1970.
    expires_at: i64,
    encoded: Box<[u8]>,
}

impl Sessions {
    fn insert(&mut self, id: Id, encoded: &[u8], expires_at: i64) {
        self.remove(&id);
        self.last_number += 1;
        self.bytes += encoded.len() + OVERHEAD_BYTES;
        let number = self.last_number;
        self.by_age.insert(number, id);
        self.by_id.insert(id, Session { number, expires_at, encoded: encoded.into() });
    }

    fn remove(&mut self, id: &[u8]) -> Option<Session> {
        let session = self.by_id.remove(id)?;
        self.by_age.remove(&session.number);
        self.bytes -= session.encoded.len() + OVERHEAD_BYTES;
        Some(session)
    }

    fn evict(&mut self, bytes_max: usize, now: i64) {
        while let Some((_, &oldest)) = self.by_age.first_key_value()
            && (self.bytes > bytes_max || self.by_id[&oldest].expires_at <= now)
        {
            self.remove(&oldest);
        }
    }
}

impl Session {
    fn resume(&self) -> Option<Vec<u8>> {
        if self.expires_at <= ASN1Time::now().timestamp() {
            return None;
        }
        // TLS 1.3 issues a new ticket, which must not outlive this one.
        Handshake::with(|handshake| handshake.expire_by(self.expires_at))?;
        Some(self.encoded.to_vec())
    }
}

impl SessionCache {
    pub(super) fn new(bytes_max: usize) -> SessionCache {
        SessionCache { bytes_max, sessions: Mutex::default() }
    }
}

impl StoresServerSessions for SessionCache {
    fn put(&self, id: Vec<u8>, encoded: Vec<u8>) -> bool {
        let now = ASN1Time::now().timestamp();
        let expires_at = Handshake::with(|handshake| handshake.expire_by(now + LIFETIME_SECONDS));
        let (Ok(id), Some(expires_at)) = (Id::try_from(id), expires_at) else { return false };
        let mut sessions = self.sessions.lock();
        sessions.insert(id, &encoded, expires_at);
        sessions.evict(self.bytes_max, now);
        sessions.by_id.contains_key(&id)
    }

    fn get(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.sessions.lock().by_id.get(id)?.resume()
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.sessions.lock().remove(id)?.resume()
    }

    fn can_cache(&self) -> bool {
        self.bytes_max > 0
    }
}

/// Omits the sessions, which contain keys.
impl fmt::Debug for SessionCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionCache").finish_non_exhaustive()
    }
}
