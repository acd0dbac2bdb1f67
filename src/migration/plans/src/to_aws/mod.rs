//! Plans the migration of a virtual host from Isthmus to SQS and SNS.
//!
//! The OpenTofu module is constant and reads [`Resources`] as JSON, so no name is ever evaluated.

mod dead_letters;
mod filter;
mod limits;
mod names;
mod pattern;
mod queues;
mod routes;
mod sample;
mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_api::connections::Connection;
use isthmus_api::exchanges::{Binding, Exchange};
use isthmus_api::queues::QueueDetails;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::dead_letters::DeadLetters;
pub use self::queues::is_candidate;
pub use self::sample::Sample;
use crate::{Origin, Outcome, Plan};

/// The content of `main.tf`.
pub const MODULE: &str = include_str!("main.tf");

type Attributes = BTreeMap<String, String>;

/// What the management API reports of a virtual host.
pub struct Inventory {
    /// Names it in the report.
    pub source: String,
    /// The queues that are [candidates](is_candidate).
    pub queues: Vec<(QueueDetails, Sample)>,
    /// All other queues.
    pub others: Vec<isthmus_api::queues::Queue>,
    /// Its exchanges.
    pub exchanges: Vec<Exchange>,
    /// Its bindings.
    pub bindings: Vec<Binding>,
    /// Its exported definitions.
    pub definitions: Definitions,
    /// Its connections.
    pub connections: Vec<Connection>,
    /// How long its live traffic was sampled.
    pub observed: Duration,
    /// Whether the scheduler has jobs.
    pub has_scheduled: bool,
}

/// The sections of exported definitions that the plan needs.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Definitions {
    topics: Vec<topics::LocalTopic>,
    subscriptions: Vec<topics::LocalSubscription>,
    policies: Vec<Policy>,
}

#[derive(Deserialize)]
struct Policy {
    name: String,
    definition: Map<String, Value>,
}

/// The operator's choices.
pub struct Options<'a> {
    /// The virtual host.
    pub vhost: &'a str,
    /// The AWS region.
    pub region: &'a str,
    /// Put before the name of each queue and topic.
    pub prefix: &'a str,
    /// Queues that must become FIFO queues.
    pub fifo: &'a [String],
    /// Queues to move although they look like delay queues, or have a framework's messages.
    pub include: &'a [String],
    /// The duration of one request to SQS.
    pub latency: Duration,
}

/// The content of `resources.json`. Queues and topics are keyed by their names at AWS.
#[derive(Default, Serialize)]
pub struct Resources {
    vhost: String,
    region: String,
    queues: BTreeMap<String, queues::Queue>,
    topics: BTreeMap<String, topics::Topic>,
}

struct Planner<'a> {
    inventory: &'a Inventory,
    options: &'a Options<'a>,
    dead_letters: DeadLetters<'a>,
    /// The SQS name of each planned queue.
    queue_names: BTreeMap<&'a str, String>,
    resources: Resources,
    plan: Plan,
}

impl Planner<'_> {
    fn note(&mut self, outcome: Outcome, subject: &str, detail: impl Into<String>) {
        self.plan.note(outcome, Origin::whole(&self.inventory.source), subject, detail);
    }
}

/// The report, and what to create at AWS.
pub fn plan(inventory: &Inventory, options: &Options<'_>) -> (Plan, Resources) {
    let (vhost, region) = (options.vhost.to_owned(), options.region.to_owned());
    let mut planner = Planner {
        inventory,
        options,
        dead_letters: DeadLetters::new(inventory),
        queue_names: BTreeMap::new(),
        resources: Resources { vhost, region, ..Resources::default() },
        plan: Plan { product: "Isthmus to SQS and SNS".to_owned(), ..Plan::default() },
    };
    planner.queues();
    planner.topics();
    for Policy { name, definition } in &inventory.definitions.policies {
        let routes = |key: &&String| {
            ["forward-to", "virtual-topic", "federation"].iter().any(|it| key.starts_with(it))
        };
        if let Some(key) = definition.keys().find(routes) {
            let detail = format!("{key} applies only to messages that pass through Isthmus");
            planner.note(Outcome::Unsupported, &format!("policy {name}"), detail);
        }
    }
    if inventory.has_scheduled {
        planner.note(Outcome::Unsupported, "scheduled messages", limits::DELAYS);
    }
    (planner.plan, planner.resources)
}
