//! The parsers that a request passes, without a broker: for the fuzzer and a property test.

use bytes::BytesMut;

use crate::address::Address;
use crate::protocol::{Names, Protocol};
use crate::signature::{Claim, signing_key};
use crate::sqs::settings::Given;
use crate::value::Fields;
use crate::{attributes, batch, http, service};

/// Reads `input` as an HTTP request.
///
/// # Panics
/// If a parser does, or a signature that nobody made is accepted.
pub fn read_request(input: &[u8]) {
    let mut input = BytesMut::from(input);
    let Ok(Some(request)) = http::Request::take(&mut input) else { return };
    let (head, mut body) = (request.head(), http::Body::new(request.framing));
    let pieces = std::iter::from_fn(|| body.next(&mut input).ok()?);
    // What follows counts too, so that a body need not fit its length.
    let mut body: Vec<u8> = pieces.flatten().collect();
    body.extend_from_slice(&input);
    let _ = (Address::of_url(head.path), Address::of_arn(head.query), head.session_token());
    if let Ok(claim) = Claim::read(&head) {
        let _ = (claim.key_id(), claim.check_time(0), claim.check_signed_headers(head.headers));
        assert!(!claim.is_made_by(&signing_key("secret", claim.scope()), &head, b"", None));
    }
    for protocol in [Protocol::Json, Protocol::Query] {
        let Ok(request) = service::Request::read(protocol, head.headers, head.query, &body) else {
            continue;
        };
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
                "POST /000000000000/a%2F?Action=SendMessage HTTP/1.1\r\nAuthorization: \
                 AWS4-HMAC-SHA256 Credential=k/20300101/r/sqs/aws4_request, SignedHeaders=host, \
                 Signature={:064}\r\nX-Amz-Date: 20300101T000000Z\r\n\
                 X-Amz-Target: AmazonSQS.SendMessage\r\nTransfer-Encoding: chunked\r\n\r\n\
                 {:x}\r\n{body}\r\n0\r\n\r\n",
                0,
                body.len()
            )
            .into_bytes();
            for (at, byte) in damage {
                *at.get_mut(&mut input) = byte;
            }
            super::read_request(&input);
        }
    }
}
