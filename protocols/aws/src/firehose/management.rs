//! Delivery streams for the management API. Configurations have the form of AWS's API.

use isthmus_api::aws::{FirehoseOperations, Pending};
use isthmus_api::common::Object;
use isthmus_api::firehose::{
    ErrorRecordCount, ErrorRecordPage, FirehoseRecordId, PutFirehoseRecord, ReplayStarted,
    TagDeliveryStream,
};
use isthmus_model::CommandError;
use isthmus_model::stream::Start;
use serde_json::{Value, json};

use super::error_records::{self, ACTION};
use super::{missing, pause, replay};
use crate::common::managed::{
    Managed, REGION, command_error, member, tags_to_remove, tags_to_set, to_base64,
};
use crate::kinesis::arn::{is_name, stream_arn};

const NAME: &str = "DeliveryStreamName";

impl FirehoseOperations for Managed {
    fn create(&self, mut input: Object) -> Pending<'_, ()> {
        Box::pin(async move {
            check_name(self, &input)?;
            expand_source(self, &mut input)?;
            run(self, "CreateDeliveryStream", input.into()).await?;
            Ok(())
        })
    }

    fn describe(&self) -> Pending<'_, Value> {
        Box::pin(async move {
            let mut description = description(self).await?;
            // AWS's description has this one secret.
            let splunk = description.pointer_mut("/Destinations/0/SplunkDestinationDescription");
            splunk.and_then(Value::as_object_mut).and_then(|splunk| splunk.remove("HECToken"));
            description["Tags"] =
                run(self, "ListTagsForDeliveryStream", json!({})).await?["Tags"].take();
            Ok(description)
        })
    }

    fn update(&self, mut input: Object) -> Pending<'_, ()> {
        Box::pin(async move {
            check_name(self, &input)?;
            let current = description(self).await?;
            let (version, id) =
                (&current["VersionId"], &current["Destinations"][0]["DestinationId"]);
            input.entry("CurrentDeliveryStreamVersionId").or_insert_with(|| version.clone());
            input.entry("DestinationId").or_insert_with(|| id.clone());
            run(self, "UpdateDestination", input.into()).await?;
            Ok(())
        })
    }

    fn tag(&self, TagDeliveryStream { tags }: TagDeliveryStream) -> Pending<'_, ()> {
        Box::pin(async move {
            let pair = |(key, value): (String, Value)| json!({ "Key": key, "Value": value });
            let removed = tags_to_remove(&tags);
            let set = Vec::from_iter(tags_to_set(&tags).into_iter().map(pair));
            if !removed.is_empty() {
                run(self, "UntagDeliveryStream", json!({ "TagKeys": removed })).await?;
            }
            if !set.is_empty() {
                run(self, "TagDeliveryStream", json!({ "Tags": set })).await?;
            }
            Ok(())
        })
    }

    fn put(&self, record: PutFirehoseRecord) -> Pending<'_, FirehoseRecordId> {
        let parameters = json!({ "Record": { "Data": to_base64(record.data, record.encoding) } });
        Box::pin(async move {
            let response = run(self, "PutRecord", parameters).await?;
            Ok(FirehoseRecordId { record_id: member(&response, "RecordId").unwrap_or_default() })
        })
    }

    fn error_records(&self, offset: u64, limit: u64) -> Pending<'_, ErrorRecordPage> {
        Box::pin(async move {
            let call = self.call(ACTION);
            error_records::list(&call, &self.name, offset, limit).await.map_err(command_error)
        })
    }

    fn redrive(&self) -> Pending<'_, ErrorRecordCount> {
        Box::pin(async move {
            error_records::redrive(&self.call(ACTION), &self.name).await.map_err(command_error)
        })
    }

    fn replay(&self, from: Start) -> Pending<'_, ReplayStarted> {
        Box::pin(async move {
            replay::request(&self.call(ACTION), &self.name, from).await.map_err(command_error)
        })
    }

    fn resume(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            pause::resume(&self.call(ACTION), &self.name).await.map_err(command_error)
        })
    }

    fn acknowledge_losses(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            missing::acknowledge(&self.call(ACTION), &self.name).await.map_err(command_error)
        })
    }

    fn purge_errors(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            error_records::purge(&self.call(ACTION), &self.name).await.map_err(command_error)
        })
    }

    fn delete(&self) -> Pending<'_, ()> {
        Box::pin(async move { run(self, "DeleteDeliveryStream", json!({})).await.map(drop) })
    }
}

async fn run(
    stream: &Managed,
    operation: &'static str,
    mut parameters: Value,
) -> Result<Value, CommandError> {
    parameters[NAME] = (&*stream.name).into();
    stream.run(operation, parameters).await
}

async fn description(stream: &Managed) -> Result<Value, CommandError> {
    Ok(run(stream, "DescribeDeliveryStream", json!({})).await?["DeliveryStreamDescription"].take())
}

/// Replaces `source` by the members that AWS's API has for it.
fn expand_source(stream: &Managed, input: &mut Object) -> Result<(), CommandError> {
    const MEMBER: &str = "KinesisStreamSourceConfiguration";
    let Some(source) = input.remove("source") else { return Ok(()) };
    let name = source.as_str().filter(|name| is_name(name) && !input.contains_key(MEMBER));
    let name = name.ok_or_else(|| {
        CommandError::Invalid(format!("source must be the name of a data stream, without {MEMBER}"))
    })?;
    let source = json!({
        "KinesisStreamARN": stream_arn(REGION, &stream.account, name),
        "RoleARN": format!("arn:aws:iam::{}:role/firehose", stream.account),
    });
    input.insert(MEMBER.to_owned(), source);
    input.entry("DeliveryStreamType").or_insert_with(|| "KinesisStreamAsSource".into());
    Ok(())
}

/// A file that was written for another delivery stream is probably the wrong one.
fn check_name(stream: &Managed, input: &Object) -> Result<(), CommandError> {
    match input.get(NAME).filter(|name| **name != *stream.name) {
        Some(other) => Err(CommandError::Invalid(format!(
            "{NAME} is {other}, but the request is for '{}'; remove it, or use the same name",
            stream.name
        ))),
        None => Ok(()),
    }
}
