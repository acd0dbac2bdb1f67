//! The sections of SNS, Kinesis and Firehose in definitions. Whoever serves them knows their fields.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::aws::PreviewedEntry;
use isthmus_api::common::Object;
use isthmus_broker::{Author, User};
use isthmus_model::{CommandError, Creator, Table};
use serde_json::Value;

use crate::definitions::blocking;
use crate::left_out::refused;
use crate::{Definitions, Document, Error, LeftOut};

pub(crate) const SECTIONS: [&str; 9] = [
    "topics",
    "subscriptions",
    "platform_applications",
    "platform_endpoints",
    "sms",
    "kinesis_settings",
    "data_streams",
    "table_schemas",
    "delivery_streams",
];

/// The sections of SNS (`topics`, `subscriptions`, `platform_applications`, `platform_endpoints`,
/// `sms`), Kinesis (`kinesis_settings`, `data_streams`) and Firehose (`table_schemas`,
/// `delivery_streams`).
pub type AwsSections = [Vec<Value>; SECTIONS.len()];

/// For each section: the index of each entry that cannot be imported, and why.
pub type AwsErrors = [Vec<(usize, CommandError)>; SECTIONS.len()];

/// For each section: what an import would make of each entry.
pub type AwsPreviews = [Vec<Result<PreviewedEntry, CommandError>>; SECTIONS.len()];

/// The virtual host and the name of a queue.
pub type QueueName = (Arc<str>, Arc<str>);

/// Exports and imports the sections of the AWS services, and the SQS attributes of queues.
pub trait AwsDefinitions: Send + Sync {
    /// The definitions of one virtual host, or of all.
    fn export(&self, vhost: Option<&str>) -> AwsSections;

    /// Imports definitions whose virtual hosts and users exist.
    fn import<'a>(
        &'a self,
        author: Option<Author>,
        sections: &'a AwsSections,
    ) -> BoxFuture<'a, Result<AwsErrors, CommandError>>;

    /// What an import would do. It assumes that the users and roles exist by then. It blocks.
    fn preview(&self, sections: &AwsSections) -> AwsPreviews;

    /// Who created the object of `section` with this identity. An object that a client's object
    /// belongs to counts as the client's.
    fn creator(&self, section: &str, object: &Object) -> Creator;

    /// Deletes that object, if it exists. It refuses one that others still belong to. The caller
    /// protects its messages with the trash.
    fn delete<'a>(
        &'a self,
        author: Option<Author>,
        section: &'a str,
        object: &'a Object,
    ) -> BoxFuture<'a, Result<(), CommandError>>;

    /// Checks that `user`, who is no administrator, may create, change and delete `entry`.
    fn check_user<'a>(
        &'a self,
        user: &'a Arc<dyn User>,
        section: &'a str,
        entry: &'a Value,
    ) -> BoxFuture<'a, Result<(), CommandError>>;

    /// The fields `attributes` and `tags` of a queue with the `stored` attributes, unless empty.
    fn export_queue(&self, vhost: &str, name: &str, stored: &Table) -> Object;

    /// The attributes that are stored for the queue of `entry`, which has `old` if it exists.
    ///
    /// # Errors
    /// If one is unknown or invalid, or cannot be changed.
    fn import_queue(&self, entry: &Value, old: Option<&Table>) -> Result<Table, CommandError>;

    /// Checks the encryption that attributes request just before they are set, and logs it if unmet.
    ///
    /// # Errors
    /// If encryption is required, and a node does not encrypt.
    fn check_queue(&self, vhost: &str, name: &str, set: &Table) -> Result<(), CommandError>;

    /// Drops what SQS has cached of a queue whose attributes have changed.
    fn forget_queue(&self, vhost: &Arc<str>, name: &str);

    /// The same, and waits until SNS follows their policies and tags.
    fn refresh_queues(&self, queues: Vec<QueueName>) -> BoxFuture<'_, Result<(), CommandError>>;
}

/// Adds the sections that are not empty. Without them the document is what tools for RabbitMQ expect.
pub(crate) async fn export(
    source: &Definitions,
    vhost: Option<String>,
    document: &mut Document,
) -> Result<(), Error> {
    let Some(aws) = source.aws.clone() else { return Ok(()) };
    let sections = blocking(move || aws.export(vhost.as_deref())).await?;
    for (name, entries) in SECTIONS.into_iter().zip(sections) {
        if !entries.is_empty() {
            document.set(name, entries);
        }
    }
    Ok(())
}

/// Imports the sections, and returns what was left out.
pub(crate) async fn import(
    target: &Definitions,
    sections: &AwsSections,
) -> Result<Vec<LeftOut>, Error> {
    if sections.iter().all(Vec::is_empty) {
        return Ok(Vec::new());
    }
    let aws = target.aws.as_ref().ok_or(Error::Unavailable)?;
    match aws.import(target.author.clone(), sections).await {
        Err(CommandError::NotLeader) => Err(Error::Unavailable),
        errors => Ok(left_out(sections, &errors?)),
    }
}

pub(crate) fn left_out(sections: &AwsSections, errors: &AwsErrors) -> Vec<LeftOut> {
    let mut all = Vec::new();
    for ((name, entries), errors) in SECTIONS.into_iter().zip(sections).zip(errors) {
        all.extend(errors.iter().map(|(at, error)| refused(name, &entries[*at], error)));
    }
    all
}
