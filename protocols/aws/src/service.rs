//! From a request that was signed to its operation.

use crate::answer::Answer;
use crate::call::Call;
use crate::error::{Code, Error};
use crate::form::{self, Plus};
use crate::http::Headers;
use crate::protocol::{Protocol, TARGET};
use crate::value::{Fields, Value};
use crate::{manage, moves, receive, send, settle, sns, sts, tags};

/// The operations of SQS.
const OPERATIONS: [&str; 23] = [
    "AddPermission",
    "CancelMessageMoveTask",
    "ChangeMessageVisibility",
    "ChangeMessageVisibilityBatch",
    "CreateQueue",
    "DeleteMessage",
    "DeleteMessageBatch",
    "DeleteQueue",
    "GetQueueAttributes",
    "GetQueueUrl",
    "ListDeadLetterSourceQueues",
    "ListMessageMoveTasks",
    "ListQueueTags",
    "ListQueues",
    "PurgeQueue",
    "ReceiveMessage",
    "RemovePermission",
    "SendMessage",
    "SendMessageBatch",
    "SetQueueAttributes",
    "StartMessageMoveTask",
    "TagQueue",
    "UntagQueue",
];

/// The beginning of targets that are SQS'.
const SQS_TARGET: &str = "AmazonSQS.";

/// What a request asks for.
#[derive(Debug)]
pub(crate) struct Request<'r> {
    pub(crate) operation: &'static str,
    /// Some operations of SQS and SNS have the same name.
    pub(crate) is_sns: bool,
    pub(crate) fields: Value<'r>,
}

/// Reads a request: a JSON body, or the parameters of the URL and of a form.
///
/// # Errors
/// If it is malformed, or asks for what is not served here.
pub(crate) fn read<'r>(
    protocol: Protocol,
    headers: &Headers,
    query: &'r str,
    body: &'r [u8],
) -> Result<Request<'r>, Error> {
    let body = std::str::from_utf8(body)
        .map_err(|_| Error::new(Code::MalformedRequest, "The body is not valid UTF-8."))?;
    match protocol {
        Protocol::Json => {
            let operation = operation_of(headers.text(TARGET).unwrap_or_default())?;
            let fields = if body.is_empty() {
                Value::Map(Vec::new())
            } else {
                serde_json::from_str(body).map_err(|error| {
                    let text = format!("The body is not valid JSON: {error}");
                    Error::new(Code::MalformedRequest, text)
                })?
            };
            Ok(Request { operation, is_sns: false, fields })
        }
        Protocol::Query => {
            let Value::Map(mut fields) = form::read(query, Plus::Plus)? else {
                return Err(Error::new(Code::MalformedRequest, "The URL has no parameters."));
            };
            if let Value::Map(of_body) = form::read(body, Plus::Space)? {
                fields.extend(of_body);
            }
            let fields = Value::Map(fields);
            let asked = Fields::of(&fields, protocol);
            let (action, version) = (asked.text("Action")?, asked.text("Version")?);
            // Requests that are written by hand often have no version.
            let is_sns = version.as_deref().map_or_else(
                || {
                    action.as_deref().is_some_and(|name| {
                        !OPERATIONS.contains(&name) && sns::operation(name).is_ok()
                    })
                },
                |version| version == sns::VERSION,
            );
            let operation = match (action.as_deref(), is_sns) {
                (None, _) => {
                    return Err(Error::new(
                        Code::UnknownOperation,
                        "The request has no parameter Action.",
                    ));
                }
                (Some(action), true) => sns::operation(action)?,
                (Some(action), _) => match sts::OPERATIONS.into_iter().find(|of| *of == action) {
                    Some(operation) => operation,
                    None => known(action)?,
                },
            };
            Ok(Request { operation, is_sns, fields })
        }
    }
}

/// The operation of the header `X-Amz-Target`.
fn operation_of(target: &str) -> Result<&'static str, Error> {
    if let Some(operation) = target.strip_prefix(SQS_TARGET) {
        return known(operation);
    }
    let (service, operation) = target.split_once('.').unwrap_or((target, ""));
    let service = match service.split('_').next() {
        Some("Kinesis") => "Kinesis",
        Some("Firehose") => "Firehose",
        Some("TrentService") => "KMS",
        _ => "this service",
    };
    Err(not_served(service, operation))
}

fn known(operation: &str) -> Result<&'static str, Error> {
    OPERATIONS.into_iter().find(|known| *known == operation).ok_or_else(|| {
        let text = format!("The action {operation} is not valid for this endpoint.");
        Error::new(Code::InvalidAction, text)
    })
}

fn not_served(service: &str, operation: &str) -> Error {
    let text = format!("{operation}: this broker does not serve {service}; it serves SQS and SNS");
    Error::new(Code::InvalidAction, text)
}

/// Carries a request out.
///
/// # Errors
/// Why it is refused.
pub(crate) async fn carry_out(call: &Call<'_>, request: &Request<'_>) -> Result<Answer, Error> {
    let fields = Fields::of(&request.fields, call.protocol);
    match call.operation {
        _ if request.is_sns => Box::pin(sns::carry_out(call, fields)).await,
        "SendMessage" => send::one(call, fields).await,
        "SendMessageBatch" => send::batch(call, fields).await,
        "ReceiveMessage" => receive::receive(call, fields).await,
        "DeleteMessage" => settle::delete(call, fields).await,
        "DeleteMessageBatch" => settle::delete_batch(call, fields).await,
        "ChangeMessageVisibility" => settle::change(call, fields).await,
        "ChangeMessageVisibilityBatch" => settle::change_batch(call, fields).await,
        // Boxed, so that a receive that waits does not take the room of all.
        operation => Box::pin(manage(call, operation, fields)).await,
    }
}

async fn manage(call: &Call<'_>, operation: &str, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let answer = match operation {
        "CreateQueue" => manage::create(call, fields).await,
        "DeleteQueue" => manage::delete(call, fields).await,
        "GetQueueAttributes" => manage::get_attributes(call, fields).await,
        "GetQueueUrl" => manage::get_url(call, fields).await,
        "ListQueues" => manage::list(call, fields).await,
        "ListDeadLetterSourceQueues" => manage::list_sources(call, fields).await,
        "PurgeQueue" => manage::purge(call, fields).await,
        "SetQueueAttributes" => manage::set_attributes(call, fields).await,
        "AddPermission" => manage::add_permission(call, fields).await,
        "RemovePermission" => manage::remove_permission(call, fields).await,
        "TagQueue" => tags::tag(call, fields).await,
        "UntagQueue" => tags::untag(call, fields).await,
        "ListQueueTags" => tags::list(call, fields).await,
        "StartMessageMoveTask" => moves::start(call, fields).await,
        "CancelMessageMoveTask" => moves::cancel(call, fields).await,
        "ListMessageMoveTasks" => moves::list(call, fields).await,
        _ if sts::OPERATIONS.contains(&operation) => sts::carry_out(call, fields).await,
        other => Err(not_served("this", other)),
    }?;
    if matches!(
        operation,
        "SetQueueAttributes" | "AddPermission" | "RemovePermission" | "DeleteQueue"
    ) {
        call.connection.shared.sns.catch_up(sns::Changed::Queues).await?;
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(target: &'static str, body: &str) -> Result<&'static str, Code> {
        let headers = Headers::of(&[(TARGET, target)]);
        let read = read(Protocol::Json, &headers, "", body.as_bytes());
        read.map(|request| request.operation).map_err(|error| error.code)
    }

    fn form(query: &str, body: &str) -> Result<&'static str, Code> {
        let read = read(Protocol::Query, &Headers::default(), query, body.as_bytes());
        read.map(|request| request.operation).map_err(|error| error.code)
    }

    #[test]
    fn requests_name_their_operation() {
        assert_eq!(json("AmazonSQS.ListQueues", ""), Ok("ListQueues"));
        assert_eq!(json("AmazonSQS.Foo", "{}"), Err(Code::InvalidAction));
        assert_eq!(json("Kinesis_20131202.ListStreams", "{}"), Err(Code::InvalidAction));
        assert_eq!(json("AmazonSQS.ListQueues", "{"), Err(Code::MalformedRequest));
        assert_eq!(form("", "Action=ListQueues&Version=2012-11-05"), Ok("ListQueues"));
        assert_eq!(form("Action=SendMessage", ""), Ok("SendMessage"));
        assert_eq!(
            form("", "Action=GetCallerIdentity&Version=2011-06-15"),
            Ok("GetCallerIdentity")
        );
        assert_eq!(form("", "Action=ListTopics&Version=2010-03-31"), Ok("ListTopics"));
        assert_eq!(form("", ""), Err(Code::UnknownOperation));
    }
}
