//! Carries the channels of many links on each connection of the bridges' AMQP 0-9-1 client.

mod channel;
mod connection;
mod login;
mod pool;

pub(crate) use isthmus_amqp091::client::Delivery;
pub(crate) use isthmus_bridge::remote::Calls;

pub(crate) use self::channel::Channel;
pub(crate) use self::login::Server;
pub(crate) use self::pool::Pool;
