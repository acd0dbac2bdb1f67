//! What changes for a bridge whose definition stays as it is.

use std::collections::BTreeSet;

use isthmus_model::advisory::TOPIC_EXCHANGE;
use isthmus_model::{SettingKind, Value};

use super::UNROUTABLE;
use super::keys::Keys;
use crate::conversion::Origin;
use crate::{Conversion, Flag};

/// Queues by virtual host and name.
pub(super) type Queues = BTreeSet<(String, String)>;

/// The queues that are subscribed to an SNS topic without raw message delivery.
pub(super) fn queues_with_envelopes(conversion: &Conversion) -> Queues {
    let subscriptions = conversion.settings(SettingKind::Subscription);
    let queues = subscriptions.iter().filter_map(|(key, table)| {
        let is_raw = matches!(
            table.get("attributes"),
            Some(Value::Map(attributes)) if attributes.get("RawMessageDelivery").is_some()
        );
        let name = table.get("endpoint")?.as_str()?.rsplit(':').next()?;
        (table.get("protocol")?.as_str()? == "sqs" && !is_raw)
            .then(|| (key.vhost.to_string(), name.to_owned()))
    });
    queues.collect()
}

/// The effects of the flags that were disabled, and of new defaults. `subscribed` is from [`queues_with_envelopes`].
pub(super) fn of(
    conversion: &Conversion,
    keys: Keys<'_>,
    subscribed: &Queues,
) -> Vec<&'static str> {
    let (source, destination) = (keys.protocol("src"), keys.protocol("dest"));
    let is_to_aws = matches!(destination, "sqs" | "sns");
    let is_to_local = keys.local_vhost("dest").is_some();
    let is_to_fifo = keys.text("dest-uri").is_some_and(|uri| uri.ends_with(".fifo"));
    let is_move = keys.has("migration");
    let effects = [
        (
            Flag::AwsSemantics,
            source == "sqs" && destination == "lambda",
            "Messages that the function fails now return to the SQS queue, so that queue's \
             visibility timeout and redrive policy apply to them. Check both.",
        ),
        (
            Flag::BridgeEnvelopes,
            (destination == "sqs" || is_to_local)
                && keys.local_source_queue().is_some_and(|queue| subscribed.contains(&queue)),
            "SQS consumers behind it now receive SNS notifications in their envelope. If they expect \
             the message itself, set `RawMessageDelivery` on the source queue's subscription.",
        ),
        (
            Flag::BridgePassthrough,
            is_to_aws && is_to_fifo && !is_move && !keys.has("dest-deduplication-id"),
            "It now keeps the deduplication ID of an SQS or SNS sender, so the destination drops a \
             message whose ID another sender has used there in the last five minutes. Set \
             `dest-deduplication-id` if senders' IDs can collide.",
        ),
        (
            Flag::BridgePassthrough,
            destination == "sns" && !keys.has("dest-overflow"),
            "It now forwards all attributes of an SNS publisher instead of ten, and SNS does not \
             deliver more than ten to SQS subscriptions with raw message delivery. Set \
             `dest-overflow` to `pack` if the topic has such subscriptions.",
        ),
        (
            Flag::FleetProtection,
            source == "sqs" && is_to_local && addresses_devices(keys),
            "It now dead-letters the messages for a device that has no subscription or a full \
             queue, instead of waiting for it. Set `unroutable` to `hold` to keep waiting.",
        ),
        (
            Flag::FleetProtection,
            is_to_aws && !is_move && adds_topic(keys),
            "It now adds the attribute `x-isthmus-topic`, which counts towards the limit of ten \
             attributes. Set `dest-marks` to false if consumers must not get it.",
        ),
        (
            Flag::PipelineDefaults,
            is_to_local && (source == "kinesis" || keys.has("src-super-stream")),
            "It now merges the shards of its source by arrival time, so a shard that lags delays the \
             others. The order within each shard stays.",
        ),
    ];
    let changed =
        |(flag, applies, detail)| (applies && conversion.was_disabled(flag)).then_some(detail);
    let is_from_topic = source == "mqtt"
        || source == "openwire"
            && keys.text("src-address").is_some_and(|it| it.starts_with("topic"));
    let is_old = conversion.origin != Origin::Document;
    let of_release = [
        (
            destination == "lambda" && !keys.has("dest-report-batch-item-failures"),
            "It now retries the messages that the function lists in `batchItemFailures`, instead of \
             deleting them. Set `dest-report-batch-item-failures` to false to ignore such reports.",
        ),
        (
            source == "sqs" && is_to_local && may_name_queues(keys),
            "A message that it sends to the default exchange now needs the owner's write permission \
             on its queue, and is dead-lettered otherwise. Grant that permission.",
        ),
        (
            is_from_topic && !is_move && feeds_another_exchange(keys),
            "It now dead-letters a message that reaches no queue, instead of dropping it. Set \
             `unroutable` to `drop` if such messages are expected.",
        ),
    ];
    let of_release = of_release.into_iter().filter(|(applies, _)| is_old && *applies);
    effects.into_iter().filter_map(changed).chain(of_release.map(|(_, detail)| detail)).collect()
}

/// Release 0.5 reaches the default exchange from SQS only through a template.
fn may_name_queues(keys: Keys<'_>) -> bool {
    let is_template = |key| keys.text(key).is_some_and(|text| text.contains("${"));
    keys.text("dest-exchange").is_some_and(|name| name.starts_with("${"))
        && is_template("dest-exchange-key")
}

fn feeds_another_exchange(keys: Keys<'_>) -> bool {
    keys.text("dest-exchange").is_some_and(|name| name != TOPIC_EXCHANGE)
        && !keys.has("dest-topic")
        && !keys.has(UNROUTABLE)
}

/// Whether each message goes to an MQTT topic of its own, and may be dead-lettered.
fn addresses_devices(keys: Keys<'_>) -> bool {
    let is_topic_exchange = keys.text("dest-exchange") == Some(TOPIC_EXCHANGE);
    let key = keys.text("dest-exchange-key").filter(|_| is_topic_exchange);
    keys.text("dest-topic").or(key).is_some_and(|topic| topic.contains("${"))
        && matches!(keys.text(UNROUTABLE), None | Some("dead-letter"))
}

fn adds_topic(keys: Keys<'_>) -> bool {
    keys.text("src-exchange") == Some(TOPIC_EXCHANGE)
        && keys.local_vhost("src").is_some()
        && keys.get("dest-marks") != Some(&Value::Bool(false))
}
