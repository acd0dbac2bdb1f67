//! Sends appends as a pipeline, on the leader's side.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{Stream, StreamExt};
use openraft::{
    entry::RaftEntry,
    errors::{RPCError, Unreachable},
    raft::StreamAppendError,
};
use tokio::time::{Instant, Sleep};

use super::{
    conn::{Conn, answers, expect, unexpected},
    dial::late,
    frame::{Frame, Kind},
    last_contact::LastContact,
    pool::Peer,
    rpc::{self, Append, Appended},
};
use crate::raft::{RaftLogId, RaftTypes};

/// While this many bytes wait to be written, no further append is taken from openraft. Taken
/// appends hold memory, and the later openraft is asked, the more entries it puts into one append.
const UNSENT_MAX: usize = 256 << 10;

/// How fast a follower's disk must write, in bytes per millisecond. A large entry is answered only
/// when all of it is durable, so it gets more time.
const WRITTEN_EACH_MS: usize = 16 << 10;

/// How long an append that only tells of a commit waits for one with entries, which tells the same.
/// No client waits for it, and sending it at once would double the messages between the nodes.
const NOTICE_DELAY: Duration = Duration::from_millis(2);

struct InFlight {
    request: u64,
    /// The term that this node leads.
    term: u64,
    sent: Instant,
    bytes: usize,
    last: Option<RaftLogId>,
}

/// A run of appends: takes requests from `input` while the window is open, and yields the answers.
/// It ends after the last answer or an error. If it is dropped earlier, it closes its connection,
/// because further answers may still arrive.
pub(super) struct Run<S> {
    /// `None` after the end of the run.
    conn: Option<Conn>,
    peer: Arc<Peer>,
    heard: LastContact,
    input: Option<S>,
    in_flight: VecDeque<InFlight>,
    /// Size of the appends in flight, in bytes.
    bytes: usize,
    begins: bool,
    /// An append without entries that is held back, and until when.
    notice: Option<Append>,
    notice_due: Pin<Box<Sleep>>,
    /// When the connection counts as dead, and how many bytes it had transferred when that was set.
    deadline: Pin<Box<Sleep>>,
    moved: u64,
}

impl<S: Stream<Item = Append> + Unpin> Run<S> {
    pub(super) fn new(conn: Conn, peer: Arc<Peer>, heard: LastContact, input: S) -> Self {
        Self {
            moved: conn.moved,
            conn: Some(conn),
            deadline: Box::pin(tokio::time::sleep(peer.stall())),
            peer,
            heard,
            input: Some(input),
            in_flight: VecDeque::new(),
            bytes: 0,
            begins: true,
            notice: None,
            notice_due: Box::pin(tokio::time::sleep(NOTICE_DELAY)),
        }
    }

    /// Restarts the timeout, because the connection transfers data or the first request is sent.
    fn wait_on(&mut self) {
        let written = Duration::from_millis((self.bytes / WRITTEN_EACH_MS) as u64);
        self.deadline.as_mut().reset(Instant::now() + self.peer.stall() + written);
    }

    /// The next append to send, if there is one now.
    ///
    /// A notice that a later append replaces gets no answer. openraft finds the requests that an
    /// answer covers by their log ids, and does not count them.
    fn next_append(&mut self, cx: &mut Context<'_>) -> Option<Append> {
        loop {
            match self.input.as_mut()?.poll_next_unpin(cx) {
                // The first one of a run may be a heartbeat or a probe.
                Poll::Ready(Some(append)) if append.entries.is_empty() && !self.begins => {
                    if self.notice.replace(append).is_none() {
                        self.notice_due.as_mut().reset(Instant::now() + NOTICE_DELAY);
                    }
                }
                Poll::Ready(Some(append)) => {
                    self.notice = None;
                    return Some(append);
                }
                Poll::Ready(None) => {
                    self.input = None;
                    return self.notice.take();
                }
                Poll::Pending => {
                    return self.notice.take_if(|_| self.notice_due.as_mut().poll(cx).is_ready());
                }
            }
        }
    }

    /// Takes appends until the window is closed or openraft has none. Returns whether there may be
    /// more.
    fn take(&mut self, conn: &mut Conn, cx: &mut Context<'_>) -> io::Result<bool> {
        loop {
            let options = self.peer.options();
            let open = self.in_flight.len() < options.window_requests
                && (self.bytes < options.window_bytes || self.in_flight.is_empty());
            if self.input.is_none() {
                return Ok(false);
            }
            if !open || conn.out.len() >= UNSENT_MAX {
                return Ok(open);
            }
            let Some(append) = self.next_append(cx) else { return Ok(false) };
            self.peer.cutoff().map_or(Ok(()), |cutoff| cutoff.check(&append))?;
            if self.heard.is_suspended(append.vote.leader_id.term) {
                return Err(io::Error::other("this node has stepped down"));
            }
            conn.request += 1;
            let put = rpc::put_append(&mut conn.out, conn.request, &append, self.begins);
            let bytes = put.map_err(|bytes| {
                io::Error::other(format!("an append of {bytes} bytes is too large"))
            })?;
            self.begins = false;
            self.bytes += bytes;
            if self.in_flight.is_empty() {
                self.wait_on();
            }
            let last = append.entries.last().map(RaftEntry::log_id).or(append.prev_log_id);
            let term = append.vote.leader_id.term;
            // Taken before anything is sent, because the lease counts from this time.
            let sent = Instant::now();
            self.in_flight.push_back(InFlight { request: conn.request, term, sent, bytes, last });
        }
    }

    fn answer(&mut self, frame: Frame) -> io::Result<Appended> {
        let Some(expected) = self.in_flight.pop_front() else { return Err(unexpected(&frame)) };
        let frame = answers(frame, expected.request)?;
        self.bytes -= expected.bytes;
        let appended = rpc::appended(expect(frame, Kind::Appended)?).map_err(io::Error::from)?;
        if !matches!(appended, Err(StreamAppendError::HigherVote(_))) {
            self.heard.answered(self.peer.member(), expected.term, expected.sent);
        }
        if let Ok(matching) = &appended {
            if *matching > expected.last {
                let text = "the peer acknowledged entries that it was not sent".to_owned();
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            let prior_acks = self.peer.dialer().local().directory.prior_acks();
            prior_acks.acknowledged_by(self.peer.member(), matching.as_ref());
        }
        Ok(appended)
    }

    /// The next answer; `None` after the last one.
    fn poll(
        &mut self,
        conn: &mut Conn,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Option<Appended>>> {
        loop {
            let more = self.take(conn, cx)?;
            if let Poll::Ready(Err(e)) = conn.poll_flush(cx) {
                return Poll::Ready(Err(e));
            }
            if more && conn.out.len() < UNSENT_MAX {
                continue;
            }
            if self.input.is_none() && self.in_flight.is_empty() {
                return Poll::Ready(Ok(None));
            }
            if let Poll::Ready(frame) = conn.poll_frame(cx) {
                return Poll::Ready(frame.and_then(|frame| self.answer(frame)).map(Some));
            }
            if self.in_flight.is_empty() {
                return Poll::Pending;
            }
            if self.moved != conn.moved {
                self.moved = conn.moved;
                self.wait_on();
            }
            if self.deadline.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(late("the response to an append")));
            }
            return Poll::Pending;
        }
    }
}

/// openraft drops a run that waits for answers when a heartbeat times out. Idle connections to the
/// same member are probably dead too, and are closed instead of being tried one by one.
impl<S> Drop for Run<S> {
    fn drop(&mut self) {
        if self.conn.is_some() && !self.in_flight.is_empty() {
            self.peer.failed();
        }
    }
}

impl<S: Stream<Item = Append> + Unpin> Stream for Run<S> {
    type Item = Result<Appended, RPCError<RaftTypes>>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let Some(mut conn) = this.conn.take() else { return Poll::Ready(None) };
        match this.poll(&mut conn, cx) {
            Poll::Pending => {
                this.conn = Some(conn);
                Poll::Pending
            }
            Poll::Ready(Ok(None)) => {
                this.peer.put(conn);
                Poll::Ready(None)
            }
            Poll::Ready(Ok(Some(Ok(matching)))) => {
                this.conn = Some(conn);
                Poll::Ready(Some(Ok(Ok(matching))))
            }
            Poll::Ready(Ok(Some(Err(refused)))) => {
                // Later appends of this run get no answer, so the next run can begin.
                this.input = None;
                this.peer.put(conn);
                Poll::Ready(Some(Ok(Err(refused))))
            }
            Poll::Ready(Err(e)) => {
                this.input = None;
                this.peer.failed();
                Poll::Ready(Some(Err(unreachable(&e))))
            }
        }
    }
}

/// openraft waits a moment before it tries again.
pub(super) fn unreachable(error: &io::Error) -> RPCError<RaftTypes> {
    RPCError::Unreachable(Unreachable::from_string(error))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use isthmus_storage::LogId;
    use tokio::{io::duplex, sync::mpsc};

    use super::*;
    use crate::{
        peer::{
            dial::Dialer,
            identity::{ClusterId, Directory, Identity, MemberId},
            options::{Local, PeerOptions, Security},
            tcp::TcpDial,
        },
        raft::{Vote, convert::id_from_log},
    };

    const TERM: u64 = 7;

    fn peer() -> Arc<Peer> {
        let member = MemberId(1);
        let own = Identity { cluster: ClusterId([1; 16]), member, node: member.node() };
        let local = Local {
            directory: Directory::new(own),
            security: Security::default(),
            options: PeerOptions::default(),
            random: Arc::new(|_| {}),
        };
        Peer::new(
            Dialer::new(local, TcpDial::default()),
            MemberId(2),
            "127.0.0.1:1".to_owned(),
            None,
        )
    }

    /// An append without entries after entry `index`.
    fn append(index: u64) -> Append {
        Append {
            vote: Vote::new_committed(TERM, 1),
            prev_log_id: at(index),
            entries: Vec::new(),
            leader_commit: None,
        }
    }

    fn at(index: u64) -> Option<RaftLogId> {
        id_from_log(LogId { term: TERM, index: index + 1 })
    }

    async fn answer(conn: &mut Conn, request: u64, appended: &Appended) {
        conn.out.frame(Kind::Appended, request, rpc::put_appended(appended));
        std::future::poll_fn(|cx| conn.poll_flush(cx)).await.expect("written");
    }

    #[tokio::test(start_paused = true)]
    async fn answer_confirms_only_its_own_request() {
        let (near, far) = duplex(1 << 16);
        let (mut far, heard) = (Conn::new(Box::new(far)), LastContact::default());
        let (send, mut appends) = mpsc::unbounded_channel();
        let input = futures_util::stream::poll_fn(move |cx| appends.poll_recv(cx));
        let mut run = Run::new(Conn::new(Box::new(near)), peer(), heard.clone(), input);
        let both = [BTreeSet::from([1, 2])];
        let when = || heard.of_majority(TERM, 1, &both);
        let start = Instant::now();
        // Three appends with the same positions, one each second: only their request ids differ.
        for _ in 0..3 {
            send.send(append(5)).expect("taken");
            let soon = tokio::time::timeout(Duration::from_secs(1), run.next()).await;
            assert!(soon.is_err(), "there is no answer yet");
        }
        assert_eq!(when(), None);
        answer(&mut far, 1, &Ok(at(5))).await;
        assert!(matches!(run.next().await, Some(Ok(Ok(_)))));
        assert_eq!(when(), Some(start));
        // A conflict is also an answer of a follower.
        let conflict = at(4).expect("given");
        answer(&mut far, 2, &Err(StreamAppendError::Conflict(conflict))).await;
        assert!(matches!(run.next().await, Some(Ok(Err(_)))));
        assert_eq!(when(), Some(start + Duration::from_secs(1) + NOTICE_DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn commit_notice_waits_for_entries() {
        let (near, far) = duplex(1 << 16);
        let mut far = Conn::new(Box::new(far));
        let (send, mut appends) = mpsc::unbounded_channel();
        let input = futures_util::stream::poll_fn(move |cx| appends.poll_recv(cx));
        let run = Run::new(Conn::new(Box::new(near)), peer(), LastContact::default(), input);
        isthmus_tasks::reported("replication", run.count()).spawn();
        let start = Instant::now();
        let mut received = async || {
            let (append, _) = rpc::append(far.frame().await.expect("sent").body).expect("valid");
            (append.entries.len(), append.leader_commit, start.elapsed())
        };
        let notice = |committed| Append { leader_commit: at(committed), ..append(5) };
        send.send(notice(1)).expect("taken");
        assert_eq!(received().await, (0, at(1), Duration::ZERO), "the first is sent at once");
        send.send(notice(2)).expect("taken");
        send.send(notice(3)).expect("taken");
        assert_eq!(received().await, (0, at(3), NOTICE_DELAY), "only the last is sent");
        send.send(notice(4)).expect("taken");
        let entries = vec![RaftEntry::new_blank(at(6).expect("given"))];
        send.send(Append { entries, ..notice(5) }).expect("taken");
        assert_eq!(received().await, (1, at(5), NOTICE_DELAY), "entries do not wait");
        assert!(tokio::time::timeout(NOTICE_DELAY * 5, received()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn answer_from_a_later_term_confirms_nothing() {
        let (near, far) = duplex(1 << 16);
        let (mut far, heard) = (Conn::new(Box::new(far)), LastContact::default());
        let input = futures_util::stream::iter([append(5)]);
        let mut run = Run::new(Conn::new(Box::new(near)), peer(), heard.clone(), input);
        let higher = StreamAppendError::HigherVote(Vote::new_committed(TERM + 1, 3));
        answer(&mut far, 1, &Err(higher)).await;
        assert!(matches!(run.next().await, Some(Ok(Err(_)))));
        assert_eq!(heard.of_majority(TERM, 1, &[BTreeSet::from([1, 2])]), None);
    }
}
