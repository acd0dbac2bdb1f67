//! Where the messages of a publisher go: to its target, or to what each message names.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_contract::jms::{Destination, Kind};

use crate::address::{Address, Rules, kind_of_to};
use crate::convert::Draft;
use crate::fault::{Fault, INVALID_FIELD};

/// How many queues are remembered. Forgetting one costs a look-up.
const KNOWN_MAX: usize = 1000;

/// The queues that anonymous links have found or created.
#[derive(Default)]
pub(super) struct KnownQueues {
    names: HashSet<Arc<str>>,
    /// Changes when a queue turns out to be gone, so that routers check theirs again.
    version: u64,
}

impl KnownQueues {
    pub(super) fn add(&mut self, queues: Vec<Arc<str>>) {
        if self.names.len() >= KNOWN_MAX {
            self.names.clear();
        }
        self.names.extend(queues);
    }

    pub(super) fn forget(&mut self, queue: &str) {
        self.names.remove(queue);
        self.version += 1;
    }
}

/// The result of [`Router::route`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// The same address as for the message before.
    Same,
    Changed,
    /// It has queues that may have to be created first.
    Unknown,
}

pub(super) struct Router {
    /// The address of the last message.
    pub(super) address: Address,
    pub(super) is_anonymous: bool,
    /// The `to` that `address` was read from, its kind, and when its queues were known.
    to: Option<(String, Kind, u64)>,
}

impl Router {
    pub(super) fn fixed(address: Address) -> Router {
        Router { address, is_anonymous: false, to: None }
    }

    pub(super) fn anonymous() -> Router {
        Router { address: Address::default(), is_anonymous: true, to: None }
    }

    /// Sets `self.address` for a message.
    #[inline]
    pub(super) fn route(
        &mut self,
        message: &Draft<'_>,
        known: &KnownQueues,
    ) -> Result<Route, Fault> {
        let route = if self.is_anonymous { self.follow_to(message, known)? } else { Route::Same };
        let subject = message.properties.subject.unwrap_or_default();
        match &self.address.nodes[..] {
            [node] if self.address.rules == Rules::BySubject && *node.key != *subject => {
                let node =
                    Destination { exchange: Arc::clone(&node.exchange), key: subject.into() };
                self.address = Address::single(node, Rules::BySubject)?;
                Ok(Route::Changed)
            }
            _ => Ok(route),
        }
    }

    fn follow_to(&mut self, message: &Draft<'_>, known: &KnownQueues) -> Result<Route, Fault> {
        let to = message.properties.to.ok_or_else(|| {
            Fault::new(INVALID_FIELD, "the link has no target address, so each message needs 'to'")
        })?;
        let kind = kind_of_to(message.sections.annotations);
        if self
            .to
            .as_ref()
            .is_some_and(|last| (&*last.0, last.1, last.2) == (to, kind, known.version))
        {
            return Ok(Route::Same);
        }
        self.address = Address::parse(to, kind)?;
        let is_known = |node: &Destination| !node.is_queue() || known.names.contains(&node.key);
        let is_ready = self.address.rules != Rules::Jms || self.address.nodes.iter().all(is_known);
        self.to = is_ready.then(|| (to.to_owned(), kind, known.version));
        Ok(if is_ready { Route::Changed } else { Route::Unknown })
    }

    /// Whether the broker must report it if no queue takes the last message. A topic without
    /// subscribers is no failure; nor is an exchange without bindings, unless the client waits for
    /// this message's outcome.
    #[inline]
    pub(super) fn is_mandatory(&self, awaits_outcome: bool) -> bool {
        self.address.nodes.iter().all(Destination::is_queue)
            || awaits_outcome && self.address.rules != Rules::Jms
    }
}
