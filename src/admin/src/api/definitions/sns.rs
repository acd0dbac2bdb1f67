//! The topics and subscriptions of SNS in definitions. Whoever serves SNS knows their fields.

use std::sync::Arc;

use isthmus_model::CommandError;
use serde_json::Value;

use super::super::topics::{TopicErrors, TopicSections};
use super::super::view::apart;
use super::super::{Api, ApiError, request};
use super::left_out::LeftOut;

const SECTIONS: [&str; 2] = ["topics", "subscriptions"];

/// Adds the sections that are not empty. Without them the document is what tools for RabbitMQ expect.
pub(super) async fn export(
    api: &Arc<Api>,
    vhost: Option<String>,
    document: &mut Value,
) -> Result<(), ApiError> {
    let api = Arc::clone(api);
    let sections = apart(move || api.topics.get().map(|topics| topics.export(vhost.as_deref())));
    for (name, entries) in SECTIONS.into_iter().zip(sections.await?.unwrap_or_default()) {
        if !entries.is_empty() {
            document[name] = entries.into();
        }
    }
    Ok(())
}

/// Imports the sections, and returns what was left out.
pub(super) async fn import(api: &Api, sections: &TopicSections) -> Result<Vec<LeftOut>, ApiError> {
    if sections.iter().all(Vec::is_empty) {
        return Ok(Vec::new());
    }
    let topics = api.topics.get().ok_or(ApiError::Unavailable)?;
    match topics.import(request::author(), sections).await {
        Err(CommandError::NotLeader) => Err(ApiError::Unavailable),
        errors => Ok(left_out(sections, &errors?)),
    }
}

pub(super) fn left_out(sections: &TopicSections, errors: &TopicErrors) -> Vec<LeftOut> {
    let mut all = Vec::new();
    for ((name, entries), errors) in SECTIONS.into_iter().zip(sections).zip(errors) {
        all.extend(errors.iter().map(|(at, error)| LeftOut::refused(name, &entries[*at], error)));
    }
    all
}
