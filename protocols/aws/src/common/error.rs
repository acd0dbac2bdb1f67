//! Refusals, by the names that AWS has for them in its wire protocols.

use std::borrow::Cow;

use isthmus_model::CommandError;

/// For two sections of definitions: the index of each entry that was not imported, and why.
pub type ImportErrors = [Vec<(usize, CommandError)>; 2];

/// What an import would make of each entry of a section.
pub type Previews = Vec<Result<isthmus_api::aws::PreviewedEntry, CommandError>>;

/// The least time after which a client is to try again, in milliseconds.
const RETRY_AFTER_MS: u32 = 1_000;

// Parts of SQS's messages, by which they are reworded for SNS.
const MISSING: &str = "The request must contain the parameter ";
const FOR_PARAMETER: &str = " for parameter ";
const IS_INVALID: &str = " is invalid. Reason: ";

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    AccessDenied,
    BatchEntryIdsNotDistinct,
    BatchRequestTooLong,
    EmptyBatchRequest,
    EmptyValue,
    ExpiredToken,
    IncompleteSignature,
    InternalFailure,
    InvalidAction,
    InvalidAttributeName,
    InvalidAttributeValue,
    InvalidBatchEntryId,
    InvalidClientTokenId,
    InvalidMessageContents,
    InvalidParameterValue,
    InvalidSecurity,
    MalformedPolicyDocument,
    MalformedRequest,
    MissingAuthenticationToken,
    MissingParameter,
    OverLimit,
    QueueDoesNotExist,
    QueueNameExists,
    ReceiptHandleIsInvalid,
    RequestExpired,
    RequestThrottled,
    RequestTooLarge,
    ResourceNotFound,
    ServiceUnavailable,
    SignatureDoesNotMatch,
    TooManyEntriesInBatchRequest,
    UnknownOperation,
    UnsupportedOperation,
    ValidationError,
    /// One of SNS's, with its name and its HTTP status.
    Sns(&'static str, u16),
    /// One of Kinesis's or Firehose's, with its name and its HTTP status.
    Exception(&'static str, u16),
}

/// What a [`Code`] is called.
pub(crate) struct Row {
    /// The type in JSON, by whose last word SDKs pick the exception.
    pub(crate) shape: &'static str,
    /// The code in XML and in `x-amzn-query-error`.
    pub(crate) query: &'static str,
    /// The HTTP status.
    pub(crate) status: u16,
}

macro_rules! sqs {
    ($shape:literal, $query:literal, $status:literal) => {
        Row { shape: concat!("com.amazonaws.sqs#", $shape), query: $query, status: $status }
    };
}

macro_rules! common {
    ($shape:literal, $query:literal, $status:literal) => {
        Row { shape: concat!("com.amazon.coral.service#", $shape), query: $query, status: $status }
    };
}

impl Code {
    pub(crate) const AUTHORIZATION_ERROR: Code = Code::Sns("AuthorizationError", 403);
    pub(crate) const FILTER_POLICY_LIMIT_EXCEEDED: Code =
        Code::Sns("FilterPolicyLimitExceeded", 403);
    pub(crate) const INVALID_PARAMETER: Code = Code::Sns("InvalidParameter", 400);
    pub(crate) const NOT_FOUND: Code = Code::Sns("NotFound", 404);
    pub(crate) const PARAMETER_VALUE_INVALID: Code = Code::Sns("ParameterValueInvalid", 400);
    pub(crate) const RESOURCE_NOT_FOUND: Code = Code::Sns("ResourceNotFound", 404);
    pub(crate) const SUBSCRIPTION_LIMIT_EXCEEDED: Code =
        Code::Sns("SubscriptionLimitExceeded", 403);
    pub(crate) const TAG_LIMIT_EXCEEDED: Code = Code::Sns("TagLimitExceeded", 400);
    pub(crate) const THROTTLED: Code = Code::Sns("Throttled", 429);
    pub(crate) const TOPIC_LIMIT_EXCEEDED: Code = Code::Sns("TopicLimitExceeded", 403);

    pub(crate) const CONCURRENT_MODIFICATION: Code =
        Code::Exception("ConcurrentModificationException", 400);
    pub(crate) const DRY_RUN_OPERATION: Code = Code::Exception("DryRunOperationException", 400);
    pub(crate) const EXPIRED_ITERATOR: Code = Code::Exception("ExpiredIteratorException", 400);
    pub(crate) const EXPIRED_NEXT_TOKEN: Code = Code::Exception("ExpiredNextTokenException", 400);
    pub(crate) const INVALID_ARGUMENT: Code = Code::Exception("InvalidArgumentException", 400);
    pub(crate) const LIMIT_EXCEEDED: Code = Code::Exception("LimitExceededException", 400);
    pub(crate) const PROVISIONED_THROUGHPUT_EXCEEDED: Code =
        Code::Exception("ProvisionedThroughputExceededException", 400);
    pub(crate) const RESOURCE_IN_USE: Code = Code::Exception("ResourceInUseException", 400);

    /// Its names.
    pub(crate) fn row(self) -> Row {
        match self {
            Code::Sns(name, status) | Code::Exception(name, status) => {
                Row { shape: name, query: name, status }
            }
            Code::AccessDenied => common!("AccessDeniedException", "AccessDenied", 403),
            Code::BatchEntryIdsNotDistinct => sqs!(
                "BatchEntryIdsNotDistinct",
                "AWS.SimpleQueueService.BatchEntryIdsNotDistinct",
                400
            ),
            Code::BatchRequestTooLong => {
                sqs!("BatchRequestTooLong", "AWS.SimpleQueueService.BatchRequestTooLong", 400)
            }
            Code::EmptyBatchRequest => {
                sqs!("EmptyBatchRequest", "AWS.SimpleQueueService.EmptyBatchRequest", 400)
            }
            Code::EmptyValue => sqs!("EmptyValue", "EmptyValue", 400),
            Code::ExpiredToken => common!("ExpiredTokenException", "ExpiredToken", 403),
            Code::IncompleteSignature => {
                common!("IncompleteSignatureException", "IncompleteSignature", 400)
            }
            Code::InternalFailure => common!("InternalFailure", "InternalFailure", 500),
            Code::InvalidAction => common!("UnknownOperationException", "InvalidAction", 400),
            Code::InvalidAttributeName => {
                sqs!("InvalidAttributeName", "InvalidAttributeName", 400)
            }
            Code::InvalidAttributeValue => {
                sqs!("InvalidAttributeValue", "InvalidAttributeValue", 400)
            }
            Code::InvalidBatchEntryId => {
                sqs!("InvalidBatchEntryId", "AWS.SimpleQueueService.InvalidBatchEntryId", 400)
            }
            Code::InvalidClientTokenId => {
                common!("UnrecognizedClientException", "InvalidClientTokenId", 403)
            }
            Code::InvalidMessageContents => {
                sqs!("InvalidMessageContents", "InvalidMessageContents", 400)
            }
            Code::InvalidParameterValue => {
                common!("InvalidParameterValueException", "InvalidParameterValue", 400)
            }
            Code::InvalidSecurity => sqs!("InvalidSecurity", "InvalidSecurity", 403),
            Code::MalformedPolicyDocument => {
                common!("MalformedPolicyDocumentException", "MalformedPolicyDocument", 400)
            }
            Code::MalformedRequest => common!("SerializationException", "MalformedInput", 400),
            Code::MissingAuthenticationToken => {
                common!("MissingAuthenticationTokenException", "MissingAuthenticationToken", 403)
            }
            Code::MissingParameter => {
                common!("MissingRequiredParameterException", "MissingParameter", 400)
            }
            Code::OverLimit => sqs!("OverLimit", "OverLimit", 403),
            Code::QueueDoesNotExist => {
                sqs!("QueueDoesNotExist", "AWS.SimpleQueueService.NonExistentQueue", 400)
            }
            Code::QueueNameExists => sqs!("QueueNameExists", "QueueAlreadyExists", 400),
            Code::ReceiptHandleIsInvalid => {
                sqs!("ReceiptHandleIsInvalid", "ReceiptHandleIsInvalid", 404)
            }
            Code::RequestExpired => common!("InvalidSignatureException", "RequestExpired", 403),
            Code::RequestThrottled => sqs!("RequestThrottled", "RequestThrottled", 403),
            Code::RequestTooLarge => {
                common!("RequestEntityTooLargeException", "RequestEntityTooLarge", 413)
            }
            Code::ResourceNotFound => {
                sqs!("ResourceNotFoundException", "ResourceNotFoundException", 404)
            }
            Code::ServiceUnavailable => {
                common!("ServiceUnavailableException", "ServiceUnavailable", 503)
            }
            Code::SignatureDoesNotMatch => {
                common!("InvalidSignatureException", "SignatureDoesNotMatch", 403)
            }
            Code::TooManyEntriesInBatchRequest => sqs!(
                "TooManyEntriesInBatchRequest",
                "AWS.SimpleQueueService.TooManyEntriesInBatchRequest",
                400
            ),
            Code::UnknownOperation => {
                common!("UnknownOperationException", "UnknownOperationException", 404)
            }
            Code::UnsupportedOperation => {
                sqs!("UnsupportedOperation", "AWS.SimpleQueueService.UnsupportedOperation", 400)
            }
            Code::ValidationError => common!("ValidationException", "ValidationError", 400),
        }
    }
}

/// A refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) code: Code,
    /// For SDKs, in AWS's words, which some applications compare.
    pub(crate) message: Cow<'static, str>,
    /// For operators, where AWS's words would not tell them what to correct.
    explanation: Option<Cow<'static, str>>,
}

// `cold` makes the compiler move the code of refusals out of the way of requests that succeed.
impl Error {
    #[cold]
    pub(crate) fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Error {
        Error { code, message: message.into(), explanation: None }
    }

    /// Adds what the management API says instead of the message.
    #[cold]
    pub(crate) fn explained(self, text: impl Into<Cow<'static, str>>) -> Error {
        Error { explanation: Some(text.into()), ..self }
    }

    /// The reason that the management API gives.
    pub(crate) fn explanation(&self) -> &str {
        self.explanation.as_deref().unwrap_or(&self.message)
    }

    pub(crate) fn into_explanation(self) -> String {
        self.explanation.unwrap_or(self.message).into_owned()
    }

    /// A parameter whose value is wrong.
    #[cold]
    pub(crate) fn value(value: &str, parameter: &str, reason: &str) -> Error {
        let text = format!("Value {value}{FOR_PARAMETER}{parameter}{IS_INVALID}{reason}");
        Error::new(Code::InvalidParameterValue, text)
            .explained(format!("{} is invalid: {reason}", label(parameter)))
    }

    /// A parameter that is not there.
    #[cold]
    pub(crate) fn missing(parameter: &str) -> Error {
        Error::new(Code::MissingParameter, format!("{MISSING}{parameter}."))
            .explained(format!("{} is required", label(parameter)))
    }

    #[cold]
    pub(crate) fn no_queue() -> Error {
        Error::new(Code::QueueDoesNotExist, "The specified queue does not exist.")
            .explained("the queue does not exist")
    }

    /// The same refusal by the name and in the words that SNS has for it.
    pub(crate) fn for_sns(self) -> Error {
        let Row { query, status, .. } = self.code.row();
        let code = match self.code {
            // Here it is the account that does not exist.
            Code::QueueDoesNotExist => return Error::new(Code::NOT_FOUND, "Topic does not exist"),
            Code::AccessDenied => Code::AUTHORIZATION_ERROR,
            Code::InternalFailure => Code::Sns("InternalError", status),
            Code::InvalidParameterValue | Code::MissingParameter => {
                if let Some((parameter, reason)) = self.parameter_and_reason() {
                    let text = format!("Invalid parameter: {parameter} Reason: {reason}");
                    return Error::new(Code::INVALID_PARAMETER, text);
                }
                Code::INVALID_PARAMETER
            }
            Code::RequestThrottled => Code::THROTTLED,
            code => query
                .strip_prefix("AWS.SimpleQueueService.")
                .map_or(code, |name| Code::Sns(name, status)),
        };
        Error { code, ..self }
    }

    /// The same refusal by the name and the status that Kinesis has for it.
    pub(crate) fn for_kinesis(self) -> Error {
        let Row { shape, status, .. } = self.code.row();
        let code = match self.code {
            Code::QueueDoesNotExist => {
                let text = "The specified resource does not exist.";
                return Error::new(Code::ResourceNotFound, text).for_kinesis();
            }
            Code::InternalFailure => Code::Exception("InternalFailureException", status),
            Code::InvalidParameterValue
            | Code::MalformedPolicyDocument
            | Code::UnsupportedOperation => Code::INVALID_ARGUMENT,
            Code::InvalidSecurity => Code::Exception("AccessDeniedException", 400),
            Code::MissingParameter => Code::Exception("ValidationException", 400),
            Code::OverLimit => Code::LIMIT_EXCEEDED,
            Code::RequestThrottled => Code::PROVISIONED_THROUGHPUT_EXCEEDED,
            _ => {
                let name = shape.rsplit_once('#').map_or(shape, |(_, name)| name);
                Code::Exception(name, if matches!(status, 403 | 404) { 400 } else { status })
            }
        };
        Error { code, ..self }
    }

    /// The same for Firehose, which differs only in its name for a shortage.
    pub(crate) fn for_firehose(self) -> Error {
        match self.code {
            Code::RequestThrottled => {
                Error { code: Code::ServiceUnavailable, ..self }.for_kinesis()
            }
            _ => self.for_kinesis(),
        }
    }

    /// What [`Error::missing`] or [`Error::value`] was given.
    fn parameter_and_reason(&self) -> Option<(&str, &str)> {
        match self.message.strip_prefix(MISSING) {
            Some(name) => Some((name.strip_suffix('.')?, "no value for required parameter")),
            None => self.message.rsplit_once(FOR_PARAMETER)?.1.split_once(IS_INVALID),
        }
    }

    /// The error's type on the wire. AWS counts throttling as the sender's fault.
    pub(crate) fn fault(&self) -> &'static str {
        if self.code.row().status < 500 { "Sender" } else { "Receiver" }
    }

    /// After how many milliseconds the client is to try again, if that helps.
    pub(crate) fn retry_after_ms(&self) -> Option<u32> {
        matches!(self.code, Code::ServiceUnavailable | Code::RequestThrottled | Code::THROTTLED)
            .then_some(RETRY_AFTER_MS)
    }

    /// Whether the request itself is wrong, so that repeating it does not help.
    pub(crate) fn is_of_sender(&self) -> bool {
        self.code.row().status < 500
            && self.retry_after_ms().is_none()
            && self.code != Code::PROVISIONED_THROUGHPUT_EXCEEDED
    }
}

/// What operators call a parameter. They know attributes and configurations by AWS's names.
pub(crate) fn label(parameter: &str) -> &str {
    match parameter {
        "DelaySeconds" => "the delay",
        "data" => "the record",
        "MaxNumberOfMessages" => "the number of messages",
        "MaxRecordSizeInKiB" => "the maximum record size in KiB",
        "MessageBody" => "the message body",
        "MessageDeduplicationId" => "the deduplication ID",
        "MessageGroupId" => "the message group ID",
        "partitionKey" => "the partition key",
        "ReceiptHandle" => "the receipt handle",
        "ShardCount" | "TargetShardCount" => "the number of shards",
        "streamModeDetails.streamMode" => "the capacity mode",
        "StreamName" | "DeliveryStreamName" => "the name",
        "VisibilityTimeout" => "the visibility timeout",
        "WaitTimeSeconds" => "the wait time",
        other => other,
    }
}

impl From<CommandError> for Error {
    #[cold]
    fn from(error: CommandError) -> Error {
        match error {
            CommandError::NotFound(_) => Error::no_queue(),
            CommandError::Refused(why) | CommandError::Locked(why) => {
                Error::new(Code::AccessDenied, why)
            }
            CommandError::Precondition(why)
            | CommandError::Inequivalent(why)
            | CommandError::NeedsUpgrade(why)
            | CommandError::Invalid(why) => Error::new(Code::InvalidParameterValue, why),
            CommandError::NotImplemented(why) => Error::new(Code::UnsupportedOperation, why),
            CommandError::Limit(why) => Error::new(Code::RequestThrottled, why),
            CommandError::Unavailable(why) => Error::new(Code::ServiceUnavailable, why),
            CommandError::NotLeader => {
                Error::new(Code::ServiceUnavailable, CommandError::NotLeader.to_string())
            }
        }
    }
}
