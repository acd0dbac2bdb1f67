//! Amazon SNS. Topic NAME is the routing key NAME at `amq.topic`.
//!
//! - **What is stored**: each `topic` and `subscription` is a setting, and the `catalog` has them
//!   parsed. `definitions` exports and imports them, and `pruning` deletes them.
//! - **Requests** come from SDKs (`operations`, `publish`), from the management API (`management`)
//!   and from `links`. They make their `changes` as an `actor`, whose permissions are checked.
//!   The management API's long lists are a `listing` of `rows`.
//! - **Routing**: on the leader, the `reconciler` gives each subscription one binding, with its
//!   `filter`. The binding leads straight to the subscribed queue where that is possible, and
//!   otherwise to an outbox that `delivery` empties. `fifo` topics have a queue before the exchange.
//!   An outbox outlives a subscription that has `ended` until it is empty.
//!   What a subscription has `dropped` is in the record of losses.
//! - A FIFO topic can have an `archive`, from which a subscription gets a `replay`.
//! - **Receiving**: each copy has a `mark`, by which the `reader` makes a `notification` of it.
//! - **SMS and mobile push** are in `mobile`.

mod actor;
mod archive;
mod attributes;
mod catalog;
mod changes;
mod dead_letters;
mod definitions;
mod delivery;
mod dropped;
mod ended;
mod fifo;
mod filter;
mod functions;
pub(crate) mod health;
pub(crate) mod links;
mod listing;
pub(crate) mod management;
mod mark;
mod metrics;
pub(crate) mod mobile;
mod notification;
mod operations;
mod page_token;
mod parking;
pub(crate) mod pruning;
mod publish;
mod reader;
mod reconciler;
mod replay;
mod routing;
mod rows;
mod signing;
mod subscription;
mod topic;
mod wording;

use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use isthmus_broker::{Broker, Client, Environment, Unrestricted};
use isthmus_contract::Command;
use isthmus_model::{
    CommandError, Lifetime, QueueDef, SettingKey, SettingKind, SharedOptions, Table, TopologyChange,
};
use isthmus_notify::{Lambda, MAILS_MAX, Mailer, WebHooks};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

use self::catalog::Catalog;
pub(crate) use self::dead_letters::add_error_attributes;
pub use self::definitions::preview_definitions;
pub(crate) use self::definitions::{export, import, preview};
pub use self::filter::compile_filter_policy;
pub(crate) use self::metrics::subscriber;
pub(crate) use self::notification::Notification;
pub(crate) use self::operations::SERVICE;
pub(crate) use self::reader::{EnvelopeForwarder, Reader, signer_for};
pub(crate) use self::reconciler::{Changed, Reconciler};
use crate::common::error::{Code, Error};
use crate::common::queue::settings::KMS_KEY;
use crate::common::shared::Shared;

/// Where the topics of all protocols meet.
const EXCHANGE: &str = "amq.topic";

/// What the names of outboxes, and of the queues of FIFO topics, begin with.
const QUEUE_PREFIX: &str = "amq.sns.";

/// Requests to other servers that are under way at a time, over all subscriptions.
const REQUESTS_MAX: usize = 512;

/// How notifications leave the broker.
pub struct SnsOptions {
    /// Delivers to `http` and `https`.
    pub web_hooks: WebHooks,
    /// Delivers to `email` and `email-json`, if a relay is configured.
    pub mailer: Option<Mailer>,
    /// Delivers to `lambda`, if an endpoint is configured.
    pub lambda: Option<Lambda>,
    /// Delivers to phones and devices.
    pub mobile: mobile::MobileOptions,
    /// Whether the envelopes in queues are signed.
    pub signs_for_queues: bool,
    /// What `SigningCertURL` begins with, if not with the broker's own URL.
    pub certificate_url: Option<String>,
    /// The most topics, over all virtual hosts.
    pub topics_max: usize,
    /// The most subscriptions, over all topics.
    pub subscriptions_max: usize,
}

/// The state of SNS on this node.
pub(crate) struct Sns {
    pub(crate) options: SnsOptions,
    /// What links begin with. It never comes from a request: a subscriber could have the broker
    /// mail out links to any host.
    pub(crate) base_url: OnceLock<String>,
    catalog: Mutex<Catalog>,
    changed_topics: metrics::ChangedTopics,
    /// Held from reading a setting until its new value is committed.
    changing: Arc<tokio::sync::Mutex<()>>,
    reconciler: reconciler::Handle,
    pub(crate) signing: signing::Signing,
    requests: Semaphore,
    mails: Semaphore,
    mobile: mobile::Mobile,
}

impl Shared {
    fn sns(&self) -> &Sns {
        self.state()
    }
}

impl Sns {
    pub(crate) fn new(broker: &Broker, options: SnsOptions) -> Sns {
        Sns {
            options,
            base_url: OnceLock::new(),
            catalog: Mutex::new(Catalog::new(broker.settings())),
            changed_topics: Mutex::default(),
            changing: Arc::default(),
            reconciler: reconciler::Handle::default(),
            signing: signing::Signing::default(),
            requests: Semaphore::new(REQUESTS_MAX),
            mails: Semaphore::new(MAILS_MAX),
            mobile: mobile::Mobile::default(),
        }
    }

    /// Topics and subscriptions, with every change that was answered.
    fn catalog(&self) -> MutexGuard<'_, Catalog> {
        let mut catalog = self.catalog.lock();
        catalog.refresh();
        catalog
    }

    /// Waits until subscriptions follow a change of permissions or queues.
    ///
    /// # Errors
    /// If this node leads no more. The next leader checks every subscription, but takes publishes
    /// meanwhile, so the change must not be confirmed.
    pub(crate) async fn catch_up(&self, changed: Changed) -> Result<(), Error> {
        if self.catalog().subscriptions.is_empty() {
            return Ok(());
        }
        self.reconciler.catch_up(changed).await
    }

    fn certificate_url(&self) -> &str {
        self.options.certificate_url.as_deref().unwrap_or_else(|| self.base_url())
    }

    fn base_url(&self) -> &str {
        self.base_url.get().map_or("", String::as_str)
    }
}

/// What the message of most errors begins with.
const INVALID: &str = "Invalid parameter: ";

fn invalid(what: impl Display) -> Error {
    Error::new(Code::INVALID_PARAMETER, format!("{INVALID}{what}"))
}

/// An endpoint that is no ARN of `service`. It must be as `expected`.
fn wrong_endpoint(service: &str, expected: &str) -> Error {
    invalid(format!("{service} endpoint ARN")).explained(format!("the endpoint must be {expected}"))
}

/// A random UUID.
fn new_id(env: &Environment) -> String {
    crate::common::head::uuid(&crate::common::message::message_id(env))
}

/// A session of SNS itself. Its users' permissions are checked before it acts for them.
async fn service_client(broker: &Broker, vhost: &Arc<str>) -> Result<Client, CommandError> {
    broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await
}

/// Makes changes in one turn, so that no message is routed between them.
async fn apply(client: &Client, changes: Vec<TopologyChange>) -> Result<(), CommandError> {
    let commands: Vec<_> =
        changes.into_iter().map(|change| |token| Command::Topology { token, change }).collect();
    client.ask_all(commands).await?.into_iter().try_for_each(|answer| answer.map(drop))
}

/// Declares a durable queue of SNS itself.
fn own_queue(name: &str) -> TopologyChange {
    TopologyChange::DeclareOwnQueue(QueueDef {
        name: name.into(),
        lifetime: Lifetime::Durable,
        auto_delete: false,
        options: SharedOptions::default(),
        arguments: Table::default(),
    })
}

/// The topics that request encryption.
pub(crate) fn requesting_encryption(shared: &Shared) -> Vec<SettingKey> {
    // From the settings, because publishers wait for the catalog's lock.
    let settings = shared.broker.settings().borrow().clone();
    let has_key = |table: &Table| match table.get("attributes") {
        Some(isthmus_model::Value::Map(set)) => set.get(KMS_KEY).is_some(),
        _ => false,
    };
    let topics = settings.of_kind(SettingKind::Topic);
    topics.filter(|(_, table)| has_key(table)).map(|(key, _)| key.clone()).collect()
}
