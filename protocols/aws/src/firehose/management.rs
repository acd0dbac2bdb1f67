//! Delivery streams for the management API. Configurations have the form of AWS's API.

use isthmus_model::CommandError;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::kinesis::arn::{is_name, stream_arn};
use crate::managed_stream::{DataEncoding, Managed, REGION, TagChanges};

const NAME: &str = "DeliveryStreamName";

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Operation {
    /// The input of CreateDeliveryStream, where `source` may name a data stream of the same account.
    Create(Map<String, Value>),
    Describe {},
    /// The input of UpdateDestination; the version and the destination's id are optional.
    Update(Map<String, Value>),
    Tag {
        tags: TagChanges,
    },
    Put {
        data: String,
        #[serde(default)]
        encoding: DataEncoding,
    },
    Delete {},
}

pub(crate) async fn execute(stream: &Managed, operation: Operation) -> Result<Value, CommandError> {
    let run = |operation, mut parameters: Value| {
        parameters[NAME] = (&*stream.name).into();
        stream.run(operation, parameters)
    };
    let describe = || async {
        let mut answer = run("DescribeDeliveryStream", json!({})).await?;
        Ok::<_, CommandError>(answer["DeliveryStreamDescription"].take())
    };
    match operation {
        Operation::Create(mut input) => {
            check_name(stream, &input)?;
            expand_source(stream, &mut input)?;
            run("CreateDeliveryStream", input.into()).await?;
        }
        Operation::Describe {} => {
            let mut description = describe().await?;
            // AWS's description has this one secret.
            let splunk = description.pointer_mut("/Destinations/0/SplunkDestinationDescription");
            splunk.and_then(Value::as_object_mut).and_then(|splunk| splunk.remove("HECToken"));
            description["Tags"] = run("ListTagsForDeliveryStream", json!({})).await?["Tags"].take();
            return Ok(description);
        }
        Operation::Update(mut input) => {
            check_name(stream, &input)?;
            let current = describe().await?;
            let (version, id) =
                (&current["VersionId"], &current["Destinations"][0]["DestinationId"]);
            input.entry("CurrentDeliveryStreamVersionId").or_insert_with(|| version.clone());
            input.entry("DestinationId").or_insert_with(|| id.clone());
            run("UpdateDestination", input.into()).await?;
        }
        Operation::Tag { tags } => {
            let pair = |(key, value): (String, Value)| json!({ "Key": key, "Value": value });
            let (removed, set) = (tags.removed(), Vec::from_iter(tags.set().into_iter().map(pair)));
            if !removed.is_empty() {
                run("UntagDeliveryStream", json!({ "TagKeys": removed })).await?;
            }
            if !set.is_empty() {
                run("TagDeliveryStream", json!({ "Tags": set })).await?;
            }
        }
        Operation::Put { data, encoding } => {
            let put = run("PutRecord", json!({ "Record": { "Data": encoding.to_base64(data) } }));
            return Ok(json!({ "record_id": put.await?["RecordId"] }));
        }
        Operation::Delete {} => drop(run("DeleteDeliveryStream", json!({})).await?),
    }
    Ok(Value::Null)
}

/// Replaces `source` by the members that AWS's API has for it.
fn expand_source(stream: &Managed, input: &mut Map<String, Value>) -> Result<(), CommandError> {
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
fn check_name(stream: &Managed, input: &Map<String, Value>) -> Result<(), CommandError> {
    match input.get(NAME).filter(|name| **name != *stream.name) {
        Some(other) => Err(CommandError::Invalid(format!(
            "{NAME} is {other}, but the request is for '{}'; remove it, or use the same name",
            stream.name
        ))),
        None => Ok(()),
    }
}
