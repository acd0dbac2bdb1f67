//! Reports or ends the [pause after a restore](RestorePause).

use std::time::Duration;

use isthmus_broker::{Broker, RestorePause};

/// The warning is repeated, because queues grow while their bridges are paused.
const WARN_EVERY: Duration = Duration::from_secs(600);

/// Warns while this node leads and the pause lasts, or ends the pause if `resumes`.
pub(super) async fn watch(broker: Broker, resumes: bool) {
    let mut leads = broker.leads();
    while leads.wait_for(|leads| *leads).await.is_ok() {
        match broker.inspect(|leader| RestorePause::of(leader.ledger().settings())).await {
            Some(None) => return,
            Some(Some(pause)) if resumes => {
                if let Err(error) = async { pause.end(&broker.operator().await?).await }.await {
                    tracing::warn!(%error, "--resume-outgoing failed; run `isthmus resume-outgoing`");
                }
            }
            Some(Some(_)) => tracing::warn!(
                "RESTORED FROM A BACKUP: bridges and outgoing SNS deliveries are paused. Once the \
                 original broker is stopped, run `isthmus resume-outgoing` or start with \
                 --resume-outgoing"
            ),
            None => {}
        }
        tokio::time::timeout(WARN_EVERY, leads.changed()).await.ok();
    }
}
