//! The sections of SNS, Kinesis and Firehose in definitions. Whoever serves them knows their fields.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::Author;
use isthmus_model::{CommandError, Table, TopologyChange};
use serde_json::Value;

use crate::definitions::blocking;
use crate::left_out::refused;
use crate::plan::{Change, Stage};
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

/// Exports and imports the sections of the AWS services.
pub trait AwsDefinitions: Send + Sync {
    /// The definitions of one virtual host, or of all.
    fn export(&self, vhost: Option<&str>) -> AwsSections;

    /// Imports definitions whose virtual hosts and users exist.
    fn import<'a>(
        &'a self,
        author: Option<Author>,
        sections: &'a AwsSections,
    ) -> BoxFuture<'a, Result<AwsErrors, CommandError>>;

    /// Drops what SQS has cached of a queue whose attributes have changed.
    fn forget_queue(&self, vhost: &Arc<str>, name: &str);

    /// Checks the SQS attributes of a queue that is about to be declared.
    fn check_queue<'a>(
        &'a self,
        vhost: &'a Arc<str>,
        name: &'a Arc<str>,
        attributes: &'a Table,
    ) -> BoxFuture<'a, Result<(), CommandError>>;
}

/// Removes the queues whose attributes SQS refuses from the stages of an import.
pub(crate) async fn screen(
    target: &Definitions,
    stages: &mut [Stage],
) -> Result<Vec<LeftOut>, Error> {
    let mut left_out = Vec::new();
    let Some(aws) = &target.aws else { return Ok(left_out) };
    for stage in stages {
        for job in std::mem::take(stage) {
            let checked = match &job.change {
                Change::Topology(vhost, TopologyChange::DeclareQueueWith { def, attributes }) => {
                    aws.check_queue(vhost, &def.name, attributes).await
                }
                _ => Ok(()),
            };
            match checked {
                Ok(()) => stage.push(job),
                Err(CommandError::NotLeader) => return Err(Error::Unavailable),
                Err(error) => left_out.push(refused(job.section, &job.entry, &error)),
            }
        }
    }
    Ok(left_out)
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
