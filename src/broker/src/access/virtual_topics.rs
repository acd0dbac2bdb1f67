//! The broker binds the queue of a virtual topic when it is created. Both its creator and its
//! consumers need the permission for the topic: a creator could get at the dead letters, and a consumer
//! could have a privileged service create the queue by replying to it.

use isthmus_model::jms::{TOPIC_EXCHANGE, TOPIC_REFUSED, binding_key, virtual_topic};
use isthmus_model::{Action, Command, Resource, TopologyChange, Value};

use super::{Access, Denied, PendingCheck};

/// Marks a command whose user may not read the virtual topic of its queue. The core does not bind a
/// queue that is declared so, and refuses such a consumer unless somebody who may has bound the queue.
///
/// # Errors
/// If a backend must be asked first.
pub(super) fn note_refused_topic(
    access: &mut dyn Access,
    command: &mut Command,
) -> Result<(), PendingCheck> {
    let (queue, arguments) = match command {
        Command::Attach(attach) => (&attach.queue, &mut attach.arguments),
        Command::Topology {
            change:
                TopologyChange::DeclareQueue(def)
                | TopologyChange::DeclareQueueWith { def, .. }
                | TopologyChange::DeclareQueueFor { def, .. }
                | TopologyChange::LookUpSendTarget(def),
            ..
        } => (&def.name, &mut def.arguments),
        _ => return Ok(()),
    };
    let Some(topic) = virtual_topic(queue) else { return Ok(()) };
    let checked = access
        .check(Action::Read, Resource::Exchange(TOPIC_EXCHANGE))
        .and_then(|()| access.check_topic(Action::Read, TOPIC_EXCHANGE, &binding_key(topic)));
    match checked {
        Ok(()) => {}
        Err(Denied::Pending(asking)) => return Err(asking),
        Err(Denied::Refused(_)) if arguments.get(TOPIC_REFUSED).is_some() => {}
        Err(Denied::Refused(_)) => arguments.0.push((TOPIC_REFUSED.to_owned(), Value::Bool(true))),
    }
    Ok(())
}
