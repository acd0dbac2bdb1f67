//! ActiveMQ Classic: `activemq.xml`, also Amazon MQ's, and a running broker.

mod catalog;
mod connectors;
mod consumers;
mod destinations;
mod policies;
mod running;
mod security;
mod spring;

pub use running::plan_running;

use self::catalog::CATALOG;
use crate::jms::xml::Node;
use crate::jms::{self, load};
use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

pub(crate) fn detects(file: &SourceFile) -> bool {
    let has = |text| file.text.contains(text);
    file.name() == "activemq.xml"
        || file.text.trim_start().starts_with('<')
            && has("activemq.apache.org/schema/core")
            && (has("<broker") || has(":broker"))
}

pub(crate) fn plan(found: &[SourceFile], files: &Files<'_>) -> Result<Plan, Error> {
    let main = jms::main_file(found, "activemq.xml")
        .ok_or_else(|| Error::new(Origin::whole("activemq.xml"), "the file was not found"))?;
    let mut plan = jms::new_plan("ActiveMQ");
    let mut root = load::tree(main, files, &mut plan)?;
    spring::placeholders(&root, files, &mut plan)?.apply(&mut root, &mut plan);

    let broker = if root.name == "broker" { Some(&root) } else { root.child("broker") };
    let broker = broker.ok_or_else(|| {
        Error::new(root.origin(), "there is no <broker> element here or in the imported files")
    })?;
    // Amazon MQ allows neither Spring beans nor the URIs of connectors.
    let has_uri = |node: &&Node| node.name == "transportConnector" && node.peek("uri").is_some();
    let is_amazon = root.name == "broker" && !root.descendants().iter().any(has_uri);
    if is_amazon {
        plan.product = "Amazon MQ for ActiveMQ".to_owned();
    }

    let security = security::plan(broker, is_amazon, files, &mut plan)?;
    let listeners = connectors::plan(broker, is_amazon, &mut plan);
    let has_amqp = listeners.has("amqp");
    listeners.set(&mut plan, &security.users, files);
    let mut entries = policies::Entries::read(broker, has_amqp, &mut plan);
    let queues = destinations::plan(broker, security.has_authorization, &mut entries, &mut plan);
    entries.define(broker, &queues, &mut plan);
    features(broker, has_amqp, &mut plan);
    CATALOG.report(&root, &mut plan);
    Ok(jms::finish(plan, main, found))
}

/// Differences that depend on the applications, and cause no error.
const SILENT_DIFFERENCES: [(&str, &str); 4] = [
    (
        "defaults of destinations",
        "A message that expires while it waits for a non-durable subscriber is discarded and \
         counted, not dead-lettered. One that fails in several queues or subscriptions is \
         dead-lettered once for each. A # as a whole word of a name is a wildcard. See \
         docs/guides/activemq-differences.md.",
    ),
    (
        "redelivery and transactions",
        "Every message that a consumer may have seen has JMSRedelivered, also after a restart. A \
         rejected send rolls back its transaction, even if the application catches the exception.",
    ),
    (
        "selectors",
        "NULL, NOT before a comparison, mixed numeric types and overflow follow the JMS \
         specification, so such selectors can match other messages.",
    ),
    (
        "statistics",
        "Memory and storage statistics are 0 or missing: move their alerts to /metrics. A topic's \
         consumerCount excludes wildcard subscribers.",
    ),
];

/// Both `<systemUsage>` and `<policyEntry>` can have these attributes.
fn note_send_failures(broker: &Node, plan: &mut Plan) {
    let detail = "It is not imported: during a memory or disk alarm, a send blocks instead of \
                  failing. Set sendTimeout in the clients, or limit the queues with \
                  max-length-bytes and overflow reject-publish.";
    for parent in broker.descendants() {
        for name in ["sendFailIfNoSpace", "sendFailIfNoSpaceAfterTimeout"] {
            let Some(node) = parent.peek(name).map(Node::cover) else { continue };
            if !["false", "0"].contains(&node.text.as_str()) {
                node.note(plan, Outcome::Changed, format!("{} {name}", parent.name), detail);
            }
        }
    }
}

/// ActiveMQ's defaults, and the attributes of `<broker>` that turn a feature on or off.
fn features(broker: &Node, has_amqp: bool, plan: &mut Plan) {
    for (subject, detail) in SILENT_DIFFERENCES {
        broker.note(plan, Outcome::Changed, subject, detail);
    }
    note_send_failures(broker, plan);
    // The auto and WebSocket connectors serve AMQP 1.0 too.
    plan.set("amqp.accept_unverified_user_id", true);
    plan.set("amqp.split_at_double_colon", false);
    if has_amqp {
        let detail = "Their messages expire behind the head of a queue only with an expiry scan \
                      policy, and no-local has no effect on queues. A user-id that is not the \
                      sender's login arrives as the property isthmus-user-id. A consumer of a \
                      queue wildcard or of a list of queues is rejected.";
        broker.note(plan, Outcome::Changed, "AMQP 1.0 clients", detail);
    }
    let detail = match broker.flag("schedulerSupport") {
        Some(true) => "Cron schedules use openwire.cron_time_zone. Set it to the JVM's time zone.",
        _ => "The scheduler is always on, so AMQ_SCHEDULED_* properties now take effect.",
    };
    broker.note(plan, Outcome::Changed, "broker schedulerSupport", detail);
    if let Some(is_on) = broker.flag("populateJMSXUserID") {
        plan.set("openwire.populate_user_id", is_on);
        let (outcome, detail) = match is_on {
            true => (
                Outcome::Changed,
                "openwire.populate_user_id sets JMSXUserID only between OpenWire and STOMP \
                 clients, and always to the authenticated or anonymous user. It is null if the \
                 sender or the consumer uses AMQP 1.0.",
            ),
            false => (Outcome::Same, "The broker does not set JMSXUserID."),
        };
        broker.note(plan, outcome, "broker populateJMSXUserID", detail);
    }
    for name in ["advisorySupport", "enableStatistics"] {
        if let Some(is_on) = broker.flag(name) {
            let outcome = if is_on { Outcome::Same } else { Outcome::Changed };
            broker.note(plan, outcome, format!("broker {name}"), "This feature is always on.");
        }
    }
}
