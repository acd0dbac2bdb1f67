//! The endpoint: what all of its connections share.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use isthmus_aws_mapping::forward::{Forwarder, Notifications, SqsQueue};
use isthmus_broker::{Author, Broker, Closing, Environment, Peer, ServiceRunner, Stream};
use isthmus_iam::Deployment;
use isthmus_model::CommandError;
use isthmus_notify::Guard;
use serde_json::Value;

use crate::address::Accounts;
use crate::budget::Budgets;
use crate::encryption::QueueIndex;
use crate::firehose::{Firehose, FirehoseOptions};
use crate::http;
use crate::keys::{AccessKeys, HandleKeys};
use crate::kinesis::{self, Kinesis, KinesisOptions};
use crate::sns::mobile::{self, MobileErrors, MobileSections};
use crate::sns::{self, EnvelopeForwarder, ImportErrors, Reconciler, Sns, SnsOptions};
use crate::sqs::first_receives::FirstReceives;
use crate::sqs::moves::{MoveTasks, Moves};
use crate::sqs::queues::Queues;
use crate::stats::{Counts, Stats};

/// Settings of the endpoint.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The virtual host of the account `000000000000`.
    pub default_vhost: Arc<str>,
    /// Where clients reach the endpoint, like `https://queues.example`, if that is not where it
    /// listens.
    pub url: Option<String>,
    /// Numbers of accounts, with their virtual hosts.
    pub accounts: Vec<(String, Arc<str>)>,
    /// The organization and the VPC endpoints that policies see.
    pub deployment: Deployment,
    /// Whether SNS delivers only to queues whose policy allows it, as at AWS.
    pub requires_queue_policy: bool,
    /// Whether a plain broker refuses requests for encryption, and encrypted resources need HTTPS.
    pub requires_encryption: bool,
    /// Those of Kinesis.
    pub kinesis: KinesisOptions,
}

impl Options {
    /// The host and the port of [`Options::url`].
    pub(crate) fn host(&self) -> Option<&str> {
        Some(self.url.as_deref()?.split_once("://")?.1)
    }
}

/// What connections share.
pub(crate) struct Shared {
    pub(crate) broker: Broker,
    pub(crate) env: Environment,
    pub(crate) options: Options,
    pub(crate) keys: Arc<dyn AccessKeys>,
    pub(crate) handles: Arc<dyn HandleKeys>,
    pub(crate) accounts: Accounts,
    pub(crate) queues: Queues,
    pub(crate) requesting_queues: QueueIndex,
    pub(crate) first_receives: FirstReceives,
    pub(crate) counts: Counts,
    pub(crate) moves: Moves,
    pub(crate) sns: Sns,
    pub(crate) firehose: Firehose,
    pub(crate) kinesis: Kinesis,
    pub(crate) budgets: Budgets,
    /// The first half of the ids of requests, and how many there were.
    request_ids: (u64, AtomicU64),
}

impl Shared {
    /// The id of another request.
    pub(crate) fn request_id(&self) -> String {
        let (first, next) = &self.request_ids;
        let number = next.fetch_add(1, Ordering::Relaxed);
        let mut id = [0; 16];
        id[..8].copy_from_slice(&first.to_be_bytes());
        id[8..].copy_from_slice(&number.to_be_bytes());
        crate::head::uuid(&id)
    }
}

/// Serves SQS and SNS. Clones share it.
#[derive(Clone)]
pub struct Endpoint(pub(crate) Arc<Shared>);

impl Endpoint {
    /// An endpoint in front of `broker`. It serves nobody yet.
    pub fn new(
        broker: Broker,
        env: Environment,
        keys: Arc<dyn AccessKeys>,
        handles: Arc<dyn HandleKeys>,
        options: Options,
        sns: SnsOptions,
        firehose: FirehoseOptions,
    ) -> Endpoint {
        let accounts = Accounts::new(Arc::clone(&options.default_vhost), options.accounts.clone());
        let first = u64::from_le_bytes(env.random());
        Endpoint(Arc::new(Shared {
            sns: Sns::new(&broker, sns),
            firehose: Firehose::new(&broker, firehose),
            kinesis: Kinesis::new(&broker),
            broker,
            env,
            options,
            keys,
            handles,
            accounts,
            queues: Queues::default(),
            requesting_queues: QueueIndex::default(),
            first_receives: FirstReceives::default(),
            counts: Counts::default(),
            moves: Moves::default(),
            budgets: Budgets::default(),
            request_ids: (first, AtomicU64::new(0)),
        }))
    }

    /// Serves a connection until it ends, or the server closes and the request is answered.
    ///
    /// The future is boxed so that it is compiled here, and not in the crate that polls it.
    #[inline(never)]
    pub fn serve(
        &self,
        stream: Stream,
        peer: Peer,
        closing: Closing,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(http::serve(Arc::clone(&self.0), stream, peer, closing))
    }

    /// Keeps the bindings of subscriptions up to date on the leader. Start it before definitions are
    /// imported, so that their subscriptions get the first publish.
    pub fn start_topic_routing(&self, runner: &mut ServiceRunner) {
        runner.start(Reconciler(Arc::clone(&self.0)));
        runner.start(mobile::DirectDeliveries(Arc::clone(&self.0)));
    }

    /// Runs SQS's message move tasks on the leader.
    pub fn start_move_tasks(&self, runner: &mut ServiceRunner) {
        runner.start(MoveTasks::new(Arc::clone(&self.0)));
    }

    /// Deletes expired shards of Kinesis streams on the leader.
    pub fn start_shard_expiry(&self, runner: &mut ServiceRunner) {
        runner.start(kinesis::ShardExpiry(Arc::clone(&self.0)));
    }

    /// The definitions of Kinesis's account settings and streams, of one virtual host or of all.
    pub fn export_kinesis(&self, vhost: Option<&str>) -> [Vec<Value>; 2] {
        kinesis::definitions::export(&self.0, vhost)
    }

    /// Imports such definitions for an administrator.
    #[inline(never)]
    pub fn import_kinesis<'a>(
        &'a self,
        author: Option<Author>,
        sections: &'a [Vec<Value>; 2],
    ) -> BoxFuture<'a, Result<ImportErrors, CommandError>> {
        Box::pin(kinesis::definitions::import(&self.0, author, sections))
    }

    /// Sets what links in notifications begin with, unless [`Options::url`] is set.
    pub fn set_listener_url(&self, url: String) {
        self.0.sns.base_url.get_or_init(|| self.0.options.url.clone().unwrap_or(url));
    }

    /// Lets SNS deliver from its outboxes. Set the listener's URL and the [guard](Endpoint::guard)'s
    /// own addresses first.
    pub fn enable_deliveries(&self) {
        self.0.sns.is_serving.send_replace(true);
    }

    /// Drops the cached attributes of a queue, after a change that SQS did not make.
    pub fn forget_queue(&self, vhost: &Arc<str>, name: &str) {
        self.0.queues.forget(vhost, name);
    }

    /// The definitions of topics and of subscriptions, of one virtual host or of all.
    pub fn export_topics(&self, vhost: Option<&str>) -> [Vec<Value>; 2] {
        sns::export(&self.0, vhost)
    }

    /// Imports such definitions for an administrator.
    #[inline(never)]
    pub fn import_topics<'a>(
        &'a self,
        author: Option<Author>,
        sections: &'a [Vec<Value>; 2],
    ) -> Pin<Box<dyn Future<Output = Result<ImportErrors, CommandError>> + Send + 'a>> {
        Box::pin(sns::import(&self.0, author, sections))
    }

    /// The definitions of SMS and mobile push, of one virtual host or of all.
    pub fn export_mobile(&self, vhost: Option<&str>) -> MobileSections {
        mobile::export(&self.0, vhost)
    }

    /// Imports such definitions for an administrator.
    #[inline(never)]
    pub fn import_mobile(
        &self,
        author: Option<Author>,
        sections: MobileSections,
    ) -> BoxFuture<'static, Result<MobileErrors, CommandError>> {
        Box::pin(mobile::import(Arc::clone(&self.0), author, sections))
    }

    /// What decides on the addresses of web hooks.
    pub fn guard(&self) -> &Guard {
        self.0.sns.options.web_hooks.guard()
    }

    /// The counters since the start.
    pub fn stats(&self) -> Stats {
        self.0.counts.stats()
    }
}

impl Notifications for Endpoint {
    fn account(&self, vhost: &str) -> String {
        self.0.accounts.of(vhost).to_string()
    }

    fn show<'a>(
        &'a self,
        queue: SqsQueue,
        taken: &'a isthmus_model::Taken,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async {
            let shown = self.0.show_taken(queue, taken).await;
            shown.map_err(|error| error.message.into_owned())
        })
    }

    fn forwarder(&self) -> BoxFuture<'_, Result<Box<dyn Forwarder>, String>> {
        Box::pin(async {
            match EnvelopeForwarder::new(Arc::clone(&self.0)).await {
                Ok(forwarder) => Ok(Box::new(forwarder) as Box<dyn Forwarder>),
                Err(error) => Err(error.message.into_owned()),
            }
        })
    }
}
