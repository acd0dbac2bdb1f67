//! Handles one request of any service: authenticates it, executes its operation, and builds the
//! response.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use isthmus_broker::{Closing, Peer, Stream};
use tokio::sync::mpsc;

use crate::common::access::{not_public, unsigned};
use crate::common::answer::{Answer, refusal, refusal_to_form};
use crate::common::budget::{Budgets, Reservation, SMALL_BODY_BYTES_MAX, STEP_BYTES};
use crate::common::call::Call;
use crate::common::connection::{Connection, is_of_other_site, unknown_key};
use crate::common::cors::AllowedOrigin;
use crate::common::error::{Code, Error};
use crate::common::http::{self, Ended, Wire};
use crate::common::protocol::{JSON_TO_FORM, Protocol, TARGET, wants_json};
use crate::common::service::{Request, Service};
use crate::common::shared::Shared;
use crate::common::signature::Claim;
use crate::common::stats::{Counts, Requests, add};
use crate::common::transport::{
    BODY_TIMEOUT, BodyError, Exchange, Gone, Handler, Head, Payload, Response,
};
use crate::common::value::Fields;
use crate::common::{events, http2};
use crate::services::{body_bytes_max, of_signing_scope, of_target, protocol_of, read_request};
use crate::sns::{self, links};
use crate::test_mode::health::Health;
use crate::{firehose, sqs, test_mode};

/// The largest body of a request that is not signed, or whose key is not known.
const UNKNOWN_BODY_BYTES_MAX: usize = SMALL_BODY_BYTES_MAX;

/// Serves a connection until the client closes it, is too slow, or `closing` is requested and the
/// current request is answered.
pub(crate) async fn serve_connection(
    shared: Arc<Shared>,
    stream: Stream,
    peer: Peer,
    closing: Closing,
) {
    let connection = Connection::new(shared, peer, closing);
    let mut wire = Wire::new(stream);
    match http::serve(&connection, &mut wire, &connection.closing).await {
        Ok(Ended::Closed) => {}
        Ok(Ended::Http2) => {
            let first_streams = Arc::clone(&connection.shared.budgets.first_streams);
            let closing = connection.closing.clone();
            Box::pin(http2::serve(wire.into_stream(), connection, first_streams, closing)).await;
        }
        // Clients that disconnect or time out are normal.
        Err(error) => tracing::debug!(%error, "SQS connection ended"),
    }
}

impl Handler for Connection {
    fn sibling(&self) -> Connection {
        Connection::new(Arc::clone(&self.shared), self.peer().clone(), self.closing.clone())
    }

    fn handle(
        &self,
        head: &Head<'_>,
        exchange: &mut impl Exchange,
    ) -> impl Future<Output = Response> + Send {
        self.identify(head);
        handle(self, head, exchange)
    }

    fn count_bytes(&self, counts: (u64, u64)) {
        Connection::count_bytes(self, counts);
    }

    fn has_caller(&self) -> bool {
        Connection::has_caller(self)
    }
}

/// Answers a request, whatever it is.
async fn handle(connection: &Connection, head: &Head<'_>, body: &mut impl Exchange) -> Response {
    let (protocol, shared) = (protocol_of(head.headers), &connection.shared);
    if let Some(pem) = links::certificate(shared, head.path) {
        return Response::new(200, "text/plain", pem.into());
    }
    let origin = AllowedOrigin::of(&shared.options, head);
    if let Some(origin) = origin.filter(|_| head.method == "OPTIONS") {
        return origin.preflight();
    }
    if let Some(mode) = &shared.options.test_mode
        && let Some(mut response) = shared.state::<Health>().respond(mode, head)
    {
        origin.inspect(|origin| origin.share(&mut response));
        return response;
    }
    let id = shared.request_id();
    let requests = requests_of(&shared.counts, protocol, head);
    add(&requests.all, 1);
    let mut service = None;
    let mut response = match serve(connection, head, body, protocol, &id, &mut service).await {
        Ok(_) if body.is_streaming() => Response::new(200, "", Bytes::new()),
        Ok(mut answer) => {
            let (content_type, reservation) = (answer.content_type(), answer.take_reservation());
            let mut response = Response::new(200, content_type, Bytes::new());
            response.body = Payload::new(answer.finish(&id), reservation);
            // A batch reports its failures with this status too.
            response.must_close = connection.was_ended();
            response
        }
        Err(error) => {
            // An operator has closed the connection, for example. It closes, and the client comes
            // again: otherwise each of its requests would be refused from now on.
            let error = match connection.was_ended() {
                true => Error::new(Code::ServiceUnavailable, error.message),
                false => error,
            };
            add(&requests.refused, 1);
            // Another node may lead: a new connection is passed to it.
            let must_close = matches!(error.code, Code::ServiceUnavailable | Code::RequestTooLarge);
            if must_close {
                connection.forget();
            }
            if body.is_streaming() {
                let body = events::exception(protocol, &error.for_kinesis());
                return Response { must_close, body, ..Response::new(200, "", Bytes::new()) };
            }
            Response { must_close, ..refuse(head, protocol, service, error, &id) }
        }
    };
    response.request_id = Some(id);
    if let Some(origin) = origin {
        origin.share(&mut response);
    }
    response
}

/// The counters of a request's service. Only Kinesis and Firehose have the strict protocols.
#[inline]
fn requests_of<'c>(counts: &'c Counts, protocol: Protocol, head: &Head<'_>) -> &'c Requests {
    if !protocol.is_strict() {
        return &counts.requests;
    }
    match head.headers.get(TARGET).and_then(of_target) {
        Some((service, _)) if std::ptr::eq(service, &firehose::SERVICE) => {
            &counts.firehose_requests
        }
        _ => &counts.kinesis_requests,
    }
}

/// The response to a request that is refused, in the form of its service. Before a request is
/// decoded, only its target or its signature names the service.
#[cold]
fn refuse(
    head: &Head<'_>,
    protocol: Protocol,
    service: Option<&'static Service>,
    error: Error,
    id: &str,
) -> Response {
    let signed_for = || of_signing_scope(Claim::read(head).ok()?.service());
    let targeted = || of_target(head.headers.get(TARGET)?).map(|(service, _)| service);
    let service = service.or_else(targeted).or_else(signed_for).unwrap_or(&sqs::SERVICE);
    let error = &match protocol.is_strict() {
        true if std::ptr::eq(service, &firehose::SERVICE) => error.for_firehose(),
        true => error.for_kinesis(),
        false if std::ptr::eq(service, &sns::SERVICE) => error.for_sns(),
        false => error,
    };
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
        response.extra_headers.push(("x-amzn-query-error", format!("{};{who}", row.query)));
    }
    if protocol.is_strict() {
        response.extra_headers.push(("x-amzn-errortype", row.shape.to_owned()));
    }
    if let Some(ms) = error.retry_after_ms() {
        response.extra_headers.push(("x-amz-retry-after", ms.to_string()));
    }
    response
}

/// Sets `service` as soon as that is known.
async fn serve(
    connection: &Connection,
    head: &Head<'_>,
    body: &mut impl Exchange,
    protocol: Protocol,
    request_id: &str,
    service: &mut Option<&'static Service>,
) -> Result<Answer, Error> {
    let (headers, max) = (head.headers, body_bytes_max(protocol, head.headers));
    if head.method == "GET" && links::is_link(head.query) {
        *service = Some(&sns::SERVICE);
        let address = connection.peer().address;
        return Box::pin(links::follow(&connection.shared, head.query, address)).await;
    }
    let options = &connection.shared.options;
    if test_mode::is_unverified(connection, head) {
        return Box::pin(serve_unverified(connection, head, body, protocol, request_id, service))
            .await;
    }
    let origin = AllowedOrigin::of(options, head);
    let claim = match claim_of(head, origin) {
        Err(error) if error.code == Code::MissingAuthenticationToken => {
            return match Box::pin(serve_unsigned(connection, head, body, protocol, service)).await {
                Err(_) if body.announces_more_than(max) => Err(too_large(max)),
                result => result,
            };
        }
        claim => claim?,
    };
    let key = connection.credentials(claim.key_id(), head);
    let (mut bytes, mut _reservation) = (BytesMut::new(), None);
    if key.is_none() {
        // Whatever it is, the client is to hear that there is no such key.
        bytes = read_small_body(body).await.unwrap_or_default();
    } else if !read_more(body, &mut bytes, SMALL_BODY_BYTES_MAX, max).await? {
        _reservation = Some(Box::pin(read_large_body(connection, body, &mut bytes, max)).await?);
    }
    let caller = connection.authenticate(&claim, key.as_ref(), head, &bytes)?;
    let request = read_request(protocol, headers, head.query, &bytes)?;
    *service = Some(request.service);
    let scope = request.service.signing_scope;
    if claim.service() != scope {
        let text = format!(
            "Credential should be scoped to correct service: '{scope}', not '{}'.",
            claim.service()
        );
        return Err(Error::new(Code::SignatureDoesNotMatch, text));
    }
    if options.test_mode.is_some() {
        connection.shared.state::<Health>().note_use(request.service);
    }
    let call = Call::new(connection, &caller, options.region(claim.region()), head, &request);
    if request.operation.is_event_stream {
        return Box::pin(stream_events(call, &request, body, request_id, origin)).await;
    }
    execute(&call, &request, body).await
}

/// Executes an operation. A long poll ends when its client leaves, or it would take messages for
/// nobody.
async fn execute(
    call: &Call<'_>,
    request: &Request<'_>,
    body: &mut impl Exchange,
) -> Result<Answer, Error> {
    let Request { operation, fields, protocol, .. } = request;
    tokio::select! {
        biased;
        () = body.closed(), if operation.is_long_poll => Ok(call.answer(0)),
        result = (operation.execute)(call, Fields::of(fields, *protocol)) => result,
    }
}

/// Executes an operation that responds with an event stream, until it ends, the client leaves or the
/// server closes.
async fn stream_events(
    call: Call<'_>,
    request: &Request<'_>,
    exchange: &mut impl Exchange,
    request_id: &str,
    origin: Option<AllowedOrigin<'_>>,
) -> Result<Answer, Error> {
    let (sender, frames) = mpsc::channel(1);
    let call = Call { events: Some(&sender), ..call };
    let fields = Fields::of(&request.fields, request.protocol);
    let producing = async {
        let result = tokio::select! {
            biased;
            () = call.connection.closing.clone().requested() => {
                Err(Error::new(Code::ServiceUnavailable, "The broker is shutting down."))
            }
            result = (request.operation.execute)(&call, fields) => result,
        };
        sender.send(None).await.map(|()| result).map_err(|_| Gone)
    };
    let forwarding = events::forward(frames, exchange, call.connection, request_id, origin);
    match tokio::try_join!(producing, forwarding) {
        Ok((result, ())) => result,
        Err(Gone) => Ok(call.answer(0)),
    }
}

/// Serves a request without a signature, if the policy of its queue or topic allows it.
async fn serve_unsigned(
    connection: &Connection,
    head: &Head<'_>,
    body: &mut impl Exchange,
    protocol: Protocol,
    service: &mut Option<&'static Service>,
) -> Result<Answer, Error> {
    let Some(caller) = connection.anonymous(head) else {
        connection.must_lead()?;
        return Err(unsigned());
    };
    let bytes = read_small_body(body).await.map_err(|error| {
        let text = format!("The request is not signed. {}", error.message);
        Error::new(Code::MissingAuthenticationToken, text)
    })?;
    let request = read_request(protocol, head.headers, head.query, &bytes).ok();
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

/// Serves a request in test mode, or one for SQS if that accepts any key, whatever its signature is.
async fn serve_unverified(
    connection: &Connection,
    head: &Head<'_>,
    body: &mut impl Exchange,
    protocol: Protocol,
    request_id: &str,
    service: &mut Option<&'static Service>,
) -> Result<Answer, Error> {
    let (shared, max) = (&connection.shared, body_bytes_max(protocol, head.headers));
    check_method(head)?;
    test_mode::refuse_browsers(&shared.options, head)?;
    let caller = connection.unverified(head).or_else(|error| {
        connection.must_lead()?;
        Err(error)
    })?;
    let (mut bytes, mut _reservation) = (BytesMut::new(), None);
    if !read_more(body, &mut bytes, SMALL_BODY_BYTES_MAX, max).await? {
        _reservation = Some(Box::pin(read_large_body(connection, body, &mut bytes, max)).await?);
    }
    let mut request = read_request(protocol, head.headers, head.query, &bytes)?;
    *service = Some(request.service);
    // The signature's scope is only a claim.
    if shared.options.test_mode.is_none()
        && request.service.signing_scope != sqs::SERVICE.signing_scope
    {
        return Err(unknown_key());
    }
    shared.state::<Health>().note_use(request.service);
    let mut path = Cow::Borrowed(head.path);
    test_mode::accounts::replace_unknown(connection, &caller, &mut path, &mut request.fields)
        .await?;
    let (region, head) = (test_mode::region(head), &Head { path: &path, ..*head });
    let call = Call::new(connection, &caller, shared.options.region(&region), head, &request);
    if request.operation.is_event_stream {
        let origin = AllowedOrigin::of(&shared.options, head);
        return Box::pin(stream_events(call, &request, body, request_id, origin)).await;
    }
    execute(&call, &request, body).await
}

/// What a request says of its signature.
///
/// # Errors
/// If it says nothing, or must not be served whoever has signed it.
fn claim_of<'r>(head: &Head<'r>, origin: Option<AllowedOrigin<'_>>) -> Result<Claim<'r>, Error> {
    if origin.is_none() && is_of_other_site(head.headers) {
        let text = "Requests of pages of other sites are refused, unless aws.cors_origins lists their origin.";
        return Err(Error::new(Code::AccessDenied, text));
    }
    check_method(head)?;
    Claim::read(head)
}

/// Pages can use other methods, such as HEAD, without telling where they come from.
fn check_method(head: &Head<'_>) -> Result<(), Error> {
    if !matches!(head.method, "GET" | "POST") {
        let text = format!("The method {} is not served; use POST or GET.", head.method);
        return Err(Error::new(Code::InvalidAction, text));
    }
    Ok(())
}

async fn read_small_body(exchange: &mut impl Exchange) -> Result<BytesMut, Error> {
    let mut body = BytesMut::new();
    read_more(exchange, &mut body, UNKNOWN_BODY_BYTES_MAX, UNKNOWN_BODY_BYTES_MAX).await?;
    Ok(body)
}

/// Reads the rest of a large body, once the budget has room for it.
async fn read_large_body(
    connection: &Connection,
    exchange: &mut impl Exchange,
    body: &mut BytesMut,
    max: usize,
) -> Result<Reservation, Error> {
    let Budgets { first_requests, requests, .. } = &connection.shared.budgets;
    let budget = if connection.has_caller() { requests } else { first_requests };
    let remaining = exchange.remaining().and_then(|bytes| usize::try_from(bytes).ok());
    let len = remaining.map_or(max, |bytes| body.len().saturating_add(bytes).min(max));
    let reservation = budget.reserve(len).await?;
    body.reserve(len - body.len());
    let reading = async {
        loop {
            let enough = body.len() + STEP_BYTES;
            match reservation.step(read_more(exchange, body, enough, max)).await {
                Some(Ok(false)) => {}
                Some(ended) => return ended.map(drop),
                None => {
                    let text = "The body arrived too slowly while other large requests waited.";
                    return Err(Error::new(Code::ServiceUnavailable, text));
                }
            }
        }
    };
    let read =
        tokio::time::timeout(BODY_TIMEOUT + isthmus_outbound::transfer_time(len), reading).await;
    read.unwrap_or_else(|_| Err(unreadable(BodyError::TimedOut, max)))?;
    Ok(reservation)
}

/// See [`Exchange::read_more`].
async fn read_more(
    exchange: &mut impl Exchange,
    body: &mut BytesMut,
    enough: usize,
    max: usize,
) -> Result<bool, Error> {
    exchange.read_more(body, enough, max).await.map_err(|error| unreadable(error, max))
}

fn unreadable(error: BodyError, max: usize) -> Error {
    match error {
        BodyError::TooLarge => too_large(max),
        BodyError::TimedOut => Error::new(Code::MalformedRequest, "The body did not come in time."),
        BodyError::Broken => Error::new(Code::MalformedRequest, "The body is not whole."),
    }
}

fn too_large(max: usize) -> Error {
    Error::new(Code::RequestTooLarge, format!("The request must be shorter than {max} bytes."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::transport::Headers;

    #[test]
    fn other_methods_and_pages_of_other_sites_are_refused() {
        let refused = |method: &str, headers: &[(&str, &str)]| {
            let head = Head { method, path: "/", query: "", headers: &Headers::of(headers) };
            claim_of(&head, None).expect_err("it is not signed").code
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
