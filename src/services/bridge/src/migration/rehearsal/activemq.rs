//! Rehearses ActiveMQ's queues by browsing them. Topics are not tapped, because ActiveMQ blocks
//! their publishers for a slow subscriber.

use std::collections::HashSet;
use std::time::Duration;

use isthmus_contract::jms::{Destination, is_pattern};
use serde_json::json;
use tokio::time::Instant;

use super::report::Compared;
use super::routing::stored;
use super::{OTHER_BROKER, Run, TAPS_MAX, TOO_MANY};
use crate::definition::Uri;
use crate::end::Failure;
use crate::migration::survey::{self, Product};
use crate::openwire::browser::{Browsed, Browser};

const BROWSE_INTERVAL: Duration = Duration::from_secs(2);

/// Per queue.
const SAMPLES_MAX: u64 = 1000;

/// The property that ActiveMQ adds to a dead letter.
const FAILURE_CAUSE: &str = "dlqDeliveryFailureCause";

const NOT_COMPARED: [&str; 4] = [
    "messages that were consumed between two samples, or waited behind the first 50",
    "copies that only this broker would forward",
    "topics, durable subscriptions and scheduled messages",
    "what STOMP, AMQP and MQTT consumers receive",
];

/// An attribute of all MBeans that match `pattern`.
async fn read(run: &Run, pattern: &str, attribute: &str) -> Result<Vec<String>, Failure> {
    let mbean = format!("org.apache.activemq:type=Broker,brokerName=*,{pattern}");
    let request = json!({ "type": "read", "mbean": mbean, "attribute": [attribute] });
    let response = run.ask("api/jolokia", "", Some(&request)).await?;
    let beans = survey::activemq::beans(&response).map_err(Failure::refused)?;
    Ok(beans.iter().filter_map(|it| it[attribute].as_str().map(str::to_owned)).collect())
}

fn why_not_browsed(run: &Run, queue: &str, topics: &[String]) -> Option<&'static str> {
    let policy = run.here.policy_of(queue);
    let may_be_virtual = queue.starts_with("Consumer.")
        || queue.split_once('.').is_some_and(|(_, rest)| topics.iter().any(|it| rest.contains(it)))
        || policy.is_some_and(|it| it.policy.definition().virtual_topic_prefix.is_some());
    if may_be_virtual {
        Some("it may belong to a virtual topic, where a browser can change selector-aware routing")
    } else {
        (is_pattern(queue) || queue.contains(',')).then_some("its name stands for several queues")
    }
}

fn compare(run: &Run, queue: &str, Browsed { message, changed_part, .. }: &Browsed) -> Compared {
    if let Some(reason) = &message.rejection {
        return Compared::Different(format!("a message would be refused: {reason}"));
    }
    if let Some(part) = changed_part {
        return Compared::Different(format!("the {part} of a message would change"));
    }
    let (own, batch) = (Destination::queue(queue), stored(&run.cx, message));
    let is_dead_letter = message.properties.headers.get(FAILURE_CAUSE).is_some();
    let to = message.origin.as_deref().filter(|_| !is_dead_letter).unwrap_or(&own);
    match run.here.route(&run.cx, &batch, &to.exchange, &to.key).queues.contains(queue) {
        true => Compared::Same,
        false if to.key.contains(',') => {
            Compared::Unknown("messages to a list of destinations are not compared".to_owned())
        }
        false => Compared::Different(format!("a message to '{}' would not reach it here", to.key)),
    }
}

pub(super) async fn observe(run: &Run, uris: &[Uri]) -> Result<(), Failure> {
    let (cx, management) = (&run.cx, run.management_uri()?);
    let old_queues = || async {
        match &*survey::fresh(&cx.shared, &cx.vhost, management, Product::ActiveMq).await {
            Ok(survey) => Ok(survey.queues.clone()),
            Err(problem) => Err(Failure::refused(problem)),
        }
    };
    let chosen = run.choose(&old_queues().await?)?;
    let topics = read(run, "destinationType=Topic,destinationName=*", "Name").await?;
    let mut queues = Vec::new();
    for name in &chosen {
        let mut report = run.report.lock();
        let (findings, is_full) = (report.queue(name), queues.len() == TAPS_MAX);
        match why_not_browsed(run, name, &topics).or(is_full.then_some(TOO_MANY)) {
            Some(reason) => findings.gap(reason),
            None => queues.push(name.as_str()),
        }
    }
    let (mut browser, mut seen) = (Browser::open(cx, uris).await?, HashSet::new());
    // Browsing another broker would create the queues there.
    let clients = read(run, "connectionViewType=*,*", "ClientId").await?;
    if !clients.iter().any(|id| id == browser.client_id()) {
        return Err(Failure::refused(OTHER_BROKER));
    }
    let end = run.report.lock().begin("OpenWire", &NOT_COMPARED);
    while Instant::now() < end {
        queues.retain(|name| run.report.lock().queue(name).sampled < SAMPLES_MAX);
        // A browser would recreate a queue that has been deleted.
        let (old, mut due) = (old_queues().await?, queues.clone());
        due.retain(|name| old.get(*name).is_some_and(|queue| queue.messages != Some(0)));
        let visit = |queue: &str, browsed: Result<Browsed, Failure>| match browsed {
            Ok(browsed) if seen.insert(browsed.id) => {
                let compared = compare(run, queue, &browsed);
                run.report.lock().queue(queue).count(compared);
            }
            Ok(_) => {}
            Err(failure) => run.report.lock().queue(queue).gap(&*failure.text),
        };
        browser.look(cx, &due, Instant::now() + BROWSE_INTERVAL, visit).await?;
    }
    browser.close().await
}
