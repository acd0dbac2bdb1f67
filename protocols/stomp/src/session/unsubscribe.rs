//! How subscriptions end (1.2, "UNSUBSCRIBE"): because the client says so, or with their queue.

use std::sync::Arc;

use isthmus_contract::{Command as BrokerCommand, TopologyChange};
use isthmus_model::shards::SHARD_ENDED;
use isthmus_model::{ConsumerId, DetachReason};

use super::StompSession;
use super::pending::Purpose;
use super::queues::is_durable;
use crate::codec::{Frame, Headers};
use crate::destination::split_destinations;
use crate::fault::Fault;

impl StompSession {
    pub(super) fn unsubscribe(&mut self, frame: &Frame<'_>) -> Result<(), Fault> {
        let headers = frame.headers;
        let destination = headers.get("destination");
        let is_durable = is_durable(headers)?;
        let id = match headers.get("id").or_else(|| destination.clone()) {
            Some(id) => id,
            None if is_durable => "".into(),
            None => {
                let detail = "it is missing: the name that the subscription got from SUBSCRIBE";
                return Err(Fault::header("id", detail));
            }
        };
        let consumer = self.subscriptions.by_id.get(&*id).copied();
        if consumer.is_none() && !is_durable {
            let detail = format!("header 'id': there is no subscription '{id}'");
            return Err(Fault::new("Unknown subscription", detail));
        }
        let known = consumer.and_then(|first| self.subscriptions.get(first));
        let queues = match (is_durable, known) {
            (false, _) => Vec::new(),
            (true, Some(known)) if !known.persistent.is_empty() || destination.is_none() => {
                known.persistent.clone()
            }
            (true, _) => self.durable_queues(headers, destination.as_deref())?,
        };
        let consumers = known.map(|known| known.consumers.clone()).unwrap_or_default();
        self.subscriptions.by_id.remove(&*id);
        let number = self.begin(frame);
        for consumer in consumers {
            self.wildcards.remove(consumer);
            let purpose = Purpose::Detached(consumer);
            self.ask_for(number, purpose, |token| BrokerCommand::Detach { token, consumer });
        }
        for name in queues {
            let change = TopologyChange::DeleteQueue { name, if_unused: true, if_empty: false };
            self.ask(number, |token| BrokerCommand::Topology { token, change });
        }
        Ok(())
    }

    /// The queues of a durable subscription that this connection does not use.
    fn durable_queues(
        &self,
        headers: Headers<'_>,
        destination: Option<&str>,
    ) -> Result<Vec<Arc<str>>, Fault> {
        let text = match destination {
            Some(text) => text,
            None if headers.get("x-queue-name").is_some() => "",
            None => {
                let detail = "it is missing: a durable subscription that is to end is found by \
                              its destination";
                return Err(Fault::header("destination", detail));
            }
        };
        let text = self.config.dialect.normalize(text.into());
        split_destinations(&text).map(|one| self.durable_name(headers, one)).collect()
    }

    /// The queue of a subscription was deleted. Only an ERROR can tell the client.
    pub(super) fn source_ended(&mut self, consumer: ConsumerId, reason: DetachReason) {
        let Some(subscription) = self.subscriptions.get(consumer) else { return };
        let id = subscription.id.clone();
        if self.subscriptions.by_id.get(&id) != Some(&self.subscriptions.first_of(consumer)) {
            // The client has ended it itself.
            return;
        }
        if matches!(reason, DetachReason::QueueDeleted | DetachReason::ShardEnded)
            && self.drop_match(consumer, reason == DetachReason::QueueDeleted)
        {
            return;
        }
        let detail = match reason {
            DetachReason::QueueDeleted => {
                format!("the queue of subscription '{id}' was deleted: SUBSCRIBE anew")
            }
            DetachReason::ShardEnded => format!("subscription '{id}': {SHARD_ENDED}"),
            DetachReason::Reclaimed => format!(
                "the queue of subscription '{id}' belongs to a client's session, and the client is \
                 back: SUBSCRIBE anew when it is gone"
            ),
            DetachReason::TimedOut { .. } => format!(
                "a message of subscription '{id}' was not acknowledged in time and is in its queue \
                 again: SUBSCRIBE anew"
            ),
        };
        self.fail(&Fault::new("Subscription ended", detail));
    }
}
