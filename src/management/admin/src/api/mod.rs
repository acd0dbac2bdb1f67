//! The management API, under `/api`: RabbitMQ's paths, bodies and tags
//! (<https://www.rabbitmq.com/docs/http-api-reference>), so that its tools work here.
//!
//! Callers log in by HTTP basic authentication ([`caller`]). Requests that concern a virtual host
//! run in a broker session of the caller, under the caller's permissions.

mod access_keys;
mod act;
mod activity;
mod aws;
mod aws_streams;
mod backup;
mod behaviours;
mod bindings;
mod body;
mod bridges;
mod caller;
mod channels;
mod checks;
mod cluster_name;
mod columns;
mod connection_groups;
mod connections;
mod consumers;
mod data_streams;
mod definitions;
mod delivery_streams;
mod encryption;
mod error;
mod exchanges;
mod federation;
mod fetch;
mod fields;
mod findings;
mod fixed;
mod flow;
mod global_search;
mod having;
mod history;
mod iam;
mod jms;
mod jobs;
mod jolokia;
mod keys;
mod limits;
mod login;
mod lossy;
mod matches;
mod may;
mod message_search;
mod messages;
mod mobile;
mod mqtt;
mod nodes;
mod object_metrics;
mod openapi;
mod overview;
mod pages;
mod parameters;
mod permissions;
mod policies;
mod publish;
mod queries;
mod queue_index;
mod queues;
mod rehash;
mod request;
mod retained;
mod route;
mod routes;
mod scheduled;
mod sessions;
mod setting_rows;
mod signature;
mod sns_lists;
mod sqs;
mod stats;
mod streams;
#[cfg(test)]
mod tests;
mod topics;
mod trace;
mod transactions;
mod users;
mod vhosts;
mod view;
mod with_schema;

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::Request;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use isthmus_api::aws::{AwsStreams, Sqs, Topics};
use isthmus_auth::single_sign_on::SingleSignOn;
use isthmus_auth::{AccessKeys, Hashing, SharedDirectory};
use isthmus_broker::{Authenticate, Broker, Client, Leader, Settings};
use isthmus_contract::{Command, ManageOp};
use isthmus_definitions::AwsDefinitions;
use isthmus_model::{SettingKey, Table};
use tokio::sync::Mutex;

use self::activity::Activities;
pub use self::bridges::{BridgeAction, Bridges};
use self::caller::Logins;
pub use self::encryption::{EncryptionFailure, EncryptionOperation, EncryptionResult, KeyProblems};
pub use self::error::ApiError;
pub use self::federation::{Federation, Mesh};
pub use self::findings::{EncryptionRequest, EncryptionRequests, RequestedFor};
use self::login::{Cookies, Failures};
pub use self::mqtt::MqttMapping;
pub use self::nodes::OtherNodes;
pub use self::openapi::openapi;
pub use self::queries::workers::local_worker_router;
use crate::mirror::Mirror;
use crate::{Metrics, Status, erased};

/// The management API.
pub struct Api {
    broker: OnceLock<Broker>,
    bridges: OnceLock<Arc<dyn Bridges>>,
    queries: OnceLock<isthmus_queries::Queries>,
    federation: OnceLock<Arc<dyn Federation>>,
    buffers: Arc<Mutex<federation::buffers::Index>>,
    logins: Logins,
    single_sign_on: OnceLock<Arc<SingleSignOn>>,
    cookies: Cookies,
    failures: Failures,
    activities: Arc<Activities>,
    directory: SharedDirectory,
    hashing: Hashing,
    access_keys: AccessKeys,
    status: Arc<Status>,
    mirror: Arc<Mirror>,
    /// The statistics of this node's process.
    metrics: OnceLock<Arc<dyn Metrics>>,
    /// `None` inside without a cluster.
    others: OnceLock<Arc<dyn OtherNodes>>,
    topics: OnceLock<Arc<dyn Topics>>,
    sqs: OnceLock<Arc<dyn Sqs>>,
    aws_streams: OnceLock<Arc<dyn AwsStreams>>,
    aws_definitions: OnceLock<Arc<dyn AwsDefinitions>>,
    encryption: encryption::Local,
    encryption_requests: OnceLock<Arc<dyn EncryptionRequests>>,
    queue_index: queue_index::Cache,
    mqtt: OnceLock<MqttMapping>,
    /// Held during a search.
    searching: Arc<Mutex<()>>,
    /// The virtual host of JMS clients that name none.
    jms_vhost: OnceLock<Arc<str>>,
    /// Held while a setting is read, changed and written back. Many settings are tables of which a
    /// request changes one entry; concurrent requests would otherwise undo each other's changes.
    changing: Arc<Mutex<()>>,
    /// Held while all names are compared with the pattern of a policy that is not there yet.
    matching: Arc<Mutex<()>>,
    /// Work that goes on after its request was answered.
    jobs: jobs::Jobs,
    findings: findings::Watch,
}

type ApiState = axum::extract::State<Arc<Api>>;

impl Api {
    /// An API without a broker yet: it answers 503 until [`Api::set_broker`] is called.
    pub fn new(
        logins: Arc<dyn Authenticate>,
        directory: SharedDirectory,
        hashing: Hashing,
        access_keys: AccessKeys,
        status: Arc<Status>,
    ) -> Api {
        let logins = Logins::new(logins);
        Api {
            broker: OnceLock::new(),
            bridges: OnceLock::new(),
            queries: OnceLock::new(),
            federation: OnceLock::new(),
            buffers: Arc::default(),
            logins,
            single_sign_on: OnceLock::new(),
            cookies: Cookies::new(access_keys.ring().clone()),
            failures: Failures::default(),
            activities: Arc::default(),
            directory,
            hashing,
            access_keys,
            status,
            mirror: Arc::default(),
            metrics: OnceLock::new(),
            others: OnceLock::new(),
            topics: OnceLock::new(),
            sqs: OnceLock::new(),
            aws_streams: OnceLock::new(),
            aws_definitions: OnceLock::new(),
            encryption: encryption::Local::default(),
            encryption_requests: OnceLock::new(),
            queue_index: queue_index::Cache::default(),
            mqtt: OnceLock::new(),
            searching: Arc::default(),
            jms_vhost: OnceLock::new(),
            changing: Arc::default(),
            matching: Arc::default(),
            jobs: jobs::Jobs::default(),
            findings: findings::Watch::default(),
        }
    }

    /// Connects the API to the broker, and begins to keep its statistics. To be called within a tokio
    /// runtime. Only the first call has an effect.
    pub fn set_broker(&self, broker: Broker) {
        let changes = Arc::clone(broker.changes());
        if self.broker.set(broker.clone()).is_ok() {
            self.activities.follow(&changes, broker.leads());
            tokio::spawn(Mirror::follow(Arc::downgrade(&self.mirror), broker));
        }
    }

    /// Says where the statistics of this node's process come from. Only the first call has an effect.
    pub fn set_metrics(&self, metrics: Arc<dyn Metrics>) {
        self.metrics.set(metrics).ok();
    }

    fn broker(&self) -> Result<&Broker, ApiError> {
        self.broker.get().ok_or(ApiError::Unavailable)
    }

    /// Runs `look` on the broker's state, between two commands.
    async fn inspect<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Leader<'_>) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        erased::inspect(self.broker()?, look).await.ok_or(ApiError::Unavailable)
    }

    async fn settings(&self) -> Result<Settings, ApiError> {
        self.inspect(|leader| leader.ledger().settings().clone()).await
    }

    async fn operator(&self) -> Result<Client, ApiError> {
        Ok(request::sign(self.broker()?.operator().await?))
    }

    /// Sets or removes a setting.
    async fn set(&self, key: SettingKey, value: Option<Table>) -> Result<(), ApiError> {
        self.change(key, |_| Ok(value)).await.map(drop)
    }

    /// Replaces a setting by what `change` makes of its current value, where `None` removes it.
    /// Returns whether it was set before.
    async fn change(
        &self,
        key: SettingKey,
        change: impl FnOnce(Option<&Table>) -> Result<Option<Table>, ApiError>,
    ) -> Result<bool, ApiError> {
        let _guard = self.changing.lock().await;
        let wanted = key.clone();
        let before = self.inspect(move |shard| shard.ledger().settings().get(&wanted).cloned());
        let before = before.await?;
        let value = change(before.as_deref())?;
        set_with(&mut self.operator().await?, key, value).await?;
        Ok(before.is_some())
    }
}

/// Checks and writes a setting. The caller holds [`Api::changing`].
async fn set_with(
    operator: &mut Client,
    key: SettingKey,
    value: Option<Table>,
) -> Result<(), ApiError> {
    let value = value.map(Arc::new);
    if let Some(value) = &value {
        isthmus_auth::Directory::check(&key, value)
            .map_err(|error| ApiError::Invalid(error.to_string()))?;
    }
    let op = ManageOp::Set { key, value };
    operator.ask(|token| Command::Manage { token, op }).await?;
    Ok(())
}

/// The routes under `/api`, those under `/metrics` that need a login, ActiveMQ's, and those of
/// SQL workers.
pub(crate) fn router(api: Arc<Api>) -> Router {
    let routes = routes::router(&api).merge(object_metrics::router()).merge(jolokia::router());
    let routes = routes.merge(queries::workers::router());
    let routes = routes.fallback(error::not_found).with_state(api);
    let retried = TowerToHyperService::new(routes.clone());
    let routes = routes.fallback(move |request: Request| retried.call(without_last_slash(request)));
    routes.layer(axum::middleware::from_fn(request::serve))
}

/// The request without a trailing slash in its path. RabbitMQ ignores it, and some clients send
/// one.
fn without_last_slash(mut request: Request) -> Request {
    let uri = request.uri();
    if let Some(path) = uri.path().strip_suffix('/') {
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        if let Ok(shorter) = format!("{path}{query}").parse() {
            *request.uri_mut() = shorter;
        }
    }
    request
}
