//! Producers and consumers for each protocol.
//!
//! This module opens connections and logs in; afterwards messages are encoded and decoded without
//! I/O. The codecs are written for this tool and share nothing with the broker's own, because a
//! mistake made by both ends of a connection would not be noticed.

mod amqp;
mod headers;
mod input;
mod mqtt;
mod stomp;
pub(crate) mod stream;

use std::io;

use tokio::io::AsyncWriteExt;

use crate::net::Dialer;
use crate::payload::Body;
use crate::plan::{Access, Plan, Protocol};
use crate::window::Settled;

pub(crate) use input::Input;

use crate::net::{ReadHalf, WriteHalf};

/// Why a connection failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// It could not be opened, or was lost.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The broker closed it without a reason.
    #[error("the broker closed the connection{0}")]
    Closed(&'static str),
    /// The broker refused something or closed the connection, with a reason.
    #[error("refused by the broker: {0}")]
    Refused(String),
    /// The broker violated the protocol.
    #[error("protocol violation by the broker: {0}")]
    Protocol(String),
    /// A step exceeded its time limit.
    #[error("timeout during {0}")]
    Timeout(&'static str),
}

impl Fault {
    fn protocol(text: impl Into<String>) -> Fault {
        Fault::Protocol(text.into())
    }
}

/// How long to wait for the broker to close the connection after a goodbye.
const GOODBYE_WITHIN: std::time::Duration = std::time::Duration::from_secs(1);

/// A connection that has logged in.
pub(crate) struct Link {
    pub(crate) input: Input,
    pub(crate) writer: WriteHalf,
}

impl Link {
    async fn connect(dialer: &Dialer) -> Result<Link, Fault> {
        let (reader, writer): (ReadHalf, WriteHalf) = dialer.connect().await?;
        Ok(Link { input: Input::new(reader), writer })
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.writer.write_all(bytes).await?;
        Ok(self.writer.flush().await?)
    }

    /// Sends the protocol's goodbye and closes the connection.
    pub(crate) async fn close(mut self, goodbye: &[u8]) {
        // Errors no longer matter.
        if self.send(goodbye).await.is_err() || self.writer.flush().await.is_err() {
            return;
        }
        // Wait for the broker to close. If this side closed with unread input, the kernel would
        // reset the connection, and the broker could lose messages that it has not read yet.
        // With AMQP the broker answers instead, and waits for the client to close.
        let answer = amqp::GOODBYE_ANSWER;
        let gone = async {
            while self.input.read().await.is_ok() && !self.input.bytes().ends_with(answer) {
                // The rest may be the first part of the answer.
                let n = self.input.bytes().len().saturating_sub(answer.len());
                self.input.consume(n);
            }
        };
        tokio::time::timeout(GOODBYE_WITHIN, gone).await.ok();
    }
}

/// Writes messages.
pub(crate) trait Encoder: Send + Sync {
    /// Writes message `n` of this connection to the `slot`th of the producer's addresses.
    fn encode(&mut self, n: u64, slot: usize, body: &Body<'_>, out: &mut Vec<u8>);
}

/// Decodes what the broker sends to a producer.
pub(crate) trait Settler: Send {
    /// Decodes all complete frames in `input` and returns their length. Answers are appended to
    /// `reply`.
    fn settle(
        &mut self,
        input: &[u8],
        settled: &mut Vec<Settled>,
        reply: &mut Vec<u8>,
    ) -> Result<usize, Fault>;
}

/// Receives decoded messages.
pub(crate) trait Sink {
    /// Called for each message, with the broker's redelivered flag.
    fn message(&mut self, body: &[u8], redelivered: bool);
}

/// Decodes what the broker sends to a consumer.
pub(crate) trait Receiver: Send {
    /// Decodes all complete frames in `input` and returns their length. Acknowledgements are
    /// appended to `reply`.
    fn receive(
        &mut self,
        input: &[u8],
        sink: &mut dyn Sink,
        reply: &mut Vec<u8>,
    ) -> Result<usize, Fault>;

    /// Acknowledges all messages that are still unacknowledged.
    fn finish(&mut self, reply: &mut Vec<u8>);
}

/// A producer's connection.
pub(crate) struct Outbound {
    pub(crate) link: Link,
    pub(crate) encoder: Box<dyn Encoder>,
    pub(crate) settler: Box<dyn Settler>,
}

/// A consumer's connection.
pub(crate) struct Inbound {
    pub(crate) link: Link,
    pub(crate) receiver: Box<dyn Receiver>,
}

/// Declares queues and exchanges (AMQP).
pub(crate) async fn set_up(dialer: &Dialer, plan: &Plan) -> Result<(), Fault> {
    match plan.access.target.protocol {
        Protocol::Amqp => amqp::set_up(dialer, plan).await,
        Protocol::Mqtt | Protocol::Stomp | Protocol::Stream => Ok(()),
    }
}

/// Deletes what `set_up` declared.
pub(crate) async fn tear_down(dialer: &Dialer, plan: &Plan) -> Result<(), Fault> {
    match plan.access.target.protocol {
        Protocol::Amqp => amqp::tear_down(dialer, plan).await,
        Protocol::Mqtt | Protocol::Stomp | Protocol::Stream => Ok(()),
    }
}

/// A connection for producer `n`.
pub(crate) async fn producer(dialer: &Dialer, plan: &Plan, n: usize) -> Result<Outbound, Fault> {
    within(plan.access.connect_timeout, "the login of a producer", async {
        match plan.access.target.protocol {
            Protocol::Amqp => amqp::producer(dialer, plan, n).await,
            Protocol::Mqtt => mqtt::producer(dialer, plan, n).await,
            Protocol::Stomp => stomp::producer(dialer, plan, n).await,
            Protocol::Stream => unreachable!("`run` refuses the stream protocol"),
        }
    })
    .await
}

/// A connection for consumer `n`, which has subscribed.
pub(crate) async fn consumer(dialer: &Dialer, plan: &Plan, n: usize) -> Result<Inbound, Fault> {
    within(plan.access.connect_timeout, "the subscription of a consumer", async {
        match plan.access.target.protocol {
            Protocol::Amqp => amqp::consumer(dialer, plan, n).await,
            Protocol::Mqtt => mqtt::consumer(dialer, plan, n).await,
            Protocol::Stomp => stomp::consumer(dialer, plan, n).await,
            Protocol::Stream => unreachable!("`run` refuses the stream protocol"),
        }
    })
    .await
}

/// An idle connection that has logged in.
pub(crate) async fn idle(dialer: &Dialer, access: &Access, name: &str) -> Result<Link, Fault> {
    within(access.connect_timeout, "the login", async {
        match access.target.protocol {
            Protocol::Amqp => amqp::login(dialer, access).await,
            Protocol::Mqtt => mqtt::login(dialer, access, name).await,
            Protocol::Stomp => stomp::login(dialer, access).await,
            Protocol::Stream => Ok(stream::handshake(dialer, access).await?.0),
        }
    })
    .await
}

/// The protocol's goodbye.
pub(crate) fn goodbye(access: &Access) -> &'static [u8] {
    match access.target.protocol {
        Protocol::Amqp => amqp::GOODBYE,
        Protocol::Mqtt => mqtt::GOODBYE,
        Protocol::Stomp => stomp::GOODBYE,
        Protocol::Stream => stream::GOODBYE,
    }
}

/// Fails `work` if it takes longer than `timeout`.
pub(crate) async fn within<T>(
    timeout: std::time::Duration,
    what: &'static str,
    work: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    tokio::time::timeout(timeout, work).await.unwrap_or(Err(Fault::Timeout(what)))
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_link_closes_once_amqp_has_answered_its_goodbye() {
        let (ours, mut broker) = tokio::io::duplex(1024);
        let (reader, writer) = tokio::io::split(ours);
        let link = Link { input: Input::new(Box::new(reader)), writer: Box::new(writer) };
        let (begun, pause) = (Instant::now(), GOODBYE_WITHIN / 10);
        let closing = tokio::spawn(link.close(amqp::GOODBYE));
        let (first, second) = amqp::GOODBYE_ANSWER.split_at(5);
        for part in [b"the last deliveries", first, second] {
            tokio::time::sleep(pause).await;
            broker.write_all(part).await.expect("the link is open");
        }
        closing.await.expect("no panic");
        assert_eq!(begun.elapsed(), 3 * pause);
    }
}
