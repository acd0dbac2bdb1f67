//! Publish to a phone number or to a platform endpoint, without a topic.

use std::sync::Arc;

use isthmus_aws_mapping::json;
use isthmus_model::EnqueueOptions;
use isthmus_notify::push::{Content, Push};
use isthmus_notify::sms::{PhoneNumber, Sms};

use super::application::{Application, PlatformArn};
use super::device::Device;
use super::sending::texts;
use super::{Recipient, outbox, settings};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::head::{Field, write_field, write_variant};
use crate::common::message::{Draft, Message, message_id};
use crate::common::queue::refusal;
use crate::common::stats::add;
use crate::common::throttle::retry_while_throttled;
use crate::common::value::Fields;
use crate::sns::actor::Actor;
use crate::sns::invalid;
use crate::sns::operations::answer;
use crate::sns::publish::{no_default, parse_structure, read_message};
use crate::sns::topic::MESSAGE_BYTES;

/// Whether a request names a phone number or a platform endpoint.
pub(in crate::sns) fn is_direct(fields: Fields<'_, '_>) -> Result<bool, Error> {
    let target = fields.text("TargetArn")?;
    Ok(fields.text("PhoneNumber")?.is_some()
        || target.is_some_and(|arn| arn.contains(":endpoint/")))
}

/// The recipient, and the text that is stored for it.
fn recipient(fields: Fields<'_, '_>) -> Result<(Recipient, String), Error> {
    match (fields.text("PhoneNumber")?, fields.text("TargetArn")?, fields.text("TopicArn")?) {
        (Some(text), None, None) => {
            let wrong =
                || invalid(format!("PhoneNumber Reason: {text} is not valid to publish to"));
            Ok((Recipient::Phone(PhoneNumber::parse(&text).ok_or_else(wrong)?), text.into_owned()))
        }
        (None, Some(arn), None) => {
            Ok((Recipient::Device(PlatformArn::of_endpoint(&arn, "TargetArn")?), arn.into_owned()))
        }
        _ => Err(invalid("Only one of TopicArn, TargetArn and PhoneNumber can be specified")),
    }
}

/// Leaves the recipient's text of a JSON structure in the body. Returns its key, unless that is
/// `default`.
fn choose_text(message: &mut Message<'_>, to: &Recipient) -> Result<Option<&'static str>, Error> {
    let structure: json::Value<'_> = parse_structure(&message.body)?;
    let is_given = |key: &&str| structure.member(key).is_some();
    let key = match to {
        Recipient::Phone(_) => Some("sms").filter(is_given),
        Recipient::Device(arn) => arn.platform.keys().find(is_given),
    };
    let text = structure.member(key.unwrap_or("default")).ok_or_else(no_default)?.to_owned();
    message.body = text.into();
    Ok(key)
}

/// The application of an endpoint that can be published to.
fn enabled_application(actor: &Actor<'_>, arn: &PlatformArn) -> Result<Application, Error> {
    let now = settings(actor.shared);
    let missing = || invalid("TargetArn Reason: No endpoint found for the target arn specified");
    let application =
        Application::find(&now, &actor.vhost, &arn.application).ok_or_else(missing)?;
    let device = Device::find(&now, &application, &arn.endpoint_id).ok_or_else(missing)?;
    let (code, text) = match (application.is_enabled(), device.is_enabled()) {
        (true, true) => return Ok(application),
        (false, _) => ("PlatformApplicationDisabled", "Platform application is disabled"),
        (true, false) => ("EndpointDisabled", "Endpoint is disabled"),
    };
    Err(Error::new(Code::Sns(code, 400), text))
}

/// Checks an SMS, and counts it towards the rate limit. As at AWS, one to a number that has opted
/// out is accepted, and not delivered.
fn admit_sms(actor: &Actor<'_>, to: &PhoneNumber, message: &Message<'_>) -> Result<(), Error> {
    let (sns, text) = (actor.shared.sns(), message.body.to_string());
    let options = &sns.options.mobile;
    let wrong = |why| invalid(format!("Message Reason: {why}"));
    let sms =
        Sms::new(String::new(), to.clone(), text, texts(&message.attributes)).map_err(wrong)?;
    if let Some(provider) = options.sms.as_ref().filter(|_| !options.capture) {
        provider.check(&sms).map_err(wrong)?;
    }
    sns.mobile.sms_rate.try_acquire(options.sms_per_minute).map_err(|_| {
        add(&actor.shared.counts.sns_sms_throttled, 1);
        Error::new(Code::THROTTLED, "Rate exceeded: see aws.sns.sms.messages_per_minute")
    })
}

/// Answers once the message is stored in an outbox.
pub(in crate::sns) async fn publish(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let (to, address) = recipient(fields)?;
    let (mut message, _subject) = read_message(fields)?;
    if message.deduplication_id.is_some() || message.group.is_some() {
        return Err(invalid("MessageGroupId and MessageDeduplicationId are only valid for topics"));
    }
    let bytes = message.bytes();
    if bytes > MESSAGE_BYTES {
        return Err(invalid("Message too long"));
    }
    let (account, parameter, resource) = match &to {
        Recipient::Phone(_) => (None, "PhoneNumber", "*".to_owned()),
        Recipient::Device(arn) => {
            (Some(&*arn.account), "TargetArn", format!("app/{}", arn.application))
        }
    };
    let ((actor, session), shared) =
        (Actor::of_call(call, account).await?, &call.connection.shared);
    actor.check_policies(&resource, None, &[]).await?;
    let provider = shared.sns().options.mobile.check_provider(&to);
    provider.map_err(|why| invalid(format!("{parameter} Reason: {why}")))?;
    actor.rights().may_send(to.reach())?;
    let is_structure = fields.text("MessageStructure")?.is_some_and(|kind| kind == "json");
    let key = if is_structure { choose_text(&mut message, &to)? } else { None };
    let application = match &to {
        Recipient::Phone(number) => admit_sms(&actor, number, &message).map(|()| None)?,
        Recipient::Device(arn) => {
            let application = enabled_application(&actor, arn)?;
            let content = if key.is_some() { Content::Payload } else { Content::Text };
            Push::new(arn.platform, content(&message.body), texts(&message.attributes)).map_err(
                |why| {
                    let platform = arn.platform.name();
                    invalid(format!(
                        "Message Reason: Invalid notification for protocol {platform}: {why}"
                    ))
                },
            )?;
            Some(application)
        }
    };
    let place = (Arc::clone(&actor.vhost), outbox::queue_name(application.as_ref()));
    let (mut draft, id) = (Draft::new(call.env(), "", &place.1, 1, bytes), message_id(call.env()));
    draft.add(&message, id, call.caller.user.name(), |head| {
        write_field(head, Field::Recipient, address.as_bytes());
        if let Some(key) = key {
            write_variant(head, key, &message.body);
        }
    });
    let (batch, client) = (draft.finish(), outbox::open(shared, &place).await?);
    retry_while_throttled(|| std::future::ready(session.admit(&batch))).await?;
    for stored in client.enqueue(&place.1, batch, vec![EnqueueOptions::default()]).await? {
        stored.map_err(refusal)?;
    }
    add(&shared.counts.sns_published, 1);
    add(&shared.counts.sns_published_bytes, bytes as u64);
    let mut answer = answer(call);
    answer.id("MessageId", &id);
    Ok(answer)
}
