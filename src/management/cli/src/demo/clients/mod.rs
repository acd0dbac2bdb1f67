//! Minimal clients on the protocol crates' codecs: one destination, and one message at a time.

mod amqp091;
mod amqp10;
mod aws;
mod kinesis;
mod mqtt;
mod stomp;
mod wire;

pub(super) use self::amqp10::Amqp10;
pub(super) use self::amqp091::Amqp091;
pub(super) use self::aws::{Aws, AwsClient};
pub(super) use self::kinesis::Kinesis;
pub(super) use self::mqtt::Mqtt;
pub(super) use self::stomp::Stomp;
use super::Outcome;
use super::company::{App, Message};
use super::setup::Site;

const PRODUCT: &str = "isthmus demo";
const CONTENT_TYPE: &str = "application/json";

/// Unacknowledged messages per consumer.
const PREFETCH: u16 = 20;

/// The connection of one application. After a cancelled call, only `close` may follow.
pub(super) trait Client: Sized {
    /// Logs in, and subscribes if the application is a consumer.
    async fn connect(site: &Site, app: &App) -> Outcome<Self>;

    /// Publishes a persistent message, and waits for the broker's confirmation.
    async fn publish(&mut self, address: &str, message: &Message) -> Outcome;

    /// Waits for a message, and returns its body.
    async fn receive(&mut self) -> Outcome<Vec<u8>>;

    /// Acknowledges or rejects the message that was received last.
    async fn settle(&mut self, is_accepted: bool) -> Outcome;

    /// Disconnects cleanly, so that the broker logs no warning.
    async fn close(self);
}
