//! Clients that wait for one of ActiveMQ's advisories that is never sent.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::{Api, ApiError};

/// The subscriptions that are examined.
const EXAMINED_MAX: usize = 1000;

/// One finding for each virtual host and kind of advisory, about its oldest subscription.
pub(crate) async fn check(api: &Api) -> Result<Vec<Finding>, ApiError> {
    let silent = api.inspect(|leader| {
        Vec::from_iter(leader.dispatcher().silent_subscriptions().take(EXAMINED_MAX).cloned())
    });
    let (mut silent, mut seen) = (silent.await?, BTreeSet::new());
    silent.retain(|one| seen.insert((Arc::clone(&one.vhost), Arc::clone(&one.kind))));
    let findings = silent.into_iter().map(|one| {
        Finding::new(
            Kind::UnsupportedAdvisory,
            About::Queue((one.vhost, one.queue)),
            format!("A client subscribes to the unsupported advisory {}", one.kind),
            format!("Isthmus never publishes to ActiveMQ.Advisory.{}.", one.kind),
            "The consumer of this queue is the client. Use health findings or metrics instead.",
        )
    });
    Ok(findings.collect())
}
