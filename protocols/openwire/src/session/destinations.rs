//! Destinations by the client's names for them, and the commands that create and delete them.
//!
//! A client names a temporary destination after its connection id, which every consumer of its
//! messages knows, and creates it again after a failover. Another user could get there first. So the
//! broker's name for it begins with a hash of the user's name. Connections of that user see the
//! client's name; all others see the broker's, which they can send to but cannot create.

use std::collections::BTreeSet;
use std::sync::Arc;

use blake2::digest::consts::U16;
use blake2::{Blake2s, Digest};
use isthmus_contract::Command as BrokerCommand;
use isthmus_contract::jms::{Destination, Kind, Setup, Step, stream_options};
use isthmus_model::{Action, CommandError};

use super::OpenWireSession;
use super::answers::{AfterSetup, Wait};
use crate::codec::{Request, Text, WireDestination};
use crate::fault::{Exception, Fault};

#[derive(Default)]
pub(super) struct Destinations {
    /// What the names of this user's temporary destinations begin with.
    prefix: String,
    /// The keys of the temporary destinations that this connection has created.
    pub(super) own: BTreeSet<Arc<str>>,
}

/// A destination as the client is told it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Named {
    kind: Kind,
    name: Box<[u8]>,
}

impl Named {
    pub(super) fn new(kind: Kind, name: &str) -> Named {
        Named { kind, name: Text::encode(name).into() }
    }

    #[inline]
    pub(super) fn wire(&self) -> WireDestination<'_> {
        WireDestination { kind: self.kind, name: Text(&self.name) }
    }
}

impl From<WireDestination<'_>> for Named {
    fn from(wire: WireDestination<'_>) -> Named {
        Named { kind: wire.kind, name: wire.name.0.into() }
    }
}

fn invalid(error: &CommandError) -> Fault {
    Exception::InvalidDestination.with(error.to_string())
}

/// Splits a destination's name into a stream and its options; `None` if it has none.
pub(super) fn split_stream(kind: Kind, name: &str) -> Option<(&str, &str)> {
    stream_options::split(name).filter(|_| kind == Kind::Queue)
}

impl Destinations {
    pub(super) fn set_user(&mut self, user: &str) {
        self.prefix = format!("{:032x}.", u128::from_be_bytes(Blake2s::<U16>::digest(user).into()));
    }

    /// The parts of a destination, which may be composite. The options of a stream are left out.
    pub(super) fn resolve(&self, wire: WireDestination<'_>) -> Result<Vec<Destination>, Fault> {
        match wire.kind.is_temporary() {
            true => Ok(vec![self.resolve_one(wire)?]),
            false => {
                let name = wire.name.decode();
                let stream = split_stream(wire.kind, &name);
                Destination::parse_list(stream.map_or(&name, |(stream, _)| stream), wire.kind)
                    .map_err(|e| invalid(&e))
            }
        }
    }

    pub(super) fn resolve_one(&self, wire: WireDestination<'_>) -> Result<Destination, Fault> {
        let name = wire.name.decode();
        let parse = |name: &str| Destination::parse(name, wire.kind).map_err(|e| invalid(&e));
        match parse(&name)? {
            found if !wire.kind.is_temporary() || *found.key == *name => Ok(found),
            _ => parse(&format!("{}{name}", self.prefix)),
        }
    }

    /// The client's name of a temporary destination of this user.
    fn own_name<'a>(&self, destination: &'a Destination) -> Option<&'a str> {
        destination.unique()?.strip_prefix(&self.prefix)
    }

    pub(super) fn name(&self, destination: &Destination) -> Named {
        match self.own_name(destination) {
            Some(name) => Named::new(destination.kind(), name),
            None => Named::new(destination.kind(), &destination.name()),
        }
    }

    /// Refuses a temporary destination that this connection has not created.
    pub(super) fn check_own(&self, destination: &Destination) -> Result<(), Fault> {
        if destination.kind().is_temporary() && !self.own.contains(&destination.key) {
            let text = format!("{destination} was deleted, or belongs to another connection");
            return Err(Exception::InvalidDestination.with(text));
        }
        Ok(())
    }
}

impl OpenWireSession {
    /// Takes a `DestinationInfo`.
    pub(super) fn change_destination(
        &mut self,
        request: Request,
        wire: WireDestination<'_>,
        is_removed: bool,
    ) -> Result<(), Fault> {
        let destination = self.destinations.resolve_one(wire)?;
        let is_own = self.destinations.own.contains(&destination.key);
        let after = AfterSetup::Temporary(request, is_removed);
        match (destination.kind().is_temporary(), is_removed) {
            (false, false) => {
                self.set_up(Setup::producer(&destination), AfterSetup::Respond(request))
            }
            (false, true) => {
                self.sending.forget_queues();
                self.set_up(Setup::delete_temporary(&destination), AfterSetup::Respond(request));
            }
            _ if self.destinations.own_name(&destination).is_none() => {
                return Err(
                    Exception::Security.with(format!("{destination} belongs to another user"))
                );
            }
            // A failover client may repeat either command.
            _ if is_own != is_removed => self.respond(request),
            (true, true) => self.set_up(Setup::delete_temporary(&destination), after),
            (true, false) if self.destinations.own.len() >= self.config.consumers_max => {
                return Err(Fault::limit(self.config.consumers_max, "temporary destinations"));
            }
            (true, false) => {
                self.post(&destination);
                self.set_up(Setup::create_temporary(self.config.id, &destination), after);
            }
        }
        Ok(())
    }

    pub(super) fn delete_temporaries(&mut self) {
        for key in std::mem::take(&mut self.destinations.own) {
            self.register_temporary(&key, true);
            let queue = Destination::queue(&key);
            if queue.kind() == Kind::TemporaryQueue
                && let Step::Request(change) = Setup::delete_temporary(&queue).start()
            {
                self.ask(Wait::Nothing, |token| BrokerCommand::Topology { token, change });
            }
        }
    }

    /// Takes a `ProducerInfo`. A producer with a window waits for `ProducerAck`s.
    pub(super) fn add_producer(
        &mut self,
        request: Request,
        id: (i64, i64),
        has_window: bool,
        wire: Option<WireDestination<'_>>,
    ) -> Result<(), Fault> {
        let parts =
            wire.map(|wire| self.destinations.resolve(wire)).transpose()?.unwrap_or_default();
        if has_window && self.sending.windowed.len() >= self.config.consumers_max {
            return Err(Fault::limit(self.config.consumers_max, "producers with a window"));
        }
        self.sending.windowed.extend(has_window.then_some(id));
        self.begin_producer(id, &parts);
        match &parts[..] {
            [] => self.read_board(),
            [to] if to.kind().is_temporary() => self.advise(to),
            _ => {}
        }
        match self.sending.missing_queue(&parts)? {
            Some(queue) => self.set_up(
                Setup::producer(queue).among(&parts, Action::Write),
                AfterSetup::Producer(request),
            ),
            None => {
                self.register_producer();
                self.respond(request);
            }
        }
        Ok(())
    }
}
