//! The broker binds the queue of a virtual topic when it is created, whoever creates it. So it is the
//! consumer whose permission for the topic counts.

use isthmus_model::jms::{TOPIC_EXCHANGE, TOPIC_REFUSED, binding_key, virtual_topic};
use isthmus_model::{Action, Attach, Resource, Value};

use super::{Access, Asking, Denied};

/// Marks a consumer who may not read the virtual topic of its queue. The core refuses it, unless
/// somebody who may has bound the queue.
///
/// # Errors
/// If a backend must be asked first.
pub(super) fn note_refused_topic(
    access: &mut dyn Access,
    attach: &mut Attach,
) -> Result<(), Asking> {
    let Some(topic) = virtual_topic(&attach.queue) else { return Ok(()) };
    let checked = access
        .check(Action::Read, Resource::Exchange(TOPIC_EXCHANGE))
        .and_then(|()| access.check_topic(Action::Read, TOPIC_EXCHANGE, &binding_key(topic)));
    match checked {
        Ok(()) => {}
        Err(Denied::Asking(asking)) => return Err(asking),
        Err(Denied::Refused(_)) if attach.arguments.get(TOPIC_REFUSED).is_some() => {}
        Err(Denied::Refused(_)) => {
            attach.arguments.0.push((TOPIC_REFUSED.to_owned(), Value::Bool(true)));
        }
    }
    Ok(())
}
