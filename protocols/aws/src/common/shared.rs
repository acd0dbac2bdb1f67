//! The settings and the state that all connections of an endpoint share.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use isthmus_broker::{Broker, Environment};
use isthmus_iam::Deployment;
use tokio::sync::watch;

use crate::common::address::Accounts;
use crate::common::budget::Budgets;
use crate::common::encryption::QueueIndex;
use crate::common::keys::{AccessKeys, HandleKeys};
use crate::common::queue::cache::Queues;
use crate::common::stats::Counts;

/// Settings of the endpoint.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The virtual host of the account `000000000000`.
    pub default_vhost: Arc<str>,
    /// Where clients reach the endpoint, like `https://queues.example`, if that is not where it
    /// listens.
    pub url: Option<String>,
    /// The origins of the pages that may make requests, as browsers send them.
    pub cors_origins: Vec<String>,
    /// Numbers of accounts, with their virtual hosts.
    pub accounts: Vec<(String, Arc<str>)>,
    /// The organization and the VPC endpoints that policies see.
    pub deployment: Deployment,
    /// Whether SNS delivers only to queues whose policy allows it, as at AWS.
    pub requires_queue_policy: bool,
    /// Whether encrypted resources need HTTPS, and a plain broker also refuses to import them.
    pub requires_encryption: bool,
    /// Those of Kinesis.
    pub kinesis: KinesisOptions,
    /// Whether SQS serves requests with unknown keys, as the user of [`ANY_KEY`](crate::ANY_KEY).
    pub sqs_accepts_any_key: bool,
    /// Set in test mode. The [`AccessKeys`] must then know [`ANY_KEY`](crate::ANY_KEY).
    pub test_mode: Option<TestMode>,
}

/// Settings of test mode.
#[derive(Clone, Debug, Default)]
pub struct TestMode {
    /// Replaces the region that clients sign for.
    pub region: Option<String>,
    /// Whether LocalStack's health route reports services as running before their first request.
    pub is_eager: bool,
}

impl Options {
    /// The host and the port of [`Options::url`].
    pub(crate) fn host(&self) -> Option<&str> {
        Some(self.url.as_deref()?.split_once("://")?.1)
    }

    /// The region of a request that was signed for `signed`.
    pub(crate) fn region<'a>(&'a self, signed: &'a str) -> &'a str {
        self.test_mode.as_ref().and_then(|mode| mode.region.as_deref()).unwrap_or(signed)
    }
}

/// Settings of Kinesis.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KinesisOptions {
    /// Whether AWS's limits on the throughput of a shard apply.
    pub rate_limits: bool,
}

/// The state of each service. Their types are erased, because this layer knows no service.
pub(crate) type ServiceStates = Vec<Box<dyn Any + Send + Sync>>;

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
    pub(crate) counts: Counts,
    pub(crate) budgets: Budgets,
    /// Whether the listeners are open. Deliveries need their addresses, for links and guards.
    pub(crate) is_serving: watch::Sender<bool>,
    states: ServiceStates,
    /// The first half of the ids of requests, and how many there were.
    request_ids: (u64, AtomicU64),
}

impl Shared {
    pub(crate) fn new(
        broker: Broker,
        env: Environment,
        keys: Arc<dyn AccessKeys>,
        handles: Arc<dyn HandleKeys>,
        options: Options,
        states: ServiceStates,
    ) -> Shared {
        let accounts = Accounts::new(Arc::clone(&options.default_vhost), options.accounts.clone());
        let first = *broker.request_id_prefix().get_or_init(|| u64::from_le_bytes(env.random()));
        Shared {
            broker,
            env,
            options,
            keys,
            handles,
            accounts,
            queues: Queues::default(),
            requesting_queues: QueueIndex::default(),
            counts: Counts::default(),
            budgets: Budgets::default(),
            request_ids: (first, AtomicU64::new(0)),
            is_serving: watch::Sender::new(false),
            states,
        }
    }

    /// The state of a service.
    pub(crate) fn state<T: Any>(&self) -> &T {
        let found = self.states.iter().find_map(|state| state.downcast_ref());
        found.expect("the table of services creates the state of each")
    }

    pub(crate) async fn wait_until_serving(&self) {
        // The sender is ours, so this cannot fail.
        drop(self.is_serving.subscribe().wait_for(|is_serving| *is_serving).await);
    }

    /// The id of another request.
    pub(crate) fn request_id(&self) -> String {
        let (first, next) = &self.request_ids;
        let number = next.fetch_add(1, Ordering::Relaxed);
        let mut id = [0; 16];
        id[..8].copy_from_slice(&first.to_be_bytes());
        id[8..].copy_from_slice(&number.to_be_bytes());
        crate::common::head::uuid(&id)
    }
}
