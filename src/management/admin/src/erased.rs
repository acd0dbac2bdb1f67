//! Runs closures on other threads, with their types erased. Otherwise tokio's task and channel code
//! is compiled again for each of about 200 closures, and each caller proves them `Send` again.

use std::any::Any;

use futures_util::future::BoxFuture;
use isthmus_broker::{Broker, Leader};

use crate::pace;

type Output = Box<dyn Any + Send>;
type Work = Box<dyn FnOnce() -> Output + Send>;
type Inspection = Box<dyn FnOnce(&Leader<'_>) -> Output + Send>;

/// Runs `work` on a blocking thread that yields to message traffic ([`pace`]). `None` if it panics
/// or the runtime shuts down.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Option<T>> {
    fn run(work: Work) -> BoxFuture<'static, Option<Output>> {
        Box::pin(async { tokio::task::spawn_blocking(|| pace::run(work)).await.ok() })
    }
    downcast(run(Box::new(|| Box::new(work()))))
}

/// [`Broker::inspect`].
pub(crate) fn inspect<T: Send + 'static>(
    broker: &Broker,
    read: impl FnOnce(&Leader<'_>) -> T + Send + 'static,
) -> BoxFuture<'_, Option<T>> {
    fn run(broker: &Broker, read: Inspection) -> BoxFuture<'_, Option<Output>> {
        Box::pin(broker.inspect(read))
    }
    downcast(run(broker, Box::new(|leader| Box::new(read(leader)))))
}

fn downcast<T: 'static>(output: BoxFuture<'_, Option<Output>>) -> BoxFuture<'_, Option<T>> {
    Box::pin(async { Some(*output.await?.downcast().expect("the closure returned this type")) })
}
