//! Tells the sessions of a virtual host when it reaches its storage quota (ADR 76).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{IdMap, SessionId, Time};

use super::Wakes;
use super::leading::Leading;

/// A host whose publishers outrun its consumers reaches its quota again and again.
const LOG_PERIOD: Duration = Duration::from_mins(1);

/// The open sessions by virtual host, so that one host's quota costs no pass over the others.
#[derive(Debug, Default)]
pub(super) struct VhostSessions {
    vhost_of: IdMap<SessionId, Arc<str>>,
    by_vhost: HashMap<Arc<str>, BTreeSet<SessionId>>,
    /// When the quotas that were reached recently were logged.
    logged_at: HashMap<Arc<str>, Time>,
}

impl VhostSessions {
    pub(super) fn add(&mut self, session: SessionId, vhost: &Arc<str>) {
        let entry = self.by_vhost.entry(Arc::clone(vhost));
        self.vhost_of.insert(session, Arc::clone(entry.key()));
        entry.or_default().insert(session);
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        if let Some(vhost) = self.vhost_of.remove(&session)
            && let Some(sessions) = self.by_vhost.get_mut(&vhost)
            && sessions.remove(&session)
            && sessions.is_empty()
        {
            self.by_vhost.remove(&vhost);
        }
    }

    fn log_reached(&mut self, vhost: &Arc<str>, now: Time) {
        if self.logged_at.get(vhost).is_none_or(|at| now.since(*at) >= LOG_PERIOD) {
            self.logged_at.retain(|_, at| now.since(*at) < LOG_PERIOD);
            self.logged_at.insert(Arc::clone(vhost), now);
            tracing::warn!(
                %vhost,
                "storage quota reached; publishers are refused until messages are removed, or \
                 max-bytes is raised"
            );
        }
    }
}

impl Leading {
    /// To be called before answers are posted, so that a publisher learns of the quota no later than
    /// of the confirm that has reached it.
    pub(super) fn report_quotas(&mut self, now: Time, wakes: &mut Wakes) {
        for (vhost, is_reached) in self.dispatcher.take_quota_changes() {
            if is_reached {
                self.vhost_sessions.log_reached(&vhost, now);
            }
            let sessions = self.vhost_sessions.by_vhost.get(&vhost).into_iter().flatten();
            for mailbox in sessions.filter_map(|session| self.mailboxes.get(session)) {
                wakes.0.extend(mailbox.set_at_quota(is_reached));
            }
        }
    }
}
