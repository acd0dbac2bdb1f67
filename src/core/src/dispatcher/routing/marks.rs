//! Keeps the marks that bindings put on a message, so that its receiver sees the same message after
//! it is moved to another queue.

use std::sync::Arc;

use isthmus_model::{Annotations, QueueId, Time};

use super::Routing;
use crate::dispatcher::queues::Queues;
use crate::dispatcher::turn::Turn;
use crate::filtering::{QueueAnnotations, Routed};

impl Routing {
    /// The marks of a routed message's copies.
    #[inline]
    pub(super) fn marks_of(&mut self, turn: &Turn, message: Routed<'_>) -> QueueAnnotations {
        let needs_stamp = message.needs_stamp();
        let mut marks = message.into_marks();
        if needs_stamp {
            let stamp = &mut self.last_stamp;
            stamp.at = turn.unix_time().max(Time(stamp.at.0 + 1));
            marks.stamp(*stamp);
        }
        marks
    }

    /// The annotations of a moved message in `queue`, if that copy is marked or forwarded.
    pub(super) fn remarked(
        &self,
        queues: &Queues,
        marks: &QueueAnnotations,
        old: &Annotations,
        queue: QueueId,
    ) -> Option<Arc<Annotations>> {
        let Annotations { mark, stamp, exchange, routing_key, .. } = &**marks.of(queue)?;
        let mut new = old.clone();
        if mark.is_some() {
            (new.mark, new.stamp) = (mark.clone(), *stamp);
            new.marked_for = self.marked_for(queues, queue);
        }
        if routing_key.is_some() {
            (new.exchange, new.routing_key) = (exchange.clone(), routing_key.clone());
        }
        Some(Arc::new(new))
    }

    /// Records the queue that a marked message leaves without a death.
    pub(crate) fn keep_marked_for(
        &self,
        queues: &Queues,
        annotations: &mut Annotations,
        from: QueueId,
    ) {
        if annotations.mark.is_some()
            && annotations.marked_for.is_none()
            && annotations.deaths.is_empty()
        {
            annotations.marked_for = self.marked_for(queues, from);
        }
    }

    fn marked_for(&self, queues: &Queues, queue: QueueId) -> Option<Arc<str>> {
        let queue = queues.get(queue)?;
        Some(queue.trashed_from().map_or_else(|| Arc::clone(&queue.def.name), Arc::from))
    }

    /// Lets stamps go back in time. The new salt keeps their message IDs unique.
    pub(crate) fn restart_stamps(&mut self) {
        let stamp = &mut self.last_stamp;
        (stamp.salt.0, stamp.at) = (stamp.salt.0.wrapping_add(1), Time(0));
    }
}
