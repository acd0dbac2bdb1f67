//! Serving a connection in stages.

use std::fmt;
use std::pin::Pin;

use futures_util::FutureExt;

/// The next stage of a connection, if there is one.
///
/// Handshakes and detection of the protocol need some KiB for their state. Each stage returns the
/// next one and is dropped before that runs, so that a connection that lasts does not keep them.
pub(crate) struct Next(pub(super) Option<Stage>);

/// Serves a connection for a while; returns what comes then.
pub(super) type Stage = Pin<Box<dyn Future<Output = Next> + Send>>;

impl Next {
    /// The connection is over.
    pub(crate) const END: Next = Next(None);

    /// Goes on with `stage`.
    pub(crate) fn new(stage: impl Future<Output: Into<Next>> + Send + 'static) -> Self {
        Self(Some(Box::pin(stage.map(Into::into))))
    }

    /// The same stages, which are dropped when `end` completes.
    pub(crate) fn until(mut self, end: impl Future<Output = ()> + Send + 'static) -> Self {
        let stages = async move {
            while let Some(stage) = self.0.take() {
                self = stage.await;
            }
        };
        Self::new(async move {
            tokio::select! {
                () = stages => {}
                () = end => {}
            }
        })
    }
}

impl From<()> for Next {
    fn from((): ()) -> Self {
        Self::END
    }
}

impl fmt::Debug for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Next").field(&self.0.as_ref().map(|_| "stage")).finish()
    }
}
