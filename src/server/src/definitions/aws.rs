//! Passes the AWS sections of definitions to their services.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::common::Object;
use isthmus_aws::Endpoint;
use isthmus_broker::{Author, User};
use isthmus_definitions::{
    AwsDefinitions, AwsErrors, AwsPreviews, AwsSections, Document, LeftOut, QueueName, refused,
};
use isthmus_model::{CommandError, Creator, Table};
use serde_json::Value;

use crate::config::Config;

/// One `T` for each section, by the part of the endpoint that handles it.
struct ByService<T> {
    topics: [T; 2],
    mobile: [T; 3],
    kinesis: [T; 2],
    firehose: [T; 2],
}

impl ByService<Vec<Value>> {
    fn of(sections: &AwsSections) -> Self {
        let [a, b, c, d, e, f, g, h, i] = sections.clone();
        ByService { topics: [a, b], mobile: [c, d, e], kinesis: [f, g], firehose: [h, i] }
    }
}

impl<T> ByService<T> {
    fn joined(self) -> [T; 9] {
        let ByService { topics: [a, b], mobile: [c, d, e], kinesis: [f, g], firehose: [h, i] } =
            self;
        [a, b, c, d, e, f, g, h, i]
    }
}

/// What a new broker would not import. Wrong settings are reported elsewhere.
pub(super) fn preview(config: &Config, sections: &AwsSections) -> AwsErrors {
    let Ok(sns) = crate::sns::options(config) else { return AwsErrors::default() };
    let Ok(firehose) = crate::firehose::unconnected(config) else { return AwsErrors::default() };
    let (given, options) = (ByService::of(sections), crate::aws::options(config));
    let errors = ByService {
        topics: isthmus_aws::preview_definitions(options.clone(), &sns, &given.topics),
        mobile: isthmus_aws::preview_mobile_definitions(options, &sns, &given.mobile),
        kinesis: isthmus_aws::preview_kinesis_definitions(&given.kinesis),
        firehose: isthmus_aws::preview_firehose_definitions(&firehose, &given.firehose),
    };
    errors.joined()
}

/// The queues whose SQS attributes a new broker would refuse.
pub(super) fn preview_queues(document: &Document) -> Vec<LeftOut> {
    let check = |entry| {
        Some(refused("queues", entry, &isthmus_aws::preview_queue_definition(entry).err()?))
    };
    document.section("queues").iter().filter_map(check).collect()
}

pub(crate) struct EndpointDefinitions(pub(crate) Endpoint);

impl AwsDefinitions for EndpointDefinitions {
    fn export(&self, vhost: Option<&str>) -> AwsSections {
        let sections = ByService {
            topics: self.0.export_topics(vhost),
            mobile: self.0.export_mobile(vhost),
            kinesis: self.0.export_kinesis(vhost),
            firehose: self.0.export_firehose(vhost),
        };
        sections.joined()
    }

    fn import<'a>(
        &'a self,
        author: Option<Author>,
        sections: &'a AwsSections,
    ) -> BoxFuture<'a, Result<AwsErrors, CommandError>> {
        Box::pin(async move {
            let given = ByService::of(sections);
            // Each before what refers to it; opt-outs before subscriptions that would reach the number.
            let errors = ByService {
                kinesis: self.0.import_kinesis(author.clone(), &given.kinesis).await?,
                firehose: self.0.import_firehose(author.clone(), &given.firehose).await?,
                mobile: self.0.import_mobile(author.clone(), given.mobile).await?,
                topics: self.0.import_topics(author, &given.topics).await?,
            };
            Ok(errors.joined())
        })
    }

    fn preview(&self, sections: &AwsSections) -> AwsPreviews {
        let given = ByService::of(sections);
        let previews = ByService {
            topics: self.0.preview_topics(&given.topics),
            mobile: self.0.preview_mobile(&given.mobile),
            kinesis: self.0.preview_kinesis(&given.kinesis),
            firehose: self.0.preview_firehose(&given.firehose),
        };
        previews.joined()
    }

    fn creator(&self, section: &str, object: &Object) -> Creator {
        self.0.creator(section, object)
    }

    fn delete<'a>(
        &'a self,
        author: Option<Author>,
        section: &'a str,
        object: &'a Object,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        self.0.delete_definition(author, section, object)
    }

    fn check_user<'a>(
        &'a self,
        user: &'a Arc<dyn User>,
        section: &'a str,
        entry: &'a Value,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        self.0.check_definition(user, section, entry)
    }

    fn export_queue(&self, vhost: &str, name: &str, stored: &Table) -> Object {
        self.0.export_queue(vhost, name, stored)
    }

    fn import_queue(&self, entry: &Value, old: Option<&Table>) -> Result<Table, CommandError> {
        self.0.import_queue(entry, old)
    }

    fn check_queue(&self, vhost: &str, name: &str, set: &Table) -> Result<(), CommandError> {
        self.0.check_imported_queue(vhost, name, set)
    }

    fn forget_queue(&self, vhost: &Arc<str>, name: &str) {
        self.0.forget_queue(vhost, name);
    }

    fn refresh_queues(&self, queues: Vec<QueueName>) -> BoxFuture<'_, Result<(), CommandError>> {
        self.0.refresh_queues(queues)
    }
}
