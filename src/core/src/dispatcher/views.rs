//! Views, which define the allowed dependencies between the dispatcher's parts.
//!
//! A view borrows the state that one part needs. It is built from the dispatcher, or from a view that
//! has all of that state, so a part can call only the parts listed above it here. Building one copies a
//! few references.

use super::Dispatcher;
use super::clients::ClientManager;
use super::consumers::ConsumerManager;
use super::dead_letters::DeadLetters;
use super::delivery::Deliverer;
use super::ingress::Ingress;
use super::leases::LeaseManager;
use super::routing::Router;
use super::streams::StreamManager;
use super::topology::{Declarations, TopologyEditor};
use super::transactions::Coordinator;

/// Gives each of `$caller` a method `$name` that builds `$view` from its own fields.
macro_rules! lend {
    ($name:ident: $view:ident $fields:tt to $($caller:ty),+) => {
        $(impl $caller {
            #[inline]
            pub(super) fn $name(&mut self) -> $view<'_> {
                lend!(@build self $view $fields)
            }
        })+
    };
    (@build $this:ident $view:ident { $($write:ident),+ $(; read $read:ident)? }) => {
        $view { $($write: &mut $this.$write,)+ $($read: &$this.$read)? }
    };
}

lend! {
    topology_editor: TopologyEditor {
        turn, queues, stats, catalog, routing
    }
    to Declarations<'_>, Router<'_>, DeadLetters<'_>, Ingress<'_>, Dispatcher
}

lend! {
    declarations: Declarations {
        turn, queues, stats, catalog, routing, sessions; read clients
    }
    to Ingress<'_>, Deliverer<'_>, ClientManager<'_>, Dispatcher
}

lend! {
    router: Router {
        turn, queues, stats, catalog, routing; read clients
    }
    to DeadLetters<'_>, Ingress<'_>, Deliverer<'_>, Dispatcher
}

lend! {
    dead_letters: DeadLetters {
        turn, queues, stats, catalog, routing; read clients
    }
    to Ingress<'_>, Deliverer<'_>, LeaseManager<'_>, Dispatcher
}

lend! {
    ingress: Ingress {
        turn, queues, stats, catalog, routing, sessions; read clients
    }
    to ClientManager<'_>, Coordinator<'_>, Dispatcher
}

lend! {
    consumer_manager: ConsumerManager {
        turn, queues, stats, sessions, consumers
    }
    to StreamManager<'_>, Deliverer<'_>, LeaseManager<'_>, Coordinator<'_>, Dispatcher
}

// An exception to the order: removing a consumer also cleans up its reader.
lend! {
    stream_manager: StreamManager {
        turn, queues, stats, sessions, consumers
    }
    to ConsumerManager<'_>, Deliverer<'_>, Dispatcher
}

lend! {
    deliverer: Deliverer {
        turn, queues, stats, catalog, routing, sessions, consumers; read clients
    }
    to LeaseManager<'_>, Coordinator<'_>, Dispatcher
}

lend! {
    lease_manager: LeaseManager {
        turn, queues, stats, catalog, routing, sessions, consumers, takes; read clients
    }
    to Dispatcher
}

lend! {
    client_manager: ClientManager {
        turn, queues, stats, catalog, routing, sessions, clients
    }
    to Dispatcher
}

lend! {
    coordinator: Coordinator {
        turn, queues, stats, catalog, routing, sessions, consumers, clients, transactions
    }
    to Dispatcher
}
