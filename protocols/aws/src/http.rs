//! One HTTP connection: from each request to its operation, and back to a response.
//!
//! The modules below are a small HTTP/1.1 server. ADR 18 says why it is not hyper's.

mod body;
mod headers;
mod request;
mod response;
mod wire;

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use isthmus_broker::{Closing, Peer, Stream};
use tokio::sync::SemaphorePermit;

pub(crate) use self::body::Body;
pub(crate) use self::headers::{Headers, ascii};
use self::request::Malformed;
pub(crate) use self::request::Request;
use self::response::Response;
use self::wire::{BODY_TIMEOUT, BodyError, Wire};
use crate::access::{can_be_public, not_public, unsigned};
use crate::address::Address;
use crate::answer::{Answer, refusal, refusal_to_form};
use crate::call::Call;
use crate::connection::{Connection, is_of_other_site};
use crate::endpoint::Shared;
use crate::error::{Code, Error};
use crate::figures::add;
use crate::protocol::{JSON_TO_FORM, Protocol, wants_json};
use crate::service;
use crate::signature::{Claim, Head};
use crate::sns::links;

/// The largest body: a batch of 1 MiB, each byte of which may be written as `\u0041`, and what is
/// around the messages.
const BODY_BYTES_MAX: usize = (6 << 20) + (256 << 10);

/// The largest body of a request that is not signed, or whose key is not known.
const UNKNOWN_BODY_BYTES_MAX: usize = 64 << 10;

/// Serves a connection until the client closes it, is too slow, or `closing` is requested and the
/// current request is answered.
pub(crate) async fn serve(shared: Arc<Shared>, stream: Stream, peer: Peer, closing: Closing) {
    let connection = Connection::new(shared, peer, closing);
    if let Err(error) = serve_requests(&connection, &mut Wire::new(stream)).await {
        // Clients that disconnect or time out are normal.
        tracing::debug!(%error, "SQS connection ended");
    }
}

async fn serve_requests(connection: &Connection, wire: &mut Wire) -> io::Result<()> {
    let (mut closing, mut is_known) = (connection.closing.clone().requested(), false);
    loop {
        let request = tokio::select! {
            biased;
            request = wire.next(is_known) => request?,
            () = &mut closing => return wire.close().await,
        };
        let request = match request {
            Ok(request) => request,
            Err(Malformed { status, text }) => {
                let mut response = Response::new(status, "text/plain", text.into());
                response.add("connection", "close");
                wire.respond(response).await?;
                break;
            }
        };
        let head = request.head();
        let (mut response, must_close) = answer(connection, &head, wire).await;
        is_known = is_known || connection.has_caller();
        // A refusal does not wait for a large body: that is discarded after the response.
        let is_kept = wire.discard_body(UNKNOWN_BODY_BYTES_MAX).await
            && request.keeps_alive
            && !must_close
            && !connection.closing.is_requested();
        if !is_kept || request.is_http_10 {
            response.add("connection", if is_kept { "keep-alive" } else { "close" });
        }
        if head.method == "HEAD" {
            response.omit_body();
        }
        wire.respond(response).await?;
        if !is_kept {
            break;
        }
    }
    wire.close_after_response().await
}

/// Answers a request, whatever it is. Also returns whether the connection must close.
async fn answer(connection: &Connection, head: &Head<'_>, wire: &mut Wire) -> (Response, bool) {
    let (protocol, shared) = (Protocol::of(head.headers), &connection.shared);
    if let Some(pem) = links::certificate(shared, head.path) {
        return (Response::new(200, "text/plain", pem.into()), false);
    }
    let id = shared.request_id();
    add(&shared.counts.requests, 1);
    let (mut response, must_close) = match carry_out(connection, head, wire, protocol).await {
        Ok(answer) => (Response::new(200, answer.content_type(), answer.finish(&id)), false),
        Err(error) => {
            // An operator has closed the connection, for example. It closes, and the client comes
            // again: otherwise each of its requests would be refused from now on.
            let error = match connection.was_ended() {
                true => Error::new(Code::ServiceUnavailable, error.message),
                false => error,
            };
            add(&shared.counts.refused, 1);
            // Another node may lead: a new connection is passed to it.
            let must_close = matches!(error.code, Code::ServiceUnavailable | Code::RequestTooLarge);
            if must_close {
                connection.forget();
            }
            (refuse(head.headers, protocol, &error, &id), must_close)
        }
    };
    response.add("x-amzn-requestid", &id);
    (response, must_close)
}

/// The response to a request that is refused.
#[cold]
fn refuse(headers: &Headers, protocol: Protocol, error: &Error, id: &str) -> Response {
    let row = error.code.row();
    let is_to_form =
        protocol == Protocol::Query && wants_json(headers) && error.code != Code::UnknownOperation;
    let mut response = match is_to_form {
        true => Response::new(row.status, JSON_TO_FORM, refusal_to_form(error, id)),
        false => Response::new(row.status, protocol.content_type(), refusal(protocol, error, id)),
    };
    if protocol == Protocol::Json {
        let who = if error.is_of_sender() { "Sender" } else { "Receiver" };
        response.add("x-amzn-query-error", &format!("{};{who}", row.query));
    }
    if let Some(ms) = error.retry_after_ms() {
        response.add("x-amz-retry-after", itoa::Buffer::new().format(ms));
    }
    response
}

async fn carry_out(
    connection: &Connection,
    head: &Head<'_>,
    wire: &mut Wire,
    protocol: Protocol,
) -> Result<Answer, Error> {
    let headers = head.headers;
    if head.method == "GET" && links::is_link(head.query) {
        return Box::pin(links::follow(&connection.shared, head.query)).await;
    }
    let claim = match claim_of(head) {
        Err(error) if error.code == Code::MissingAuthenticationToken => {
            return match Box::pin(carry_out_unsigned(connection, head, wire, protocol)).await {
                Err(_) if wire.announces_more_than(BODY_BYTES_MAX) => {
                    Err(too_large(BODY_BYTES_MAX))
                }
                result => result,
            };
        }
        claim => claim?,
    };
    let key = connection.credentials(claim.key_id(), head);
    let place = match key {
        Some(_) if wire.may_exceed(UNKNOWN_BODY_BYTES_MAX) && !connection.has_caller() => {
            Box::pin(place(&connection.shared)).await?
        }
        _ => None,
    };
    let body = match key {
        Some(_) => read_body(wire, BODY_BYTES_MAX).await?,
        // Whatever it is, the client is to hear that there is no such key.
        None => read_body(wire, UNKNOWN_BODY_BYTES_MAX).await.unwrap_or_default(),
    };
    let caller = connection.authenticate(&claim, key.as_ref(), head, &body)?;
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
    if head.method == "GET"
        && Address::of_path(head.path).is_some_and(|address| address.account.is_some())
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
    run(&call, &request, wire).await
}

/// Runs an operation. A receive ends when its client leaves, or it would take messages for nobody.
async fn run(
    call: &Call<'_>,
    request: &service::Request<'_>,
    wire: &mut Wire,
) -> Result<Answer, Error> {
    tokio::select! {
        biased;
        () = wire.closed(), if call.operation == "ReceiveMessage" => Ok(call.answer(0)),
        result = service::carry_out(call, request) => result,
    }
}

/// Serves a request without a signature, if the policy of its queue or topic allows it.
async fn carry_out_unsigned(
    connection: &Connection,
    head: &Head<'_>,
    wire: &mut Wire,
    protocol: Protocol,
) -> Result<Answer, Error> {
    let caller = connection.anonymous(head).ok_or_else(unsigned)?;
    let body = read_body(wire, UNKNOWN_BODY_BYTES_MAX).await.map_err(|error| {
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
    match run(&call, &request, wire).await {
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

/// Reads a body of `max` bytes at the most.
async fn read_body(wire: &mut Wire, max: usize) -> Result<BytesMut, Error> {
    wire.read_body(max).await.map_err(|error| match error {
        BodyError::TooLarge => too_large(max),
        BodyError::TimedOut => Error::new(Code::MalformedRequest, "The body did not come in time."),
        BodyError::Broken => Error::new(Code::MalformedRequest, "The body is not whole."),
    })
}

fn too_large(max: usize) -> Error {
    Error::new(Code::RequestTooLarge, format!("The request must be shorter than {max} bytes."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_methods_and_pages_of_other_sites_are_refused() {
        let refused = |method: &str, headers: &[(&str, &str)]| {
            let head = Head { method, path: "/", query: "", headers: &Headers::of(headers) };
            claim_of(&head).expect_err("it is not signed").code
        };
        for method in ["GET", "POST"] {
            assert_eq!(refused(method, &[]), Code::MissingAuthenticationToken);
        }
        for method in ["HEAD", "PUT", "OPTIONS"] {
            assert_eq!(refused(method, &[]), Code::InvalidAction);
        }
        assert_eq!(refused("POST", &[("sec-fetch-site", "cross-site")]), Code::AccessDenied);
    }
}
