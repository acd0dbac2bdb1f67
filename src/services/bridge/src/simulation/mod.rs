//! Runs a bridge in virtual time against ends in memory that fail, throttle, stall and disconnect.
//!
//! The supervisor, the worker, the pump, the sharded source and the dead-letter queue are the real
//! ones. A seed determines the `scenario`, and the `oracle` checks the delivery contract.
//! `ISTHMUS_SEED=N` repeats a seed, and prints its events.

mod api;
mod destination;
mod observed;
mod oracle;
mod planted;
mod queue;
mod run;
mod scenario;
mod stream;
mod tests;
mod world;

use std::sync::Arc;

use self::destination::MemoryDestination;
use self::observed::Observed;
use self::queue::QueueSource;
use self::scenario::{Fault, SourceKind};
use self::stream::Stream;
use self::world::{WORLD, World};
use crate::context::Context;
use crate::end::{Destination, Failure, Source};

/// Whether the bridges of this thread get simulated ends.
pub(crate) fn is_running() -> bool {
    WORLD.with_borrow(Option::is_some)
}

fn world() -> Arc<World> {
    WORLD.with_borrow(Clone::clone).expect("a simulation is running")
}

pub(crate) async fn open_source(cx: &Arc<Context>) -> Result<Box<dyn Source>, Failure> {
    let world = world();
    if !world.lock().meters.iter().any(|meter| Arc::ptr_eq(meter, &cx.meter)) {
        world.lock().meters.push(Arc::clone(&cx.meter));
    }
    if world.has_fault(Fault::SourceUnreachable) {
        return Err(Failure::temporary("connection refused"));
    }
    let source = match world.scenario.source {
        SourceKind::Stream { shards } => {
            crate::sharded::open(cx, Arc::new(Stream::new(&world, shards))).await?
        }
        _ => Box::new(QueueSource::new(&world, cx.definition.prefetch)),
    };
    Ok(Box::new(Observed::new(&world, source, &cx.meter)))
}

pub(crate) async fn open_destination() -> Result<Box<dyn Destination>, Failure> {
    Ok(Box::new(MemoryDestination::open(world()).await?))
}
