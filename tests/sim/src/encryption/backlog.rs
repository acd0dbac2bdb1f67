//! A queue that nobody consumes, so that its pages go through every conversion.

use std::time::Duration;

use isthmus_contract::{Command, Publish};
use isthmus_storage::fs::Rng;
use tokio::time::{sleep, timeout};

use super::TIMEOUT;
use crate::client::{Client, Disconnected, batch};
use crate::oracle::Violation;
use crate::workload::{ClientContext, contents};

/// Too long to occur in ciphertext by chance.
pub(super) const QUEUE: &str = "confidential-backlog";

/// The publisher of that queue.
#[derive(Default)]
pub(crate) struct Backlog {
    published: u64,
    confirmed: Vec<u64>,
}

impl Backlog {
    /// Publishes until the run ends.
    pub(crate) async fn run(context: ClientContext, mut rng: Rng) -> Backlog {
        let mut this = Backlog::default();
        while let Some(mut client) = context.connect(&mut rng).await {
            while !context.stops() && this.publish(&mut client).await.is_ok() {
                sleep(Duration::from_millis(rng.below(300))).await;
            }
        }
        this
    }

    async fn publish(&mut self, client: &mut Client) -> Result<(), Disconnected> {
        client.declare(QUEUE).await?;
        let ids = [1, 2, 3].map(|offset| self.published + offset);
        self.published += ids.len() as u64;
        let (batch, transaction, independent) = (batch(QUEUE, &ids), None, false);
        client
            .ask(|token| Command::Publish(Publish { token, batch, transaction, independent }))
            .await?;
        self.confirmed.extend(ids);
        Ok(())
    }

    /// Checks that a healed cluster accepts more messages, and has all that were confirmed.
    pub(crate) async fn check(
        mut self,
        context: &ClientContext,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        let read = async {
            loop {
                if let Some(mut client) = context.connect(rng).await
                    && self.publish(&mut client).await.is_ok()
                    && let Ok(found) = contents(&mut client, QUEUE, 1).await
                {
                    return found;
                }
            }
        };
        let found = timeout(TIMEOUT, read).await.map_err(|_| "the backlog cannot be read")?;
        let lost = self.confirmed.iter().find(|id| !found.contains(id));
        lost.map_or(Ok(()), |id| Err(format!("message {id} of the backlog is lost")))
    }
}
