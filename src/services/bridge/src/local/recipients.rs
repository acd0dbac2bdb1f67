//! Checks the queues that messages name themselves, as replies do.
//!
//! A publish needs only the permission on the default exchange, which reaches every queue. Whoever
//! may send to the bridge's source must get no further than the bridge's owner may write.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_broker::{Access, Leader, decide};
use isthmus_contract::jms;
use isthmus_model::internal::Internal;
use isthmus_model::{Action, CommandError, QueueDef, Resource};

use crate::context::Context;
use crate::definition::Place;
use crate::end::{Cause, Failure};
use crate::message::Message;

/// The queues that a bridge may send to in one virtual host.
pub(super) struct Recipients {
    vhost: Arc<str>,
    access: Box<dyn Access>,
}

/// Whether a protocol or a service keeps the queue for itself. Callers' temporary queues are not.
fn is_internal(def: &QueueDef) -> bool {
    Internal::of(def).map_or(def.name.starts_with("amq."), |class| class != Internal::Temporary)
}

impl Recipients {
    pub(super) async fn open(cx: &Context, place: &Place) -> Result<Recipients, CommandError> {
        let (user, vhost) = (cx.user(place)?, Arc::from(place.vhost.as_str()));
        let access = user.enter(&vhost).await?;
        Ok(Recipients { vhost, access })
    }

    /// The queues that `batch` names and must not reach, each with the reason.
    pub(super) async fn refusals<'m>(
        &mut self,
        cx: &Context,
        batch: &'m [Message],
    ) -> Result<HashMap<&'m str, String>, Failure> {
        let to_queues = batch.iter().filter(|message| message.exchange.is_empty());
        let names: HashSet<&str> = to_queues.map(|message| message.routing_key.as_str()).collect();
        let mut refusals = HashMap::new();
        if names.is_empty() {
            return Ok(refusals);
        }
        // Without this permission no message can pass, so all of them wait.
        let to_default = |it: &mut dyn Access| it.check(Action::Write, Resource::Exchange(""));
        let allowed = decide(&mut *self.access, to_default).await;
        allowed.map_err(|error| Failure::from(error).caused_by(Cause::Outage))?;
        let internal = internal_queues(cx, Arc::clone(&self.vhost), &names).await?;
        for name in names {
            let reason = if name.is_empty() {
                Some("it has no reply address, or no other value for the queue's name".to_owned())
            } else if name.len() > 255 {
                Some("the name of its queue is longer than 255 bytes".to_owned())
            } else if !jms::Destination::from_reply_to(name).is_queue() {
                Some(format!("'{name}' is a topic or an exchange, and not a queue"))
            } else {
                let is_own = || format!("queue '{name}' is internal to the broker");
                self.denial(name).await?.or_else(|| internal.contains(name).then(is_own))
            };
            refusals.extend(reason.map(|reason| (name, reason)));
        }
        Ok(refusals)
    }

    /// Why the owner may not write to the queue `name`.
    async fn denial(&mut self, name: &str) -> Result<Option<String>, Failure> {
        let to_queue = |access: &mut dyn Access| {
            access.check(Action::Write, Resource::Queue(name))?;
            access.check_direct_send(name)
        };
        match decide(&mut *self.access, to_queue).await {
            Ok(()) => Ok(None),
            Err(error) if error.is_temporary() => Err(error.into()),
            Err(error) => Ok(Some(error.to_string())),
        }
    }
}

/// Those of `names` that are internal queues.
async fn internal_queues(
    cx: &Context,
    vhost: Arc<str>,
    names: &HashSet<&str>,
) -> Result<HashSet<String>, Failure> {
    let mut names: HashSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let look = move |leader: &Leader<'_>| {
        let topology = leader.dispatcher().topology();
        names.retain(|name| topology.queue(&vhost, name).is_ok_and(|it| is_internal(&it.def)));
        names
    };
    let deposed = || Failure::temporary("this node no longer leads").caused_by(Cause::Outage);
    cx.shared.broker.inspect(look).await.ok_or_else(deposed)
}
