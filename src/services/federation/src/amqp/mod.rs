//! An AMQP 0-9-1 client whose connections carry the channels of many links.

mod channel;
mod connection;
mod decode;
mod login;
mod pool;

pub(crate) use isthmus_amqp091::client::{Delivery, Incoming};

pub(crate) use self::channel::Channel;
pub(crate) use self::decode::{Decoder, closed};
pub(crate) use self::login::Server;
pub(crate) use self::pool::Pool;
