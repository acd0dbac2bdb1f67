//! The management API, under `/api`: RabbitMQ's paths, bodies and tags
//! (<https://www.rabbitmq.com/docs/http-api-reference>), so that its tools work here.
//!
//! Callers log in by HTTP basic authentication ([`caller`]). Requests that concern a virtual host
//! run in a broker session of the caller, under the caller's permissions. This module has what all
//! [resources](crate::resources) share.

mod admission;
pub(crate) mod aws;
pub(crate) mod aws_streams;
pub(crate) mod body;
mod browsing;
pub(crate) mod caller;
pub(crate) mod columns;
mod conditions;
mod error;
pub(crate) mod fields;
pub(crate) mod findings;
mod having;
pub(crate) mod history;
mod jolokia;
pub(crate) mod object_metrics;
mod openapi;
pub(crate) mod pages;
mod parked_by_services;
pub(crate) mod request;
pub(crate) mod routes;
pub(crate) mod search;
pub(crate) mod setting_rows;
pub(crate) mod signature;
pub(crate) mod stats;
pub(crate) mod stored;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod view;

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::Request;
use futures_util::future::BoxFuture;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use isthmus_api::aws::{AwsStreams, Sqs, Topics};
use isthmus_auth::single_sign_on::SingleSignOn;
use isthmus_auth::{AccessKeys, Hashing, SharedDirectory};
use isthmus_broker::{Access, Authenticate, Broker, Client, Leader, Settings};
use isthmus_contract::{Command, ManageOp};
use isthmus_definitions::AwsDefinitions;
use isthmus_model::{SettingKey, Table};
use tokio::sync::Mutex;

use self::caller::Logins;
pub use self::error::ApiError;
pub use self::openapi::openapi;
use crate::mirror::Mirror;
use crate::resources::audit_log::AuditLog;
use crate::resources::bridges::Bridges;
use crate::resources::bridges::cutover::Migration;
use crate::resources::cluster::nodes::OtherNodes;
use crate::resources::diagnostics::log_level::LogFilter;
use crate::resources::encryption::findings::EncryptionRequests;
use crate::resources::federation::{self, Federation};
use crate::resources::login::{Cookies, Failures};
use crate::resources::messages::jobs;
use crate::resources::mqtt::MqttMapping;
use crate::resources::{alerts, backups, encryption, queries, queues, trash};
use crate::{Metrics, Status, erased};

/// The management API.
// The trait object hides the fields from the compiler's `Send` and drop checks, which would visit
// all of the broker's types several times for each handler.
pub struct Api(Box<dyn Borrow<Shared> + Send + Sync>);

impl Deref for Api {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        (*self.0).borrow()
    }
}

/// The state that all handlers share.
pub struct Shared {
    pub(crate) broker: OnceLock<Broker>,
    pub(crate) bridges: OnceLock<Arc<dyn Bridges>>,
    pub(crate) migration: OnceLock<Arc<dyn Migration>>,
    pub(crate) queries: OnceLock<isthmus_queries::Queries>,
    pub(crate) federation: OnceLock<Arc<dyn Federation>>,
    pub(crate) buffers: Arc<Mutex<federation::buffers::Index>>,
    pub(crate) logins: Logins,
    pub(crate) single_sign_on: OnceLock<Arc<SingleSignOn>>,
    /// Asked about outages only.
    pub(crate) auth_backends: OnceLock<Arc<isthmus_auth::Logins>>,
    pub(crate) cookies: Cookies,
    pub(crate) failures: Failures,
    pub(crate) audit_log: Arc<AuditLog>,
    pub(crate) log_filter: OnceLock<Box<dyn LogFilter>>,
    pub(crate) directory: SharedDirectory,
    pub(crate) hashing: Hashing,
    pub(crate) access_keys: AccessKeys,
    pub(crate) status: Arc<Status>,
    pub(crate) mirror: Arc<Mirror>,
    /// The statistics of this node's process.
    pub(crate) metrics: OnceLock<Arc<dyn Metrics>>,
    /// `None` inside without a cluster.
    pub(crate) others: OnceLock<Arc<dyn OtherNodes>>,
    pub(crate) http_refusals: OnceLock<Arc<isthmus_broker::RefusalLog>>,
    pub(crate) topics: OnceLock<Arc<dyn Topics>>,
    pub(crate) sqs: OnceLock<Arc<dyn Sqs>>,
    pub(crate) aws_streams: OnceLock<Arc<dyn AwsStreams>>,
    pub(crate) aws_definitions: OnceLock<Arc<dyn AwsDefinitions>>,
    pub(crate) encryption: encryption::Local,
    pub(crate) encryption_requests: OnceLock<Arc<dyn EncryptionRequests>>,
    pub(crate) queue_index: queues::index::Cache,
    pub(crate) mqtt: OnceLock<MqttMapping>,
    /// Held during a search.
    pub(crate) searching: Arc<Mutex<()>>,
    /// The virtual host of JMS clients that name none.
    pub(crate) jms_vhost: OnceLock<Arc<str>>,
    /// For new virtual hosts.
    pub(crate) default_queue_type: OnceLock<Arc<str>>,
    /// Held while a setting is read, changed and written back. Many settings are tables of which a
    /// request changes one entry; concurrent requests would otherwise undo each other's changes.
    pub(crate) changing: Arc<Mutex<()>>,
    /// Held while a logout is stored, which must not wait for a long import.
    pub(crate) logging_out: Mutex<()>,
    /// Held while a request has a parsed document of definitions.
    pub(crate) importing: Arc<Mutex<()>>,
    /// Held while a definitions file is imported.
    pub(crate) importing_file: Mutex<()>,
    /// A mounted volume that the container's data is not on.
    pub(crate) unused_volume: OnceLock<std::path::PathBuf>,
    pub(crate) source_error: parking_lot::Mutex<Option<String>>,
    /// Set in test mode: the user of AWS requests that are not verified.
    pub(crate) test_mode_user: OnceLock<String>,
    /// The files that every backup gets, with their content.
    pub(crate) backup_extras: parking_lot::Mutex<std::collections::BTreeMap<&'static str, Vec<u8>>>,
    /// Held while all names are compared with the pattern of a policy that is not there yet.
    pub(crate) matching: Arc<Mutex<()>>,
    /// Work that goes on after its request was answered.
    pub(crate) jobs: jobs::Jobs,
    pub(crate) findings: findings::Watch,
    pub(crate) alerts: alerts::Alerts,
    pub(crate) backups: backups::Backups,
    pub(crate) trash: trash::Trash,
}

pub(crate) type ApiState = axum::extract::State<Arc<Api>>;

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
        Api(Box::new(Shared {
            broker: OnceLock::new(),
            bridges: OnceLock::new(),
            migration: OnceLock::new(),
            queries: OnceLock::new(),
            federation: OnceLock::new(),
            buffers: Arc::default(),
            logins,
            single_sign_on: OnceLock::new(),
            auth_backends: OnceLock::new(),
            cookies: Cookies::new(access_keys.ring().clone()),
            failures: Failures::default(),
            audit_log: Arc::default(),
            log_filter: OnceLock::new(),
            directory,
            hashing,
            access_keys,
            status,
            mirror: Arc::default(),
            metrics: OnceLock::new(),
            others: OnceLock::new(),
            http_refusals: OnceLock::new(),
            topics: OnceLock::new(),
            sqs: OnceLock::new(),
            aws_streams: OnceLock::new(),
            aws_definitions: OnceLock::new(),
            encryption: encryption::Local::default(),
            encryption_requests: OnceLock::new(),
            queue_index: queues::index::Cache::default(),
            mqtt: OnceLock::new(),
            searching: Arc::default(),
            jms_vhost: OnceLock::new(),
            default_queue_type: OnceLock::new(),
            changing: Arc::default(),
            logging_out: Mutex::default(),
            importing: Arc::default(),
            importing_file: Mutex::default(),
            unused_volume: OnceLock::new(),
            source_error: parking_lot::Mutex::default(),
            test_mode_user: OnceLock::new(),
            backup_extras: parking_lot::Mutex::default(),
            matching: Arc::default(),
            jobs: jobs::Jobs::default(),
            findings: findings::Watch::default(),
            alerts: alerts::Alerts::default(),
            backups: backups::Backups::default(),
            trash: trash::Trash::default(),
        }))
    }

    /// Connects the API to the broker, and begins to keep its statistics. To be called within a tokio
    /// runtime. Only the first call has an effect.
    pub fn set_broker(&self, broker: Broker) {
        let changes = Arc::clone(broker.changes());
        if self.broker.set(broker.clone()).is_ok() {
            self.audit_log.follow(&changes, broker.leads());
            self.jobs.connect(broker.clone());
            let mirror = Arc::downgrade(&self.mirror);
            isthmus_tasks::restarting("statistics", move || {
                Mirror::follow(mirror.clone(), broker.clone())
            })
            .spawn();
        }
    }

    /// Says where the statistics of this node's process come from. Only the first call has an effect.
    pub fn set_metrics(&self, metrics: Arc<dyn Metrics>) {
        self.metrics.set(metrics).ok();
    }

    pub(crate) fn broker(&self) -> Result<&Broker, ApiError> {
        self.broker.get().ok_or(ApiError::Unavailable)
    }

    /// Runs `look` on the broker's state, between two commands.
    pub(crate) fn inspect<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Leader<'_>) -> T + Send + 'static,
    ) -> BoxFuture<'_, Result<T, ApiError>> {
        match self.broker() {
            Ok(broker) => view::or_unavailable(erased::inspect(broker, look)),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    pub(crate) async fn settings(&self) -> Result<Settings, ApiError> {
        self.inspect(|leader| leader.ledger().settings().clone()).await
    }

    pub(crate) async fn operator(&self) -> Result<Client, ApiError> {
        Ok(request::sign(self.broker()?.operator().await?))
    }

    pub(crate) async fn existing_vhost(&self, vhost: &str) -> Result<Arc<str>, ApiError> {
        let vhost: Arc<str> = vhost.into();
        let found =
            self.inspect(move |leader| leader.dispatcher().has_vhost(&vhost).then_some(vhost));
        found.await?.ok_or(ApiError::NotFound)
    }

    /// A session of the request's user.
    async fn client_with(
        &self,
        vhost: Arc<str>,
        access: Box<dyn Access>,
    ) -> Result<Client, ApiError> {
        let client = self.broker()?.client_of_protocol(vhost, access, crate::traffic::HTTP);
        let client = request::sign(client.await?);
        client.declare_as(isthmus_model::Creator::Operator, false);
        Ok(client)
    }

    /// Sets or removes a setting.
    pub(crate) async fn set(&self, key: SettingKey, value: Option<Table>) -> Result<(), ApiError> {
        self.change(key, |_| Ok(value)).await.map(drop)
    }

    /// Replaces a setting by what `change` makes of its current value, where `None` removes it.
    /// Returns whether it was set before.
    pub(crate) async fn change(
        &self,
        key: SettingKey,
        change: impl FnOnce(Option<&Table>) -> Result<Option<Table>, ApiError>,
    ) -> Result<bool, ApiError> {
        let _guard = self.changing.lock().await;
        let wanted = key.clone();
        let before = self.inspect(move |leader| leader.ledger().settings().get(&wanted).cloned());
        let before = before.await?;
        let value = change(before.as_deref())?;
        set_with(&mut self.operator().await?, key, value).await?;
        Ok(before.is_some())
    }
}

/// Checks and writes a setting. The caller holds [`Shared::changing`].
pub(crate) async fn set_with(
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
    let routes = routes.fallback(error::not_found).with_state(Arc::clone(&api));
    let retried = TowerToHyperService::new(routes.clone());
    let routes = routes.fallback(move |request: Request| retried.call(without_last_slash(request)));
    let routes = routes.layer(axum::middleware::from_fn_with_state(api, request::refuse_own));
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
