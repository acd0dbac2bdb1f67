//! Crashes nodes at each step of the handover barrier, which it follows through the barrier's log.

use std::time::Duration;

use isthmus_storage::fs::Rng;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::instrument::WithSubscriber;
use tracing::{Event, Metadata, Subscriber, span};

use crate::cluster::Cluster;
use crate::faults::crash;
use crate::oracle::Violation;

const STEPS: [&str; 6] = ["drain", "flush", "seal", "commit", "close", "transfer"];

/// A handover is refused until a standby has recovered from the previous crash.
const ATTEMPTS: u32 = 100;

/// Counts the steps that have begun.
struct Steps(watch::Sender<usize>);

impl Subscriber for Steps {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "isthmus_broker::barrier" && metadata.fields().field("step").is_some()
    }

    fn event(&self, event: &Event<'_>) {
        self.0.send_modify(|begun| *begun += usize::from(self.enabled(event.metadata())));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

pub(crate) async fn crash_at_each_step(
    cluster: &mut Cluster<'_>,
    rng: &mut Rng,
) -> Result<(), Violation> {
    'steps: for (step, name) in STEPS.into_iter().enumerate() {
        for _ in 0..ATTEMPTS {
            cluster.run_until(Instant::now() + Duration::from_millis(300)).await?;
            if crash_at(cluster, rng, step).await.is_some() {
                continue 'steps;
            }
        }
        return Err(format!("no handover has reached the step '{name}'"));
    }
    Ok(())
}

/// `None` if there is no leader, or its handover ends before that step.
async fn crash_at(cluster: &mut Cluster<'_>, rng: &mut Rng, step: usize) -> Option<Duration> {
    let leader = cluster.running.get(*cluster.running.acting().first()?)?;
    let (steps, mut begun) = watch::channel(0);
    let handover = leader.broker.membership()?.hand_over(None, Duration::from_millis(500));
    let mut handover = std::pin::pin!(handover.with_subscriber(Steps(steps)));
    tokio::select! {
        biased;
        _ = &mut handover => return None,
        _ = begun.wait_for(|begun| *begun > step) => {}
    }
    Some(crash(cluster, rng))
}
