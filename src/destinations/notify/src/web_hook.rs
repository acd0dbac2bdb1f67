//! Subscriptions by HTTP and HTTPS.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use hyper::{Request, Response, StatusCode, Uri};
use isthmus_outbound::{Connector, Error, HttpClient, Login, within};

use crate::{ATTEMPT_TIMEOUT, Envelope, Failure, Guard, RESPONSE_BYTES_MAX};

const URL_BYTES_MAX: usize = 2_048;

/// Only such URLs may have a login.
const SECURE: &str = "https://";

/// What Amazon shows instead of a password.
const MASK: &str = "****";

/// Whether `endpoint` is a web hook's URL with a user name or a password.
pub fn has_login(endpoint: &str) -> bool {
    login_in(endpoint).is_some()
}

/// `endpoint` as it may be shown: the password of a web hook is replaced by `****`.
pub fn masked(endpoint: &str) -> Cow<'_, str> {
    match login_in(endpoint).and_then(|login| Some((login, login.split_once(':')?.0))) {
        Some((login, user)) => {
            let rest = &endpoint[SECURE.len() + login.len()..];
            format!("{SECURE}{user}:{MASK}{rest}").into()
        }
        None => endpoint.into(),
    }
}

fn login_in(endpoint: &str) -> Option<&str> {
    let authority = endpoint.strip_prefix(SECURE)?.split(['/', '?', '#']).next()?;
    authority.rsplit_once('@').map(|(login, _)| login)
}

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
        if authority.as_str().contains('@') && !has_login(url) {
            return Err("a user name and password in the URL need https".into());
        }
        if login_in(url).and_then(|login| login.split_once(':')).is_some_and(|(_, p)| p == MASK) {
            return Err(format!("replace {MASK} in the URL with the password"));
        }
        let port = match authority.port_u16() {
            Some(port) => port,
            None if authority.as_str().rsplit('@').next() != Some(authority.host()) => {
                return Err("invalid port; percent-encode '/', '?' and '#' in a password".into());
            }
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
        outcome(&self.send(request?.map(Bytes::from)).await?)
    }

    /// The response's body has a fixed deadline, so that an endpoint cannot hold a request open.
    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let (head, body) =
            self.client.open_unless_stalled(request, ATTEMPT_TIMEOUT).await?.into_parts();
        let body = within(ATTEMPT_TIMEOUT, body.read_unless_stalled(ATTEMPT_TIMEOUT)).await?;
        Ok(Response::from_parts(head, body))
    }

    /// As at Amazon, the URL's login is sent only in response to a challenge.
    async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let Some(login) = Login::of(request.uri()) else {
            return self.exchange(request).await;
        };
        let response = self.exchange(request.clone()).await?;
        let answer = (response.status() == StatusCode::UNAUTHORIZED)
            .then(|| login.answer(response.headers(), request.method(), request.uri()));
        let Some(answer) = answer.flatten() else { return Ok(response) };
        request.headers_mut().insert(AUTHORIZATION, answer);
        self.exchange(request).await
    }
}

/// Like SNS, this retries server errors and 429 only.
fn outcome(response: &Response<Bytes>) -> Result<(), Failure> {
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let note = match status {
        StatusCode::UNAUTHORIZED => {
            "; check the login in the URL, and that WWW-Authenticate offers Basic or Digest"
        }
        _ if status.is_redirection() => "; redirects are not followed",
        _ => "",
    };
    let why = format!("the endpoint responded with {status}{note}");
    let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    Err(if is_temporary { Failure::Temporary(why) } else { Failure::Permanent(why) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_password_is_masked() {
        assert_eq!(masked("https://ann:a:b@c@host:8443/x@y"), "https://ann:****@host:8443/x@y");
        for same in ["https://ann@host/", "https://host:1/a:b@c", "ann@example.com", "arn:aws:sqs"]
        {
            assert_eq!(masked(same), same);
        }
    }
}
