//! Adapts invocations to the server at an endpoint, which its responses reveal.
//!
//! | | Emulator | SAM |
//! |---|---|---|
//! | Names | only `function` | no qualifier |
//! | `Event` | runs synchronously | is accepted, and lost if it fails |
//! | Concurrent invocations | crash it | work |

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode, Uri};
use tokio::time::sleep;

use super::response::{Outcome, Server, is_page, lambda_error_code};
use super::{FunctionArn, InvocationType};
use crate::{Error, transfer_time, within};

/// The only name that the emulator serves.
const EMULATOR_NAME: &str = "function";

/// How long a function that nobody has set a timeout for is awaited: Lambda's usual maximum.
const RUN_TIME_MAX: Duration = Duration::from_secs(900);

/// What the emulator may need to report its own timeout, and to answer a probe.
const GRACE: Duration = Duration::from_secs(10);

/// How long a stopping emulator may outlive its last response.
const EXIT_TIME: Duration = Duration::from_millis(25);

/// Held while an emulator runs an invocation. Waiting senders get it in order.
type Turn = tokio::sync::Mutex<()>;

/// By URL, for all senders of the process.
static TURNS: Mutex<BTreeMap<String, Weak<Turn>>> = Mutex::new(BTreeMap::new());

/// What is known of an endpoint in advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serves {
    /// It is meant for any function. An emulator there gets only the one named `function`, because it
    /// would run the wrong code for others.
    AnyFunction,
    /// It was given for one function, so an emulator there runs that function.
    OneFunction,
    /// It is an emulator, possibly behind a proxy.
    Emulator,
}

/// A request to invoke a function.
#[derive(Clone, Debug)]
pub struct Invocation<'a> {
    /// The function.
    pub function: FunctionArn<'a>,
    /// An `Event` is invoked synchronously where no queue would retry it.
    pub kind: InvocationType,
    /// The function's input.
    pub event: Bytes,
    /// How long the endpoint may take to respond to this `kind`.
    pub timeout: Duration,
}

/// A URL that serves Invoke.
#[derive(Debug)]
pub struct LambdaEndpoint {
    serves: Serves,
    server: Mutex<Option<Server>>,
    /// Whether a successful response has had AWS's headers.
    marks_results: AtomicBool,
    record_name: String,
    turn: Arc<Turn>,
}

impl LambdaEndpoint {
    /// Endpoints with the same `url` share the emulator's concurrency limit.
    pub fn new(url: &str, serves: Serves) -> LambdaEndpoint {
        let (mut turns, url) = (lock(&TURNS), normalized(url));
        let record_name = format!("lambda-headers/{url}");
        let turn = turns.get(&url).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turn = Arc::default();
            turns.retain(|_, each| each.strong_count() > 0);
            turns.insert(url, Arc::downgrade(&turn));
            turn
        });
        LambdaEndpoint {
            serves,
            server: Mutex::new(None),
            marks_results: false.into(),
            record_name,
            turn,
        }
    }

    /// Whether its results have AWS's headers, so that a success without them is a gateway's.
    /// Callers store this, because the next process may start while the gateway is answering.
    pub fn marks_results(&self) -> bool {
        self.marks_results.load(Ordering::Relaxed)
    }

    /// Restores [`Self::marks_results`].
    pub fn expect_marked_results(&self) {
        self.marks_results.store(true, Ordering::Relaxed);
    }

    /// The name under which all callers store [`Self::marks_results`].
    pub fn record_name(&self) -> &str {
        &self.record_name
    }

    /// Whether invocations of `function` run one at a time.
    pub fn is_serial(&self, function: FunctionArn<'_>) -> bool {
        // A proxy can hide the emulator, so its name is reason enough.
        match self.server(function) {
            None => function.name == EMULATOR_NAME,
            Some(server) => server == Server::Emulator,
        }
    }

    /// Makes one attempt. `send` gets a request whose URI is a path, and a timeout.
    ///
    /// # Errors
    /// Those of `send`, if a gateway has responded instead, or if an emulator has not run the
    /// function to its end.
    pub async fn invoke<E, F>(
        &self,
        invocation: &Invocation<'_>,
        send: impl Fn(Builder, Bytes, Duration) -> F + Clone + Send + 'static,
    ) -> Result<Outcome, E>
    where
        E: From<Error> + Send + 'static,
        F: Future<Output = Result<Response<Bytes>, E>> + Send + 'static,
    {
        let mut is_first = true;
        loop {
            let (sent, response) = self.exchange(invocation, send.clone()).await?;
            let (status, server) = (response.status(), Server::of(&response));
            if server.is_some() {
                *lock(&self.server) = server;
            }
            let is_foreign = self.is_foreign(invocation.function, &response, server);
            let outcome = Outcome::of(response);
            // If the server needs another form of the request, the result of this one is unknown.
            if std::mem::take(&mut is_first)
                && matches!(outcome, Outcome::Accepted | Outcome::Refused(_))
                && self.adapt(invocation) != sent
            {
                continue;
            }
            let is_dry_run = invocation.kind == InvocationType::DryRun;
            let unavailable = |why: String| Err(Error::Connect(why).into());
            return match (&outcome, server) {
                (Outcome::Returned(_) | Outcome::Accepted, _) if is_foreign => {
                    unavailable(format!(
                        "the response with status {status} is not Lambda's; check the endpoint and any \
                     gateway in front of it"
                    ))
                }
                // The emulator passes the empty event to the function.
                (Outcome::Failed(_), _) if is_dry_run && status == StatusCode::OK => {
                    Ok(Outcome::Accepted)
                }
                // SAM finds the function before it rejects a dry run.
                (_, Some(Server::Sam)) if is_dry_run && status == StatusCode::NOT_IMPLEMENTED => {
                    Ok(Outcome::Accepted)
                }
                (_, Some(Server::Emulator)) if sent.0.unqualified != EMULATOR_NAME => {
                    let name = invocation.function.name;
                    unavailable(format!(
                        "the endpoint is an emulator, which runs one function; if that is \
                         '{name}', list it in the setting lambda.emulators"
                    ))
                }
                // The emulator never blames an event or a function with these.
                (Outcome::Refused(response), _)
                    if matches!(status, StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND)
                        && self.is_serial(invocation.function)
                        && lambda_error_code(response).is_none() =>
                {
                    unavailable(format!("the emulator responded with {status}"))
                }
                _ => Ok(outcome),
            };
        }
    }

    /// Whether a gateway, or a server that is no Lambda, has reported success.
    fn is_foreign(
        &self,
        function: FunctionArn<'_>,
        response: &Response<Bytes>,
        server: Option<Server>,
    ) -> bool {
        if !response.status().is_success() {
            return false;
        }
        if let Some(server) = server {
            self.marks_results.store(server == Server::Lambda, Ordering::Relaxed);
            return false;
        }
        let may_be_emulator = function.name == EMULATOR_NAME || self.is_serial(function);
        is_page(response, may_be_emulator) || !may_be_emulator && self.marks_results()
    }

    fn server(&self, function: FunctionArn<'_>) -> Option<Server> {
        let seen = *lock(&self.server);
        match self.serves {
            Serves::Emulator => Some(Server::Emulator),
            Serves::AnyFunction if function.name != EMULATOR_NAME => {
                seen.filter(|server| *server != Server::Emulator)
            }
            _ => seen,
        }
    }

    /// The function and the kind to ask the server for.
    fn adapt<'a>(&self, invocation: &Invocation<'a>) -> (FunctionArn<'a>, InvocationType) {
        let &Invocation { function, kind, .. } = invocation;
        let unqualified = match self.server(function) {
            None | Some(Server::Lambda) => return (function, kind),
            Some(Server::Emulator) => EMULATOR_NAME,
            Some(Server::Sam) => function.unqualified,
        };
        let kind = match kind {
            InvocationType::Event => InvocationType::RequestResponse,
            other => other,
        };
        (FunctionArn { unqualified, qualifier: None, ..function }, kind)
    }

    /// Sends the request once, and returns its form with the response.
    async fn exchange<'a, E, F>(
        &self,
        invocation: &Invocation<'a>,
        send: impl Fn(Builder, Bytes, Duration) -> F + Send + 'static,
    ) -> Result<((FunctionArn<'a>, InvocationType), Response<Bytes>), E>
    where
        E: From<Error> + Send + 'static,
        F: Future<Output = Result<Response<Bytes>, E>> + Send + 'static,
    {
        let mut turn = None;
        if self.is_serial(invocation.function) {
            let guard = Arc::clone(&self.turn).lock_owned().await;
            // The invocations before it may show that this is no emulator.
            turn = self.is_serial(invocation.function).then_some(guard);
        }
        let (function, kind) = self.adapt(invocation);
        let (head, event) = (function.invocation(kind), invocation.event.clone());
        let timeout = match invocation.kind {
            InvocationType::Event if turn.is_some() || kind != invocation.kind => RUN_TIME_MAX,
            _ => invocation.timeout,
        };
        let Some(turn) = turn else {
            return Ok(((function, kind), send(head, event, timeout).await?));
        };
        let allowed = timeout + GRACE + transfer_time(event.len());
        // The function runs on if its sender gives up or stops, so a task of its own keeps the turn.
        let running = tokio::spawn(async move {
            let _turn = turn;
            let response = send(head, event, allowed.max(RUN_TIME_MAX + GRACE)).await?;
            // An emulator that gets SIGTERM sometimes sends this for the invocation that it aborts.
            // So does a .NET function without a result, but then the emulator stays up.
            if response.status() == StatusCode::OK && response.body().is_empty() {
                sleep(EXIT_TIME).await;
                let probe = send(Request::get("/"), Bytes::new(), GRACE).await;
                if !probe.is_ok_and(|probe| !matches!(probe.status().as_u16(), 502..=504)) {
                    let why = "the emulator stopped during the invocation";
                    return Err(E::from(Error::Broken(why.to_owned())));
                }
            }
            Ok(response)
        });
        let joined = async { running.await.map_err(|error| Error::Broken(error.to_string())) };
        Ok(((function, kind), within(allowed, joined).await??))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The same text for the usual spellings of one URL.
fn normalized(url: &str) -> String {
    let uri: Uri = url.parse().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    let host = uri.host().unwrap_or_default().to_ascii_lowercase();
    let host = if ["127.0.0.1", "[::1]"].contains(&host.as_str()) { "localhost" } else { &host };
    format!("{host}:{port}{}", uri.path().trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_url_share_a_turn() {
        let new = |url| LambdaEndpoint::new(url, Serves::Emulator);
        let first = new("http://localhost");
        for (url, is_shared) in [
            ("http://127.0.0.1:80/", true),
            ("http://LOCALHOST/", true),
            ("http://localhost:8080", false),
            ("http://localhost/other", false),
        ] {
            assert_eq!(Arc::ptr_eq(&first.turn, &new(url).turn), is_shared, "{url}");
        }
    }
}
