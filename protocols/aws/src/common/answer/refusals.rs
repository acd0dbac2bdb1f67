//! The bodies of error responses.

use bytes::Bytes;
use isthmus_aws_mapping::text::json_text;

use super::{Answer, XmlStyle, append, xml_text};
use crate::common::error::{Code, Error};
use crate::common::protocol::Protocol;

/// The answer to a request that is refused.
pub(crate) fn refusal(protocol: Protocol, xml: XmlStyle, error: &Error, request_id: &str) -> Bytes {
    let row = error.code.row();
    let mut out = Vec::new();
    match protocol {
        Protocol::Json | Protocol::Json11 | Protocol::Cbor => {
            let mut answer = Answer::new(protocol, xml, "", error.message.len());
            answer.text("__type", row.shape);
            answer.text("message", &error.message);
            return answer.finish(request_id);
        }
        // Without an action the older protocol has no answer to put the error in.
        Protocol::Query if error.code == Code::UnknownOperation => {
            out.extend_from_slice(b"<UnknownOperationException><Message>");
            xml_text(&mut out, &error.message);
            out.extend_from_slice(b"</Message></UnknownOperationException>");
        }
        Protocol::Query => {
            let (prolog, detail) = xml.prolog_and_detail();
            append(&mut out, &[prolog, "<ErrorResponse xmlns=\"", xml.namespace, "\"><Error>"]);
            append(&mut out, &["<Type>", error.fault(), "</Type><Code>", row.query, "</Code>"]);
            out.extend_from_slice(b"<Message>");
            xml_text(&mut out, words_of_query(error));
            append(&mut out, &["</Message>", detail, "</Error><RequestId>", request_id]);
            out.extend_from_slice(b"</RequestId></ErrorResponse>");
        }
    }
    out.into()
}

/// The same in JSON, for the sender of a form that asks for it.
pub(crate) fn refusal_to_form(error: &Error, request_id: &str) -> Bytes {
    let mut out = Vec::with_capacity(256 + error.message.len());
    for (before, text) in [
        ("{\"Error\":{\"Type\":", error.fault()),
        (",\"Code\":", error.code.row().query),
        (",\"Message\":", words_of_query(error)),
        ("},\"RequestId\":", request_id),
    ] {
        out.extend_from_slice(before.as_bytes());
        json_text(&mut out, text);
    }
    out.push(b'}');
    out.into()
}

/// The older protocol has its own words for what is asked for most.
fn words_of_query(error: &Error) -> &str {
    match error.code {
        Code::QueueDoesNotExist => "The specified queue does not exist for this wsdl version.",
        _ => &error.message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::answer::tests::XML;

    #[test]
    fn refusals_have_their_names() {
        let error = Error::no_queue();
        let json = refusal(Protocol::Json, XML, &error, "id");
        let expected = "{\"__type\":\"com.amazonaws.sqs#QueueDoesNotExist\",\
                        \"message\":\"The specified queue does not exist.\"}";
        assert_eq!(json, expected);
        let xml = refusal(Protocol::Query, XML, &error, "id");
        let xml = std::str::from_utf8(&xml).expect("text");
        assert!(xml.contains("<Code>AWS.SimpleQueueService.NonExistentQueue</Code>"), "{xml}");
        assert!(xml.contains("for this wsdl version"), "{xml}");
    }
}
