//! Opens and retires the ends that a definition names.

use std::sync::Arc;

use crate::context::Context;
use crate::definition::{Input, Output};
use crate::end::{Destination, Failure, Source, Work};
use crate::extension::EndContext;
use crate::local::source::retries::WithRetries;
use crate::migration::tally::Tallied;
use crate::{amqp10, amqp091, aws, http, local, mqtt, openwire};

/// Opens the source of a bridge.
pub(crate) async fn open_source(cx: &Arc<Context>) -> Result<Box<dyn Source>, Failure> {
    let source = within_time(match &cx.definition.input {
        #[cfg(test)]
        _ if crate::simulation::is_running() => Box::pin(crate::simulation::open_source(cx)),
        Input::Local(place, queue) => Box::pin(local::source::open(cx, place, queue)),
        Input::Amqp091(uris, queue) => Box::pin(amqp091::source::open(cx, uris, queue)),
        Input::Amqp10(uris, address) => Box::pin(amqp10::source::open(cx, uris, address)),
        Input::Mqtt(server, topics) => Box::pin(mqtt::source::open(cx, server, topics)),
        Input::OpenWire(uris, from) => Box::pin(openwire::source::open(cx, uris, from)),
        Input::Sqs(service, how) => Box::pin(aws::source::open(cx, service, how)),
        Input::Kinesis(service, how) => Box::pin(aws::kinesis::source::open(cx, service, how)),
        Input::SuperStream(place, from) => Box::pin(local::super_stream::open(cx, place, from)),
        Input::Registered(factory) => factory.open(EndContext(cx)),
    })
    .await?;
    if cx.is_test {
        return Ok(source);
    }
    let source = WithRetries::wrap(cx, source);
    match cx.definition.migration {
        Some(_) => Tallied::open(cx, source).await,
        None => Ok(source),
    }
}

/// Opens the destination of a bridge.
pub(crate) async fn open_destination(cx: &Arc<Context>) -> Result<Box<dyn Destination>, Failure> {
    within_time(match &cx.definition.output {
        #[cfg(test)]
        _ if crate::simulation::is_running() => Box::pin(crate::simulation::open_destination()),
        Output::Local(place, queue) => {
            Box::pin(local::destination::open(cx, place, queue.as_ref()))
        }
        Output::Amqp091(uris, queue) => {
            Box::pin(amqp091::destination::open(cx, uris, queue.as_ref()))
        }
        Output::Amqp10(uris, address) => Box::pin(amqp10::destination::open(cx, uris, address)),
        Output::Mqtt(server) => Box::pin(mqtt::destination::open(cx, server)),
        Output::OpenWire(uris, to, ids) => {
            Box::pin(openwire::destination::open(cx, uris, to.as_ref(), *ids))
        }
        Output::Aws(service, how) => Box::pin(aws::destination::open(cx, service, how)),
        Output::Kinesis(service, bytes_max) => {
            Box::pin(aws::kinesis::destination::open(cx, service, *bytes_max))
        }
        Output::Lambda(service, how) => Box::pin(aws::lambda::open(cx, service, how)),
        Output::Http(api) => Box::pin(http::open(cx, api)),
        Output::Registered(factory) => factory.open(EndContext(cx)),
    })
    .await
}

/// Removes what a bridge has made at its source for itself. If the bridge goes on with the source
/// `next`, it only ends the subscriptions that are no longer wanted.
pub(crate) async fn retire_source(cx: &Arc<Context>, next: Option<&Input>) -> Result<(), Failure> {
    let input = &cx.definition.input;
    local::source::own_offsets::retire(cx, next).await?;
    if next.is_some_and(|next| next.binding().is_some() && next.binding() == input.binding()) {
        return Ok(());
    }
    within_time(match input {
        Input::Local(place, queue) => {
            Box::pin(local::source::retire(cx, place, queue, next.is_none()))
        }
        Input::Amqp091(uris, queue) => {
            Box::pin(amqp091::source::retire(cx, uris, queue, next.is_none()))
        }
        Input::Mqtt(server, topics) => Box::pin(mqtt::source::retire(cx, server, topics, next)),
        // Attaching to another topic replaces the subscription.
        Input::Amqp10(uris, address) if input.subscribes() && next.is_none() => {
            Box::pin(amqp10::source::retire(cx, uris, address))
        }
        Input::OpenWire(uris, _) if input.subscribes() && next.is_none() => {
            Box::pin(openwire::source::retire(cx, uris))
        }
        _ => return Ok(()),
    })
    .await
}

async fn within_time<T>(work: Work<'_, T>) -> Result<T, Failure> {
    let done = tokio::time::timeout(std::time::Duration::from_secs(60), work).await;
    done.unwrap_or_else(|_| Err(Failure::temporary("no response within 60 s")))
}
