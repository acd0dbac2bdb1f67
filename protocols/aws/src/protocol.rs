//! The two wire protocols, and what tells them apart.

use crate::http::Headers;

/// The header that names the operation of a JSON request.
pub(crate) const TARGET: &str = "x-amz-target";

/// How requests and answers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// AWS JSON 1.0, which SDKs speak since the end of 2023.
    Json,
    /// A form in the request, XML in the answer.
    Query,
}

impl Protocol {
    /// The protocol of a request with these headers, also of one that is refused.
    pub(crate) fn of(headers: &Headers) -> Protocol {
        let content = headers.get("content-type");
        let is_json = content.is_some_and(|content| content.starts_with(b"application/x-amz-json"));
        if is_json || headers.has(TARGET) { Protocol::Json } else { Protocol::Query }
    }

    /// The media type of answers.
    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Protocol::Json => "application/x-amz-json-1.0",
            Protocol::Query => "text/xml",
        }
    }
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
