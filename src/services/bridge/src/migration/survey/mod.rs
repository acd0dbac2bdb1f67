//! Asks the old broker's management API what it holds, and who uses it.

pub(super) mod activemq;
mod counter;
pub(super) mod permissions;
pub(super) mod rabbitmq;
mod terms;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::{Request, Response, StatusCode, header};
use isthmus_api::migrations::cutover::SENDER_HEADER;
use isthmus_api::migrations::{OldClient, OldSubscription};
use isthmus_contract::jms::{Destination, binding_key, is_pattern};
use isthmus_outbound::HttpClient;
use serde_json::Value as Json;
use tokio::time::Instant;

pub(super) use self::counter::Counter;
pub(super) use self::terms::Terms;
use super::topics;
use crate::definition::Uri;
use crate::remote::{Trust, connector};
use crate::stored::Key;
use crate::supervisor::Shared;

/// How long a result is reused, so that a watching console does not load the old broker.
const FRESH_FOR: Duration = Duration::from_secs(2);

/// A command for all moves needs a survey for each, and both their number and its size grow with
/// the queues. So a result is reused for this long for each bridge.
const REUSED_PER_BRIDGE: Duration = Duration::from_millis(10);

pub(super) const ADVISORY_PREFIX: &str = "ActiveMQ.Advisory.";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// How much of the reason in an error response is repeated.
const REASON_CHARS_MAX: usize = 300;

/// A queue of the old broker.
#[derive(Clone, Copy, Default)]
pub(super) struct OldQueue {
    /// With those that are not acknowledged; `None` if the broker does not say.
    pub(super) messages: Option<u64>,
    /// Those that wait for a delayed retry at RabbitMQ, which a passive declaration omits.
    pub(super) delayed: u64,
    /// Whether it ends with its connection or its last consumer.
    pub(super) is_temporary: bool,
    /// Whether a federation link or a rehearsal has declared it.
    pub(super) is_internal: bool,
    pub(super) is_stream: bool,
}

/// The old broker at one moment.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) queues: BTreeMap<String, OldQueue>,
    pub(super) subscriptions: Vec<OldSubscription>,
    /// The backlogs of the subscriptions of moves that are not connected, by client id.
    pub(super) left_by_moves: BTreeMap<String, u64>,
    /// By the name of the move that they concern.
    pub(super) clients: HashMap<String, Vec<OldClient>>,
    /// Whether `clients` is empty because RabbitMQ collects no statistics.
    pub(super) lacks_clients: bool,
    /// Clients that have published to any exchange; `None` if the broker does not say.
    pub(super) publishers: Option<Vec<OldClient>>,
    /// ActiveMQ's client ids that consume from a temporary destination.
    pub(super) awaiting_replies: BTreeSet<String>,
    /// Whether RabbitMQ has temporary queues or publishers, or does not report the latter.
    pub(super) may_have_callers: bool,
    /// See [`permissions::unable_to_retry`].
    pub(super) unable_to_retry: BTreeSet<String>,
    pub(super) scheduled: Option<u64>,
    /// ActiveMQ's connections by client id, without those of bridges.
    pub(super) connections: BTreeMap<String, OldClient>,
    /// ActiveMQ's topics and wildcards that applications subscribe to.
    pub(super) topics: BTreeSet<String>,
    /// ActiveMQ's queues, topics and wildcards that have STOMP consumers.
    pub(super) stomp_queues: BTreeSet<String>,
    pub(super) stomp_topics: BTreeSet<String>,
    /// Whether ActiveMQ reports the connection or the consumer of a bridge.
    pub(super) has_bridge: bool,
    /// The applications' consumers of queues.
    pub(super) queue_consumers: Vec<QueueConsumer>,
    /// ActiveMQ's queues that have assigned message groups.
    pub(super) grouped: BTreeSet<String>,
}

pub(super) struct QueueConsumer {
    /// A queue, a wildcard, or a list of those.
    pub(super) destination: String,
    pub(super) is_selective: bool,
    pub(super) is_exclusive: bool,
}

impl QueueConsumer {
    pub(super) fn consumes(&self, queue: &str) -> bool {
        let mut names = self.destination.split(',').map(|it| it.trim_start_matches("queue://"));
        self.destination == queue
            || names
                .any(|it| it == queue || is_pattern(it) && topics::overlap(&binding_key(it), queue))
    }
}

impl Survey {
    pub(super) fn has_publishers(&self) -> Option<bool> {
        self.publishers.as_ref().map(|all| !all.is_empty())
    }

    /// The messages in the durable subscriptions of a client id.
    pub(super) fn backlog_of_client(&self, client_id: &str) -> u64 {
        let own = self.subscriptions.iter().filter(|each| each.client_id == client_id);
        own.map(|each| each.messages).sum()
    }
}

/// Whether a client id is one that the bridge of a move uses.
fn is_move(client_id: &str) -> bool {
    ["isthmus-move.", "isthmus-rollback."].iter().any(|prefix| client_id.starts_with(prefix))
}

pub(super) type Surveyed = Arc<Result<Survey, String>>;

#[derive(Default)]
pub(crate) struct Surveys {
    /// By whom they were made for.
    latest: tokio::sync::Mutex<HashMap<String, (Instant, Surveyed)>>,
    /// The reply address for which each move was last refused.
    pub(super) reply_addresses: parking_lot::Mutex<BTreeMap<Key, Destination>>,
    /// Held during a switch-off check.
    pub(super) checking: tokio::sync::Mutex<()>,
}

/// The product behind a management API.
#[derive(Clone, Copy, Debug)]
pub(super) enum Product<'a> {
    ActiveMq,
    /// With the virtual host there.
    RabbitMq(&'a str),
}

pub(super) struct Management<'a> {
    client: HttpClient,
    uri: &'a Uri,
    login: Option<String>,
    /// The value of [`SENDER_HEADER`].
    sender: u64,
}

impl<'a> Management<'a> {
    pub(super) fn new(shared: &Shared, vhost: &str, uri: &'a Uri) -> Result<Self, String> {
        let password = uri.password.as_ref().map(|it| shared.config.reveal(vhost, it, uri));
        let password = password.transpose()?.unwrap_or_default();
        let login =
            uri.user.as_ref().map(|user| BASE64_STANDARD.encode(format!("{user}:{password}")));
        let connector = connector(&shared.network, Trust::Administrator, uri);
        let connector = connector.map_err(|failure| failure.text.to_string())?;
        let random = || u64::from_le_bytes(shared.env.random());
        let sender = *shared.broker.request_id_prefix().get_or_init(random);
        Ok(Management {
            client: HttpClient::new(connector, RESPONSE_BYTES_MAX),
            uri,
            login,
            sender,
        })
    }

    /// A POST if there is a `body`. `path` follows that of the URI, less the `usual` part.
    pub(super) async fn ask(
        &self,
        usual: &str,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Json, String> {
        let (origin, base) = (self.uri.origin(), self.uri.path.trim_end_matches('/'));
        let base = base.strip_suffix(usual).unwrap_or(base).trim_end_matches('/');
        let separator = if base.is_empty() { "" } else { "/" };
        let url = format!("{origin}{separator}{base}/{usual}/{path}");
        let mut response = self.send(&url, &origin, body).await?;
        // Behind a proxy that ends TLS, Jolokia 2 refuses an origin with https.
        if self.uri.tls && body.is_some() && is_forbidden(&response) {
            response = self.send(&url, &origin.replacen("https", "http", 1), body).await?;
        }
        let status = response.status();
        let advice = match status {
            StatusCode::OK => {
                return serde_json::from_slice(response.body())
                    .map_err(|_| "the response is not JSON; check the URI".to_owned());
            }
            StatusCode::LOOP_DETECTED => {
                return Err(
                    "this address is Isthmus itself; use the old broker's management URL".into()
                );
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                "; check the user and its password (ISTHMUS_MANAGEMENT_PASSWORD, if it has its own)"
            }
            _ if status != StatusCode::NOT_FOUND && reason(&response).is_some() => "",
            _ => "; check the URI and the virtual host",
        };
        let reason = reason(&response).map(|it| format!(" ({it})")).unwrap_or_default();
        Err(format!("{status}{reason}{advice}"))
    }

    async fn send(
        &self,
        url: &str,
        origin: &str,
        body: Option<&Json>,
    ) -> Result<Response<Bytes>, String> {
        let mut request = Request::builder()
            .method(if body.is_some() { "POST" } else { "GET" })
            .uri(url)
            .header(SENDER_HEADER, self.sender)
            // Jolokia refuses requests without it.
            .header(header::ORIGIN, origin);
        if let Some(login) = &self.login {
            request = request.header(header::AUTHORIZATION, format!("Basic {login}"));
        }
        let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
        let request = request.body(body).map_err(|_| "the URI is not valid".to_owned())?;
        self.client.send(request, REQUEST_TIMEOUT).await.map_err(|error| error.to_string())
    }
}

/// The body of a response that may be an error. Jolokia's results are lists.
fn error_object(response: &Response<Bytes>) -> Option<Json> {
    let body = Some(response.body()).filter(|body| body.trim_ascii_start().starts_with(b"{"))?;
    serde_json::from_slice(body).ok()
}

/// Jolokia can have its status in the body.
fn is_forbidden(response: &Response<Bytes>) -> bool {
    response.status() == StatusCode::FORBIDDEN
        || error_object(response).is_some_and(|it| it["status"] == 403)
}

fn reason(response: &Response<Bytes>) -> Option<String> {
    let object = error_object(response)?;
    let reason = text(&object["reason"]).or_else(|| text(&object["error"]))?;
    Some(reason.chars().filter(|it| !it.is_control()).take(REASON_CHARS_MAX).collect())
}

async fn make(shared: &Shared, vhost: &str, uri: &Uri, of: Product<'_>) -> Result<Survey, String> {
    let api = Management::new(shared, vhost, uri)?;
    let mut survey = match of {
        Product::ActiveMq => activemq::survey(&api).await?,
        Product::RabbitMq(vhost) => rabbitmq::survey(&api, vhost).await?,
    };
    for clients in survey.clients.values_mut().chain(&mut survey.publishers) {
        clients.sort();
        clients.dedup();
    }
    Ok(survey)
}

/// The old broker as it is now, for a move in `vhost`. Only administrators define moves.
pub(super) async fn fresh(shared: &Shared, vhost: &str, uri: &Uri, of: Product<'_>) -> Surveyed {
    let made = make(shared, vhost, uri, of).await;
    Arc::new(made.map_err(|problem| format!("the management API at {uri}: {problem}")))
}

/// Identifies a survey.
pub(super) fn key(vhost: &str, uri: &Uri, of: Product<'_>) -> String {
    format!("{vhost}\n{uri}\n{:?}\n{of:?}", uri.user)
}

/// As [`fresh`], or a recent result.
pub(super) async fn recent(shared: &Shared, vhost: &str, uri: &Uri, of: Product<'_>) -> Surveyed {
    reused(shared, (vhost, uri, of), FRESH_FOR).await
}

/// As [`fresh`], unless there are so many moves that they must share a result.
pub(super) async fn current(shared: &Shared, vhost: &str, uri: &Uri, of: Product<'_>) -> Surveyed {
    reused(shared, (vhost, uri, of), Duration::ZERO).await
}

async fn reused(
    shared: &Shared,
    (vhost, uri, of): (&str, &Uri, Product<'_>),
    age_min: Duration,
) -> Surveyed {
    let (mut latest, key) = (shared.surveys.latest.lock().await, key(vhost, uri, of));
    let shared_for = REUSED_PER_BRIDGE * shared.bridge_count() as u32;
    latest.retain(|_, (at, _)| at.elapsed() < shared_for.max(FRESH_FOR));
    if let Some((at, survey)) = latest.get(&key)
        && at.elapsed() < shared_for.max(age_min)
    {
        return Arc::clone(survey);
    }
    let survey = fresh(shared, vhost, uri, of).await;
    latest.insert(key, (Instant::now(), Arc::clone(&survey)));
    survey
}

fn text(value: &Json) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}
