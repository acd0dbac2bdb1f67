//! The codec, the conversions and the session in memory. `tests/python/amqp10` test them
//! with a broker and real clients.

mod convert;
mod echo;
mod session;
