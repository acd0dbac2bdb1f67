//! Decides where dead letters return to, for the management API and for SQS's message move tasks.
//!
//! A dead letter returns to the queue in which it died last. Only the broker records deaths, so that
//! queue may be one of a service, which users cannot write to.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_contract::Command;
use isthmus_core::topology::{BRIDGE_RETRY_PREFIX, is_service_queue};
use isthmus_model::internal::ERROR_HEADER;
use isthmus_model::{
    Action, Annotations, CommandError, Lifetime, QueueDef, Settlement, SharedOptions, Table,
    TopologyChange, Use,
};

use crate::{Broker, Client, Unrestricted};

/// The headers that a bridge adds to a dead letter: the reason, and the address at its destination.
pub const BRIDGE_HEADERS: [&str; 3] = [ERROR_HEADER, "x-isthmus-exchange", "x-isthmus-routing-key"];

/// The bridges of a broker.
pub trait DeadLetterSources: Send + Sync {
    /// For each bridge that dead-letters to `queue`, the queue to which its dead letters return.
    fn return_queues<'a>(&'a self, vhost: &'a str, queue: &'a str) -> BoxFuture<'a, Vec<Arc<str>>>;
}

/// Finds the source queues of the messages in one dead-letter queue.
#[derive(Clone, Debug)]
pub struct Sources {
    queue: Arc<str>,
    bridges: Vec<Arc<str>>,
}

impl Sources {
    /// For the dead-letter queue `queue`.
    pub async fn of(broker: &Broker, vhost: &str, queue: &str) -> Sources {
        let mut bridges = match broker.dead_letter_sources() {
            Some(sources) => sources.return_queues(vhost, queue).await,
            None => Vec::new(),
        };
        bridges.sort_unstable();
        bridges.dedup();
        Sources { queue: queue.into(), bridges }
    }

    /// The queues to which the dead letters of bridges return.
    pub fn of_bridges(&self) -> &[Arc<str>] {
        &self.bridges
    }

    /// The queue that a message returns to. `None` if it has not died in another queue.
    pub fn find(&self, annotations: Option<&Annotations>) -> Option<Arc<str>> {
        let death = annotations?.deaths.iter().find(|death| death.queue != self.queue)?;
        Some(Arc::clone(&death.queue))
    }

    /// Moves checked-out `messages` to the queue that [`Sources::find`] has returned for them. `client`
    /// needs write permission on the default exchange.
    ///
    /// # Errors
    /// As [`Client::transfer`].
    pub async fn redrive(
        &self,
        broker: &Broker,
        vhost: &Arc<str>,
        client: &Client,
        to: &Arc<str>,
        messages: Vec<Settlement>,
    ) -> Result<u64, CommandError> {
        if !is_service_queue(to) {
            return client.redrive(&self.queue, to, messages).await;
        }
        let change =
            TopologyChange::Check(vec![Use::Topic(Action::Write, "".into(), Arc::clone(to))]);
        client.ask(|token| Command::Topology { token, change }).await?;
        let service = broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await?;
        if let Some(bridge) = to.strip_prefix(BRIDGE_RETRY_PREFIX) {
            if !self.bridges.contains(to) {
                return Err(CommandError::NotFound(format!(
                    "bridge '{bridge}' was deleted, or has another source or dead-letter queue now"
                )));
            }
            declare_retry_queue(&service, to).await?;
        }
        service.redrive(&self.queue, to, messages).await
    }
}

async fn declare_retry_queue(service: &Client, name: &Arc<str>) -> Result<(), CommandError> {
    let change = TopologyChange::DeclareOwnQueue(QueueDef {
        name: Arc::clone(name),
        lifetime: Lifetime::Durable,
        auto_delete: false,
        options: SharedOptions::default(),
        arguments: Table::default(),
    });
    service.ask(|token| Command::Topology { token, change }).await.map(drop)
}
