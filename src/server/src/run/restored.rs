//! Reports or ends the [pause after a restore](RestorePause).

use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::{Broker, Environment, LeaderService, RestorePause};

/// The warning is repeated, because queues grow while their bridges are paused.
const WARN_EVERY: Duration = Duration::from_secs(600);

/// Warns on the leader while the pause lasts, or ends the pause.
pub(super) struct PauseMonitor {
    pub(super) broker: Broker,
    /// `--resume-outgoing`
    pub(super) resumes: bool,
}

impl LeaderService for PauseMonitor {
    fn name(&self) -> &'static str {
        "restore-pause"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(monitor(&self.broker, self.resumes))
    }
}

async fn monitor(broker: &Broker, resumes: bool) {
    loop {
        match broker.inspect(|leader| RestorePause::of(leader.ledger().settings())).await {
            Some(None) => return,
            Some(Some(pause)) if resumes => {
                if let Err(error) = async { pause.end(&broker.operator().await?).await }.await {
                    tracing::warn!(%error, "--resume-outgoing failed; run `isthmus resume-outgoing`");
                }
            }
            Some(Some(_)) => tracing::warn!(
                "COPIED, PROMOTED, OR RESTORED FROM A BACKUP: bridges and outgoing deliveries are \
                 paused. Once the original broker is stopped, run `isthmus resume-outgoing` or \
                 start with --resume-outgoing"
            ),
            None => {}
        }
        tokio::time::sleep(WARN_EVERY).await;
    }
}
