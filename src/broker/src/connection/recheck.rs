//! Closes a connection whose login was withdrawn, or whose consumers or will have lost their
//! permission.
//!
//! The connection keeps no list of them: it asks the dispatcher. The request is ordered behind the
//! session's earlier commands, so the answer covers everything that the old permissions allowed.

use std::task::Context;

use isthmus_contract::{CloseReason, Command, Event};
use isthmus_model::internal::SUBSCRIPTION_PREFIXES;
use isthmus_model::presence::Disconnect;
use isthmus_model::{Action, CommandError, Reply, Token, TopologyChange, Use};

use super::Connection;
use crate::access::{Denied, PendingCheck, check_later};
use crate::refusals::why_closed;

/// Marks the answer as the connection's own. Sessions count their tokens up from 1.
pub(super) const RECHECK: Token = Token(u64::MAX);

/// The permissions that are left to check.
pub(super) struct Recheck {
    uses: Vec<Use>,
    /// A query to the backend about the last one.
    asking: Option<PendingCheck>,
}

impl Connection {
    pub(super) fn begin_recheck(&mut self) {
        if self.entered {
            let change = TopologyChange::ListUses { subscription_prefixes: SUBSCRIPTION_PREFIXES };
            self.commands.push(Command::Topology { token: RECHECK, change });
            self.submit_commands();
            if let Some(subscriber) = self.session.topic_subscriber() {
                subscriber.permissions_changed();
            }
        }
    }

    pub(super) fn uses_listed(&mut self, result: Result<Reply, CommandError>) {
        if let Ok(Reply::Uses(mut uses)) = result {
            if let Some(subscriber) = self.session.topic_subscriber() {
                uses.retain(|it| {
                    !matches!(it, Use::Topic(Action::Read, from, key) if subscriber.is_suspended(from, key))
                });
            }
            self.rare().recheck = Some(Box::new(Recheck { uses, asking: None }));
        }
    }

    /// Continues a recheck, and begins one if it is due. Returns whether it closed the connection.
    pub(super) fn poll_recheck(&mut self, cx: &mut Context<'_>, has_deliveries: bool) -> bool {
        let Some(access) = &mut self.access else { return false };
        let running = self.rare.as_mut().and_then(|rare| rare.recheck.take());
        let is_due = has_deliveries && running.is_none() && access.take_recheck_due();
        if self.registered.connection.take_recheck_request() || is_due {
            if self.is_login_withdrawn() {
                self.close_expired(cx);
                return true;
            }
            self.begin_recheck();
        }
        let Some((revoked, error)) = running.and_then(|recheck| self.find_revoked(cx, recheck))
        else {
            return false;
        };
        self.close_revoked(cx, &revoked, &error);
        true
    }

    fn is_login_withdrawn(&self) -> bool {
        self.user.as_ref().is_some_and(|user| user.is_withdrawn(&self.registered.connection.peer))
    }

    /// Closes the connection because its credentials are no longer valid.
    pub(super) fn close_expired(&mut self, cx: &mut Context<'_>) {
        let now = self.now();
        self.closed_by_broker(CloseReason::Expired);
        self.session.handle_event(now, Event::Closed(CloseReason::Expired));
        self.leave_with_last_words(cx);
    }

    fn find_revoked(
        &mut self,
        cx: &mut Context<'_>,
        mut recheck: Box<Recheck>,
    ) -> Option<(Use, CommandError)> {
        // From the end, where the will is: it must be checked before the connection closes.
        while let Some(next) = recheck.uses.last() {
            if recheck.asking.as_mut().is_some_and(|asking| asking.as_mut().poll(cx).is_pending()) {
                self.rare().recheck = Some(recheck);
                return None;
            }
            let access = self.access.as_deref_mut()?;
            let error = match check_later(access, &mut self.owned, next) {
                Err(Denied::Pending(asking)) => {
                    recheck.asking = Some(asking);
                    continue;
                }
                Err(Denied::Refused(error)) => Some(error),
                Ok(()) => None,
            };
            access.decided();
            let is_stale = access.is_login_stale();
            match (error, next) {
                (None, _) => {}
                // An outage of the backend revokes nothing.
                (Some(error), _) if error.is_temporary() && !is_stale => return None,
                (Some(_), Use::Queue(Action::Configure, name)) => {
                    let change = TopologyChange::ForgetSendTarget { name: name.clone() };
                    self.commands.push(Command::Topology { token: Token::SILENT, change });
                }
                (Some(error), _) => return Some((next.clone(), error)),
            }
            recheck.asking = None;
            recheck.uses.pop();
        }
        None
    }

    fn close_revoked(&mut self, cx: &mut Context<'_>, revoked: &Use, error: &CommandError) {
        let (reason, now) = (CloseReason::PermissionRevoked, self.now());
        self.report_disconnect(Disconnect::Broker(reason));
        self.disconnected(format!("{}: {error}", why_closed(reason)));
        self.session.handle_event(now, Event::Closed(reason));
        self.submit(cx);
        if matches!(revoked, Use::Topic(Action::Write, ..)) {
            self.commands.push(Command::CloseSession {
                token: Token::SILENT,
                expiry_ms: None,
                publish_will: false,
                is_last: true,
            });
            self.submit_commands();
        }
        self.leave();
    }
}
