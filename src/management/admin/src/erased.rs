//! Runs closures on other threads, with their types erased. Otherwise tokio's task and channel code
//! is compiled again for each of about 200 closures.

use std::any::Any;

use isthmus_broker::{Broker, Leader};

use crate::pace;

type Output = Box<dyn Any + Send>;
type Inspection = Box<dyn FnOnce(&Leader<'_>) -> Output + Send>;

/// Runs `work` on a blocking thread that yields to message traffic ([`pace`]). `None` if it panics
/// or the runtime shuts down.
pub(crate) async fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let work: Box<dyn FnOnce() -> Output + Send> = Box::new(|| Box::new(pace::run(work)));
    tokio::task::spawn_blocking(work).await.ok().map(downcast)
}

/// [`Broker::inspect`].
pub(crate) async fn inspect<T: Send + 'static>(
    broker: &Broker,
    read: impl FnOnce(&Leader<'_>) -> T + Send + 'static,
) -> Option<T> {
    let read: Inspection = Box::new(|leader| Box::new(read(leader)));
    broker.inspect(read).await.map(downcast)
}

fn downcast<T: 'static>(output: Output) -> T {
    *output.downcast().expect("the closure returned this type")
}
