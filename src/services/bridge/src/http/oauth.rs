//! Access tokens for OAuth 2.0 client credentials (RFC 6749, section 4.4).

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use hyper::Request;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::request::{escaped, uri};
use super::response::Answer;
use super::session::{Session, basic};
use crate::definition::http::OAuth;
use crate::end::Failure;
use crate::message::Message;
use crate::meter::State;

/// A token is renewed this long before it expires, or after half of its lifetime if that is later.
const MARGIN: Duration = Duration::from_secs(60);

/// A token that states no lifetime, or a longer one, is used for this long.
const LIFETIME_MAX: Duration = Duration::from_secs(86_400);

/// The requests that have waited for a failed login do not each try it again.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// A refusal may be about its message, and providers limit logins. So refusals replace the token at
/// most this often.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct Token {
    pub(super) text: Arc<str>,
    pub(super) header: HeaderValue,
    renew_at: Instant,
    expires_at: Instant,
}

impl Token {
    pub(super) fn is(&self, other: &Token) -> bool {
        Arc::ptr_eq(&self.text, &other.text)
    }

    /// Reads the response to a request that `began` then. Errors never quote it.
    pub(crate) fn parse(body: &[u8], began: Instant) -> Result<Token, &'static str> {
        let response: Value = serde_json::from_slice(body).or(Err("the response is not JSON"))?;
        let text = response["access_token"].as_str().filter(|text| !text.is_empty());
        let text = text.ok_or("the response has no access_token")?;
        // Some providers name their own type, such as `BearerToken`.
        let kind = response["token_type"].as_str().unwrap_or_default().to_ascii_lowercase();
        if matches!(kind.as_str(), "mac" | "dpop") {
            return Err("the token is not a bearer token");
        }
        let header = format!("Bearer {text}").try_into();
        let seconds = &response["expires_in"];
        let seconds = seconds.as_f64().or_else(|| seconds.as_str()?.parse().ok());
        let lifetime =
            seconds.filter(|s| *s > 0.0).and_then(|s| Duration::try_from_secs_f64(s).ok());
        let lifetime = lifetime.unwrap_or(LIFETIME_MAX).min(LIFETIME_MAX);
        Ok(Token {
            text: text.into(),
            header: header.or(Err("the access_token has a control character"))?,
            renew_at: began + (lifetime - MARGIN.min(lifetime / 2)),
            expires_at: began + lifetime,
        })
    }
}

/// The token that all requests of a bridge share.
#[derive(Default)]
pub(super) struct Tokens(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    token: Option<Token>,
    /// With the time until which it holds.
    failure: Option<(Failure, Instant)>,
    /// When a refused token was last discarded.
    replaced_at: Option<Instant>,
}

impl Tokens {
    /// A valid token, if possible not the `refused` one. `request` runs only if a new one is due.
    pub(super) async fn get(
        &self,
        refused: Option<&Token>,
        request: impl Future<Output = Result<Token, Failure>>,
    ) -> Result<Token, Failure> {
        let Cache { token, failure, replaced_at } = &mut *self.0.lock().await;
        if replaced_at.is_none_or(|at| at.elapsed() >= REPLACEMENT_INTERVAL)
            && token.take_if(|token| refused.is_some_and(|it| it.is(token))).is_some()
        {
            *replaced_at = Some(Instant::now());
        }
        if let Some(token) = token.as_ref().filter(|token| Instant::now() < token.renew_at) {
            return Ok(token.clone());
        }
        let error = match failure.as_ref().filter(|(_, until)| Instant::now() < *until) {
            Some((error, _)) => error.clone(),
            None => match request.await {
                Ok(new) => return Ok(token.insert(new).clone()),
                Err(error) => {
                    let pause = error.retry_after.unwrap_or_default().max(FAILURE_LIFETIME);
                    failure.insert((error, Instant::now() + pause)).0.clone()
                }
            },
        };
        token.clone().filter(|token| Instant::now() < token.expires_at).ok_or(error)
    }
}

fn token_request(session: &Session, oauth: &OAuth) -> Result<Request<Bytes>, String> {
    let mut request = Request::post(uri(&oauth.url, &session.secrets, &Message::default())?)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(ACCEPT, "application/json");
    let [id, secret] = [&oauth.client_id, &session.client_secret].map(|text| escaped(text));
    let mut form = "grant_type=client_credentials".to_owned();
    for (name, value) in [("scope", &oauth.scope), ("audience", &oauth.audience)] {
        form.extend(value.as_ref().map(|value| format!("&{name}={}", escaped(value))));
    }
    if oauth.is_in_body {
        form += &format!("&client_id={id}&client_secret={secret}");
    } else {
        request = request.header(AUTHORIZATION, format!("Basic {}", basic(&id, &secret)));
    }
    request.body(form.into()).map_err(|error| error.to_string())
}

/// Asks the token endpoint for a new token.
pub(super) async fn request_token(
    session: &Session,
    oauth: &OAuth,
    timeout: Duration,
) -> Result<Token, Failure> {
    let began = Instant::now();
    let result = async {
        let request = token_request(session, oauth).map_err(Failure::refused)?;
        let response = session.send(request, timeout).await?;
        let answer = Answer::of(&response, &Vec::from_iter(session.hidden()), SystemTime::now());
        match answer.status.as_u16() {
            200..=299 => Token::parse(response.body(), began).map_err(Failure::refused),
            408 | 429 | 500.. => Err(answer.failure(State::Retrying)),
            _ => Err(answer.failure(State::Refused)),
        }
    };
    result.await.map_err(|failure| failure.at(&format!("token endpoint {}", oauth.url.shown())))
}
