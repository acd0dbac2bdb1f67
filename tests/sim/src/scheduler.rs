//! Repeating jobs. Each must fire exactly as often as it was asked to, whatever fails meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{BatchBuilder, Command, EncodingId, Publish, RecordFlags, Reply};
use isthmus_storage::fs::Rng;

use crate::client::{Client, Disconnected, body};
use crate::oracle::Violation;
use crate::two_phase::fetch;
use crate::workload::ClientContext;

const QUEUE: &str = "scheduled";
const FIRINGS: u64 = 8;
const PERIOD_MS: u64 = 150;

/// The jobs that were sent, numbered from 1.
#[derive(Default)]
pub(crate) struct Jobs {
    last: u64,
    confirmed: BTreeSet<u64>,
}

impl Jobs {
    /// Schedules jobs until the run ends.
    pub(crate) async fn run(context: ClientContext, mut rng: Rng) -> Jobs {
        let mut jobs = Jobs::default();
        while let Some(client) = context.connect(&mut rng).await {
            jobs.schedule(client).await.unwrap_or_default();
            tokio::time::sleep(Duration::from_millis(100 + rng.below(500))).await;
        }
        jobs
    }

    async fn schedule(&mut self, mut client: Client) -> Result<(), Disconnected> {
        client.declare(QUEUE).await?;
        self.last += 1;
        // As STOMP 1.2 stores it.
        let head = format!(
            "\x02persistent:true\nAMQ_SCHEDULED_PERIOD:{PERIOD_MS}\nAMQ_SCHEDULED_REPEAT:{}\n",
            FIRINGS - 1
        );
        let mut batch = BatchBuilder::new(EncodingId::STOMP);
        let (address, flags) =
            (batch.address("", QUEUE), RecordFlags::DURABLE.with(RecordFlags::DELAYED));
        batch.add(address, head.as_bytes(), &body(self.last), flags.into());
        let batch = Arc::new(batch.finish());
        let publish = |token| {
            Command::Publish(Publish { token, batch, transaction: None, independent: false })
        };
        if matches!(client.ask(publish).await?, Reply::Published { exceptions } if exceptions.is_empty())
        {
            self.confirmed.insert(self.last);
        }
        Ok(())
    }

    /// Lets the jobs end in the healed cluster, and counts their firings.
    pub(crate) async fn check(
        self,
        context: &ClientContext,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        let mut problem = "the queue of scheduled messages is not usable".to_owned();
        // Missing firings may still come, and so may surplus ones.
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_millis((FIRINGS + 2) * PERIOD_MS)).await;
            let Some(mut client) = context.connect(rng).await else { break };
            if client.declare(QUEUE).await.is_err() {
                continue;
            }
            let Ok((fired, _)) = fetch(&mut client, QUEUE, u32::MAX).await else { continue };
            let count = |job| (job, fired.iter().filter(|id| **id == job).count() as u64);
            let is_wrong = |(job, count): &(u64, u64)| {
                *count != FIRINGS && (*count > 0 || self.confirmed.contains(job))
            };
            let Some((job, count)) = (1..=self.last).map(count).find(is_wrong) else {
                return Ok(());
            };
            problem = format!("job {job} has fired {count} times, not {FIRINGS}");
        }
        Err(problem)
    }
}
