//! Tells the oracle what passes between the pump and its source.

use std::sync::Arc;
use std::time::Duration;

use super::planted::Bug;
use super::world::World;
use crate::discard::Discard;
use crate::end::{LeaseTerms, Received, Source, Window, Work};
use crate::message::{Message, Receipt};
use crate::meter::{Meter, State};

pub(super) struct Observed {
    source: Box<dyn Source>,
    meter: Arc<Meter>,
    session: Session,
}

/// Reports how the source has ended, also if the pump is dropped.
struct Session {
    world: Arc<World>,
    is_closed: bool,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.world.lock().oracle.source_ended(self.is_closed);
    }
}

impl Observed {
    pub(super) fn new(world: &Arc<World>, source: Box<dyn Source>, meter: &Arc<Meter>) -> Observed {
        let session = Session { world: Arc::clone(world), is_closed: false };
        Observed { source, meter: Arc::clone(meter), session }
    }
}

impl Source for Observed {
    fn start(&mut self) -> Work<'_> {
        self.source.start()
    }

    fn set_window(&mut self, window: Window) {
        self.source.set_window(window);
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            let mut received = self.source.next(room).await?;
            if let Received::Messages(messages) = &mut received {
                let world = &self.session.world;
                world.lock().oracle.received(messages);
                world.scenario.bug.inspect(|bug| bug.change_messages(messages));
            }
            Ok(received)
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        let world = &self.session.world;
        if world.lock().oracle.settled(receipts) {
            world.audit_due.notify_one();
        }
        if world.scenario.bug != Some(Bug::SkipsSettlements) {
            self.source.accept(receipts);
        }
    }

    fn note_dropped(&mut self, message: &Message, reason: Discard) {
        self.session.world.lock().oracle.dropped(message, reason);
        self.source.note_dropped(message, reason);
    }

    fn return_expired(&mut self, receipts: &[Receipt]) -> bool {
        let is_returned = self.source.return_expired(receipts);
        self.session.world.lock().oracle.expired(receipts, is_returned);
        is_returned
    }

    fn lease_terms(&self) -> Option<LeaseTerms> {
        self.source.lease_terms()
    }

    fn give_back(&mut self, receipts: &[Receipt], delay: Option<Duration>) {
        self.session.world.lock().oracle.given_back(receipts);
        self.source.give_back(receipts, delay);
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        let (state, in_flight) = {
            let stats = self.meter.lock();
            (stats.state, stats.in_flight)
        };
        // A restart resets the statistics before the old pump has stopped.
        if state != State::Starting {
            self.session.world.lock().oracle.check_in_flight(in_flight);
        }
        self.source.tick()
    }

    fn was_found_empty(&self) -> Option<bool> {
        self.source.was_found_empty()
    }

    fn lag(&self) -> Option<Duration> {
        self.source.lag()
    }

    fn close(self: Box<Self>) -> Work<'static> {
        let Observed { source, session, .. } = *self;
        Box::pin(async move {
            let mut session = session;
            let result = match session.world.scenario.bug {
                Some(Bug::SkipsClose) => Ok(()),
                _ => source.close().await,
            };
            session.is_closed = result.is_ok();
            result
        })
    }
}
