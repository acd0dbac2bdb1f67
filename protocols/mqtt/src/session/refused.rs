//! Subscriptions that a SUBACK has refused for lack of permission.
//!
//! Most clients ignore that, and some do not ask again even after reconnecting. So such a client is
//! reported while it stays connected, and gets the subscription once it is allowed (section 4.5).

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_contract::{Command, CommandError, Reply, TopologyChange};
use isthmus_model::{Action, ClientProblem, Time, Use};

use super::MqttSession;
use super::connect::Phase;
use super::notes::Options;
use super::replays::{Source, is_replay};
use super::resume::Resuming;
use super::suspended::RETRY_INTERVAL;
use crate::ReasonCode;
use crate::codec::Subscription;
use crate::codec::topic::Filter;
use crate::convert::topic::swapped_text;

/// Filters that are remembered per connection.
const FILTERS_MAX: usize = 16;

/// The first check comes soon after a refusal, but spares a client that leaves at once.
const FIRST_CHECK: Duration = Duration::from_millis(100);

/// The same after a failure of the authentication backend.
const FIRST_CHECK_IN_OUTAGE: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Wanted {
    options: Options,
    /// Whether a check has failed too. If not, the refusal had another cause, and subscribing would
    /// only repeat it.
    has_failed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Refused {
    by_filter: BTreeMap<Box<str>, Wanted>,
    check_at: Time,
}

impl Refused {
    pub(super) fn is_empty(&self) -> bool {
        self.by_filter.is_empty()
    }
}

impl MqttSession {
    /// Remembers a filter whose subscription has failed with `error`.
    pub(super) fn remember_refused(
        &mut self,
        filter: Box<str>,
        options: Options,
        error: &CommandError,
    ) {
        let (has_failed, delay) = match error {
            CommandError::Refused(_) => (false, FIRST_CHECK),
            CommandError::Unavailable(_) => (true, FIRST_CHECK_IN_OUTAGE),
            _ => return,
        };
        let check_at = self.checks_refused_at().min(self.now + delay);
        let refused = &mut self.resuming.get_or_insert_default().refused;
        if refused.by_filter.len() < FILTERS_MAX {
            refused.by_filter.insert(filter, Wanted { options, has_failed });
            refused.check_at = check_at;
        }
    }

    /// The client has subscribed again, or unsubscribed.
    pub(super) fn forget_refused(&mut self, filter: &str) {
        if let Some(resuming) = &mut self.resuming {
            resuming.refused.by_filter.remove(filter);
        }
    }

    pub(super) fn checks_refused_at(&self) -> Time {
        let refused = self.resuming.as_ref().map(|resuming| &resuming.refused);
        refused.filter(|it| !it.is_empty()).map_or(Time::NEVER, |it| it.check_at)
    }

    /// Asks whether each refused subscription would be allowed now.
    pub(super) fn check_refused(&mut self) {
        let (Phase::Running, Some(resuming)) = (&self.phase, &mut self.resuming) else { return };
        resuming.refused.check_at = self.now + RETRY_INTERVAL;
        for text in Vec::from_iter(resuming.refused.by_filter.keys().cloned()) {
            if let Some(needed) = self.permission_for(&text) {
                let change = TopologyChange::Check(vec![needed]);
                self.ask_again(Resuming::Check(text), |token| Command::Topology { token, change });
            }
        }
    }

    fn permission_for(&self, text: &str) -> Option<Use> {
        if is_replay(text) {
            return Some(Use::Queue(Action::Read, Source::parse(text)?.stream));
        }
        let filter = Filter::parse(text).ok()?.filter;
        Some(Use::Topic(Action::Read, self.source_of(filter).clone(), swapped_text(filter).into()))
    }

    /// Handles the result of a check.
    pub(super) fn check_done(&mut self, text: &str, result: &Result<Reply, CommandError>) {
        let refused = self.resuming.as_mut().and_then(|it| it.refused.by_filter.get_mut(text));
        let Some(wanted) = refused else { return };
        wanted.has_failed |= result.is_err();
        if result.is_err() || !wanted.has_failed {
            return self.report(ClientProblem::Suspended, text);
        }
        // A client that has dropped its handler would discard the messages of the whole group.
        if Filter::parse(text).is_ok_and(|filter| filter.group.is_some()) {
            let why = "a refused subscription is allowed now; reconnect and subscribe again";
            return self.disconnect(ReasonCode::ADMINISTRATIVE_ACTION, Some(why));
        }
        let Options { qos, no_local, retain_as_published, retain_handling, id, .. } =
            wanted.options;
        let subscription =
            Subscription { filter: text, qos, no_local, retain_as_published, retain_handling };
        self.flush();
        self.subscribe_all(None, &mut std::iter::once(subscription), id);
    }
}
