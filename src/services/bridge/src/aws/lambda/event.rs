//! The records of an SQS event or a Kinesis event.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_aws_mapping::Attribute;
use isthmus_aws_mapping::checksum::{md5_of_all, md5_of_text};
use isthmus_aws_mapping::head::Field;
use isthmus_model::{EncodingId, Value};
use serde_json::{Map, Value as Json, json};

use crate::aws::outbound;
use crate::context::Context;
use crate::definition::{Input, Invoking, Order, Service};
use crate::message::{Message, ShardRecord, hash};

/// The account of a source that is no queue of SQS or of this broker.
const NO_ACCOUNT: &str = "000000000000";

/// The queue or stream that events name as their source.
pub(crate) struct Origin {
    arn: String,
    region: String,
    /// Stands for the execution role, which the bridge does not know.
    identity: String,
}

impl Origin {
    pub(crate) fn of(cx: &Context, function: &Service) -> Origin {
        let input = &cx.definition.input;
        let is_stream = cx.definition.sends_kinesis_events();
        let account_of = |vhost: &str| cx.shared.endpoint.get().map(|aws| aws.account(vhost));
        let (region, account) = match input {
            Input::Kinesis(stream, _) if is_stream => {
                (&stream.region, stream.resource.split(':').nth(4).map(str::to_owned))
            }
            Input::SuperStream(place, _) if is_stream => {
                (&function.region, account_of(&place.vhost))
            }
            Input::Sqs(queue, _) => {
                (&queue.region, queue.resource.rsplit('/').nth(1).map(str::to_owned))
            }
            Input::Local(place, _) => (&function.region, account_of(&place.vhost)),
            _ => (&function.region, None),
        };
        let partition = function.resource.split(':').nth(1).unwrap_or_default();
        let account = account.as_deref().unwrap_or(NO_ACCOUNT);
        let name = input.queue_name().unwrap_or(&cx.name);
        let arn = match is_stream {
            true => format!("arn:{partition}:kinesis:{region}:{account}:stream/{name}"),
            false => format!("arn:{partition}:sqs:{region}:{account}:{name}"),
        };
        let identity = format!("arn:{partition}:iam::{account}:role/isthmus-bridge");
        Origin { arn, region: region.clone(), identity }
    }
}

/// The record of `message`, or why it can have none.
pub(crate) fn record(
    cx: &Context,
    function: &Service,
    how: &Invoking,
    origin: &Origin,
    message: &Message,
) -> Result<Json, String> {
    if let Some(record) = &message.shard_record {
        return Ok(kinesis_record(origin, record, &message.body));
    }
    let view = message.reception.as_ref().and_then(|reception| reception.view.as_ref());
    let is_changed = cx.definition.changes_content() || cx.definition.changes.fields.is_some();
    let entry;
    let (body, attributes) = match view.filter(|_| !is_changed) {
        Some(view) => (&view["Body"], &view["MessageAttributes"]),
        None => {
            entry = outbound::entry(message, function, &how.sending, None)?.show();
            (&entry["MessageBody"], &entry["MessageAttributes"])
        }
    };
    let has_own_group = view.is_none() || cx.definition.changes.group.is_some();
    let view = view.map_or_else(|| Cow::Owned(remote_view(cx, message)), Cow::Borrowed);
    let mut system = view["Attributes"].clone();
    system["ApproximateReceiveCount"] = message.receive_count().to_string().into();
    if let Some(group) = message.properties.group_id.as_ref().filter(|_| has_own_group) {
        system["MessageGroupId"] = group.as_str().into();
    }
    // A filter of fields replaces an ID that is the hash of the body.
    if let Some(head) = message.aws_head().filter(|_| cx.definition.changes.fields.is_some())
        && let Some(id) = head.text(Field::DeduplicationId)
        && let Some(shown) = system.get_mut("MessageDeduplicationId")
    {
        *shown = id.into();
    }
    let attributes: Vec<_> = attributes.as_object().into_iter().flatten().collect();
    let mut record = json!({
        "messageId": view["MessageId"],
        "receiptHandle": view["ReceiptHandle"],
        "body": body,
        "attributes": system,
        "messageAttributes": attributes.iter().map(in_lambdas_casing).collect::<Map<_, _>>(),
        "md5OfBody": hex(md5_of_text(body.as_str().unwrap_or_default())),
        "eventSource": "aws:sqs",
        "eventSourceARN": origin.arn,
        "awsRegion": origin.region,
    });
    if let Some(md5) = md5_of_all(&attributes.iter().map(decoded).collect::<Vec<_>>()) {
        record["md5OfMessageAttributes"] = hex(md5).into();
    }
    Ok(record)
}

fn kinesis_record(origin: &Origin, record: &ShardRecord, data: &[u8]) -> Json {
    let ShardRecord { shard_id, sequence_number, partition_key, arrived_ms } = record;
    json!({
        "kinesis": {
            "kinesisSchemaVersion": "1.0",
            "partitionKey": partition_key,
            "sequenceNumber": sequence_number,
            "data": STANDARD.encode(data),
            "approximateArrivalTimestamp": *arrived_ms as f64 / 1000.0,
        },
        "eventSource": "aws:kinesis",
        "eventVersion": "1.0",
        "eventID": format!("{shard_id}:{sequence_number}"),
        "eventName": "aws:kinesis:record",
        "invokeIdentityArn": origin.identity,
        "awsRegion": origin.region,
        "eventSourceARN": origin.arn,
    })
}

/// The id, handle and system attributes of a message that was not received through this broker's SQS.
fn remote_view(cx: &Context, message: &Message) -> Json {
    let (properties, own_id) = (&message.properties, message.retry_id);
    let is_of_sqs = matches!(cx.definition.input, Input::Sqs(..))
        || matches!(message.head, Some((EncodingId::AWS, _)));
    let id = properties.message_id.as_ref().and_then(Value::as_str).filter(|_| is_of_sqs);
    let handle = message.reception.as_ref().and_then(|reception| reception.handle.clone());
    let handle = handle.unwrap_or_else(|| {
        let count = message.receive_count().to_be_bytes();
        STANDARD.encode(hash(&[&own_id.to_be_bytes(), &count]).to_be_bytes())
    });
    let first_ms = message.reception.as_ref().map_or(cx.env().now_ms(), |each| each.first_ms);
    let mut system = json!({
        "SentTimestamp": first_ms.saturating_sub(message.waited_ms).to_string(),
        "SenderId": properties.user_id.as_deref().unwrap_or(NO_ACCOUNT),
        "ApproximateFirstReceiveTimestamp": first_ms.to_string(),
    });
    if let Some(trace) = properties.headers.get("AWSTraceHeader").and_then(Value::as_str) {
        system["AWSTraceHeader"] = trace.into();
    }
    if cx.definition.order != Order::None {
        system["MessageGroupId"] = "default".into();
        system["MessageDeduplicationId"] = format!("{own_id:032x}").into();
        // It must grow, also after the source's tags have started again.
        system["SequenceNumber"] =
            format!("{first_ms:013}{:07}", message.receipt.tag % 10_000_000).into();
    }
    json!({
        "MessageId": id.map_or_else(|| uuid(own_id), str::to_owned),
        "ReceiptHandle": handle,
        "Attributes": system,
    })
}

fn in_lambdas_casing((name, value): &(&String, &Json)) -> (String, Json) {
    let mut shown =
        json!({ "stringListValues": [], "binaryListValues": [], "dataType": value["DataType"] });
    for (from, to) in [("StringValue", "stringValue"), ("BinaryValue", "binaryValue")] {
        if let Some(value) = value.get(from) {
            shown[to] = value.clone();
        }
    }
    ((*name).clone(), shown)
}

fn decoded<'j>(&(name, value): &(&'j String, &'j Json)) -> Attribute<'j> {
    let text = |field: &str| value[field].as_str();
    Attribute {
        name: name.as_str().into(),
        kind: text("DataType").unwrap_or_default().into(),
        value: match text("BinaryValue") {
            Some(base64) => STANDARD.decode(base64).unwrap_or_default().into(),
            None => text("StringValue").unwrap_or_default().as_bytes().into(),
        },
    }
}

fn hex(md5: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(md5))
}

/// `id` as a UUID of version 4.
fn uuid(id: u128) -> String {
    let text = format!("{id:032x}");
    let [a, b, c, d, e] = [0..8, 8..12, 13..16, 17..20, 20..32].map(|part| &text[part]);
    format!("{a}-{b}-4{c}-8{d}-{e}")
}
