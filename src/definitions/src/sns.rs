//! The sections of SNS in definitions. Whoever serves SNS knows their fields.

use futures_util::future::BoxFuture;
use isthmus_broker::Author;
use isthmus_model::CommandError;
use serde_json::Value;

use crate::definitions::blocking;
use crate::{Definitions, Document, Error, LeftOut};

pub(crate) const SECTIONS: [&str; 5] =
    ["topics", "subscriptions", "platform_applications", "platform_endpoints", "sms"];

/// The sections `topics`, `subscriptions`, `platform_applications`, `platform_endpoints` and `sms`.
pub type TopicSections = [Vec<Value>; 5];

/// For each section: the index of each entry that cannot be imported, and why.
pub type TopicErrors = [Vec<(usize, CommandError)>; 5];

/// Exports and imports the topics and subscriptions of SNS.
pub trait TopicDefinitions: Send + Sync {
    /// The definitions of one virtual host, or of all.
    fn export(&self, vhost: Option<&str>) -> TopicSections;

    /// Imports definitions whose virtual hosts and users exist.
    fn import<'a>(
        &'a self,
        author: Option<Author>,
        sections: &'a TopicSections,
    ) -> BoxFuture<'a, Result<TopicErrors, CommandError>>;
}

/// Adds the sections that are not empty. Without them the document is what tools for RabbitMQ expect.
pub(crate) async fn export(
    source: &Definitions,
    vhost: Option<String>,
    document: &mut Document,
) -> Result<(), Error> {
    let Some(topics) = source.topics.clone() else { return Ok(()) };
    let sections = blocking(move || topics.export(vhost.as_deref())).await?;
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
    sections: &TopicSections,
) -> Result<Vec<LeftOut>, Error> {
    if sections.iter().all(Vec::is_empty) {
        return Ok(Vec::new());
    }
    let topics = target.topics.as_ref().ok_or(Error::Unavailable)?;
    match topics.import(target.author.clone(), sections).await {
        Err(CommandError::NotLeader) => Err(Error::Unavailable),
        errors => Ok(left_out(sections, &errors?)),
    }
}

pub(crate) fn left_out(sections: &TopicSections, errors: &TopicErrors) -> Vec<LeftOut> {
    let mut all = Vec::new();
    for ((name, entries), errors) in SECTIONS.into_iter().zip(sections).zip(errors) {
        all.extend(errors.iter().map(|(at, error)| LeftOut::refused(name, &entries[*at], error)));
    }
    all
}
