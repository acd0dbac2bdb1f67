//! HTTP: one connection, with limits on time and size.

mod patient;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use isthmus_broker::{Closing, Peer, Stream};
use tokio::sync::SemaphorePermit;

use self::patient::{Pace, Patient};
use crate::access::{can_be_public, not_public, unsigned};
use crate::address::Address;
use crate::answer::{refusal, refusal_to_form};
use crate::call::Call;
use crate::connection::{Connection, is_of_other_site};
use crate::endpoint::Shared;
use crate::error::{Code, Error};
use crate::figures::add;
use crate::protocol::{JSON_TO_FORM, Protocol, wants_json};
use crate::service;
use crate::signature::{Claim, Head};
use crate::sns::links;

/// How long a connection may be idle between requests. Clients keep theirs for the next one.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// How long the body of a request may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The largest head of a request, and the most that is read at a time.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// The largest body: a batch of 1 MiB, each byte of which may be written as `\u0041`, and what is
/// around the messages.
const BODY_BYTES_MAX: usize = (6 << 20) + (256 << 10);

/// The largest body of a request that is not signed, or whose key is not known.
const UNKNOWN_BODY_BYTES_MAX: usize = 64 << 10;

/// How much is read of a body that nobody wants, and thrown away. A client that is still sending
/// when its connection is closed may lose the answer, which says what is wrong.
const DISCARDED_BYTES_MAX: usize = 32 << 20;

/// Serves a connection until the client closes it, is too slow, or `closing` is requested and the
/// current request is answered.
pub(crate) async fn serve(shared: Arc<Shared>, stream: Stream, peer: Peer, closing: Closing) {
    let pace = Arc::new(Pace::default());
    let connection = Arc::new(Connection::new(shared, peer, closing.clone()));
    let answered = Arc::clone(&pace);
    let service = service_fn(move |request: Request<Incoming>| {
        let (connection, pace) = (Arc::clone(&connection), Arc::clone(&answered));
        pace.set_busy(true);
        async move {
            let response = answer(&connection, request).await;
            if connection.has_caller() {
                pace.set_known();
            }
            pace.set_busy(false);
            Ok::<_, Infallible>(response)
        }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(Patient::new(stream, pace)), service);
    let mut serving = pin!(serving);
    let result = tokio::select! {
        result = &mut serving => result,
        () = closing.requested() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = result {
        // Clients that disconnect or time out are normal.
        tracing::debug!(%error, "SQS connection ended");
    }
}

/// Answers a request, whatever it is.
async fn answer(connection: &Connection, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let protocol = Protocol::of(&head.headers);
    let shared = &connection.shared;
    if let Some(pem) = links::certificate(shared, head.uri.path()) {
        let mut response = Response::new(Full::from(pem));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        return response;
    }
    let id = shared.request_id();
    add(&shared.counts.requests, 1);
    let result = carry_out(connection, &head, body, protocol).await;
    let (content_type, bytes, error) = match result {
        Ok(answer) => (answer.content_type(), answer.finish(&id), None),
        Err(error) => {
            // An operator has closed the connection, for example. It closes, and the client comes
            // again: otherwise each of its requests would be refused from now on.
            let error = match connection.was_ended() {
                true => Error::new(Code::ServiceUnavailable, error.message),
                false => error,
            };
            add(&shared.counts.refused, 1);
            let is_to_form = protocol == Protocol::Query
                && wants_json(&head.headers)
                && error.code != Code::UnknownOperation;
            if is_to_form {
                (JSON_TO_FORM, refusal_to_form(&error, &id), Some(error))
            } else {
                (protocol.content_type(), refusal(protocol, &error, &id), Some(error))
            }
        }
    };
    let mut response = Response::new(Full::new(bytes));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if let Ok(id) = HeaderValue::from_str(&id) {
        headers.insert("x-amzn-requestid", id);
    }
    let Some(error) = error else { return response };
    let row = error.code.row();
    if protocol == Protocol::Json {
        let who = if error.is_of_sender() { "Sender" } else { "Receiver" };
        if let Ok(code) = HeaderValue::from_str(&format!("{};{who}", row.query)) {
            headers.insert("x-amzn-query-error", code);
        }
    }
    if let Some(ms) = error.retry_after_ms() {
        headers.insert("x-amz-retry-after", HeaderValue::from(ms));
    }
    if matches!(error.code, Code::ServiceUnavailable | Code::RequestTooLarge) {
        // Another node may lead: a new connection is passed to it.
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        connection.forget();
    }
    *response.status_mut() = StatusCode::from_u16(row.status).unwrap_or(StatusCode::BAD_REQUEST);
    response
}

async fn carry_out(
    connection: &Connection,
    parts: &Parts,
    body: Incoming,
    protocol: Protocol,
) -> Result<crate::answer::Answer, Error> {
    let headers = &parts.headers;
    let head = Head {
        method: parts.method.as_str(),
        path: parts.uri.path(),
        query: parts.uri.query().unwrap_or_default(),
        headers,
    };
    if head.method == "GET" && links::is_link(head.query) {
        return Box::pin(links::follow(&connection.shared, head.query)).await;
    }
    let claim = match claim_of(&head) {
        Ok(claim) => claim,
        Err(error) if error.code == Code::MissingAuthenticationToken => {
            return Box::pin(carry_out_unsigned(connection, &head, body, protocol)).await;
        }
        Err(error) => {
            discard(body).await;
            return Err(error);
        }
    };
    let key = connection.credentials(claim.key_id(), &head);
    let place = match key {
        Some(_) if is_large(&body) && !connection.has_caller() => place(&connection.shared).await?,
        _ => None,
    };
    let body = match key {
        Some(_) => read_body(body, BODY_BYTES_MAX).await?,
        // Whatever it is, the client is to hear that there is no such key.
        None => read_body(body, UNKNOWN_BODY_BYTES_MAX).await.unwrap_or_default(),
    };
    let caller = connection.authenticate(&claim, key.as_ref(), &head, &body)?;
    drop(place);
    let request = service::read(protocol, headers, head.query, &body)?;
    let scope = match request.operation {
        _ if request.is_sns => "sns",
        operation if crate::sts::OPERATIONS.contains(&operation) => "sts",
        _ => "sqs",
    };
    if claim.service() != scope {
        let text = format!(
            "Credential should be scoped to correct service: '{scope}', not '{}'.",
            claim.service()
        );
        return Err(Error::new(Code::SignatureDoesNotMatch, text));
    }
    let is_of_queue = Address::of_path(head.path).is_some_and(|address| address.account.is_some());
    if head.method == "GET"
        && is_of_queue
        && matches!(request.operation, "CreateQueue" | "ListQueues")
    {
        let text = format!("The action {} is not valid for this endpoint.", request.operation);
        return Err(Error::new(Code::InvalidAction, text));
    }
    let call = Call {
        connection,
        caller: &caller,
        region: claim.region(),
        path: head.path,
        headers,
        protocol,
        operation: request.operation,
    };
    service::carry_out(&call, &request).await
}

/// Serves a request without a signature, if the policy of its queue or topic allows it.
async fn carry_out_unsigned(
    connection: &Connection,
    head: &Head<'_>,
    body: Incoming,
    protocol: Protocol,
) -> Result<crate::answer::Answer, Error> {
    let Some(caller) = connection.anonymous(head) else {
        discard(body).await;
        return Err(unsigned());
    };
    let body = read_body(body, UNKNOWN_BODY_BYTES_MAX).await.map_err(|error| {
        let text = format!("The request is not signed. {}", error.message);
        Error::new(Code::MissingAuthenticationToken, text)
    })?;
    let request = service::read(protocol, head.headers, head.query, &body).ok();
    let request =
        request.filter(|request| can_be_public(request.operation)).ok_or_else(unsigned)?;
    let call = Call {
        connection,
        caller: &caller,
        region: "us-east-1",
        path: head.path,
        headers: head.headers,
        protocol,
        operation: request.operation,
    };
    match service::carry_out(&call, &request).await {
        Err(Error {
            code:
                Code::AccessDenied
                | Code::QueueDoesNotExist
                | Code::AUTHORIZATION_ERROR
                | Code::NOT_FOUND,
            ..
        }) => {
            // A stranger must not hold one of the user's connections.
            connection.forget();
            Err(not_public())
        }
        result => result,
    }
}

fn is_large(body: &Incoming) -> bool {
    body.size_hint().upper().is_none_or(|max| max > UNKNOWN_BODY_BYTES_MAX as u64)
}

/// What a request says of its signature.
///
/// # Errors
/// If it says nothing, or must not be served whoever has signed it.
fn claim_of<'r>(head: &Head<'r>) -> Result<Claim<'r>, Error> {
    if is_of_other_site(head.headers) {
        let text = "Requests of pages of other sites are refused.";
        return Err(Error::new(Code::AccessDenied, text));
    }
    // Pages can make others than these, such as HEAD, without telling where they come from.
    if !matches!(head.method, "GET" | "POST") {
        let text = format!("The method {} is not served; use POST or GET.", head.method);
        return Err(Error::new(Code::InvalidAction, text));
    }
    Claim::read(head)
}

/// Waits until another large body may be read of somebody who may know no more of a key than its
/// id.
async fn place(shared: &Shared) -> Result<Option<SemaphorePermit<'_>>, Error> {
    match tokio::time::timeout(BODY_TIMEOUT, shared.unproven.acquire()).await {
        // Nobody closes it.
        Ok(place) => Ok(place.ok()),
        Err(_) => {
            let text = "Too many large requests come at once from new connections. Try again.";
            Err(Error::new(Code::ServiceUnavailable, text))
        }
    }
}

/// Reads a body of `max` bytes at the most. Memory is taken for what has come, not for what was
/// announced.
async fn read_body(mut body: Incoming, max: usize) -> Result<Bytes, Error> {
    let too_large = || {
        let text = format!("The request must be shorter than {max} bytes.");
        Error::new(Code::RequestTooLarge, text)
    };
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > max {
        discard(body).await;
        return Err(too_large());
    }
    let reading = async {
        let mut first = Bytes::new();
        let mut all = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|_| Error::new(Code::MalformedRequest, "The body is not whole."))?;
            let Ok(data) = frame.into_data() else { continue };
            if all.is_empty() && first.is_empty() {
                // Most bodies come in one piece, which is not copied.
                first = data;
                continue;
            }
            if all.is_empty() {
                all.extend_from_slice(&first);
            }
            if all.len() + data.len() > max {
                return Err(too_large());
            }
            all.extend_from_slice(&data);
        }
        Ok(if all.is_empty() { first } else { all.freeze() })
    };
    match tokio::time::timeout(BODY_TIMEOUT, reading).await {
        Ok(read) => read,
        Err(_) => Err(Error::new(Code::MalformedRequest, "The body did not come in time.")),
    }
}

/// Reads what a client sends with a request that is refused.
async fn discard(mut body: Incoming) {
    let reading = async {
        let mut left = DISCARDED_BYTES_MAX;
        while let Some(Ok(frame)) = body.frame().await {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            match left.checked_sub(bytes) {
                Some(fewer) => left = fewer,
                None => return,
            }
        }
    };
    // If it takes too long, the connection ends with the answer.
    let _ = tokio::time::timeout(BODY_TIMEOUT, reading).await;
}

#[cfg(test)]
mod tests {
    use hyper::HeaderMap;

    use super::*;

    #[test]
    fn other_methods_and_pages_of_other_sites_are_refused() {
        let refused = |method: &str, headers: &HeaderMap| {
            let head = Head { method, path: "/", query: "", headers };
            claim_of(&head).expect_err("it is not signed").code
        };
        let mut headers = HeaderMap::new();
        for method in ["GET", "POST"] {
            assert_eq!(refused(method, &headers), Code::MissingAuthenticationToken);
        }
        for method in ["HEAD", "PUT", "OPTIONS"] {
            assert_eq!(refused(method, &headers), Code::InvalidAction);
        }
        headers.insert("sec-fetch-site", HeaderValue::from_static("cross-site"));
        assert_eq!(refused("POST", &headers), Code::AccessDenied);
    }
}
