//! Authenticates a connection and opens its virtual host.

use std::sync::{Arc, OnceLock};

use isthmus_contract::{CloseReason, Credentials, Event};
use isthmus_model::presence::{Arrival, Disconnect};
use isthmus_model::{CommandError, Reply, Token};

use super::Connection;
use super::refusal::claimed_name;
use crate::access::{Access, Login, User, with_delivery_checks};
use crate::engine::{Input, MailboxHandle};
use crate::peer::Peer;
use crate::refusals::why_closed;

/// RabbitMQ's tag for users who may publish with another user's ID.
const IMPERSONATOR: &str = "impersonator";

/// A login under way.
pub(super) struct LoggingIn {
    token: Token,
    pub(super) login: Login,
    /// Whom the client claims to be.
    claimed_name: Option<Arc<str>>,
    /// See [`Peer::login_failure`].
    failure: Arc<OnceLock<String>>,
}

impl Connection {
    /// Begins to find out who the client is, or whether it still is who it was.
    pub(super) fn authenticate(&mut self, token: Token, credentials: Credentials) {
        let peer = &self.registered.connection.peer;
        let claimed_name = claimed_name(&credentials, peer);
        let failure = Arc::default();
        let login = match (&self.user, &credentials) {
            (Some(user), Credentials::Password { password, .. }) => {
                user.refresh(&password.0).unwrap_or_else(|| {
                    // What was verified once is not verified again.
                    Box::pin(std::future::ready(Ok(Arc::clone(user))))
                })
            }
            _ => {
                let login_target = self.session.login_target().map(Box::new);
                let login_failure = Some(Arc::clone(&failure));
                let peer = Peer { login_target, login_failure, ..peer.clone() };
                self.begin_login(credentials, &peer)
            }
        };
        self.rare().login = Some(Box::new(LoggingIn { token, login, claimed_name, failure }));
    }

    /// Handles the result of authentication.
    pub(super) fn login_done(&mut self, result: Result<Arc<dyn User>, CommandError>) {
        let login = self.rare.as_mut().and_then(|rare| rare.login.take());
        let Some(LoggingIn { token, claimed_name, failure, .. }) = login.map(|login| *login) else {
            return;
        };
        let address = self.registered.connection.peer.address.ip();
        let name = claimed_name.as_deref().unwrap_or_default();
        // Only the leader is sure to know the current users and passwords.
        let result = result.map_err(|error| {
            let is_reliable = *self.common.leads.borrow() || error.is_temporary();
            if is_reliable { error } else { CommandError::NotLeader }
        });
        if !result.as_ref().is_err_and(CommandError::is_temporary) {
            self.common.logins.count(self.session.protocol(), address, name, result.is_ok());
        } else if failure.get().is_some() && *self.common.leads.borrow() {
            self.common.logins.count_unverified(self.session.protocol());
        }
        let result = result.and_then(|user| self.logged_in(user));
        if let Err(error) = &result {
            let cause = failure.get().filter(|_| *self.common.leads.borrow()).cloned();
            self.login_refused(error, claimed_name, cause);
        }
        let now = self.now();
        self.session.handle_event(now, Event::Done { token, result });
    }

    /// Cancels a pending login. Refusals take longer than successes, so a client that guesses
    /// passwords must not escape the log by disconnecting early.
    pub(super) fn abandon_login(&mut self) {
        let Some(login) = self.rare.as_mut().and_then(|rare| rare.login.take()) else { return };
        if !*self.common.leads.borrow() {
            return;
        }
        if login.failure.get().is_some() {
            let address = self.registered.connection.peer.address.ip();
            let name = login.claimed_name.as_deref().unwrap_or_default();
            self.common.logins.count(self.session.protocol(), address, name, false);
        }
        self.login_abandoned(login.claimed_name, login.failure.get().cloned());
    }

    /// Lets the health checks find clients that reconnect in a loop.
    pub(super) fn count_disconnect(&self) {
        if let Some(user) = &self.user {
            let address = self.registered.connection.peer.address.ip();
            let client = self.chosen_client_id();
            self.common.logins.count_disconnect(address, user.name(), client.as_deref());
        }
    }

    /// Handles a successful authentication.
    fn logged_in(&mut self, user: Arc<dyn User>) -> Result<Reply, CommandError> {
        let name = Arc::clone(user.name());
        match &self.user {
            None => self.registered.logged_in(&name, self.session.protocol()),
            Some(before) if before.name() == &name => {}
            Some(before) => {
                let text = format!("this connection is of user '{}'", before.name());
                return Err(CommandError::Refused(text));
            }
        }
        let expiry = user.expires_at().map(|at| {
            let left = at.duration_since(self.common.threads.wall_clock()).unwrap_or_default();
            Box::pin(tokio::time::sleep(left))
        });
        self.rare().expiry = expiry;
        // The new secret may carry different permissions.
        if let (Some(vhost), true) = (&self.vhost, self.entered) {
            let entering = (Token::SILENT, Arc::clone(vhost), user.enter(vhost));
            self.rare().entering = Some(Box::new(entering));
        }
        let impersonates = user.tags().iter().any(|tag| tag == IMPERSONATOR);
        self.user = Some(user);
        Ok(Reply::Authenticated { user: name, impersonates })
    }

    pub(super) fn enter(&mut self, token: Token, vhost: Arc<str>) {
        match &self.user {
            Some(user) if !self.entered && !self.is_entering() => {
                let entering = user.enter(&vhost);
                self.rare().entering = Some(Box::new((token, vhost, entering)));
            }
            _ => {
                let error = CommandError::Refused("log in first, and enter once".to_owned());
                let now = self.now();
                self.session.handle_event(now, Event::Done { token, result: Err(error) });
            }
        }
    }

    /// Whether the user may enter is known; whether there is such a virtual host the engine knows.
    pub(super) fn may_enter(&mut self, result: Result<Box<dyn Access>, CommandError>) {
        let entering = self.rare.as_mut().and_then(|rare| rare.entering.take());
        let Some((token, vhost, _)) = entering.map(|entering| *entering) else { return };
        let is_subscriber = self.screens_deliveries();
        let checks = self.common.delivery_checks.as_ref();
        let result = result.map(|access| with_delivery_checks(checks, access, is_subscriber));
        let Some(user) = &self.user else { return };
        if self.entered {
            // After a refresh, the virtual host stays open with the new permissions.
            match result {
                Ok(mut access) => {
                    if let Some(client) = self.owned.client() {
                        access.identify(client);
                    }
                    self.access = Some(access);
                    self.begin_recheck();
                }
                Err(error) => {
                    self.report_disconnect(Disconnect::Broker(CloseReason::PermissionRevoked));
                    self.disconnected(error.to_string());
                    let now = self.now();
                    self.session.handle_event(now, Event::Closed(CloseReason::Expired));
                    self.leave();
                }
            }
            return;
        }
        let result = self.check_blocks().and(result).and_then(|access| {
            self.share = self.registered.enter(&vhost, user.limits(&vhost))?;
            // Only now would a password change find the connection.
            if user.is_withdrawn(&self.registered.connection.peer) {
                return Err(CommandError::Refused(why_closed(CloseReason::Expired).to_owned()));
            }
            if let Some(share) = &self.share {
                self.session.set_channel_quota(Arc::clone(&share.channels));
            }
            Ok(access)
        });
        let refusal = match result {
            Ok(access) => {
                self.access = Some(access);
                None
            }
            Err(error) => Some(error),
        };
        self.entered = true;
        self.entry = token;
        self.vhost = Some(Arc::clone(&vhost));
        let session = self.id();
        let mailbox = MailboxHandle(Arc::clone(&self.registered.connection.mailbox));
        let (user, vhost) = (Arc::clone(user.name()), Some(vhost));
        let protocol = self.session.protocol();
        let arrival = Some(Box::new(Arrival {
            address: self.registered.connection.peer.address,
            awaits_client_id: self.session.login_target().is_some(),
        }));
        let open = Input::Open { session, token, user, vhost, protocol, refusal, arrival, mailbox };
        self.common.driver.submit(open);
    }

    /// The engine has answered whether the session is in a virtual host; `error` if it is not.
    pub(super) fn entry_done(&mut self, error: Option<&CommandError>) {
        self.entry = Token::SILENT;
        let Some(error) = error else { return self.entry_granted() };
        self.entry_refused(error);
        // There is no such virtual host, or not for this user. The session may try another.
        self.entered = false;
        self.vhost = None;
        self.access = None;
        self.share = None;
        self.registered.leave();
    }
}
