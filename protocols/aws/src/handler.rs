//! Handles one request of any service: authenticates it, executes its operation, and builds the
//! response. It knows the HTTP server only through [`transport`](crate::transport).

use bytes::BytesMut;
use tokio::sync::SemaphorePermit;

use crate::access::{not_public, unsigned};
use crate::answer::{Answer, refusal, refusal_to_form};
use crate::call::Call;
use crate::connection::{Connection, is_of_other_site};
use crate::endpoint::Shared;
use crate::error::{Code, Error};
use crate::protocol::{JSON_TO_FORM, Protocol, wants_json};
use crate::service::{Request, Service, of_signing_scope};
use crate::signature::Claim;
use crate::sns::{self, links};
use crate::sqs;
use crate::stats::add;
use crate::transport::{BODY_TIMEOUT, BodyError, Head, RequestBody, Response};
use crate::value::Fields;

/// The largest body: a batch of 1 MiB, each byte of which may be written as `\u0041`, and what is
/// around the messages.
const BODY_BYTES_MAX: usize = (6 << 20) + (256 << 10);

/// The largest body of a request that is not signed, or whose key is not known.
pub(crate) const UNKNOWN_BODY_BYTES_MAX: usize = 64 << 10;

/// Answers a request, whatever it is.
pub(crate) async fn handle(
    connection: &Connection,
    head: &Head<'_>,
    body: &mut impl RequestBody,
) -> Response {
    let (protocol, shared) = (Protocol::of(head.headers), &connection.shared);
    if let Some(pem) = links::certificate(shared, head.path) {
        return Response::new(200, "text/plain", pem.into());
    }
    let id = shared.request_id();
    add(&shared.counts.requests, 1);
    let mut service = None;
    let mut response = match serve(connection, head, body, protocol, &mut service).await {
        Ok(answer) => Response::new(200, answer.content_type(), answer.finish(&id)),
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
            Response { must_close, ..refuse(head, protocol, service, error, &id) }
        }
    };
    response.request_id = Some(id);
    response
}

/// The response to a request that is refused, in the form of its service. Before a request is
/// decoded, only its signature names the service.
#[cold]
fn refuse(
    head: &Head<'_>,
    protocol: Protocol,
    service: Option<&'static Service>,
    error: Error,
    id: &str,
) -> Response {
    let signed_for = || of_signing_scope(Claim::read(head).ok()?.service());
    let service = service.or_else(signed_for).unwrap_or(&sqs::SERVICE);
    let error = &if std::ptr::eq(service, &sns::SERVICE) { error.for_sns() } else { error };
    let (row, headers) = (error.code.row(), head.headers);
    let is_to_form =
        protocol == Protocol::Query && wants_json(headers) && error.code != Code::UnknownOperation;
    let mut response = match is_to_form {
        true => Response::new(row.status, JSON_TO_FORM, refusal_to_form(error, id)),
        false => Response::new(
            row.status,
            protocol.content_type(),
            refusal(protocol, service.xml, error, id),
        ),
    };
    if protocol == Protocol::Json {
        let who = error.fault();
        response.error_headers.push(("x-amzn-query-error", format!("{};{who}", row.query)));
    }
    if let Some(ms) = error.retry_after_ms() {
        response.error_headers.push(("x-amz-retry-after", ms.to_string()));
    }
    response
}

/// Sets `service` as soon as that is known.
async fn serve(
    connection: &Connection,
    head: &Head<'_>,
    body: &mut impl RequestBody,
    protocol: Protocol,
    service: &mut Option<&'static Service>,
) -> Result<Answer, Error> {
    let headers = head.headers;
    if head.method == "GET" && links::is_link(head.query) {
        *service = Some(&sns::SERVICE);
        return Box::pin(links::follow(&connection.shared, head.query)).await;
    }
    let claim = match claim_of(head) {
        Err(error) if error.code == Code::MissingAuthenticationToken => {
            return match Box::pin(serve_unsigned(connection, head, body, protocol, service)).await {
                Err(_) if body.announces_more_than(BODY_BYTES_MAX) => {
                    Err(too_large(BODY_BYTES_MAX))
                }
                result => result,
            };
        }
        claim => claim?,
    };
    let key = connection.credentials(claim.key_id(), head);
    let permit = match key {
        Some(_) if body.may_exceed(UNKNOWN_BODY_BYTES_MAX) && !connection.has_caller() => {
            Box::pin(acquire_unproven(&connection.shared)).await?
        }
        _ => None,
    };
    let bytes = match key {
        Some(_) => read_body(body, BODY_BYTES_MAX).await?,
        // Whatever it is, the client is to hear that there is no such key.
        None => read_body(body, UNKNOWN_BODY_BYTES_MAX).await.unwrap_or_default(),
    };
    let caller = connection.authenticate(&claim, key.as_ref(), head, &bytes)?;
    drop(permit);
    let request = Request::read(protocol, headers, head.query, &bytes)?;
    *service = Some(request.service);
    let scope = request.service.signing_scope;
    if claim.service() != scope {
        let text = format!(
            "Credential should be scoped to correct service: '{scope}', not '{}'.",
            claim.service()
        );
        return Err(Error::new(Code::SignatureDoesNotMatch, text));
    }
    let call = Call::new(connection, &caller, claim.region(), head, &request);
    execute(&call, &request, body).await
}

/// Executes an operation. A long poll ends when its client leaves, or it would take messages for
/// nobody.
async fn execute(
    call: &Call<'_>,
    request: &Request<'_>,
    body: &mut impl RequestBody,
) -> Result<Answer, Error> {
    let Request { operation, fields, protocol, .. } = request;
    tokio::select! {
        biased;
        () = body.closed(), if operation.is_long_poll => Ok(call.answer(0)),
        result = (operation.execute)(call, Fields::of(fields, *protocol)) => result,
    }
}

/// Serves a request without a signature, if the policy of its queue or topic allows it.
async fn serve_unsigned(
    connection: &Connection,
    head: &Head<'_>,
    body: &mut impl RequestBody,
    protocol: Protocol,
    service: &mut Option<&'static Service>,
) -> Result<Answer, Error> {
    let caller = connection.anonymous(head).ok_or_else(unsigned)?;
    let bytes = read_body(body, UNKNOWN_BODY_BYTES_MAX).await.map_err(|error| {
        let text = format!("The request is not signed. {}", error.message);
        Error::new(Code::MissingAuthenticationToken, text)
    })?;
    let request = Request::read(protocol, head.headers, head.query, &bytes).ok();
    *service = request.as_ref().map(|request| request.service);
    let request = request.filter(|request| request.operation.can_be_public).ok_or_else(unsigned)?;
    let call = Call::new(connection, &caller, "us-east-1", head, &request);
    match execute(&call, &request, body).await {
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
async fn acquire_unproven(shared: &Shared) -> Result<Option<SemaphorePermit<'_>>, Error> {
    match tokio::time::timeout(BODY_TIMEOUT, shared.unproven.acquire()).await {
        // Nobody closes it.
        Ok(permit) => Ok(permit.ok()),
        Err(_) => {
            let text = "Too many large requests are arriving from new connections. Try again.";
            Err(Error::new(Code::ServiceUnavailable, text))
        }
    }
}

/// Reads a body of `max` bytes at the most.
async fn read_body(body: &mut impl RequestBody, max: usize) -> Result<BytesMut, Error> {
    body.read_body(max).await.map_err(|error| match error {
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
    use crate::transport::Headers;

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
