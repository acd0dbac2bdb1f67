//! Subscriptions with the protocols `sms` and `application`.

use std::borrow::Cow;
use std::net::Ipv4Addr;

use isthmus_broker::Peer;
use isthmus_model::Delivery;
use isthmus_notify::push::Provider;
use isthmus_notify::sms::PhoneNumber;
use isthmus_notify::{Failure, masked};

use super::application::{Application, PlatformArn};
use super::device::Device;
use super::grants::{Reach, Rights};
use super::rate::Pace;
use super::sending::{Attempt, Miss};
use super::{MobileOptions, Recipient, settings};
use crate::common::error::{Code, Error};
use crate::common::head::{Field, Head};
use crate::common::shared::Shared;
use crate::sns::actor::{Actor, stored_subscriber};
use crate::sns::subscription::{Protocol, Subscription};
use crate::sns::topic::Topic;
use crate::sns::{EXCHANGE, invalid};

/// How much of a display name an SMS has, as at AWS.
const PREFIX_CHARACTERS: usize = 10;

fn recipient(protocol: Protocol, endpoint: &str) -> Result<Recipient, Error> {
    if protocol == Protocol::Application {
        return PlatformArn::of_endpoint(endpoint, "Endpoint").map(Recipient::Device);
    }
    let wrong = || Error::new(Code::INVALID_PARAMETER, format!("Invalid SMS endpoint: {endpoint}"));
    PhoneNumber::parse(endpoint).map(Recipient::Phone).ok_or_else(wrong)
}

/// The endpoint as it is stored, so that a topic has one subscription for a phone number.
pub(in crate::sns) fn normalized(protocol: Protocol, endpoint: &str) -> String {
    let number = PhoneNumber::parse(endpoint).filter(|_| protocol == Protocol::Sms);
    number.as_ref().map_or(endpoint, PhoneNumber::reveal).to_owned()
}

/// Who delivers for a subscription with the protocol `application`.
pub(in crate::sns) fn push_provider(of: &Subscription) -> Option<Provider> {
    let arn = (of.protocol == Protocol::Application).then_some(&of.endpoint)?;
    PlatformArn::of_endpoint(arn, "").ok().map(|arn| arn.platform.provider())
}

/// An ARN of SNS in the account `to`, if it is one in the account `from`.
pub(in crate::sns) fn relocated(arn: &str, from: &str, to: &str) -> Option<String> {
    let mut parts: Vec<&str> = arn.splitn(6, ':').collect();
    matches!(parts[..], ["arn", _, "sns", _, account, _] if account == from).then(|| {
        parts[4] = to;
        parts.join(":")
    })
}

/// Whether this broker can deliver a topic's messages to an endpoint, whoever subscribes it.
pub(in crate::sns) fn validate(
    options: &MobileOptions,
    topic: &Topic,
    protocol: Protocol,
    endpoint: &str,
) -> Result<(), Error> {
    let to = recipient(protocol, endpoint)?;
    if matches!(&to, Recipient::Device(arn) if arn.account != topic.account()) {
        return Err(invalid("Endpoint Reason: it must be in the account of the topic"));
    }
    options.check_provider(&to).map_err(|why| invalid(format!("Protocol Reason: {why}")))
}

/// Whether the actor may subscribe an endpoint.
pub(in crate::sns) fn check_subscription(
    actor: &Actor<'_>,
    protocol: Protocol,
    endpoint: &str,
) -> Result<(), Error> {
    let to = recipient(protocol, endpoint)?;
    actor.rights().may_send(to.reach())?;
    let Recipient::Device(arn) = to else { return Ok(()) };
    let now = settings(actor.shared);
    let application = Application::find(&now, &actor.vhost, &arn.application);
    let device = application.and_then(|found| Device::find(&now, &found, &arn.endpoint_id));
    let missing = format!("Endpoint Reason: Endpoint does not exist for endpoint {endpoint}");
    device.map(drop).ok_or_else(|| invalid(missing))
}

/// Whether the subscriber still has the grant for the endpoint.
pub(in crate::sns) fn check_subscriber(shared: &Shared, of: &Subscription) -> Result<(), Error> {
    let user = stored_subscriber(&of.subscriber)?.acting_user(shared)?;
    let rights = Rights::of(&shared.sns().options.mobile, &*user, &of.key.vhost);
    rights.may_send(recipient(of.protocol, &of.endpoint)?.reach())
}

/// The user who has published a message to `topic` through SNS. Other protocols do not record one,
/// and a message that was sent elsewhere first is not that user's doing.
fn publisher<'r>(run: &'r Delivery, topic: &str) -> Option<&'r str> {
    let (batch, record) = (&*run.batch, &run.batch.records[run.record as usize]);
    let is_original = (batch.exchange(record), batch.routing_key(record)) == (EXCHANGE, topic)
        && run.annotations.as_ref().is_none_or(|known| known.deaths.is_empty());
    let head = Head::of(batch, record).filter(|head| head.field(Field::Bridged).is_none());
    head.filter(|_| is_original)?.text(Field::Sender)
}

/// The subscriber needs the grant. So does the publisher, unless the subscriber's opens the topic:
/// most users may publish to any topic.
fn authorize(shared: &Shared, of: &Subscription, run: &Delivery) -> Result<Recipient, Error> {
    let (options, vhost) = (&shared.sns().options.mobile, &of.key.vhost);
    let to = recipient(of.protocol, &of.endpoint)?;
    let subscriber = stored_subscriber(&of.subscriber)?.acting_user(shared)?;
    let rights = Rights::of(options, &*subscriber, vhost);
    rights.may_send(to.reach())?;
    if !rights.opens(of.topic(), to.reach()) {
        let here = Peer::plain((Ipv4Addr::LOCALHOST, 0).into());
        let user =
            publisher(run, of.topic()).and_then(|name| shared.keys.user_named(name, &here).ok());
        let unknown = "The publisher is not known; add the topic to open_topics in aws.sns.grants.";
        let user = user.ok_or_else(|| Error::new(Code::AccessDenied, unknown))?;
        Rights::of(options, &*user, vhost).may_send(to.reach())?;
    }
    Ok(to)
}

/// The part of a topic's display name that an SMS begins with. Setting it needs no grant.
fn prefix(name: &str) -> &str {
    name.char_indices().nth(PREFIX_CHARACTERS).map_or(name, |(end, _)| &name[..end])
}

impl Actor<'_> {
    /// A subscription's endpoint without its password, and its phone number only for those who may
    /// manage that number.
    pub(in crate::sns) fn shown_endpoint<'s>(&self, of: &'s Subscription) -> Cow<'s, str> {
        let number = PhoneNumber::parse(&of.endpoint).filter(|_| of.protocol == Protocol::Sms);
        match number.filter(|number| self.rights().may_manage(Reach::Phone(number)).is_err()) {
            Some(number) => number.to_string().into(),
            None => masked(&of.endpoint),
        }
    }
}

/// Tries a message from the outbox of a subscription once.
pub(in crate::sns) async fn notify(
    shared: &Shared,
    topic: &Topic,
    subscription: &Subscription,
    run: &Delivery,
    pace: &Pace,
) -> Result<(), Miss> {
    let to = authorize(shared, subscription, run).map_err(Failure::from)?;
    let (vhost, display_name) = (&subscription.key.vhost, topic.get("DisplayName").map(prefix));
    Attempt { shared, vhost, run, display_name, pace: Some(pace) }.send(&to).await
}
