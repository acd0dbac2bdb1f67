//! The endpoint's side of the management API.

use std::sync::Arc;

use isthmus_api::aws::*;
use isthmus_api::firehose::{DeliveryReading, StoredTableSchema};
use isthmus_api::kinesis::DataStreamDescription;
use isthmus_api::sns::{TopicSubscription, TopicSummary};
use isthmus_api::sqs::{SqsMessageFields, SqsQueue};
use isthmus_broker::{Author, User};
use isthmus_model::{CommandError, Delivery, QueueDescription, SettingKey};
use serde_json::Value;

use crate::common::managed::Managed;
use crate::kinesis::Kinesis;
use crate::sns::management::{ManagedTopic, Operator};
use crate::sns::{Changed, Sns};
use crate::sqs::management::ManagedQueue;
use crate::{Endpoint, firehose, kinesis, sns, sqs};

impl Sqs for Endpoint {
    fn account_id(&self, vhost: &str) -> String {
        self.0.accounts.of(vhost).to_string()
    }

    fn queue(&self, caller: AwsCaller, name: Arc<str>) -> Box<dyn QueueOperations> {
        Box::new(ManagedQueue(Managed::new(&self.0, &sqs::SERVICE, caller, name)))
    }

    fn describe_queue(
        &self,
        vhost: &str,
        name: &str,
        description: QueueDescription,
        host: Option<&str>,
    ) -> SqsQueue {
        self.0.describe_queue(vhost, name, description, host)
    }

    fn describe_message(&self, vhost: &str, queue: &str, run: &Delivery) -> SqsMessageFields {
        self.0.describe_message(vhost, queue, run)
    }
}

impl Topics for Endpoint {
    fn topic(&self, caller: SnsCaller, name: String) -> Box<dyn TopicOperations> {
        Box::new(ManagedTopic { operator: Operator { shared: Arc::clone(&self.0), caller }, name })
    }

    fn mobile(&self, caller: SnsCaller) -> Box<dyn MobileOperations> {
        Box::new(Operator { shared: Arc::clone(&self.0), caller })
    }

    fn list(&self, user: Arc<dyn User>, vhosts: Vec<Arc<str>>) -> PendingList<'_, TopicSummary> {
        sns::management::list(&self.0, user, vhosts)
    }

    fn list_subscriptions(
        &self,
        user: Arc<dyn User>,
        vhosts: Vec<Arc<str>>,
        topic: Option<String>,
    ) -> PendingList<'_, TopicSubscription> {
        sns::management::list_subscriptions(&self.0, user, vhosts, topic)
    }

    fn check_parked(&self, caller: SnsCaller, queue: String) -> Pending<'_, ()> {
        sns::management::check_parked(Operator { shared: Arc::clone(&self.0), caller }, queue)
    }

    fn renew_secrets(&self) -> Pending<'_, ()> {
        Box::pin(async {
            firehose::renew_secrets(&self.0).await?;
            sns::mobile::renew_secrets(Arc::clone(&self.0)).await
        })
    }

    fn catch_up(&self) -> Pending<'_, ()> {
        Box::pin(async {
            self.0
                .state::<Sns>()
                .catch_up(Changed::Settings)
                .await
                .map_err(|_| CommandError::NotLeader)
        })
    }

    fn dead_letter_sources(&self, vhost: &str, queue: &str) -> Vec<String> {
        sns::management::dead_letter_sources(&self.0, vhost, queue)
    }

    fn health(&self) -> SnsHealth {
        sns::health::report(&self.0)
    }

    fn metrics(&self, vhost: &str) -> Vec<TopicMetrics> {
        self.0.state::<Sns>().topic_stats(vhost)
    }
}

impl TopicSource for Endpoint {
    fn totals(&self) -> SnsTotals {
        let stats = self.stats();
        SnsTotals { published: stats.sns_published, delivered: stats.sns_delivered }
    }

    fn take_changed(&self, others: Vec<SettingKey>) -> Vec<TopicMetrics> {
        self.0.state::<Sns>().take_changed(others)
    }

    fn subscriber(&self, vhost: &str, id: &str) -> Option<Subscriber> {
        sns::subscriber(&self.0, vhost, id)
    }
}

impl AwsStreams for Endpoint {
    fn data_stream(&self, caller: AwsCaller, name: Arc<str>) -> Box<dyn KinesisOperations> {
        Box::new(Managed::new(&self.0, &kinesis::SERVICE, caller, name))
    }

    fn delivery_stream(&self, caller: AwsCaller, name: Arc<str>) -> Box<dyn FirehoseOperations> {
        Box::new(Managed::new(&self.0, &firehose::SERVICE, caller, name))
    }

    fn describe_data_stream(&self, vhost: &str, name: &str) -> DataStreamDescription {
        kinesis::management::describe(&self.0, vhost, name)
    }

    fn table_schemas(&self, vhost: &str) -> Vec<StoredTableSchema> {
        firehose::schemas::list(&self.0, Some(vhost))
    }

    fn set_table_schema<'a>(
        &'a self,
        author: Option<Author>,
        vhost: &'a str,
        [database, table]: [&'a str; 2],
        schema: Option<&'a Value>,
    ) -> Pending<'a, ()> {
        Box::pin(firehose::schemas::set(&self.0, author, (vhost, database, table), schema))
    }
}

impl StreamSource for Endpoint {
    fn totals(&self) -> StreamTotals {
        let stats = self.stats();
        StreamTotals {
            kinesis: (stats.kinesis_put_records, stats.kinesis_read_records),
            firehose: (stats.firehose_put_records, stats.firehose_delivered_records),
        }
    }

    fn shards(&self, vhost: Option<&str>, stream: Option<&str>) -> Vec<ShardUsage> {
        self.0.state::<Kinesis>().records.stats(vhost, stream)
    }

    fn delivery_streams(&self) -> Vec<DeliveryReading> {
        firehose::statuses(&self.0)
    }
}
