//! Where the messages of a publisher go: to its target, or to what each message names.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_contract::jms::{Destination, Kind, NAME_BYTES_MAX};

use super::confirm::Received;
use crate::address::{Address, Rules, Syntax, kind_of_to};
use crate::convert::Draft;
use crate::fault::{Fault, INVALID_FIELD};

/// How many queues are remembered. Forgetting one costs a look-up.
const KNOWN_MAX: usize = 1000;

/// The queues that anonymous links have found or created.
pub(super) struct KnownQueues {
    syntax: Syntax,
    names: HashSet<Arc<str>>,
    /// Short addresses whose queues are among them, by their text.
    addresses: HashMap<Box<str>, (Kind, Arc<Address>)>,
    /// Changes when a queue turns out to be gone, so that routers check theirs again.
    version: u64,
}

impl KnownQueues {
    pub(super) fn new(syntax: Syntax) -> KnownQueues {
        KnownQueues { syntax, names: HashSet::new(), addresses: HashMap::new(), version: 0 }
    }

    pub(super) fn add(&mut self, queues: Vec<Arc<str>>) {
        if self.names.len() >= KNOWN_MAX {
            self.names.clear();
        }
        self.names.extend(queues);
    }

    pub(super) fn forget(&mut self, queue: &str) {
        self.names.remove(queue);
        self.addresses.clear();
        self.version += 1;
    }

    /// The address `to`, and whether all queues that it would create are known.
    fn resolve(&mut self, to: &str, kind: Kind) -> Result<(Arc<Address>, bool), Fault> {
        if let Some((_, address)) = self.addresses.get(to).filter(|known| known.0 == kind) {
            return Ok((Arc::clone(address), true));
        }
        let address = Arc::new(self.syntax.parse(to, kind)?);
        let is_known = |node: &Destination| !node.is_queue() || self.names.contains(&node.key);
        let is_ready = address.rules != Rules::Jms || address.nodes.iter().all(is_known);
        if is_ready && address.nodes.len() == 1 && to.len() <= NAME_BYTES_MAX {
            if self.addresses.len() >= KNOWN_MAX {
                self.addresses.clear();
            }
            self.addresses.insert(to.into(), (kind, Arc::clone(&address)));
        }
        Ok((address, is_ready))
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
    pub(super) address: Arc<Address>,
    pub(super) is_anonymous: bool,
    /// The `to` that `address` was read from, its kind, and when its queues were known.
    to: Option<(String, Kind, u64)>,
}

impl Router {
    pub(super) fn fixed(address: Address) -> Router {
        Router { address: Arc::new(address), is_anonymous: false, to: None }
    }

    pub(super) fn anonymous() -> Router {
        Router { address: Arc::default(), is_anonymous: true, to: None }
    }

    /// Sets `self.address` for a message.
    #[inline]
    pub(super) fn route(
        &mut self,
        message: &Draft<'_>,
        known: &mut KnownQueues,
    ) -> Result<Route, Fault> {
        let route = if self.is_anonymous { self.follow_to(message, known)? } else { Route::Same };
        let subject = message.properties.subject.unwrap_or_default();
        match &self.address.nodes[..] {
            [node] if self.address.rules == Rules::BySubject && *node.key != *subject => {
                let node =
                    Destination { exchange: Arc::clone(&node.exchange), key: subject.into() };
                self.address = Arc::new(Address::single(node, Rules::BySubject)?);
                Ok(Route::Changed)
            }
            _ => Ok(route),
        }
    }

    fn follow_to(&mut self, message: &Draft<'_>, known: &mut KnownQueues) -> Result<Route, Fault> {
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
        let mut text = self.to.take().map(|last| last.0).unwrap_or_default();
        let (address, is_ready) = known.resolve(to, kind)?;
        to.clone_into(&mut text);
        (self.address, self.to) = (address, is_ready.then_some((text, kind, known.version)));
        Ok(if is_ready { Route::Changed } else { Route::Unknown })
    }

    /// Whether it is a failure if no queue takes a message for `node`.
    pub(super) fn is_mandatory(&self, node: &Destination, received: &Received) -> bool {
        match node.kind() {
            Kind::Queue => true,
            // A reply to a client that has left must not undo the work on its request.
            Kind::TemporaryQueue => received.txn.is_none(),
            Kind::Topic | Kind::TemporaryTopic => {
                self.address.rules != Rules::Jms && received.awaits_outcome()
            }
        }
    }
}
