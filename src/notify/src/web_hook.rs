//! Subscriptions by HTTP and HTTPS.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use hyper::{Request, Response, StatusCode, Uri};
use isthmus_outbound::{Connector, HttpClient};

use crate::{ATTEMPT_TIMEOUT, Envelope, Failure, Guard, RESPONSE_BYTES_MAX};

const URL_BYTES_MAX: usize = 2_048;

/// Where and how an envelope is posted.
#[derive(Clone, Copy, Debug)]
pub struct Post<'p> {
    /// The endpoint.
    pub url: &'p str,
    /// `None` while the subscription is not confirmed.
    pub subscription_arn: Option<&'p str>,
    /// The media type of the body.
    pub content_type: &'p str,
    /// Whether the body is the message alone.
    pub is_raw: bool,
}

/// Posts to web hooks.
pub struct WebHooks {
    client: HttpClient,
    guard: Arc<Guard>,
}

impl WebHooks {
    /// `guard` is asked about the address of every connection that `connector` opens.
    pub fn new(connector: Connector, guard: Arc<Guard>) -> WebHooks {
        let asked = Arc::clone(&guard);
        let connector = connector.with_check(move |_, address| asked.check(address));
        WebHooks { client: HttpClient::new(connector, RESPONSE_BYTES_MAX), guard }
    }

    /// The guard of its connections.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Checks the URL of a new subscription. This only tells the subscriber early: names are
    /// resolved, and their addresses checked, when a connection is made.
    ///
    /// # Errors
    /// Why nothing could be delivered there.
    pub fn check_url(&self, url: &str) -> Result<(), String> {
        if url.len() > URL_BYTES_MAX {
            return Err(format!("the URL must not exceed {URL_BYTES_MAX} bytes"));
        }
        let uri: Uri = url.parse().map_err(|error| format!("not a URL: {error}"))?;
        let authority = uri.authority().filter(|authority| !authority.host().is_empty());
        let authority = authority.ok_or("the URL has no host")?;
        if authority.as_str().contains('@') {
            return Err(
                "the URL must not have a user or password; verify signatures instead".into()
            );
        }
        let port = match authority.port_u16() {
            Some(port) => port,
            None if authority.as_str() != authority.host() => return Err("invalid port".into()),
            None if uri.scheme_str() == Some("https") => 443,
            None => 80,
        };
        let address = match authority.host().trim_matches(['[', ']']) {
            "localhost" => Some(IpAddr::from([127, 0, 0, 1])),
            host => host.parse().ok(),
        };
        address.map_or(Ok(()), |address| self.guard.check((address, port).into()))
    }

    /// Makes one attempt.
    ///
    /// # Errors
    /// Unless the endpoint answers with 2xx in time.
    pub async fn post(&self, post: Post<'_>, envelope: &Envelope<'_>) -> Result<(), Failure> {
        let field = |name| envelope.get(name).unwrap_or_default();
        let mut request = Request::post(post.url)
            .header(CONTENT_TYPE, post.content_type)
            .header(USER_AGENT, "Amazon Simple Notification Service Agent")
            .header("x-amz-sns-message-type", field("Type"))
            .header("x-amz-sns-message-id", field("MessageId"))
            .header("x-amz-sns-topic-arn", field("TopicArn"));
        if let Some(arn) = post.subscription_arn {
            request = request.header("x-amz-sns-subscription-arn", arn);
        }
        let request = match post.is_raw {
            true => {
                request.header("x-amz-sns-rawdelivery", "true").body(field("Message").to_owned())
            }
            false => request.body(envelope.to_json()),
        };
        outcome(&self.client.send(request?.map(Bytes::from), ATTEMPT_TIMEOUT).await?)
    }
}

/// Like SNS, this retries server errors and 429 only.
fn outcome(response: &Response<Bytes>) -> Result<(), Failure> {
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let note = if status.is_redirection() { "; redirects are not followed" } else { "" };
    let why = format!("the endpoint answered {status}{note}");
    let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    Err(if is_temporary { Failure::Temporary(why) } else { Failure::Permanent(why) })
}
