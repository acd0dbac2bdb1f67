//! Traffic by protocol, and the links along which messages have moved. Both are counted per run.
//!
//! A protocol is only a name here. An observer takes the links about once a second, so the table
//! holds only what is active.

use std::sync::Arc;

use isthmus_model::{IdMap, QueueId, SessionId};

use super::{ExchangeCounters, Named, Stats, TopicCounters};
use crate::dispatcher::Dispatcher;
use crate::dispatcher::sessions::Sessions;

/// The most links between two takes; further ones are not counted. So many fit 32,768 buckets.
const LINKS_MAX: usize = 28_000;

/// What the sessions of one protocol have done since the term began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProtocolCounters {
    /// Its name; empty for the broker's own sessions.
    pub protocol: &'static str,
    /// Sessions that are open now.
    pub sessions: u64,
    /// Messages published to exchanges, including the default exchange.
    pub published: u64,
    /// Messages sent straight to a queue ([`Enqueue`](isthmus_model::Enqueue)).
    pub enqueued: u64,
    /// Messages delivered or fetched.
    pub delivered: u64,
}

/// Where messages come from or go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stop {
    /// A producer or consumer.
    Session(SessionId),
    /// An exchange other than the default one, by [`Named::id`].
    Exchange(u64),
    /// An SNS topic, by [`Named::id`].
    Topic(u64),
    /// A queue.
    Queue(QueueId),
}

/// From where to where. Between two queues, the messages are dead letters.
pub type Link = (Stop, Stop);

/// What has moved along a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkCount {
    /// How many messages.
    pub messages: u64,
    /// The session's protocol, as an index into [`Dispatcher::protocol_counters`].
    pub protocol: u8,
    /// The session's user, if one end is a session: that may be over when the link is taken.
    pub user: Option<Arc<str>>,
}

/// The links that were used since they were last taken.
#[derive(Debug, Default)]
pub struct Links {
    /// The count of each.
    pub counts: IdMap<Link, LinkCount>,
    /// Whether there were too many to count them all.
    pub is_partial: bool,
}

/// Exchanges and topics whose counters have changed.
#[derive(Debug, Default)]
pub struct RoutingChanges {
    /// The exchanges.
    pub exchanges: Vec<Named<ExchangeCounters>>,
    /// The topics.
    pub topics: Vec<Named<TopicCounters>>,
}

/// Message counters by protocol and by link.
#[derive(Debug)]
pub(crate) struct Traffic {
    protocols: Vec<ProtocolCounters>,
    links: Links,
}

impl Default for Traffic {
    fn default() -> Traffic {
        Traffic { protocols: vec![ProtocolCounters::default()], links: Links::default() }
    }
}

impl Traffic {
    #[inline]
    pub(crate) fn protocol(&mut self, index: u8) -> &mut ProtocolCounters {
        &mut self.protocols[usize::from(index)]
    }

    /// Whether the protocol with this index is AMQP 0-9-1, whose clients expect RabbitMQ's rules.
    pub(crate) fn is_amqp091(&self, index: u8) -> bool {
        self.protocol_name(index) == "AMQP 0-9-1"
    }

    pub(crate) fn protocol_name(&self, index: u8) -> &str {
        self.protocols[usize::from(index)].protocol
    }

    /// Counts a link, and returns its protocol. `new` describes it if it is not in the table.
    #[inline]
    fn count(&mut self, link: Link, len: u64, new: impl FnOnce() -> LinkCount) -> u8 {
        if let Some(count) = self.links.counts.get_mut(&link) {
            count.messages += len;
            return count.protocol;
        }
        let count = LinkCount { messages: len, ..new() };
        let protocol = count.protocol;
        if self.links.counts.len() < LINKS_MAX {
            self.links.counts.insert(link, count);
        } else {
            self.links.is_partial = true;
        }
        protocol
    }

    /// Counts messages that an exchange, a topic or a queue has passed on to a queue.
    #[inline]
    pub(crate) fn count_passed(&mut self, from: Stop, to: QueueId, len: u64) {
        self.count((from, Stop::Queue(to)), len, LinkCount::default);
    }

    #[inline]
    pub(crate) fn count_sent(&mut self, sessions: &Sessions, from: SessionId, to: Stop, len: u64) {
        self.count((Stop::Session(from), to), len, || of_session(sessions, from));
    }

    #[inline]
    pub(crate) fn count_delivered(
        &mut self,
        sessions: &Sessions,
        from: QueueId,
        to: SessionId,
        len: u64,
    ) {
        let link = (Stop::Queue(from), Stop::Session(to));
        let protocol = self.count(link, len, || of_session(sessions, to));
        self.protocol(protocol).delivered += len;
    }

    /// Counts a published run. Without an `entrance` it went through the default exchange.
    #[inline]
    pub(crate) fn count_routed(
        &mut self,
        sender: Option<(&Sessions, SessionId)>,
        entrance: Option<Stop>,
        queues: &[QueueId],
        len: u64,
    ) {
        self.links.is_partial |= queues.len() > LINKS_MAX;
        let queues = &queues[..queues.len().min(LINKS_MAX)];
        match (sender, entrance) {
            (Some((sessions, id)), Some(entrance)) => self.count_sent(sessions, id, entrance, len),
            (Some((sessions, id)), None) => {
                queues.iter().for_each(|to| self.count_sent(sessions, id, Stop::Queue(*to), len));
            }
            (None, _) => {}
        }
        if let Some(entrance) = entrance {
            queues.iter().for_each(|to| self.count_passed(entrance, *to, len));
        }
    }

    /// A session of the protocol `index` has ended.
    pub(crate) fn forget_session(&mut self, index: u8) {
        self.protocol(index).sessions -= u64::from(index > 0);
    }
}

fn of_session(sessions: &Sessions, id: SessionId) -> LinkCount {
    sessions.get(id).map_or_else(LinkCount::default, |session| LinkCount {
        messages: 0,
        protocol: session.protocol,
        user: Some(Arc::clone(&session.user)),
    })
}

impl Dispatcher {
    /// Names the protocol of a session that was just opened.
    pub fn set_protocol(&mut self, id: SessionId, protocol: &'static str) {
        let protocols = &mut self.stats.traffic.protocols;
        let known = protocols.iter().position(|known| known.protocol == protocol);
        let index = u8::try_from(known.unwrap_or(protocols.len())).unwrap_or(0);
        let Some(session) = self.sessions.get_mut(id).filter(|_| index > 0) else { return };
        if known.is_none() {
            protocols.push(ProtocolCounters { protocol, ..ProtocolCounters::default() });
        }
        session.protocol = index;
        protocols[usize::from(index)].sessions += 1;
    }

    /// The counters of each protocol that was used in this term.
    pub fn protocol_counters(&self) -> &[ProtocolCounters] {
        &self.stats.traffic.protocols
    }

    /// Takes the links. Counting goes on in `empty`, so that a turn need not grow a new table.
    pub fn take_links(&mut self, empty: Links) -> Links {
        std::mem::replace(&mut self.stats.traffic.links, empty)
    }

    /// Takes up to `max` exchanges and `max` topics that have changed since they were last taken.
    pub fn take_routing_changes(&mut self, max: usize) -> RoutingChanges {
        let Stats { exchanges, topics, .. } = &mut self.stats;
        RoutingChanges { exchanges: exchanges.take_changed(max), topics: topics.take_changed(max) }
    }
}
