//! SQS for the management API. Its requests become SQS operations of the same user, so validation,
//! permissions and IAM policies are those that an SDK meets.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::{Client, Peer, User};
use isthmus_model::{
    CommandError, NOT_YET, QueueDef, Table, Value as Stored, attributes as stored,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::overview::REGION;
use super::settings::{
    BY_GROUP, POLICY, REDRIVE, REDRIVE_ALLOW, RETENTION, SQS_SSE, default_of, is_fifo, wrong,
};
use super::{SERVICE, manage, reroute, tags};
use crate::address::{arn, url};
use crate::call::Call;
use crate::connection::{Caller, Connection};
use crate::endpoint::Shared;
use crate::error::{Code, Error};
use crate::protocol::{Names, Protocol, read_json};
use crate::service::invalid_action;
use crate::transport::Headers;
use crate::value::Fields;

/// A request of the management API about one queue.
pub struct QueueRequest {
    /// Who asks.
    pub user: Arc<dyn User>,
    /// From where.
    pub peer: Peer,
    /// The user's session in the queue's virtual host.
    pub client: Client,
    /// That virtual host.
    pub vhost: Arc<str>,
    /// The queue's name.
    pub name: Arc<str>,
    /// Set if `update` is to create the queue.
    pub def: Option<QueueDef>,
    /// `{OPERATION: BODY}`
    pub operation: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Operation {
    Update(Settings),
    Send {
        body: String,
        group_id: Option<String>,
        deduplication_id: Option<String>,
        delay_seconds: Option<i64>,
        #[serde(default)]
        attributes: Map<String, Value>,
    },
    Receive {
        count: Option<i64>,
        visibility_timeout: Option<i64>,
        #[serde(default)]
        wait_seconds: i64,
    },
    DeleteMessage {
        receipt_handle: String,
    },
}

/// Attributes by their names in SQS, and tags. Null resets an attribute and removes a tag.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Settings {
    attributes: Map<String, Value>,
    tags: BTreeMap<String, Option<String>>,
}

impl Settings {
    fn tags_to_set(&self) -> Value {
        self.tags
            .iter()
            .filter_map(|(key, value)| Some((key.as_str(), value.as_deref()?)))
            .collect()
    }

    fn asks_for_fifo(&self) -> bool {
        let is_true = |value: &Value| text(value).trim().eq_ignore_ascii_case("true");
        self.attributes.get("FifoQueue").is_some_and(is_true)
    }
}

/// Executes a request. The answer is null if there is nothing to return.
pub(crate) async fn manage(
    shared: Arc<Shared>,
    request: QueueRequest,
) -> Result<Value, CommandError> {
    let QueueRequest { user, peer, client, vhost, name, def, operation } = request;
    let operation = serde_json::from_value(operation)
        .map_err(|error| CommandError::Invalid(error.to_string()))?;
    let account = shared.accounts.of(&vhost).into_owned();
    let (connection, caller) = Connection::of_management(shared, user, peer, vhost, client);
    let queue = Managed { connection, caller, headers: Headers::default(), account, name };
    queue.execute(operation, def).await.map_err(command_error)
}

fn command_error(error: Error) -> CommandError {
    let why = error.message.into_owned();
    match error.code {
        Code::QueueDoesNotExist => CommandError::NotFound(why),
        Code::AccessDenied => CommandError::Refused(why),
        Code::ServiceUnavailable | Code::InternalFailure if !why.ends_with(NOT_YET) => {
            CommandError::Unavailable(why)
        }
        _ => CommandError::Invalid(why),
    }
}

/// A queue, and the caller's way to it.
struct Managed {
    connection: Connection,
    caller: Arc<Caller>,
    headers: Headers,
    account: String,
    name: Arc<str>,
}

impl Managed {
    async fn execute(&self, operation: Operation, def: Option<QueueDef>) -> Result<Value, Error> {
        match operation {
            Operation::Update(settings) => {
                match def {
                    Some(def) => self.create(def, &settings).await?,
                    None => self.update(&settings).await?,
                }
                Ok(Value::Null)
            }
            Operation::Send { body, group_id, deduplication_id, delay_seconds, attributes } => {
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
                Ok(
                    json!({ "message_id": sent["MessageId"], "sequence_number": sent["SequenceNumber"] }),
                )
            }
            Operation::Receive { count, visibility_timeout, wait_seconds } => {
                let parameters = json!({
                    "MaxNumberOfMessages": count,
                    "VisibilityTimeout": visibility_timeout,
                    "WaitTimeSeconds": wait_seconds,
                    "AttributeNames": ["All"],
                    "MessageAttributeNames": ["All"],
                });
                let answer = self.run("ReceiveMessage", parameters).await?;
                let messages = answer["Messages"].as_array().into_iter().flatten();
                Ok(json!({ "messages": messages.map(received).collect::<Value>() }))
            }
            Operation::DeleteMessage { receipt_handle } => {
                self.run("DeleteMessage", json!({ "ReceiptHandle": receipt_handle })).await?;
                Ok(Value::Null)
            }
        }
    }

    fn call(&self, operation: &'static str) -> Call<'_> {
        Call {
            connection: &self.connection,
            caller: &self.caller,
            region: REGION,
            method: "POST",
            // The path selects the account in which a queue is created.
            path: &self.account,
            headers: &self.headers,
            protocol: Protocol::Json,
            service: &SERVICE,
            operation,
            events: None,
        }
    }

    /// The body of a request about this queue.
    fn body(&self, mut parameters: Value) -> String {
        parameters["QueueUrl"] = url("", &self.account, &self.name).into();
        parameters.to_string()
    }

    /// Runs an operation of SQS's table.
    async fn run(&self, name: &'static str, parameters: Value) -> Result<Value, Error> {
        let operation = SERVICE.operations.iter().find(|operation| operation.name == name);
        let operation = operation.ok_or_else(|| invalid_action(name))?;
        let (call, body) = (self.call(name), self.body(parameters));
        let parameters = read_json(&body)?;
        let answer = (operation.execute)(&call, Fields::of(&parameters, Protocol::Json)).await?;
        serde_json::from_slice(&answer.finish(""))
            .map_err(|error| Error::new(Code::InternalFailure, error.to_string()))
    }

    /// CreateQueue, with the arguments and under any name that the broker allows.
    async fn create(&self, def: QueueDef, settings: &Settings) -> Result<(), Error> {
        if is_fifo(&self.name) || settings.asks_for_fifo() {
            self.check_can_be_fifo(&def.arguments)?;
        }
        let attributes = self.attributes(settings);
        let body = self.body(json!({ "Attributes": attributes, "tags": settings.tags_to_set() }));
        let parameters = read_json(&body)?;
        let (call, fields) = (self.call("CreateQueue"), Fields::of(&parameters, Protocol::Json));
        // RabbitMQ's tools use the same route, and their messages must not begin to expire.
        manage::declare(&call, fields, def, manage::Retention::Unlimited).await.map(drop)
    }

    /// SetQueueAttributes, UntagQueue and TagQueue.
    async fn update(&self, settings: &Settings) -> Result<(), Error> {
        let tags = settings.tags_to_set();
        let body = self.body(json!({ "Attributes": self.attributes(settings), "Tags": tags }));
        let parameters = read_json(&body)?;
        let fields = Fields::of(&parameters, Protocol::Json);
        // An invalid tag is refused before anything changes.
        let has_tags = !tags::read(fields, Names("Tags", "Tag"))?.set.is_empty();
        if !settings.attributes.is_empty() {
            let call = self.call("SetQueueAttributes");
            let setting = async {
                self.set_attributes(&call, fields, settings).await.map(|()| call.answer(0))
            };
            reroute(&call, setting).await?;
        }
        let removed = settings.tags.iter().filter(|(_, value)| value.is_none());
        let removed: Vec<&String> = removed.map(|(key, _)| key).collect();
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
        settings: &Settings,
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
        let converts = settings.asks_for_fifo() && !named.queue.is_fifo;
        if converts {
            self.check_can_be_fifo(named.queue.arguments())?;
            let scope = settings.attributes.get("DeduplicationScope").and_then(Value::as_str);
            more.push((stored::GROUPS.to_owned(), Stored::String("strict".to_owned())));
            more.push((BY_GROUP.to_owned(), Stored::Bool(scope == Some("messageGroup"))));
        }
        manage::update(call, &named, named.queue.is_fifo || converts, fields, Table(more)).await
    }

    fn check_can_be_fifo(&self, arguments: &Table) -> Result<(), Error> {
        if !is_fifo(&self.name) {
            return Err(wrong("FifoQueue", " Reason: The name of a FIFO queue must end in .fifo."));
        }
        if arguments.get("x-max-priority").is_some() {
            let text = "A name that ends in .fifo is that of a FIFO queue, which has no priorities. \
                        Remove x-max-priority, or choose another name.";
            return Err(Error::new(Code::InvalidParameterValue, text));
        }
        Ok(())
    }

    /// The attributes as SQS takes them: as text, and with ARNs in place of queue names.
    fn attributes(&self, settings: &Settings) -> Value {
        let one = |name: &str, value: &Value| match (name, value) {
            (RETENTION | SQS_SSE, Value::Null) => None,
            (_, Value::Null) => Some(default_of(name).unwrap_or_default()),
            (REDRIVE | REDRIVE_ALLOW, _) => Some(self.with_arns(text(value))),
            _ => Some(text(value)),
        };
        let all = settings.attributes.iter();
        all.filter_map(|(name, value)| Some((name.as_str(), one(name, value)?))).collect()
    }

    /// A redrive policy or redrive allow policy, in which a queue's name becomes its ARN.
    fn with_arns(&self, policy: String) -> String {
        let Ok(Value::Object(mut fields)) = serde_json::from_str(&policy) else { return policy };
        let expand = |queue: &mut Value| {
            if let Some(name) = queue.as_str().filter(|name| !name.starts_with("arn:")) {
                *queue = arn(REGION, &self.account, name).into();
            }
        };
        fields.get_mut("deadLetterTargetArn").into_iter().for_each(expand);
        let sources = fields.get_mut("sourceQueueArns").and_then(Value::as_array_mut);
        sources.into_iter().flatten().for_each(expand);
        Value::Object(fields).to_string()
    }
}

/// SQS has only text, where JSON invites numbers, booleans and objects.
fn text(value: &Value) -> String {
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

/// A message of ReceiveMessage's answer, in the names of the management API.
fn received(message: &Value) -> Value {
    let system = &message["Attributes"];
    let number = |name: &str| system[name].as_str().and_then(|text| text.parse::<u64>().ok());
    let attributes = message["MessageAttributes"].as_object().into_iter().flatten();
    let attributes = attributes.map(|(name, one)| {
        let value = one.get("StringValue").unwrap_or(&one["BinaryValue"]);
        (name.as_str(), json!({ "type": one["DataType"], "value": value }))
    });
    json!({
        "message_id": message["MessageId"],
        "receipt_handle": message["ReceiptHandle"],
        "body": message["Body"],
        "attributes": attributes.collect::<Value>(),
        "group_id": system["MessageGroupId"],
        "deduplication_id": system["MessageDeduplicationId"],
        "sequence_number": system["SequenceNumber"],
        "sender": system["SenderId"],
        "sent_at": number("SentTimestamp"),
        "receive_count": number("ApproximateReceiveCount"),
    })
}
