//! The console sessions that have logged out. Their cookies may have been copied, so every node must
//! refuse them until they expire (ADR 68).

use std::time::{SystemTime, UNIX_EPOCH};

use isthmus_model::{SettingKey, SettingKind};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::cookie::LIFETIME;
use crate::api::{Api, ApiError, stored};

/// The prefix of the records, of which each user has one.
const PREFIX: &str = "console.logouts.";

/// With more logouts, a user's older sessions end too. So no user can fill the memory.
const LOGOUTS_MAX: usize = 100;

/// Allows for the clock of another node, which may have renewed the cookie.
const SKEW_SECONDS: u64 = 3600;

/// Identifies a session in all the cookies that it gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionId {
    /// A digest of its user's name.
    pub(super) user: u64,
    /// When it began, in microseconds since 1970.
    pub(super) began: u64,
}

impl SessionId {
    pub(super) fn begin(user: &str) -> SessionId {
        let digest = Sha256::digest(user);
        let user = u64::from_le_bytes(std::array::from_fn(|at| digest[at]));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        SessionId { user, began: now.as_micros() as u64 }
    }

    fn record(self) -> String {
        format!("{PREFIX}{:016x}", self.user)
    }
}

/// The logouts of one user.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Logouts {
    /// When each session began, and the second since 1970 at which its last cookie has expired.
    sessions: Vec<(u64, u64)>,
    /// The sessions that began until then have ended too.
    all_until: u64,
}

impl Logouts {
    fn has(&self, began: u64) -> bool {
        began <= self.all_until || self.sessions.iter().any(|(other, _)| *other == began)
    }

    fn add(&mut self, began: u64, now: u64) {
        self.sessions.retain(|(_, expiry)| *expiry > now);
        self.sessions.push((began, now + LIFETIME.as_secs() + SKEW_SECONDS));
        if self.sessions.len() > LOGOUTS_MAX {
            self.all_until = self.all_until.max(self.sessions.remove(0).0);
        }
    }

    fn has_expired(&self, now: u64) -> bool {
        self.sessions.iter().all(|(_, expiry)| *expiry <= now)
    }
}

impl Api {
    /// Whether a session has logged out.
    pub(super) fn has_logged_out(&self, session: SessionId) -> Result<bool, ApiError> {
        let logouts = stored::state::<Logouts>(&self.recent_settings()?, &session.record());
        Ok(logouts.is_some_and(|logouts| logouts.has(session.began)))
    }

    /// Ends a session on every node, and removes the records that are no longer needed.
    pub(super) async fn log_out(&self, session: SessionId) -> Result<(), ApiError> {
        let _guard = self.logging_out.lock().await;
        let (settings, name) = (self.settings().await?, session.record());
        let now = super::cookie::seconds(SystemTime::now());
        let mut logouts = stored::state::<Logouts>(&settings, &name).unwrap_or_default();
        logouts.add(session.began, now);
        self.set_state(&name, logouts).await?;
        let records = settings.starting_at(SettingKey::global(SettingKind::Parameter, PREFIX));
        let keys = records.map(|(key, _)| key).take_while(|key| key.name.starts_with(PREFIX));
        let has_expired = |key: &&SettingKey| {
            *key.name != *name
                && stored::state(&settings, &key.name).is_none_or(|it: Logouts| it.has_expired(now))
        };
        for key in Vec::from_iter(keys.filter(has_expired).cloned()) {
            self.broker()?.operator().await?.set(key, None).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_bounded_and_forgets_no_session_early() {
        let mut logouts = Logouts::default();
        logouts.add(10, 0);
        assert!(logouts.has(10) && !logouts.has(9) && !logouts.has(11));
        (11..=200).for_each(|began| logouts.add(began, 0));
        assert_eq!(logouts.sessions.len(), LOGOUTS_MAX);
        assert!((10..=200).all(|began| logouts.has(began)) && !logouts.has(201));
        assert!(!logouts.has_expired(LIFETIME.as_secs()));
        assert!(logouts.has_expired(LIFETIME.as_secs() + SKEW_SECONDS));
    }
}
