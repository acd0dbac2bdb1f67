//! Sends each message to an HTTP API, in a request of its own.

pub(crate) mod oauth;
pub(crate) mod request;
pub(crate) mod response;
mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use hyper::{Request, Response, StatusCode};
use isthmus_outbound::Error;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::oauth::{Token, Tokens};
use self::response::{Answer, Judge};
use self::session::Session;
use crate::context::Context;
use crate::definition::http::Api;
use crate::end::{Cause, Destination, Failure, Verdict, Work};
use crate::message::Message;

/// Secrets and certificate files are read again after this time, so that they can be replaced.
const SESSION_LIFETIME: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct HttpDestination(Arc<Shared>);

struct Shared {
    cx: Arc<Context>,
    api: Api,
    /// With the time at which it was made.
    session: Mutex<(Arc<Session>, Instant)>,
    tokens: Tokens,
    judge: Mutex<Judge>,
}

/// Why there is no response.
enum Unanswered {
    /// The API has not got the request.
    Unsent(Failure),
    InDoubt(Failure),
}

impl From<Failure> for Unanswered {
    fn from(failure: Failure) -> Unanswered {
        Unanswered::Unsent(failure)
    }
}

pub(crate) async fn open(cx: &Arc<Context>, api: &Api) -> Result<Box<dyn Destination>, Failure> {
    let session = Arc::new(Session::new(cx, api)?);
    let shared = Shared {
        cx: Arc::clone(cx),
        api: api.clone(),
        session: Mutex::new((Arc::clone(&session), Instant::now())),
        tokens: Tokens::default(),
        judge: Mutex::new(Judge::new(api.dead_letter_statuses.clone())),
    };
    shared.token(&session, None).await?;
    // Any request could have an effect, so a test only connects.
    if cx.is_test {
        let server = &api.url.server;
        session.connector.connect(&server.host, server.port, server.tls).await?;
    }
    Ok(Box::new(HttpDestination(Arc::new(shared))))
}

impl Shared {
    fn session(&self) -> Result<Arc<Session>, Failure> {
        let mut current = self.session.lock();
        if current.1.elapsed() >= SESSION_LIFETIME {
            *current = (Arc::new(Session::new(&self.cx, &self.api)?), Instant::now());
        }
        Ok(Arc::clone(&current.0))
    }

    /// An access token, if possible not the `refused` one; `None` without OAuth 2.0.
    async fn token(
        &self,
        session: &Session,
        refused: Option<&Token>,
    ) -> Result<Option<Token>, Failure> {
        let Some(oauth) = &self.api.oauth else { return Ok(None) };
        let request = oauth::request_token(session, oauth, self.api.timeout);
        self.tokens.get(refused, request).await.map(Some)
    }

    async fn send_once(
        &self,
        session: &Session,
        mut request: Request<Bytes>,
        token: Option<&Token>,
    ) -> Result<Response<Bytes>, Unanswered> {
        let login = token.map(|token| token.header.clone()).or_else(|| session.login.clone());
        request.headers_mut().extend(login.map(|value| (AUTHORIZATION, value)));
        let began = Instant::now();
        let result = session.send(request, self.api.timeout).await;
        self.cx
            .meter
            .count_request(began, result.as_ref().is_ok_and(|it| it.status().is_success()));
        result.map_err(|error| match error {
            Error::Broken(_) | Error::TimedOut(_) => Unanswered::InDoubt(error.into()),
            _ => Unanswered::Unsent(error.into()),
        })
    }

    /// Sends `request`, and once more with a new token if the API refuses the present one.
    async fn send(&self, session: &Session, request: Request<Bytes>) -> Result<Answer, Unanswered> {
        let token = self.token(session, None).await?;
        let mut response = self.send_once(session, request.clone(), token.as_ref()).await?;
        let mut renewed = None;
        // Some gateways answer 403 to a token that has expired or was revoked.
        if let Some(refused) = &token
            && [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status())
        {
            renewed = self.token(session, Some(refused)).await?.filter(|it| !it.is(refused));
        }
        if renewed.is_some() {
            response = self.send_once(session, request, renewed.as_ref()).await?;
        }
        let tokens = token.iter().chain(&renewed).map(|token| &*token.text);
        let now = UNIX_EPOCH + Duration::from_millis(self.cx.env().now_ms());
        Ok(Answer::of(&response, &Vec::from_iter(session.hidden().chain(tokens)), now))
    }

    async fn deliver(&self, message: &Message, verdict: &mut Verdict) -> Result<(), Failure> {
        let session = self.session()?;
        let request = match request::build(&self.api, &session.secrets, &self.cx.mark, message) {
            Ok(request) => request,
            Err(reason) => {
                *verdict = Verdict::Rejected(reason);
                return Ok(());
            }
        };
        let attempt = self.judge.lock().begin(message.receipt.tag);
        let result;
        (*verdict, result) = match self.send(&session, request).await {
            Ok(answer) => self.judge.lock().judge(attempt, &answer),
            Err(Unanswered::Unsent(failure)) => (Verdict::Unsent, Err(failure)),
            Err(Unanswered::InDoubt(failure)) => (Verdict::InDoubt, Err(failure)),
        };
        result
    }
}

impl Destination for HttpDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(async move {
            for (message, verdict) in batch.iter().zip(verdicts) {
                // Isolation would send one message at a time, and so delay all other groups.
                let result = self.0.deliver(message, verdict).await;
                result.map_err(|failure| failure.caused_by(Cause::Outage))?;
            }
            Ok(())
        })
    }

    fn share(&self) -> Option<Box<dyn Destination>> {
        Some(Box::new(self.clone()))
    }
}
