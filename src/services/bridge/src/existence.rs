//! What the test of a bridge finds out beyond its connections.
//!
//! A running bridge creates a missing source queue, and many brokers create whatever a consumer
//! names. So a misspelt source must be looked up in ways that create and consume nothing.

use isthmus_amqp091::ReplyCode;
use isthmus_contract::jms::is_pattern;
use isthmus_model::CommandError;
use percent_encoding::percent_decode_str;

use crate::amqp091::calls::Calls;
use crate::amqp091::connection::Connection;
use crate::context::Context;
use crate::definition::{Input, JmsSource, Output, Uri};
use crate::end::Failure;
use crate::openwire::control::Control;

/// What a test could not check at an end.
pub(crate) type Unchecked = Option<&'static str>;

const ADDRESS: Unchecked = Some("whether the address exists, and the permission to use it");
const READING: Unchecked = Some("the permission to read");

enum Named<'n> {
    Queue(&'n str),
    Exchange(&'n str),
}

fn missing_queue(name: &str) -> Failure {
    Failure::refused(format!("there is no queue '{name}'; the bridge would create an empty one"))
}

/// Fails if the source does not exist. It has been opened, which finds missing streams with shards,
/// SQS queues and local exchanges.
pub(crate) async fn check_source(cx: &Context) -> Result<Unchecked, Failure> {
    // A move has its own survey of the old broker.
    if cx.definition.migration.is_some() {
        return Ok(None);
    }
    match &cx.definition.input {
        Input::Local(place, from) if from.binding.is_none() => {
            match cx.client(place).await?.describe_queue(&from.queue.name).await {
                Err(CommandError::NotFound(_)) => Err(missing_queue(&from.queue.name)),
                found => Ok(found.map(|_| None)?),
            }
        }
        Input::Amqp091(uris, from) => {
            let named = match &from.binding {
                Some((exchange, _)) => Named::Exchange(exchange),
                None => Named::Queue(&from.queue.name),
            };
            look_up(Connection::open(cx, uris).await?, named).await
        }
        Input::Amqp10(uris, address) => check_address(cx, uris, address).await,
        Input::OpenWire(uris, JmsSource::Queue(from)) if !is_pattern(&from.destination) => {
            let mut control = Control::open(cx, uris).await?;
            let found = control.has_queue(&from.destination).await?;
            control.close().await?;
            match found {
                Some(true) => Ok(READING),
                Some(false) => Err(missing_queue(&from.destination)),
                None => Ok(ADDRESS),
            }
        }
        Input::OpenWire(..) | Input::Registered(_) => Ok(ADDRESS),
        Input::Mqtt(..) => {
            Ok(Some("whether the topics are in use, and the permission to subscribe"))
        }
        Input::Local(..) | Input::SuperStream(..) | Input::Sqs(..) | Input::Kinesis(..) => Ok(None),
    }
}

async fn look_up(mut connection: Connection, named: Named<'_>) -> Result<Unchecked, Failure> {
    let found = match named {
        Named::Queue(name) => connection.look_up_queue(name).await.map(drop),
        Named::Exchange(name) => connection.look_up_exchange(name).await,
    };
    let result = match found {
        Ok(()) => Ok(READING),
        Err(_) if connection.is_closed_with(ReplyCode::AccessRefused) => Ok(ADDRESS),
        Err(failure) => Err(failure),
    };
    connection.close().await.ok();
    result
}

/// AMQP 1.0 cannot look an address up. But RabbitMQ and Isthmus speak AMQP 0-9-1 at the same port.
async fn check_address(cx: &Context, uris: &[Uri], address: &str) -> Result<Unchecked, Failure> {
    if !crate::amqp10::source::is_like_rabbitmq(cx, uris).await? {
        return Ok(ADDRESS);
    }
    let after = |prefixes: &[&str]| prefixes.iter().find_map(|it| address.strip_prefix(it));
    let queue = after(&["/queues/", "/amq/queue/", "/queue/"]);
    let exchange = crate::amqp10::source::topic_of(address).map(|(exchange, _)| exchange);
    let decoded = percent_decode_str(queue.or(exchange).unwrap_or_default()).decode_utf8_lossy();
    let named = match (queue, exchange) {
        (Some(_), _) => Named::Queue(&decoded),
        (_, Some(_)) => Named::Exchange(&decoded),
        _ if !address.starts_with('/') && !address.contains(':') => Named::Queue(address),
        _ => return Ok(ADDRESS),
    };
    let mut uris = uris.to_vec();
    uris.iter_mut().for_each(|uri| uri.path = uri.amqp10_vhost().to_owned());
    match Connection::open(cx, &uris).await {
        Ok(connection) => look_up(connection, named).await,
        Err(_) => Ok(ADDRESS),
    }
}

/// What opening the destination in a test does not show.
pub(crate) fn unchecked_at(output: &Output) -> Unchecked {
    match output {
        Output::Local(..) | Output::Lambda(..) => None,
        Output::Amqp10(..) | Output::OpenWire(..) => ADDRESS,
        Output::Http(_) => Some("the path, and the permission to send"),
        _ => Some("the permission to send"),
    }
}
