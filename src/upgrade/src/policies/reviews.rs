//! Queues and policies that are stored as before, but have another effect now.

use isthmus_contract::jms::stream_options;
use isthmus_core::dedup::DedupOptions;
use isthmus_core::policy::{Effective, Policies, follows_4_3};
use isthmus_model::stream::StreamOptions;
use isthmus_model::{QueueDef, RabbitMqRules, SettingKind, Table, Value, binding};

use super::{notice, queues, ranked};
use crate::conversion::Origin;
use crate::{Action, Conversion, Flag, Notice};

/// SQS's default and highest `MaximumMessageSize`, which limits no other protocol.
const SQS_BYTES_MAX: u32 = 1 << 20;

const TYPED_SELECTORS: &str = "A string from an OpenWire or AMQP sender no longer equals a number \
                               or a boolean, so \"5\" does not match 'code = 5'. Check the types \
                               that the senders use.";

pub(super) fn add(conversion: &mut Conversion, policies: &Policies) {
    if conversion.origin == Origin::Document {
        return;
    }
    review_policies(conversion);
    for (vhost, def, attributes) in queues(conversion) {
        let effective = || policies.of_queue(&vhost, &def);
        let without = |flag, review: &dyn Fn() -> Option<String>| {
            conversion.was_disabled(flag).then(review).flatten()
        };
        let details = [
            without(Flag::StreamPolicyRetention, &|| retention(&def, effective)),
            without(Flag::StreamArguments, &|| options_in_name(&def)),
            without(Flag::SqsQueueSettings, &|| sqs_settings(&attributes)),
            without(Flag::TypedSelectors, &|| selector(&def)),
            deduplication(&def, effective),
            arguments_of_4_3(&def),
        ];
        for detail in details.into_iter().flatten() {
            conversion.notify(Notice::new(Action::Review, "queue", &vhost, &def.name, detail));
        }
    }
}

fn review_policies(conversion: &mut Conversion) {
    for stored in ranked(conversion, SettingKind::Policy).values().flatten() {
        let definition = stored.policy.definition();
        let mut targets = definition.forward_to.iter().flat_map(|targets| targets.iter());
        if conversion.was_disabled(Flag::TypedSelectors) && targets.any(|it| it.selector.is_some())
        {
            let detail = format!("Its selectors may forward fewer messages. {TYPED_SELECTORS}");
            conversion.notify(notice(Action::Review, &stored.key, detail));
        }
        if conversion.was_disabled(Flag::VirtualTopicWildcards)
            && definition.virtual_topic_prefix.is_some()
        {
            let detail = "Consumers and queues with a wildcard in their name now collect its \
                          virtual topics. Give such consumers the permission to create a queue \
                          with that name.";
            conversion.notify(notice(Action::Review, &stored.key, detail.to_owned()));
        }
    }
}

fn retention(def: &QueueDef, effective: impl Fn() -> Effective) -> Option<String> {
    let now = def.is_stream().then(|| effective().stream_options(def, None))?;
    let before = now.least(StreamOptions::of(&def.arguments));
    ((now.age_ms_max, now.bytes_max) != (before.age_ms_max, before.bytes_max)).then(|| {
        "Its policy now overrides the shorter retention in its arguments, so it keeps more \
         messages. Lower the policy's retention if the disks lack the space."
            .to_owned()
    })
}

fn options_in_name(def: &QueueDef) -> Option<String> {
    let (stream, _) = stream_options::split(&def.name)?;
    Some(format!(
        "JMS and AMQP 1.0 clients now read this name as the stream '{stream}' with options. Its \
         messages stay. Move them to a queue with another name."
    ))
}

fn sqs_settings(attributes: &Table) -> Option<String> {
    let number = |name| attributes.get(name).and_then(Value::as_str)?.parse::<u32>().ok();
    let delays = number("DelaySeconds").is_some_and(|seconds| seconds > 0);
    let limits = number("MaximumMessageSize").is_some_and(|bytes| bytes < SQS_BYTES_MAX);
    (delays || limits).then(|| {
        "Its DelaySeconds and MaximumMessageSize now apply to publishers of all protocols, not only \
         to SQS. Reset them if those publishers must not be delayed or refused."
            .to_owned()
    })
}

fn selector(def: &QueueDef) -> Option<String> {
    let selector = def.arguments.get(binding::SELECTOR)?.as_str()?;
    Some(format!("Its selector \"{selector}\" may match fewer new messages. {TYPED_SELECTORS}"))
}

fn deduplication(def: &QueueDef, effective: impl Fn() -> Effective) -> Option<String> {
    DedupOptions::of(&def.arguments).ok()?.filter(|_| !def.is_stream())?;
    effective().deduplicates_by_default(def).then(|| {
        "It has no cache arguments, so it drops a message only while another with the same key is \
         queued. If it must also drop repeats of consumed messages, give it a policy with \
         'x-cache-size'."
            .to_owned()
    })
}

fn arguments_of_4_3(def: &QueueDef) -> Option<String> {
    follows_4_3(def, RabbitMqRules::default()).then(|| {
        "Its arguments now select the rules of RabbitMQ 4.3: a nack is no failure, and the retry \
         delay grows only with 'delayed-retry-max'. Let its consumers use basic.reject for failures."
            .to_owned()
    })
}
