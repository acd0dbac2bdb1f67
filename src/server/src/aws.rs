//! The SQS endpoint's place in the server: its listeners, the users' access keys, and its settings.

use std::net::Ipv4Addr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_admin::{Api, Count, EncryptionRequest, EncryptionRequests, RequestedFor};
use isthmus_auth::iam::{Identity, Role};
use isthmus_auth::{AuthError, DEFAULT_ACCESS_KEY, KeyRing};
use isthmus_aws::{
    ANY_KEY, AccessKey, AccessKeys, Endpoint, HandleKeys, Options, SnsOptions, Stats,
};
use isthmus_broker::{Broker, Peer, User};
use isthmus_contract::Secret;

use crate::config::Config;
use crate::definitions::aws::EndpointDefinitions;
use crate::protocols::ListenerPair;
use crate::users::Users;

/// The listeners of AWS' SDKs.
pub(crate) const AWS: ListenerPair =
    ListenerPair::new(("aws", 4566), ("awss", 4567), "Amazon SQS, SNS, Kinesis and Firehose")
        .optional();

/// Whether `name` is one of them.
pub(crate) fn is_listener(name: &str) -> bool {
    name == AWS.plain.name || name == AWS.tls.name
}

/// The access keys of the broker's users.
struct Keys {
    keys: isthmus_auth::AccessKeys,
    /// `aws.anonymous_user`
    anonymous_user: String,
    /// In test mode, the user of [`ANY_KEY`].
    test_user: Option<String>,
    /// `aws.sqs_accepts_any_key`: [`ANY_KEY`] is the anonymous user's.
    accepts_any_key: bool,
}

impl AccessKeys for Keys {
    fn find(&self, id: &str) -> Option<AccessKey> {
        if id == ANY_KEY && (self.test_user.is_some() || self.accepts_any_key) {
            // Sessions and long polls depend on it, but no signature is verified with it.
            return Some(AccessKey { secret: Secret(String::new()), revision: 0 });
        }
        // Tests use this ID with any secret, and from other machines.
        if self.test_user.is_some() && id == DEFAULT_ACCESS_KEY && self.keys.has_default() {
            return None;
        }
        let key = self.keys.find(id)?;
        Some(AccessKey { secret: Secret(key.secret().to_owned()), revision: key.revision() })
    }

    fn user(&self, id: &str, peer: &Peer) -> Result<Arc<dyn User>, String> {
        if let Some(name) = self.test_user.as_deref().filter(|_| id == ANY_KEY) {
            return self.user_named(name, peer).map_err(|why| {
                format!("Test mode needs a user, but {why}; create it, or set aws.anonymous_user.")
            });
        }
        if self.accepts_any_key && id == ANY_KEY {
            let user = self.user_named(&self.anonymous_user, peer);
            return user.map_err(|why| format!("Check aws.anonymous_user: {why}."));
        }
        let key = self.keys.find(id).ok_or("the access key was revoked")?;
        self.keys.user(&key, peer).map_err(|error| error.to_string())
    }

    fn user_named(&self, name: &str, peer: &Peer) -> Result<Arc<dyn User>, String> {
        // The clients of a container are never local.
        let local = Peer::plain((Ipv4Addr::LOCALHOST, 0).into());
        let peer = if self.test_user.as_deref() == Some(name) { &local } else { peer };
        self.keys.user_named(name, peer).map_err(|error| match error {
            AuthError::Refused => format!("there is no user '{name}'"),
            error => format!("user '{name}': {error}"),
        })
    }

    fn anonymous(&self, peer: &Peer) -> Option<Arc<dyn User>> {
        match &*self.anonymous_user {
            // Whoever can sign with the key that everybody knows gains nothing by not signing.
            "" => self.keys.default_user(peer),
            name => self.keys.user_named(name, peer).ok(),
        }
    }

    fn identity(&self, user: &str) -> Option<Arc<Identity>> {
        self.keys.directory().load().identity(user).cloned()
    }

    fn role(&self, vhost: &str, name: &str) -> Option<Arc<Role>> {
        self.keys.directory().load().role(vhost, name).cloned()
    }

    fn check_shared(&self) -> Result<(), String> {
        self.keys.ring().must_be_shared().map_err(|error| error.to_string())
    }

    fn seal(&self, purpose: &str, context: &str, plain: &[u8]) -> Option<Vec<u8>> {
        self.keys.ring().seal(purpose, context, plain).ok()
    }

    fn open(&self, purpose: &str, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        self.keys.ring().open(purpose, context, sealed)
    }
}

/// What receipt handles are sealed with.
struct Handles(KeyRing);

/// The purpose of these keys: other seals have others.
const HANDLES: &str = "receipt handles";

impl HandleKeys for Handles {
    fn newest(&self) -> (u8, [u8; 32]) {
        self.0.newest(HANDLES)
    }

    fn get(&self, number: u8) -> Option<[u8; 32]> {
        self.0.get(HANDLES, number)
    }
}

/// The endpoint's settings.
pub(crate) fn options(config: &Config) -> Options {
    let accounts = config.aws.accounts.0.iter();
    Options {
        default_vhost: config.amqp.default_vhost.as_str().into(),
        url: Some(config.aws.url.0.clone()).filter(|url| !url.is_empty()),
        cors_origins: config.aws.cors_origins.0.clone(),
        accounts: accounts.map(|(id, vhost)| (id.clone(), vhost.as_str().into())).collect(),
        deployment: isthmus_aws::Deployment {
            organization: config.aws.organization.0.clone(),
            vpc_endpoints: config.aws.vpc_endpoints.0.clone(),
        },
        requires_queue_policy: config.aws.sns.require_queue_policy,
        requires_encryption: config.aws.require_encryption,
        kinesis: config.aws.kinesis.clone(),
        sqs_accepts_any_key: config.aws.sqs_accepts_any_key,
        test_mode: crate::test_mode::options(config),
    }
}

/// The endpoint as configured.
pub(crate) fn endpoint(
    config: &Config,
    broker: &Broker,
    users: &Users,
    sns: SnsOptions,
    firehose: isthmus_aws::FirehoseOptions,
) -> Endpoint {
    let anonymous_user = config.aws.anonymous_user.clone();
    let test_user = crate::test_mode::user(config).map(str::to_owned);
    let (keys, accepts_any_key) = (users.access_keys.clone(), config.aws.sqs_accepts_any_key);
    let keys = Arc::new(Keys { keys, anonymous_user, test_user, accepts_any_key });
    Endpoint::new(
        broker.clone(),
        broker.environment(),
        keys,
        Arc::new(Handles(users.access_keys.ring().clone())),
        options(config),
        sns,
        firehose,
    )
}

/// Lets `api` manage the AWS services.
pub(crate) fn prepare(endpoint: &Endpoint, api: &Api) {
    api.set_aws(Arc::new(endpoint.clone()), Arc::new(EndpointDefinitions(endpoint.clone())));
    api.set_encryption_requests(Arc::new(Requests(endpoint.clone())));
}

struct Requests(Endpoint);

impl EncryptionRequests for Requests {
    fn list(&self) -> BoxFuture<'_, Option<Vec<EncryptionRequest>>> {
        Box::pin(async {
            let found = self.0.encryption_requests().await?;
            let by_kind = [
                (RequestedFor::Queue, found.queues),
                (RequestedFor::Topic, found.topics),
                (RequestedFor::DataStream, found.data_streams),
                (RequestedFor::DeliveryStream, found.delivery_streams),
            ];
            let all = by_kind.into_iter().flat_map(|(kind, names)| {
                names.into_iter().map(move |(vhost, name)| EncryptionRequest { kind, vhost, name })
            });
            Some(all.collect())
        })
    }
}

/// What the endpoint has counted, for `/metrics`.
pub(crate) fn counts(stats: &Stats) -> Vec<Count> {
    let counts = [
        ("isthmus_sqs_requests_total", "SQS requests", stats.requests),
        ("isthmus_sqs_requests_refused_total", "SQS requests that were refused", stats.refused),
        ("isthmus_sqs_messages_sent_total", "Messages sent by SQS clients", stats.sent),
        (
            "isthmus_sqs_messages_sent_bytes_total",
            "Bytes of message bodies and attributes sent by SQS clients",
            stats.sent_bytes,
        ),
        ("isthmus_sqs_messages_received_total", "Messages received by SQS clients", stats.received),
        ("isthmus_sqs_messages_deleted_total", "Messages deleted by SQS clients", stats.deleted),
        (
            "isthmus_sqs_empty_receives_total",
            "SQS receive requests that returned no message",
            stats.empty_receives,
        ),
        (
            "isthmus_sns_messages_published_total",
            "Messages published by SNS clients",
            stats.sns_published,
        ),
        (
            "isthmus_sns_messages_published_bytes_total",
            "Bytes of message bodies and attributes published by SNS clients",
            stats.sns_published_bytes,
        ),
        (
            "isthmus_sns_notifications_delivered_total",
            "Notifications delivered from outboxes",
            stats.sns_delivered,
        ),
        (
            "isthmus_sns_delivery_failures_total",
            "Failed attempts to deliver a notification",
            stats.sns_failed_attempts,
        ),
        (
            "isthmus_sns_notifications_dead_lettered_total",
            "Notifications moved to a subscription's dead-letter queue",
            stats.sns_dead_lettered,
        ),
        ("isthmus_sns_sms_sent_total", "SMS messages accepted by the provider", stats.sns_sms_sent),
        (
            "isthmus_sns_sms_throttled_total",
            "SMS publishes refused by the rate limit",
            stats.sns_sms_throttled,
        ),
        (
            "isthmus_sns_push_sent_total",
            "Push notifications accepted by the provider",
            stats.sns_push_sent,
        ),
        (
            "isthmus_sns_captured_total",
            "SMS messages, push notifications and emails captured",
            stats.sns_captured,
        ),
        (
            "isthmus_sns_signatures_total",
            "RSA signatures created for envelopes",
            stats.sns_signatures,
        ),
        (
            "isthmus_sns_notifications_dropped_total",
            "Notifications discarded without delivery",
            stats.sns_discarded.iter().map(|(_, count)| count).sum(),
        ),
    ];
    let by_reason = stats.sns_discarded.map(|(reason, total)| Count {
        name: "isthmus_sns_notifications_discarded_total",
        help: "Notifications discarded without delivery, by reason",
        reason: Some(reason),
        total,
    });
    let counts = counts.map(|(name, help, total)| Count { name, help, reason: None, total });
    counts.into_iter().chain(by_reason).chain(crate::aws_streams::counts(stats)).collect()
}
