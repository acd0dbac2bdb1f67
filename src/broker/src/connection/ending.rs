//! Closing a connection: its final commands, its remaining output and the close timeout.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use isthmus_cluster::peer::TunnelHealth;
use isthmus_contract::Event;
use isthmus_model::presence::Disconnect;
use isthmus_model::{CommandError, Token};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::requests::SERVICE;
use super::{Connection, ROUNDS_MAX};
use crate::engine::Input;

/// How long a client gets to read what was sent before the end.
const LAST_WORDS: Duration = Duration::from_secs(10);

/// How long it gets to close the connection after that.
const GOODBYE: Duration = Duration::from_secs(2);

/// How much of that time a publisher gets if it keeps sending: about a round trip. One that never
/// reads loses its messages until a write fails.
const PUBLISHER_GOODBYE: Duration = Duration::from_millis(250);

/// The engine answers this after all earlier requests.
pub(super) const FLUSH: Token = Token(u64::MAX - 2);

/// How far the end has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goodbye {
    NotYet,
    /// The node stops. The client is read no further, and its accepted requests are being answered.
    Flushing,
    Flushed,
    /// The session's last commands (a will) wait for a permission.
    PendingCheck,
    /// The last bytes are being written.
    Writing,
    /// The session still answers, and the client is to close the connection.
    Answering,
    /// The client is being told that nothing more comes.
    Ending,
    /// The client was told that nothing more comes, and may close the connection.
    Waiting,
}

impl Goodbye {
    /// Whether the conversation is over and the client is told.
    pub(super) fn has_begun(self) -> bool {
        !matches!(
            self,
            Goodbye::NotYet | Goodbye::Flushing | Goodbye::Flushed | Goodbye::PendingCheck
        )
    }
}

impl Connection {
    /// Whether all accepted requests are answered, so that closing leaves no commit in doubt.
    pub(super) fn is_flushed(&mut self) -> bool {
        let is_open = self.entered && self.entry == Token::SILENT && !self.session.is_closed();
        if is_open && self.goodbye == Goodbye::NotYet && *self.common.leads.borrow() {
            self.goodbye = Goodbye::Flushing;
            let (session, error) = (self.id(), CommandError::NotLeader);
            self.common.driver.submit(Input::Refuse {
                session,
                token: FLUSH,
                error,
                transaction: None,
            });
        }
        self.goodbye != Goodbye::Flushing
    }

    /// Closes the session for the broker: the messages that it holds are requeued at once, though
    /// its last bytes may take a while.
    pub(super) fn leave(&mut self) {
        if std::mem::replace(&mut self.left, true) {
            return;
        }
        self.abandon_login();
        if let Some(rare) = &mut self.rare {
            (rare.entering, rare.expiry) = (None, None);
        }
        self.held = None;
        self.throttle = None;
        // No answers come any more, so none may hold the connection back.
        self.publishing = None;
        if self.entered {
            self.close_session();
        }
    }

    /// Ends the session in the engine.
    pub(super) fn close_session(&self) {
        let reason = if self.session.close_reason().is_some() {
            Disconnect::Error
        } else if self.was_cut_off || !self.session.is_closed() {
            Disconnect::Lost
        } else {
            Disconnect::Normal
        };
        self.common.driver.submit(Input::Disconnect { session: self.id(), reason, closes: true });
    }

    /// Reports a reason that [`Connection::close_session`] could not tell later.
    pub(super) fn report_disconnect(&self, reason: Disconnect) {
        if self.entered && !self.left {
            self.common.driver.submit(Input::Disconnect {
                session: self.id(),
                reason,
                closes: false,
            });
        }
    }

    /// A standby that no longer responds makes its clients look silent, and cannot close them.
    pub(super) fn unless_node_is_silent(&self, reason: Disconnect) -> Disconnect {
        let tunnel = self.registered.connection.peer.tunnel.as_ref();
        if tunnel.is_some_and(TunnelHealth::is_silent) { Disconnect::NodeSilent } else { reason }
    }

    /// The socket was closed by the client, or has failed.
    pub(super) fn end_input(&mut self) {
        self.was_cut_off |= !self.session.is_closed();
        let now = self.now();
        self.session.handle_eof(now);
    }

    /// Hands over the session's last commands (a will), and closes it.
    pub(super) fn leave_with_last_words(&mut self, cx: &mut Context<'_>) {
        self.submit(cx);
        self.leave();
    }

    /// Writes what is left, ends the stream and waits for the client to close it. Closing at once
    /// would reset the connection if the client has sent anything that was not read, and the last
    /// bytes would be lost. A client that neither reads nor closes is cut off after a while.
    pub(super) fn finish(&mut self, cx: &mut Context<'_>) -> io::Result<Poll<()>> {
        if !self.goodbye.has_begun() {
            self.log_end();
            self.leave();
            self.goodbye = Goodbye::Writing;
            self.set_timer(Instant::now() + LAST_WORDS);
        }
        if self.goodbye != Goodbye::Answering && self.is_timer_over(cx) {
            return Ok(Poll::Ready(()));
        }
        if self.goodbye == Goodbye::Writing {
            while !self.session.outbox().is_empty() {
                if !self.write(cx)? {
                    return Ok(Poll::Pending);
                }
            }
            if self.session.ignores_close() {
                self.stream.reset_on_drop();
                return Ok(Poll::Ready(()));
            }
            self.goodbye = Goodbye::Ending;
            let wait = self.time_to_answer();
            if !wait.is_zero() {
                self.goodbye = Goodbye::Answering;
                self.set_timer(Instant::now() + wait);
            }
        }
        if self.goodbye == Goodbye::Answering {
            if self.answer_last_words(cx).is_pending() {
                return Ok(Poll::Pending);
            }
            self.goodbye = Goodbye::Ending;
            self.set_timer(Instant::now() + GOODBYE);
        }
        if self.goodbye == Goodbye::Ending {
            // An error means that the client has closed the connection.
            if Pin::new(&mut self.stream).poll_shutdown(cx).is_pending() {
                return Ok(Poll::Pending);
            }
            self.goodbye = Goodbye::Waiting;
            self.set_timer(Instant::now() + GOODBYE);
            if self.is_timer_over(cx) {
                return Ok(Poll::Ready(()));
            }
        }
        Ok(self.wait_for_end(cx))
    }

    /// Lets the session answer what the client still says. Ready once the client has closed the
    /// connection, or has taken too long.
    fn answer_last_words(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for _ in 0..ROUNDS_MAX {
            let (read, written) = (self.read(cx, false), self.write(cx));
            let (Ok(read), Ok(written)) = (read, written) else {
                // Clients may also reset a connection that they have closed.
                self.eof = true;
                return Poll::Ready(());
            };
            if self.time_to_answer().is_zero() || self.is_timer_over(cx) {
                return Poll::Ready(());
            }
            if !read && !written {
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// How long the stream stays open after the session has closed.
    fn time_to_answer(&self) -> Duration {
        if self.session.lets_client_hang_up() { GOODBYE } else { self.session.close_delay() }
    }

    /// Reads and discards until the client closes the connection, or a publisher sends too late.
    fn wait_for_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.eof {
            return Poll::Ready(());
        }
        let is_late_publisher = self.has_published
            && self.timer.as_ref().is_some_and(|timer| {
                Instant::now() + GOODBYE >= timer.deadline() + PUBLISHER_GOODBYE
            });
        let mut waste = [0; 4096];
        for _ in 0..ROUNDS_MAX {
            let mut buffer = ReadBuf::new(&mut waste);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buffer) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() && !is_late_publisher => {}
                Poll::Ready(_) => return Poll::Ready(()),
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Hands over the session's last commands. Returns whether one still waits for a permission,
    /// which it does for [`LAST_WORDS`] at the most.
    pub(super) fn has_last_words(&mut self, cx: &mut Context<'_>) -> bool {
        while !self.left {
            self.submit(cx);
            if self.held.is_none() {
                return false;
            }
            if matches!(self.goodbye, Goodbye::NotYet | Goodbye::Flushing | Goodbye::Flushed) {
                self.goodbye = Goodbye::PendingCheck;
                self.set_timer(Instant::now() + LAST_WORDS);
            }
            if self.is_timer_over(cx) {
                self.leave();
            } else if !self.take_answers() && self.registered.connection.mailbox.rest() {
                return true;
            }
        }
        false
    }

    /// Reads the mailbox of a session that gets no more events: an answer may decide whether its last
    /// commands are allowed. Returns whether there was anything.
    fn take_answers(&mut self) -> bool {
        self.registered.connection.mailbox.take(&mut self.events);
        for event in &self.events {
            if let Event::Done { token, result } = event {
                self.owned.answered(*token, result.is_ok());
                if *token == SERVICE {
                    self.service_answered(result.clone());
                }
            }
        }
        let any = !self.events.is_empty();
        self.events.clear();
        any
    }
}
