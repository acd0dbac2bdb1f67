//! The wire protocols: what tells them apart, and how their bodies are decoded.

use isthmus_aws_mapping::json::Value;

use crate::common::error::{Code, Error};
use crate::common::form;
use crate::common::transport::Headers;

/// The header that names the operation of a JSON request.
pub(crate) const TARGET: &str = "x-amz-target";

/// How requests and answers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// AWS JSON 1.0, which SQS clients speak since the end of 2023.
    Json,
    /// AWS JSON 1.1, of Kinesis and Firehose.
    Json11,
    /// The same in CBOR, as the Java SDK sends it.
    Cbor,
    /// A form in the request, XML in the answer.
    Query,
}

impl Protocol {
    /// Whether values must have exactly their type, and empty lists are written.
    pub(crate) fn is_strict(self) -> bool {
        matches!(self, Protocol::Json11 | Protocol::Cbor)
    }

    /// The media type of answers.
    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Protocol::Json => "application/x-amz-json-1.0",
            Protocol::Json11 => "application/x-amz-json-1.1",
            Protocol::Cbor => "application/x-amz-cbor-1.1",
            Protocol::Query => "text/xml",
        }
    }
}

/// The body of a protocol whose requests are text.
pub(crate) fn utf8(body: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(body)
        .map_err(|_| Error::new(Code::MalformedRequest, "The body is not valid UTF-8."))
}

/// The parameters of a JSON request.
pub(crate) fn read_json(body: &str) -> Result<Value<'_>, Error> {
    if body.is_empty() {
        return Ok(Value::Map(Vec::new()));
    }
    serde_json::from_str(body).map_err(|error| {
        Error::new(Code::MalformedRequest, format!("The body is not valid JSON: {error}"))
    })
}

/// The parameters of the URL, followed by those of the form.
pub(crate) fn read_form<'r>(query: &'r str, body: &'r str) -> Result<Value<'r>, Error> {
    let Value::Map(mut fields) = form::read(query)? else {
        return Err(Error::new(Code::MalformedRequest, "The URL has no parameters."));
    };
    if let Value::Map(of_body) = form::read(body)? {
        fields.extend(of_body);
    }
    Ok(Value::Map(fields))
}

/// The media type of JSON that answers a form.
pub(crate) const JSON_TO_FORM: &str = "application/json";

/// Whether the sender of a form asks for an answer in JSON, as Amazon's API Gateway does.
pub(crate) fn wants_json(headers: &Headers) -> bool {
    headers.text("accept").is_some_and(|accepted| accepted.starts_with(JSON_TO_FORM))
}

/// What a list or a map is called in JSON, and in a form and in XML, where it has no name of its
/// own but each item has one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names(pub(crate) &'static str, pub(crate) &'static str);
