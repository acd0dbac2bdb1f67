//! A connection to an old broker, beside those of its moves.

use isthmus_model::BindingDef;

use super::inventory::{Id, Object};
use super::rabbitmq;
use crate::amqp091::calls::Calls;
use crate::amqp091::connection::Connection;
use crate::context::Context;
use crate::definition::Input;
use crate::end::Failure;
use crate::openwire::control::Control;

pub(in crate::migration) enum OldConnection {
    RabbitMq(Box<Connection>),
    ActiveMq(Box<Control>),
}

impl OldConnection {
    pub(in crate::migration) async fn open(cx: &Context) -> Result<OldConnection, Failure> {
        Ok(match &cx.definition.input {
            Input::Amqp091(uris, _) => Self::RabbitMq(Box::new(Connection::open(cx, uris).await?)),
            Input::OpenWire(uris, _) => Self::ActiveMq(Box::new(Control::open(cx, uris).await?)),
            _ => return Err(Failure::refused("it is neither RabbitMQ nor ActiveMQ")),
        })
    }

    /// Close the connection after a failure.
    pub(super) async fn create(&mut self, object: (&Id, &Object)) -> Result<(), Failure> {
        match (self, object.0) {
            (Self::RabbitMq(connection), _) => rabbitmq::create(connection, object).await,
            (Self::ActiveMq(connection), Id::Queue(name)) => connection.create_queue(name).await,
            (Self::ActiveMq(_), _) => Err(Failure::refused("ActiveMQ has only queues")),
        }
    }

    /// Close the connection after a failure.
    pub(super) async fn unbind(&mut self, binding: &BindingDef) -> Result<(), Failure> {
        match self {
            Self::RabbitMq(connection) => rabbitmq::unbind(connection, binding).await,
            Self::ActiveMq(_) => Err(Failure::refused("ActiveMQ has only queues")),
        }
    }

    /// The ready messages of a RabbitMQ queue, without the delay of its statistics.
    pub(super) async fn count(&mut self, queue: &str) -> Option<u64> {
        let Self::RabbitMq(connection) = self else { return None };
        let count = connection.look_up_queue(queue).await.ok();
        if count.is_none() {
            connection.open_channel().await.ok();
        }
        count.map(|(messages, _)| messages.into())
    }

    pub(in crate::migration) async fn close(self) {
        match self {
            Self::RabbitMq(connection) => connection.close().await.ok(),
            Self::ActiveMq(connection) => connection.close().await.ok(),
        };
    }
}
