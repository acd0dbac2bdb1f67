//! All that a switch does to the world.

use isthmus_bridge::old_broker::Alignment;
use tokio::sync::watch;

use crate::Side;
use crate::snapshot::{Backlog, Snapshot};
use crate::stage::Stage;

/// A future that can be part of a leader service.
pub(crate) trait Outcome<T>: Future<Output = Result<T, String>> + Send {}

impl<T, F: Future<Output = Result<T, String>> + Send> Outcome<T> for F {}

/// Both brokers. Any call can fail, and any can be the last one of a leader.
pub(crate) trait Brokers: Sync {
    /// Stores the stage. Clients are admitted by it as soon as it is stored.
    fn store(&self, stage: Stage) -> impl Outcome<()>;

    /// Reads the broker `from`, and aligns the definitions of the other one with it. Only
    /// [`Alignment::Check`] and [`Alignment::Copy`] look for clients.
    fn observe(&self, from: Side, alignment: Alignment) -> impl Outcome<Snapshot>;

    /// Updates the messages and the consumers of `backlogs`.
    fn count(&self, at: Side, backlogs: &mut [Backlog]) -> impl Outcome<()>;

    /// Ends the connections to the broker `from`, and returns the clients that it still has.
    fn disconnect(&self, from: Side) -> impl Outcome<Vec<String>>;

    /// Forgets which messages earlier transfers have stored.
    fn forget_transfers(&self) -> impl Outcome<()>;

    /// Moves the counted messages of `backlog`, fewer if `stop` is true or the rest is not delivered.
    /// Returns how many it has moved.
    fn transfer(
        &self,
        from: Side,
        backlog: &Backlog,
        stop: watch::Receiver<bool>,
    ) -> impl Outcome<u64>;

    /// Shows what is left at the broker that is not in charge, or why that is not known.
    fn report(&self, remaining: Result<u64, String>);
}
