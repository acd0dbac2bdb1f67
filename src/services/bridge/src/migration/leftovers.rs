//! Keeps the messages that a topic's move has not forwarded when it is finished by force.
//!
//! Only such a move has buffers of its own: its subscription at the old broker, and its relay here.

use isthmus_model::CommandError;

use super::actions::Acting;
use super::{Kind, Leg, Move};
use crate::definition::Input;
use crate::local;
use crate::meter::State;
use crate::openwire::source::{OWN_SUBSCRIPTION, own_client_id};

fn is_caught_up(leg: &Leg) -> bool {
    let stats = leg.meter.lock();
    leg.is_running() && stats.state == State::Idle && stats.failures.iter().all(Option::is_none)
}

impl Acting<'_> {
    /// Deletes a move that was not checked. Returns where its messages are.
    pub(super) async fn delete_by_force(&self, found: &Move) -> Result<Vec<String>, CommandError> {
        if found.kind() != Kind::Topic {
            return self.delete(found).await.map(|()| Vec::new());
        }
        let has_backlog = !is_caught_up(&found.forward);
        found.forward.meter.lock().keeps_backlog = has_backlog;
        if let Some(back) = &found.back {
            back.meter.lock().keeps_backlog = true;
        }
        self.delete(found).await?;
        let mut kept = Vec::new();
        if let Some(back) = &found.back {
            kept.extend(self.release_relay(back).await);
        }
        if has_backlog {
            kept.push(self.describe_subscription(&found.forward).await);
        }
        for text in &mut kept {
            *text = format!("{}: {text}", found.name);
            tracing::warn!(vhost = self.vhost, "a move was finished by force; {text}");
        }
        Ok(kept)
    }

    /// The bridge's worker releases the relay too, but only later, and not after a failover.
    async fn release_relay(&self, back: &Leg) -> Option<String> {
        let Input::Local(place, from) = &back.definition.input else { return None };
        if let Ok(cx) = self.bridges.context_of(back).await {
            local::source::release(&cx, place, from).await.ok();
        }
        let name = &from.queue.name;
        let queue = self.bridges.queue(self.vhost, name).await.ok()?;
        let count = queue.ready + queue.taken + queue.delayed;
        (count > 0).then(|| {
            format!(
                "queue '{name}' in vhost '{}' keeps {count} messages that have not reached the old \
                 broker, nor the queues and subscriptions that it feeds. To deliver them, prepare \
                 the topic's move again; otherwise delete the queue",
                self.vhost
            )
        })
    }

    async fn describe_subscription(&self, forward: &Leg) -> String {
        let place = match (&forward.definition.input, self.bridges.context_of(forward).await) {
            (Input::OpenWire(..), Ok(cx)) => {
                format!("the durable subscription '{OWN_SUBSCRIPTION}' of '{}'", own_client_id(&cx))
            }
            _ => format!("the session of bridge '{}'", forward.key.name),
        };
        format!(
            "{place} stays at the old broker, because it may have messages that were not forwarded, \
             and keeps collecting new ones. To deliver them, move the topic again; otherwise delete \
             it there"
        )
    }
}
