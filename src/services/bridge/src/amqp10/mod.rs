//! Other brokers over AMQP 1.0: ActiveMQ, Artemis, RabbitMQ, Azure Service Bus.

mod activemq;
pub(crate) mod connection;
pub(crate) mod destination;
mod probe;
pub(crate) mod source;
