//! Cold connection state: fields that are rarely or only briefly needed.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use isthmus_model::Token;
use tokio::time::Sleep;

use super::Connection;
use super::advisories::Unencoded;
use super::entry::LoggingIn;
use super::recheck::Recheck;
use super::refusal::Pending;
use super::requests::Serving;
use super::screening::Screening;
use crate::access::Entering;
use crate::read_line::Ticket;

/// Cold connection state, which few idle connections need.
#[derive(Default)]
pub(super) struct Rare {
    pub(super) login: Option<Box<LoggingIn>>,
    pub(super) entering: Option<Box<(Token, Arc<str>, Entering)>>,
    pub(super) recheck: Option<Box<Recheck>>,
    pub(super) advisories: Option<Box<Unencoded>>,
    pub(super) screening: Option<Box<Screening>>,
    pub(super) serving: Option<Box<Serving>>,
    /// When what the client has logged in with runs out.
    pub(super) expiry: Option<Pin<Box<Sleep>>>,
    /// What the client was refused and is not logged yet.
    pub(super) refusal: Option<Box<Pending>>,
    /// Why the connection is broken.
    pub(super) broken: Option<io::Error>,
    /// Its place in the queue of connections that wait to read.
    pub(super) ticket: Option<Ticket>,
}

impl Connection {
    /// Where to put something rare.
    pub(super) fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }

    /// Whether the client's first login is being verified.
    pub(super) fn awaits_login(&self) -> bool {
        self.user.is_none() && self.rare.as_ref().is_some_and(|rare| rare.login.is_some())
    }

    pub(super) fn is_entering(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.entering.is_some())
    }

    /// Whether something was refused that is not logged yet.
    pub(super) fn has_refusal(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.refusal.is_some())
    }

    pub(super) fn is_broken(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.broken.is_some())
    }

    /// Frees the memory if there is nothing in it.
    pub(super) fn forget_rare(&mut self) {
        if let Some(rare) = &self.rare
            && let Rare {
                login: None,
                entering: None,
                recheck: None,
                advisories: None,
                screening: None,
                serving: None,
                expiry: None,
                refusal: None,
                broken: None,
                ticket: None,
            } = **rare
        {
            self.rare = None;
        }
    }
}
