//! The end of a turn: changes are applied to the index, and reported to subscribers.

use std::sync::Arc;

use isthmus_model::advisory::{Advisory, REPORTS, Subject, Target};
use isthmus_model::{BindingDef, Destination, DiscardReason, QueueId, Reply, SessionId};

use super::index::{Index, Position, topic_name};
use super::subjects::topic_of;
use super::{Change, Fate, Source, Watched};
use crate::MessageRun;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queue;

impl Dispatcher {
    /// Reports as many changes as one turn may.
    #[inline]
    pub(crate) fn report_advisories(&mut self) {
        if self.stats.advisories.next_due() <= self.turn.clock.monotonic {
            self.report_changes();
        }
    }

    fn report_changes(&mut self) {
        self.turn.begin_slice();
        let (advisories, now) = (&mut self.stats.advisories, self.turn.clock.monotonic);
        while let Some((_, vhost, id)) = advisories.arrivals.pop_front_if(|(at, ..)| *at <= now) {
            advisories.note(&vhost, || Change::Connection(id));
        }
        for vhost in std::mem::take(&mut advisories.changed) {
            let Some(mut watched) = self.stats.advisories.watched.remove(&vhost) else { continue };
            self.report_in(&vhost, &mut watched);
            if !watched.changes.is_empty() {
                self.stats.advisories.changed.insert(Arc::clone(&vhost));
            }
            self.stats.advisories.watched.insert(vhost, watched);
        }
        self.turn.begin_slice();
        while !self.turn.is_budget_spent()
            && let Some(retired) = self.stats.advisories.retired.last_mut()
        {
            self.turn.budget.add_steps(1);
            if retired.next().is_none() {
                self.stats.advisories.retired.pop();
            }
        }
    }

    fn report_in(&mut self, vhost: &str, watched: &mut Watched) {
        // One more, so that another virtual host's replay cannot stall this one's.
        let mut owed = std::mem::take(&mut watched.noted) + 1;
        while (owed > 0 || !self.turn.is_budget_spent())
            && let Some(change) = watched.changes.pop_front()
        {
            owed = owed.saturating_sub(1);
            self.apply_change(vhost, watched, change);
            let (existing, mut steps) = (watched.index.len(), 1);
            for event in watched.index.events.drain(..) {
                steps += 2;
                for queue in watched.subscribers.of(&event.topic) {
                    watched.subscribers.report(&self.queues, queue, &event, existing);
                    steps += 1;
                }
            }
            self.turn.budget.add_steps(steps);
        }
        let dropped = std::mem::take(&mut watched.subscribers.dropped);
        self.stats.count_discards(DiscardReason::MaxLength, dropped);
        while let Some((session, reports)) = watched.subscribers.take_reports() {
            // A subscriber that acts on an advisory must find the new queue or dead letter.
            let reply = Ok(Reply::Advisories(Box::new(reports)));
            self.sessions.answer_committed(&mut self.turn, session, REPORTS, reply);
        }
    }

    fn apply_change(&self, vhost: &str, watched: &mut Watched, change: Change) {
        let index = &mut watched.index;
        match change {
            Change::Connection(id) => self.index_connection(index, id),
            Change::Departure(id, subject) => {
                index.add(Source::Connection(id), subject);
                index.remove_all(&Source::Connection(id));
            }
            Change::Queue(id) => self.queues.get(id).into_iter().for_each(|queue| {
                self.index_queue(index, queue);
            }),
            Change::Consumer(key, number) => {
                let Some(consumer) = self.consumers.get(key).filter(|c| c.number == number) else {
                    return;
                };
                self.index_connection(index, consumer.session);
                for subject in self.consumer_subjects(key) {
                    index.add(Source::Consumer(number), Arc::new(subject));
                }
            }
            Change::Producer(id, number, target) => {
                let Some(owner) = self.owner(id) else { return };
                self.index_connection(index, id);
                let source = Source::Producer(id, number);
                index.use_topic(&source, &target);
                index.add(source, Arc::new(Subject::Producer(target, owner, number)));
            }
            Change::TemporaryTopic(id, target) => {
                let source = Source::Topic(Arc::clone(target.key()));
                index.add(source, Arc::new(Subject::Destination(target, self.owner(id))));
            }
            Change::Ended(source) => index.remove_all(&source),
            Change::Bound(def) => self.index_binding(index, vhost, &def, true),
            Change::Unbound(def) => self.index_binding(index, vhost, &def, false),
            Change::Messages(id, run, fate) => {
                index.events.extend(self.message_advisory(id, &run, fate));
                watched.messages -= 1;
                if run.len > 1 {
                    let rest = MessageRun { record: run.record + 1, len: run.len - 1, ..run };
                    watched.changes.push_front(Change::Messages(id, rest, fate));
                }
            }
            Change::Replay(queue, pattern, after) => self.replay(watched, queue, pattern, after),
        }
    }

    /// Reports the next entry of a replay. Later changes wait, so the replay shows one moment.
    fn replay(&self, watched: &mut Watched, id: QueueId, pattern: usize, after: Option<Position>) {
        let Watched { subscribers, index, changes, .. } = watched;
        let next = subscribers.prefix(id, pattern).and_then(|prefix| index.next(prefix, after));
        let Some((position, event)) = next else { return subscribers.activate(id, pattern) };
        if subscribers.replays(id, pattern, &event.topic) {
            subscribers.report(&self.queues, id, &event, index.len());
        }
        changes.push_front(Change::Replay(id, pattern, Some(position)));
    }

    fn index_connection(&self, index: &mut Index, id: SessionId) {
        if let Some(owner) = self.owner(id) {
            index.add(Source::Connection(id), Arc::new(Subject::Connection(owner)));
        }
    }

    fn index_queue(&self, index: &mut Index, queue: &Queue) {
        let source = Source::Queue(queue.id);
        for topic in self.bindings_of(queue).filter_map(topic_of) {
            index.use_topic(&source, &topic);
        }
        if let Some(target) = Target::of_queue(&queue.def).filter(|_| queue.delays.is_none()) {
            index.add(source, Arc::new(Subject::Destination(target, self.queue_owner(queue))));
        }
    }

    fn index_binding(&self, index: &mut Index, vhost: &str, def: &BindingDef, exists: bool) {
        let (Destination::Queue(name), Some(topic)) = (&def.destination, topic_of(def)) else {
            return;
        };
        let entry = self.catalog.topology().queue(vhost, name).ok();
        let Some(queue) = entry.and_then(|entry| self.queues.get(entry.id)) else { return };
        if exists {
            index.use_topic(&Source::Queue(queue.id), &topic);
        }
        for key in queue.consumers.iter() {
            let source = Source::Consumer(self.consumers[key].number);
            if !exists {
                index.remove(&source, topic_name("Consumer", topic.family(), &topic));
            } else if let Some(subject) = self.consumer_subject(key, Some(def)) {
                index.add(source, Arc::new(subject));
            }
        }
        if !exists {
            index.release_topic(&Source::Queue(queue.id), topic.key());
        }
    }

    /// The advisory for the first message of `run`.
    fn message_advisory(&self, id: QueueId, run: &MessageRun, fate: Fate) -> Option<Advisory> {
        let (queue, record) = (self.queues.get(id)?, &run.batch.records[run.record as usize]);
        let target = Target::of_queue(&queue.def).or_else(|| {
            let moved = run.annotations.as_deref();
            let exchange = moved.and_then(|moved| moved.exchange.as_deref());
            let key = moved.and_then(|moved| moved.routing_key.clone());
            let key = key.unwrap_or_else(|| run.batch.routing_key(record).into());
            let topic = Target::at(exchange.unwrap_or(run.batch.exchange(record)), &key);
            topic.filter(|topic| matches!(topic, Target::Topic(_)))
        })?;
        let topic = match fate {
            Fate::Expired => topic_name("Expired", target.family(), &target),
            Fate::DeadLettered => topic_name("MessageDLQd", target.kind(), &target),
        };
        let (owner, batch) = (self.queue_owner(queue), Arc::clone(&run.batch));
        let subject = Arc::new(Subject::Message { target, owner, batch, record: run.record });
        Some(Advisory { topic, subject, is_removed: false, count: 0 })
    }
}
