//! The consumers of enhanced fan-out.

use isthmus_iam::TagChange;

use super::account::AccountSettings;
use super::arn::Address;
use super::attributes::Consumer;
use super::edit::Edit;
use super::errors::invalid;
use super::lookup::{self, Subject};
use super::permissions::Need;
use super::validate::{self, required};
use super::{paging, tags};
use crate::common::access::Target;
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::value::Fields;

const PAGE: usize = 100;

/// Writes the members of a `Consumer`.
fn write(out: &mut Answer, stream_arn: &str, name: &str, consumer: &Consumer) {
    out.text("ConsumerName", name);
    out.text("ConsumerARN", &format!("{stream_arn}/consumer/{name}:{}", consumer.created_s));
    out.text("ConsumerStatus", "ACTIVE");
    out.timestamp("ConsumerCreationTimestamp", consumer.created_s.saturating_mul(1000));
}

/// The consumer in `ConsumerARN`, or in `StreamARN` and `ConsumerName`.
fn address<'v>(fields: Fields<'v, '_>) -> Result<Address<'v>, Error> {
    let (stream, name) =
        (validate::stream_arn(fields, "StreamARN")?, validate::name(fields, "ConsumerName")?);
    match (validate::consumer_arn(fields, "ConsumerARN")?, stream, name) {
        (Some(address), ..) => {
            let agrees = stream
                .is_none_or(|stream| stream == Address { consumer: None, ..address })
                && name.is_none_or(|name| address.consumer.is_some_and(|(own, _)| own == name));
            let conflict = || invalid("ConsumerARN does not match StreamARN and ConsumerName.");
            agrees.then_some(address).ok_or_else(conflict)
        }
        (None, Some(stream), Some(name)) => Ok(Address { consumer: Some((name, None)), ..stream }),
        _ => Err(invalid("Either ConsumerARN, or StreamARN and ConsumerName, should be provided.")),
    }
}

/// RegisterStreamConsumer
pub(super) async fn register(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let address = required(validate::stream_arn, fields, "StreamARN")?;
    let name = required(validate::name, fields, "ConsumerName")?;
    let set = tags::read(fields, "Tags")?.unwrap_or_default();
    let change = TagChange { set, removed: Vec::new() };
    let edit = Edit::at(call, address, Need::Consume, Some(&change)).await?;
    let (named, created_s) = (&edit.named, call.env().now_ms() / 1000);
    if !change.set.is_empty() {
        let address = Address { consumer: Some((name, Some(created_s))), ..address };
        let (subject, actor) =
            (Subject { account: &named.account.id, address, stream: None }, call.actor().await?);
        subject.as_target(|target| {
            let target = Target { tags: Some(&change.set), tag_change: Some(&change), ..target };
            actor.check("kinesis", "TagResource", call.region, &target)
        })?;
    }
    let mut attributes = edit.attributes();
    if attributes.consumers.contains_key(name) {
        let text = format!("{named} already has a consumer named {name}.");
        return Err(Error::new(Code::RESOURCE_IN_USE, text));
    }
    let account = AccountSettings::of(&call.connection.shared, &named.account.vhost);
    let max = account.consumers_max(attributes.on_demand);
    if attributes.consumers.len() >= max {
        let text = format!("{named} cannot have more than {max} consumers.");
        return Err(Error::new(Code::LIMIT_EXCEEDED, text));
    }
    let consumer = Consumer { created_s, tags: change.set, policy: None };
    let mut out = call.answer(256);
    out.object("Consumer", |out| write(out, &named.arn(call), name, &consumer));
    attributes.consumers.insert(name.to_owned(), consumer);
    edit.store(&attributes).await.map(|_| out)
}

/// DeregisterStreamConsumer
pub(super) async fn deregister(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let address = address(fields)?;
    let edit = Edit::at(call, address, Need::Consume, None).await?;
    let mut attributes = edit.attributes();
    if let Some((name, _)) = address.consumer {
        attributes.consumers.remove(name);
    }
    edit.store(&attributes).await
}

/// DescribeStreamConsumer
pub(super) async fn describe(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let address = address(fields)?;
    let named = lookup::shown(call, address).await?;
    let (arn, mut out) = (named.arn(call), call.answer(256));
    if let Some(((name, _), one)) =
        address.consumer.zip(lookup::consumer_at(&named.stream, address))
    {
        out.object("ConsumerDescription", |out| {
            write(out, &arn, name, one);
            out.text("StreamARN", &arn);
        });
    }
    Ok(out)
}

/// ListStreamConsumers
pub(super) async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let address = required(validate::stream_arn, fields, "StreamARN")?;
    let limit = validate::page_size(fields, "MaxResults", PAGE)?;
    let after: String =
        paging::read(call, fields, &["StreamCreationTimestamp"])?.unwrap_or_default();
    let named = lookup::shown(call, address).await?;
    paging::check_creation(&named, fields.timestamp("StreamCreationTimestamp")?)?;
    let consumers = named.stream.attributes.consumers.iter();
    let rest: Vec<_> = consumers.filter(|(name, _)| **name > after).collect();
    let (arn, mut out) = (named.arn(call), call.answer(256));
    out.objects(Names::of("Consumers"), rest.iter().take(limit), |out, (name, consumer)| {
        write(out, &arn, name, consumer);
    });
    if rest.len() > limit {
        paging::write(&mut out, call, rest[limit - 1].0)?;
    }
    Ok(out)
}
