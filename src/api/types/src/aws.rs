//! The interface through which the management API calls the AWS services. They run their own code
//! as the caller, so validation and permissions are the same as for an SDK.

mod stats;

use std::pin::Pin;
use std::sync::Arc;

use isthmus_broker::{Author, Client, Peer, User};
use isthmus_model::stream::Start;
use isthmus_model::{CommandError, Delivery, QueueDef, QueueDescription};
use serde_json::Value;

pub use self::stats::*;
use crate::common::Object;
use crate::firehose::*;
use crate::kinesis::*;
use crate::mobile::*;
use crate::sns::*;
use crate::sqs::*;

/// An operation in progress.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, CommandError>> + Send + 'a>>;

/// A user of the management API with a session in a virtual host.
pub struct AwsCaller {
    /// Whose permissions and IAM policies apply.
    pub user: Arc<dyn User>,
    pub peer: Peer,
    pub vhost: Arc<str>,
    /// The session, whose changes are in the audit log.
    pub client: Client,
}

/// A user of the management API who may see a virtual host.
pub struct SnsCaller {
    pub user: Arc<dyn User>,
    /// For the audit log.
    pub author: Option<Author>,
    pub vhost: String,
}

/// Serves SQS.
pub trait Sqs: Send + Sync {
    /// The number of a virtual host's account, which all AWS services share.
    fn account_id(&self, vhost: &str) -> String;

    fn queue(&self, caller: AwsCaller, name: Arc<str>) -> Box<dyn QueueOperations>;

    /// `host` is the one that the request named.
    fn describe_queue(
        &self,
        vhost: &str,
        name: &str,
        description: QueueDescription,
        host: Option<&str>,
    ) -> SqsQueue;

    /// Describes the first message of `run`.
    fn describe_message(&self, vhost: &str, queue: &str, run: &Delivery) -> SqsMessageFields;
}

pub trait QueueOperations: Send + Sync {
    fn create(&self, def: QueueDef, settings: SqsSettings) -> Pending<'_, ()>;
    fn update(&self, settings: SqsSettings) -> Pending<'_, ()>;
    fn send(&self, message: SendSqsMessage) -> Pending<'_, AcceptedMessage>;
    fn receive(&self, request: ReceiveSqsMessages) -> Pending<'_, SqsMessages>;
    fn delete_message(&self, request: DeleteSqsMessage) -> Pending<'_, ()>;
}

/// Serves SNS.
pub trait Topics: TopicSource {
    fn topic(&self, caller: SnsCaller, name: String) -> Box<dyn TopicOperations>;

    fn mobile(&self, caller: SnsCaller) -> Box<dyn MobileOperations>;

    /// The user must be allowed to see `vhosts`.
    fn list(&self, user: Arc<dyn User>, vhosts: Vec<Arc<str>>) -> PendingList<'_, TopicSummary>;

    /// The same for the subscriptions of one topic, or of all.
    fn list_subscriptions(
        &self,
        user: Arc<dyn User>,
        vhosts: Vec<Arc<str>>,
        topic: Option<String>,
    ) -> PendingList<'_, TopicSubscription>;

    /// Refuses unless the caller may read, redrive and delete the messages parked from SNS's `queue`.
    fn check_parked(&self, caller: SnsCaller, queue: String) -> Pending<'_, ()>;

    /// Encrypts the secrets of platform applications and delivery streams with the ring's newest key.
    fn renew_secrets(&self) -> Pending<'_, ()>;

    /// Waits until subscriptions follow the current permissions. Fails if this node stops leading.
    fn catch_up(&self) -> Pending<'_, ()>;

    /// The outboxes of the subscriptions that have this dead-letter queue. May block.
    fn dead_letter_sources(&self, vhost: &str, queue: &str) -> Vec<String>;

    /// May block.
    fn health(&self) -> SnsHealth;

    /// The counters of each topic of a virtual host. May block.
    fn metrics(&self, vhost: &str) -> Vec<TopicMetrics>;
}

pub trait TopicOperations: Send + Sync {
    fn get(&self, with_subscriptions: bool) -> Pending<'_, TopicDetails>;
    /// `None` if the topic existed.
    fn put(&self, request: PutTopic) -> Pending<'_, Option<CreatedArn>>;
    fn delete(&self) -> Pending<'_, ()>;
    fn publish(&self, message: PublishToTopic) -> Pending<'_, AcceptedMessage>;
    fn test(&self, message: TestFilterPolicies) -> Pending<'_, Vec<FilterVerdict>>;
    fn subscribe(&self, request: SubscribeToTopic) -> Pending<'_, TopicSubscription>;
    fn subscription(&self, id: String) -> Pending<'_, TopicSubscriptionDetails>;
    fn update_subscription(&self, id: String, request: UpdateSubscription) -> Pending<'_, ()>;
    fn request_confirmation(&self, id: String) -> Pending<'_, ()>;
    fn unsubscribe(&self, id: String) -> Pending<'_, ()>;
}

/// `path` is an application's `PLATFORM/NAME`, and `from` the `next` of the previous page.
pub trait MobileOperations: Send + Sync {
    fn list_applications(&self) -> PendingList<'_, PlatformApplication>;
    fn applications(&self, from: Option<String>) -> Pending<'_, CursorPage<PlatformApplication>>;
    fn application(&self, path: String) -> Pending<'_, PlatformApplication>;
    /// `None` if the application existed.
    fn put_application(
        &self,
        path: String,
        request: PutPlatformApplication,
    ) -> Pending<'_, Option<CreatedArn>>;
    fn delete_application(&self, path: String) -> Pending<'_, ()>;

    fn list_endpoints(&self, path: String) -> PendingList<'_, PlatformEndpoint>;
    fn endpoints(
        &self,
        path: String,
        from: Option<String>,
    ) -> Pending<'_, CursorPage<PlatformEndpoint>>;
    fn create_endpoint(&self, path: String, request: SetEndpoint) -> Pending<'_, CreatedArn>;
    fn update_endpoint(&self, path: String, id: String, request: SetEndpoint) -> Pending<'_, ()>;
    fn delete_endpoint(&self, path: String, id: String) -> Pending<'_, ()>;

    fn sms(&self) -> Pending<'_, SmsStatus>;
    fn set_sms_attributes(&self, request: SetSmsAttributes) -> Pending<'_, ()>;
    fn list_opt_outs(&self) -> PendingList<'_, SmsOptOut>;
    fn opt_outs(&self, from: Option<String>) -> Pending<'_, CursorPage<SmsOptOut>>;
    fn set_opt_out(&self, request: SetSmsOptOut) -> Pending<'_, ()>;

    fn captured(&self, channel: Option<String>) -> Pending<'_, CapturedMessages>;
    fn purge_captured(&self) -> Pending<'_, ()>;

    /// Fails unless the caller may manage something of this kind.
    fn check_grant(&self, grant: MobileGrant) -> Pending<'_, ()>;
}

#[derive(Clone, Copy)]
pub enum MobileGrant {
    Sms,
    Push,
    Captured,
}

pub type PendingList<'a, T> = Pending<'a, Box<dyn SnsList<T>>>;

/// A long list that can be filtered and sorted without building a `T` for each row.
pub trait SnsList<T>: Send + Sync {
    fn count(&self) -> usize;

    /// The texts of a row that a filter looks at. The first is its name.
    fn texts(&self, row: usize) -> [&str; 3];

    /// A text field of a row, if it is one that lists are sorted by.
    fn text(&self, row: usize, field: &str) -> Option<&str>;

    /// The same for a number.
    fn number(&self, row: usize, field: &str) -> Option<u64>;

    /// A row without its backlog.
    fn show(&self, row: usize) -> T;

    /// Rows with their backlogs.
    fn complete<'l>(&'l self, rows: &'l [usize]) -> Pending<'l, Vec<T>>;
}

/// Serves Kinesis and Firehose.
pub trait AwsStreams: StreamSource {
    fn data_stream(&self, caller: AwsCaller, name: Arc<str>) -> Box<dyn KinesisOperations>;

    fn delivery_stream(&self, caller: AwsCaller, name: Arc<str>) -> Box<dyn FirehoseOperations>;

    fn describe_data_stream(&self, vhost: &str, name: &str) -> DataStreamDescription;

    fn table_schemas(&self, vhost: &str) -> Vec<StoredTableSchema>;

    /// Stores or deletes the schema of `[database, table]`. Permissions are not checked.
    fn set_table_schema<'a>(
        &'a self,
        author: Option<Author>,
        vhost: &'a str,
        name: [&'a str; 2],
        schema: Option<&'a Value>,
    ) -> Pending<'a, ()>;
}

pub trait KinesisOperations: Send + Sync {
    fn create(&self, request: CreateDataStream) -> Pending<'_, ()>;
    fn update(&self, request: UpdateDataStream) -> Pending<'_, ()>;
    fn scale(&self, request: ScaleDataStream) -> Pending<'_, ()>;
    fn split(&self, request: SplitShard) -> Pending<'_, ()>;
    fn merge(&self, request: MergeShards) -> Pending<'_, ()>;
    fn put(&self, record: PutKinesisRecord) -> Pending<'_, KinesisRecordId>;
    fn deregister(&self, consumer: String) -> Pending<'_, ()>;
    fn delete(&self) -> Pending<'_, ()>;
}

/// Configurations have the shapes of AWS's API.
pub trait FirehoseOperations: Send + Sync {
    /// See [`CreateDeliveryStream`].
    fn create(&self, input: Object) -> Pending<'_, ()>;
    /// The `DeliveryStreamDescription` without secrets, and `Tags`.
    fn describe(&self) -> Pending<'_, Value>;
    /// See [`UpdateDeliveryDestination`].
    fn update(&self, input: Object) -> Pending<'_, ()>;
    fn tag(&self, request: TagDeliveryStream) -> Pending<'_, ()>;
    fn put(&self, record: PutFirehoseRecord) -> Pending<'_, FirehoseRecordId>;
    /// Records of the error queue, oldest first.
    fn error_records(&self, offset: u64, limit: u64) -> Pending<'_, ErrorRecordPage>;
    fn redrive(&self) -> Pending<'_, ErrorRecordCount>;
    /// Delivers the source again from a time, or from its beginning.
    fn replay(&self, from: Start) -> Pending<'_, ReplayStarted>;
    /// Ends the pause that an upgrade or an import has begun.
    fn resume(&self) -> Pending<'_, ()>;
    /// Ends the findings about records that the destination lacks.
    fn acknowledge_losses(&self) -> Pending<'_, ()>;
    fn purge_errors(&self) -> Pending<'_, ()>;
    fn delete(&self) -> Pending<'_, ()>;
}

/// What an import would make of an entry in an AWS section of definitions.
pub struct PreviewedEntry {
    /// The entry that an export would have afterwards.
    pub entry: serde_json::Value,
    /// Whether a secret changes, which exports do not have.
    pub replaces_secret: bool,
}

impl From<serde_json::Value> for PreviewedEntry {
    fn from(entry: serde_json::Value) -> PreviewedEntry {
        PreviewedEntry { entry, replaces_secret: false }
    }
}
