//! The protocols of the consumers that a move's messages go to.

use std::sync::Arc;

use crate::context::Context;
use crate::definition::Output;

/// The current consumers of a move's local queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    None,
    /// All use AMQP 0-9-1.
    Amqp091,
    Other,
}

impl Audience {
    pub(crate) async fn of(cx: &Context) -> Audience {
        let Output::Local(_, Some(queue)) = &cx.definition.output else { return Audience::Other };
        let (broker, vhost, name) = (&cx.shared.broker, Arc::clone(&cx.vhost), queue.name.clone());
        let consumers = broker.inspect(move |leader| {
            let id = leader.dispatcher().topology().queue(&vhost, &name).ok()?.id;
            Some(leader.dispatcher().consumers_of(id))
        });
        let consumers = consumers.await.flatten().unwrap_or_default();
        // A consumer whose connection has just ended is not listed.
        let connections = consumers.iter().filter_map(|it| broker.connection(it.session));
        let uses_amqp091 = connections.map(|it| it.protocol == "AMQP 0-9-1");
        match uses_amqp091.reduce(|all, next| all && next) {
            None if cx.expects_amqp091 => Audience::Amqp091,
            None => Audience::None,
            Some(true) => Audience::Amqp091,
            Some(false) => Audience::Other,
        }
    }
}
