//! Queues for the management API.

use futures_util::TryFutureExt;
use isthmus_api::aws::{Pending, QueueOperations};
use isthmus_api::sqs::{
    AcceptedMessage, DeleteSqsMessage, ReceiveSqsMessages, SendSqsMessage, SqsMessage,
    SqsMessageAttribute, SqsMessages, SqsSettings,
};
use isthmus_model::{CommandError, QueueDef, Table, Value as Stored, attributes as stored};
use serde_json::{Value, json};

use super::{manage, reroute, tags};
use crate::common::address::{arn, url};
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::managed::{Managed, REGION, member, tags_to_remove, tags_to_set};
use crate::common::protocol::{Names, Protocol, read_json};
use crate::common::queue::settings::{
    BY_GROUP, POLICY, REDRIVE, REDRIVE_ALLOW, RETENTION, SQS_SSE, default_of, is_fifo, wrong,
};
use crate::common::value::Fields;

pub(crate) struct ManagedQueue(pub(crate) Managed);

impl QueueOperations for ManagedQueue {
    fn create(&self, def: QueueDef, settings: SqsSettings) -> Pending<'_, ()> {
        pending(async move { self.declare(def, &settings).await })
    }

    fn update(&self, settings: SqsSettings) -> Pending<'_, ()> {
        pending(async move { self.apply(&settings).await })
    }

    fn send(&self, message: SendSqsMessage) -> Pending<'_, AcceptedMessage> {
        let SendSqsMessage { body, group_id, deduplication_id, delay_seconds, attributes } =
            message;
        pending(async move {
            let attributes = attributes.iter().map(|(name, value)| {
                message_attribute(name, value).map(|value| (name.as_str(), value))
            });
            let parameters = json!({
                "MessageBody": body,
                "MessageGroupId": group_id,
                "MessageDeduplicationId": deduplication_id,
                "DelaySeconds": delay_seconds,
                "MessageAttributes": attributes.collect::<Result<Value, Error>>()?,
            });
            let sent = self.run("SendMessage", parameters).await?;
            Ok(AcceptedMessage {
                message_id: member(&sent, "MessageId").unwrap_or_default(),
                sequence_number: member(&sent, "SequenceNumber"),
            })
        })
    }

    fn receive(&self, request: ReceiveSqsMessages) -> Pending<'_, SqsMessages> {
        let ReceiveSqsMessages { count, visibility_timeout, wait_seconds } = request;
        pending(async move {
            let parameters = json!({
                "MaxNumberOfMessages": count,
                "VisibilityTimeout": visibility_timeout,
                "WaitTimeSeconds": wait_seconds,
                "AttributeNames": ["All"],
                "MessageAttributeNames": ["All"],
            });
            let response = self.run("ReceiveMessage", parameters).await?;
            let messages = response["Messages"].as_array().into_iter().flatten();
            Ok(SqsMessages { messages: messages.map(received).collect() })
        })
    }

    fn delete_message(&self, request: DeleteSqsMessage) -> Pending<'_, ()> {
        let parameters = json!({ "ReceiptHandle": request.receipt_handle });
        pending(self.run("DeleteMessage", parameters).map_ok(drop))
    }
}

fn pending<'a, T>(operation: impl Future<Output = Result<T, Error>> + Send + 'a) -> Pending<'a, T> {
    Box::pin(operation.map_err(command_error))
}

fn requests_fifo(settings: &SqsSettings) -> bool {
    let is_true = |value: &Value| text(value).trim().eq_ignore_ascii_case("true");
    settings.attributes.get("FifoQueue").is_some_and(is_true)
}

pub(super) fn command_error(error: Error) -> CommandError {
    let (code, why) = (error.code, error.into_explanation());
    match code {
        Code::QueueDoesNotExist => CommandError::NotFound(why),
        Code::AccessDenied => CommandError::Refused(why),
        Code::ServiceUnavailable | Code::InternalFailure => CommandError::Unavailable(why),
        _ => CommandError::Invalid(why),
    }
}

impl ManagedQueue {
    /// The body of a request about this queue.
    fn body(&self, mut parameters: Value) -> String {
        parameters["QueueUrl"] = url("", &self.0.account, &self.0.name).into();
        parameters.to_string()
    }

    /// Runs an operation of SQS's table.
    async fn run(&self, name: &'static str, parameters: Value) -> Result<Value, Error> {
        self.0.execute(name, &self.body(parameters)).await
    }

    /// CreateQueue, with the arguments and under any name that the broker allows.
    async fn declare(&self, def: QueueDef, settings: &SqsSettings) -> Result<(), Error> {
        if is_fifo(&self.0.name) || requests_fifo(settings) {
            check_can_be_fifo(&self.0.name, &def.arguments)?;
        }
        let attributes = self.attributes(settings);
        let tags = tags_to_set(&settings.tags);
        let body = self.body(json!({ "Attributes": attributes, "tags": tags }));
        let parameters = read_json(&body)?;
        let (call, fields) = (self.0.call("CreateQueue"), Fields::of(&parameters, Protocol::Json));
        // RabbitMQ's tools use the same route, and their messages must not begin to expire.
        manage::declare(&call, fields, def, manage::Retention::Unlimited).await.map(drop)
    }

    /// SetQueueAttributes, UntagQueue and TagQueue.
    async fn apply(&self, settings: &SqsSettings) -> Result<(), Error> {
        let tags = tags_to_set(&settings.tags);
        let body = self.body(json!({ "Attributes": self.attributes(settings), "Tags": tags }));
        let parameters = read_json(&body)?;
        let fields = Fields::of(&parameters, Protocol::Json);
        // An invalid tag is refused before anything changes.
        let has_tags = !tags::read(fields, Names("Tags", "Tag"))?.set.is_empty();
        if !settings.attributes.is_empty() {
            let call = self.0.call("SetQueueAttributes");
            let setting = async {
                self.set_attributes(&call, fields, settings).await.map(|()| call.answer(0))
            };
            reroute(&call, setting).await?;
        }
        let removed = tags_to_remove(&settings.tags);
        if !removed.is_empty() {
            self.run("UntagQueue", json!({ "TagKeys": removed })).await?;
        }
        if has_tags {
            self.run("TagQueue", json!({ "Tags": tags })).await?;
        }
        Ok(())
    }

    /// SetQueueAttributes, with changes that SQS cannot express: no retention period, the default
    /// encryption, and FIFO order for a queue that another protocol has declared under a FIFO name.
    async fn set_attributes(
        &self,
        call: &Call<'_>,
        fields: Fields<'_, '_>,
        settings: &SqsSettings,
    ) -> Result<(), Error> {
        let named = match settings.attributes.keys().all(|name| name == POLICY) {
            true => call.queue_for_policy(fields).await?,
            false => call.queue_now(fields).await?,
        };
        let mut more = Vec::new();
        if settings.attributes.get(RETENTION).is_some_and(Value::is_null) {
            more.push((stored::RETENTION_MS.to_owned(), Stored::Null));
        }
        if settings.attributes.get(SQS_SSE).is_some_and(Value::is_null) {
            more.push((SQS_SSE.to_owned(), Stored::Null));
        }
        let converts = requests_fifo(settings) && !named.queue.is_fifo;
        if converts {
            check_can_be_fifo(&self.0.name, named.queue.arguments())?;
            let scope = settings.attributes.get("DeduplicationScope").and_then(Value::as_str);
            more.push((stored::GROUPS.to_owned(), Stored::String("strict".to_owned())));
            more.push((BY_GROUP.to_owned(), Stored::Bool(scope == Some("messageGroup"))));
        }
        manage::update(call, &named, named.queue.is_fifo || converts, fields, Table(more)).await
    }

    /// The attributes as SQS takes them: as text, and with ARNs in place of queue names.
    fn attributes(&self, settings: &SqsSettings) -> Value {
        let one = |name: &str, value: &Value| match (name, value) {
            (RETENTION | SQS_SSE, Value::Null) => None,
            (_, Value::Null) => Some(default_of(name).unwrap_or_default()),
            (REDRIVE | REDRIVE_ALLOW, _) => Some(with_arns(&self.0.account, text(value))),
            _ => Some(text(value)),
        };
        let all = settings.attributes.iter();
        all.filter_map(|(name, value)| Some((name.as_str(), one(name, value)?))).collect()
    }
}

pub(super) fn check_can_be_fifo(name: &str, arguments: &Table) -> Result<(), Error> {
    if !is_fifo(name) {
        return Err(wrong("FifoQueue", "The name of a FIFO queue must end in .fifo."));
    }
    if arguments.get("x-max-priority").is_some() {
        let text = "A name that ends in .fifo is that of a FIFO queue, which has no priorities. \
                        Remove x-max-priority, or choose another name.";
        return Err(Error::new(Code::InvalidParameterValue, text));
    }
    Ok(())
}

/// A redrive policy or redrive allow policy, in which a queue's name becomes its ARN.
pub(super) fn with_arns(account: &str, policy: String) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::from_str(&policy) else { return policy };
    let given = fields.clone();
    let expand = |queue: &mut Value| {
        if let Some(name) = queue.as_str().filter(|name| !name.starts_with("arn:")) {
            *queue = arn(REGION, account, name).into();
        }
    };
    fields.get_mut("deadLetterTargetArn").into_iter().for_each(expand);
    let sources = fields.get_mut("sourceQueueArns").and_then(Value::as_array_mut);
    sources.into_iter().flatten().for_each(expand);
    // SQS returns a policy as it was written.
    if fields == given { policy } else { Value::Object(fields).to_string() }
}

/// SQS has only text, where JSON invites numbers, booleans and objects.
pub(super) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A message attribute in SQS's form. It is given as text, a number, or `{"type": …, "value": …}`.
fn message_attribute(name: &str, given: &Value) -> Result<Value, Error> {
    let (kind, value) = match (given, given["type"].as_str(), &given["value"]) {
        (Value::String(_), ..) => ("String", given),
        (Value::Number(_), ..) => ("Number", given),
        (_, Some(kind), value @ (Value::String(_) | Value::Number(_))) => (kind, value),
        _ => {
            let text = format!(
                "attributes.{name} must be a string, a number, or an object with type and value"
            );
            return Err(Error::new(Code::InvalidParameterValue, text));
        }
    };
    let field = if kind.starts_with("Binary") { "BinaryValue" } else { "StringValue" };
    Ok(json!({ "DataType": kind, field: text(value) }))
}

/// A message of ReceiveMessage's response, in the names of the management API.
fn received(message: &Value) -> SqsMessage {
    let system = &message["Attributes"];
    let number = |name: &str| system[name].as_str().and_then(|text| text.parse::<u64>().ok());
    let attributes = message["MessageAttributes"].as_object().into_iter().flatten();
    let attributes = attributes.map(|(name, one)| {
        let data_type = member(one, "DataType").unwrap_or_default();
        let value = member(one, "StringValue").or_else(|| member(one, "BinaryValue"));
        (name.clone(), SqsMessageAttribute { data_type, value: value.unwrap_or_default() })
    });
    SqsMessage {
        message_id: member(message, "MessageId").unwrap_or_default(),
        receipt_handle: member(message, "ReceiptHandle").unwrap_or_default(),
        body: member(message, "Body").unwrap_or_default(),
        attributes: attributes.collect(),
        group_id: member(system, "MessageGroupId"),
        deduplication_id: member(system, "MessageDeduplicationId"),
        sequence_number: member(system, "SequenceNumber"),
        sender: member(system, "SenderId"),
        sent_at: number("SentTimestamp"),
        receive_count: number("ApproximateReceiveCount"),
    }
}
