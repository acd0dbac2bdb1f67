//! Advisories for the client library's own consumer, which watches temporary destinations. Those of
//! applications are ordinary subscriptions, and only need their data structure ([`data_structure`]).
//!
//! A client refuses to send to a temporary destination that no advisory has named. ActiveMQ tells
//! every client about all of them. Here a client is told only about those that it may need:
//!
//! - the `JMSReplyTo` of a message, just before it gets the message;
//! - the destination of a producer, before the producer is confirmed;
//! - if it has a producer without a destination, those that other connections of the same user have
//!   created or seen. Connection pools receive on one connection and reply on another. These pass
//!   through a [`Board`] in memory, since one node serves all clients.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::{Arc, Weak};
use std::task::Waker;

use isthmus_contract::OUTBOX_BYTES_MAX;
use isthmus_contract::jms::{Destination, Kind};
use isthmus_model::{Delivery, SessionId, advisory};
use parking_lot::Mutex;

use super::OpenWireSession;
use super::deliver::write_dispatch;
use crate::codec::{
    EndpointId, Fields, Message, MessageId, Text, WireDestination, structure, types,
};
use crate::convert::stored::{Content, Head};

pub(super) const TEMPORARY_QUEUES: &str = "ActiveMQ.Advisory.TempQueue";
const TEMPORARY_TOPICS: &str = "ActiveMQ.Advisory.TempTopic";

/// A board has the destinations of so many posts.
const BOARD_LEN: usize = 4096;

/// A client is told to forget a destination after so many others, so that its memory is bounded.
const REMEMBERED: usize = 8192;

/// The temporary destinations that each user's connections have lately created or seen.
#[derive(Default)]
pub struct ReplyBoards(Mutex<HashMap<UserInVhost, Weak<Mutex<Board>>>>);

type UserInVhost = (Arc<str>, Arc<str>);

#[derive(Default)]
struct Board {
    recent: VecDeque<Destination>,
    /// How many were ever posted.
    posts: u64,
    /// The number of the latest post of each in `recent`.
    posted: HashMap<Destination, u64>,
    readers: BTreeMap<SessionId, Waker>,
}

impl ReplyBoards {
    fn of(&self, user: UserInVhost) -> Arc<Mutex<Board>> {
        let mut boards = self.0.lock();
        if let Some(board) = boards.get(&user).and_then(Weak::upgrade) {
            return board;
        }
        if boards.len() == boards.capacity() {
            boards.retain(|_, board| board.strong_count() > 0);
        }
        let board = Arc::default();
        boards.insert(user, Arc::downgrade(&board));
        board
    }
}

impl Board {
    fn post(&mut self, destination: &Destination) {
        // One that is still in use is posted again before it drops off.
        if self.posted.get(destination).is_some_and(|at| self.posts - at < BOARD_LEN as u64 / 2) {
            return;
        }
        if self.recent.len() == BOARD_LEN
            && let Some(oldest) = self.recent.pop_front()
            && self.posted.get(&oldest) == Some(&(self.posts - BOARD_LEN as u64))
        {
            self.posted.remove(&oldest);
        }
        self.posted.insert(destination.clone(), self.posts);
        self.recent.push_back(destination.clone());
        self.posts += 1;
        self.readers.values().for_each(Waker::wake_by_ref);
    }
}

/// A session's hold on its user's board.
struct Membership(SessionId, Arc<Mutex<Board>>);

impl Drop for Membership {
    fn drop(&mut self) {
        self.1.lock().readers.remove(&self.0);
    }
}

#[derive(Default)]
pub(super) struct Advisories {
    /// The client's consumer of these advisories.
    consumer: Option<(i64, i64)>,
    /// What the client knows. When `newer` is full, the client forgets `older`.
    newer: HashSet<Destination>,
    older: HashSet<Destination>,
    board: Option<Membership>,
    /// How many posts it has read, if it reads the board.
    read: Option<u64>,
}

impl Advisories {
    pub(super) fn set_consumer(&mut self, id: (i64, i64)) {
        // After a failover, the client may restore its producers before this consumer.
        let read = self.read.map(|_| 0);
        *self = Advisories {
            consumer: Some(id),
            read,
            board: self.board.take(),
            ..Advisories::default()
        };
    }
}

/// The data structure of a message, if that is an advisory of the broker.
#[inline]
pub(super) fn data_structure(delivery: &Delivery, head: &Head<'_>, version: u8) -> Option<Vec<u8>> {
    delivery.annotations.as_deref().filter(|annotations| advisory::is_genuine(annotations))?;
    let Content::Original(map, _) = head.content else { return None };
    structure::of_advisory(map, version)
}

impl OpenWireSession {
    fn board(&mut self) -> &Mutex<Board> {
        let user = || (Arc::clone(&self.peer.user), Arc::clone(&self.config.vhost));
        let join = || Membership(self.config.id, self.config.reply_boards.of(user()));
        &self.advisories.board.get_or_insert_with(join).1
    }

    /// Tells the user's other connections about a temporary destination.
    pub(super) fn post(&mut self, destination: &Destination) {
        self.board().lock().post(destination);
    }

    /// Tells the client what is new on the board, now and from now on.
    pub(super) fn read_board(&mut self) {
        let read = self.advisories.read.unwrap_or(0);
        let board = self.board().lock();
        let old = (board.recent.len() as u64).saturating_sub(board.posts - read);
        let news: Vec<Destination> = board.recent.range(old as usize..).cloned().collect();
        let posts = board.posts;
        drop(board);
        self.advisories.read = Some(posts);
        news.iter().for_each(|destination| self.advise(destination));
    }

    /// Reads the board if the client needs it; returns whether there was anything new.
    pub(super) fn watch_board(&mut self, waker: &Waker) -> bool {
        let (id, before) = (self.config.id, self.advisories.read);
        if before.is_none() || self.outbox.len() > OUTBOX_BYTES_MAX {
            return false;
        }
        self.board().lock().readers.entry(id).or_insert_with(|| waker.clone()).clone_from(waker);
        self.read_board();
        self.advisories.read != before
    }

    /// Tells the client that a temporary destination exists, unless it knows.
    pub(super) fn advise(&mut self, destination: &Destination) {
        let known = &mut self.advisories;
        // A client knows its own, and must never be told to forget them.
        let is_needless =
            known.consumer.is_none() || self.destinations.own.contains(&destination.key);
        if is_needless || !known.newer.insert(destination.clone()) {
            return;
        }
        if !known.older.remove(destination) {
            self.write_advisory(destination, false);
        }
        if self.advisories.newer.len() == REMEMBERED {
            let newer = std::mem::take(&mut self.advisories.newer);
            for old in std::mem::replace(&mut self.advisories.older, newer) {
                if !self.destinations.own.contains(&old.key) {
                    self.write_advisory(&old, true);
                }
            }
        }
    }

    fn write_advisory(&mut self, destination: &Destination, is_removed: bool) {
        let tag = self.consumers.make_tag();
        let Some(key) = self.advisories.consumer.and_then(|id| self.consumers.key_of(id)) else {
            return;
        };
        let info =
            structure::destination_info(self.destinations.name(destination).wire(), is_removed);
        let topic = if destination.is_queue() { TEMPORARY_QUEUES } else { TEMPORARY_TOPICS };
        let producer = EndpointId { connection: Text(b"ID:isthmus"), session: 0, value: 0 };
        let message = Message {
            destination: Some(WireDestination { kind: Kind::Topic, name: Text(topic.as_bytes()) }),
            id: MessageId { text: None, producer, sequence: tag, tag },
            fields: Fields { subject: Some(Text(b"Advisory")), ..Fields::default() },
            advisory: Some(&info),
            ..Message::default()
        };
        let consumer = &self.consumers.all[key].wire_id;
        write_dispatch(
            &mut self.outbox,
            self.peer.version,
            consumer,
            types::MESSAGE,
            &message,
            None,
        );
    }
}
