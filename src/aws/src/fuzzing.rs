//! The parsers that a request passes, without a broker: for the fuzzer and a property test.

use hyper::HeaderMap;
use hyper::header::HeaderValue;

use crate::address::Address;
use crate::protocol::{Names, Protocol, TARGET};
use crate::settings::Given;
use crate::signature::{Claim, Head, signing_key};
use crate::value::Fields;
use crate::{attributes, batch, service};

/// Reads `input` as the lines path, query, `Authorization` and `X-Amz-Date`, followed by a body.
///
/// # Panics
/// If a parser does, or a signature that nobody made is accepted.
pub fn read_request(input: &[u8]) {
    let mut lines = input.splitn(5, |byte| *byte == b'\n');
    let [path, query, authorization, date, body] = [(); 5].map(|()| lines.next().unwrap_or(b""));
    let [path, query] = [path, query].map(String::from_utf8_lossy);
    let mut headers = HeaderMap::new();
    headers.insert(TARGET, HeaderValue::from_static("AmazonSQS.SendMessage"));
    for (name, value) in [("authorization", authorization), ("x-amz-date", date)] {
        if let Some(value) = HeaderValue::from_bytes(value).ok().filter(|value| !value.is_empty()) {
            headers.insert(name, value);
        }
    }
    let head = Head { method: "POST", path: &path, query: &query, headers: &headers };
    let _ = (Address::of_url(&path), Address::of_arn(&path), head.session_token());
    if let Ok(claim) = Claim::read(&head) {
        let _ = (claim.key_id(), claim.check_time(0), claim.check_signed_headers(&headers));
        assert!(!claim.is_made_by(&signing_key("secret", claim.scope()), &head, "", None));
    }
    for protocol in [Protocol::Json, Protocol::Query] {
        let Ok(request) = service::read(protocol, &headers, &query, body) else { continue };
        let fields = Fields::of(&request.fields, protocol);
        let entries = batch::entries(fields, "SendMessageBatchRequestEntry").unwrap_or_default();
        for message in entries.into_iter().map(|(_, entry)| entry).chain([fields]) {
            let _ = (attributes::read(message), attributes::read_trace_header(message));
        }
        let given = fields.text_map(Names("Attributes", "Attribute"), ("Name", "Value"));
        let _ = given.and_then(|given| Given::read(true, given)?.for_new_queue(true, 0));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    const BODIES: &[&str] = &[
        r#"{"Entries":[{"Id":"a","MessageAttributes":{"n":{"DataType":"Number","StringValue":"1e3"}}}]}"#,
        r#"{"Attributes":{"RedrivePolicy":"{\"maxReceiveCount\":1,\"deadLetterTargetArn\":\"é\"}"}}"#,
        "Attribute.1.Name=DelaySeconds&Attribute.1.Value=%31&MessageAttribute.1.Name=%C3%A9",
    ];

    proptest! {
        #[test]
        fn damaged_requests_cause_no_panic(
            body in select(BODIES),
            damage in proptest::collection::vec((any::<Index>(), any::<u8>()), 0..4),
        ) {
            let mut input = format!(
                "/000000000000/a%2F\nAction=SendMessage\nAWS4-HMAC-SHA256 \
                 Credential=k/20300101/r/sqs/aws4_request, SignedHeaders=host, Signature={:064}\n\
                 20300101T000000Z\n{body}",
                0
            )
            .into_bytes();
            for (at, byte) in damage {
                *at.get_mut(&mut input) = byte;
            }
            super::read_request(&input);
        }
    }
}
