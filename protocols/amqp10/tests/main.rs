//! The codec, the conversions and the session in memory. `tests/python/test_amqp10*.py` test them
//! with a broker and real clients.

mod convert;
mod echo;
mod session;
