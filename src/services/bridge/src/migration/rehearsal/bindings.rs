//! Which of RabbitMQ's bindings a tap can copy without changing its routing.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use isthmus_model::{BindingDef, Destination};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;

use super::Run;
use super::report::Findings;
use crate::end::Failure;
use crate::migration::compare::{BindingId, binding, has_exact_arguments};

/// In these exchange types, another binding takes no message from the existing ones.
const COPYING_TYPES: [&str; 4] = ["direct", "fanout", "topic", "headers"];

pub(super) const TAP_PREFIX: &str = "isthmus.rehearsal.";

/// By queue, without those of the default exchange.
pub(super) type Bindings = HashMap<String, Vec<BindingDef>>;

/// A virtual host of RabbitMQ.
pub(super) struct OldVhost<'a> {
    run: &'a Run,
    encoded: String,
}

fn text<'j>(object: &'j Json, key: &str) -> &'j str {
    object[key].as_str().unwrap_or_default()
}

fn why_not_copied(binding: &BindingDef, exchange: Option<&Json>) -> Option<String> {
    let (name, exchange) = (&binding.source, exchange.unwrap_or(&Json::Null));
    let kind = text(exchange, "type");
    if !COPYING_TYPES.contains(&kind) {
        Some(format!("exchange '{name}' has the type {kind}, which is never tapped"))
    } else if exchange["auto_delete"] == true {
        Some(format!("a tap would keep the auto-delete exchange '{name}' alive"))
    } else if !has_exact_arguments(binding) {
        Some(format!("the arguments of its binding to '{name}' cannot be copied exactly"))
    } else {
        None
    }
}

impl<'a> OldVhost<'a> {
    pub(super) fn new(run: &'a Run, name: &str) -> Self {
        OldVhost { run, encoded: utf8_percent_encode(name, NON_ALPHANUMERIC).to_string() }
    }

    async fn list(&self, kind: &str, rest: &str) -> Result<Vec<Json>, Failure> {
        match self.run.ask("api", &format!("{kind}/{}{rest}", self.encoded), None).await? {
            Json::Array(items) => Ok(items),
            _ => Err(Failure::refused("--management is not RabbitMQ's management API")),
        }
    }

    async fn by_name(&self, kind: &str, rest: &str) -> Result<BTreeMap<String, Json>, Failure> {
        let all = self.list(kind, rest).await?;
        Ok(all.into_iter().map(|it| (text(&it, "name").to_owned(), it)).collect())
    }

    pub(super) async fn queues(&self) -> Result<BTreeMap<String, Json>, Failure> {
        self.by_name("queues", "?columns=name,type,exclusive,auto_delete").await
    }

    pub(super) async fn bindings(&self) -> Result<Bindings, Failure> {
        let mut all = Bindings::new();
        for each in self.list("bindings", "").await?.iter().filter_map(binding) {
            if let Destination::Queue(queue) = &each.destination {
                all.entry(queue.to_string()).or_default().push(each);
            }
        }
        Ok(all)
    }

    /// The queues that can be tapped, with their bindings. Reports why the others cannot.
    pub(super) async fn tappable(&self) -> Result<Vec<(String, Vec<BindingDef>)>, Failure> {
        let exchanges = self.by_name("exchanges", "?columns=name,type,auto_delete");
        let (mut queues, exchanges, mut all) =
            tokio::try_join!(self.queues(), exchanges, self.bindings())?;
        queues.retain(|name, _| !name.starts_with(TAP_PREFIX));
        let (mut tappable, mut report) = (Vec::new(), self.run.report.lock());
        for name in self.run.choose(&queues)? {
            let (queue, findings) = (&queues[&name], report.queue(&name));
            if queue["exclusive"] == true || queue["auto_delete"] == true {
                findings.gap("it is exclusive or auto-delete, so a tap could outlive its bindings");
                continue;
            }
            if queue["type"] == "stream" {
                findings.gap("the stream protocol is not compared");
            }
            let bindings = all.remove(&name).unwrap_or_default();
            self.compare(&name, &bindings, findings);
            match bindings.iter().find_map(|it| why_not_copied(it, exchanges.get(&*it.source))) {
                Some(reason) => findings.gap(reason),
                None if bindings.is_empty() => {
                    findings.gap("only the default exchange routes to it, which cannot be tapped");
                }
                None => tappable.push((name, bindings)),
            }
        }
        Ok(tappable)
    }

    /// No tap sees the messages that only this broker would route, so the bindings must be equal.
    fn compare(&self, name: &str, old: &[BindingDef], findings: &mut Findings) {
        let (topology, vhost) = (&self.run.here.topology, &self.run.cx.vhost);
        if topology.queue(vhost, name).is_err() {
            return findings.differs("it does not exist here; create it with `migrate apply`");
        }
        let destination = Destination::Queue(name.into());
        let here = topology.bindings_to(vhost, &destination).into_iter().flatten();
        let here: Vec<BindingDef> = here.cloned().collect();
        for (ones, others, place) in
            [(old, &here[..], "at the old broker"), (&here[..], old, "here")]
        {
            let others: BTreeSet<_> = others.iter().map(BindingId::of).collect();
            for one in ones.iter().filter(|one| !others.contains(&BindingId::of(one))) {
                let BindingDef { source, routing_key, .. } = one;
                findings.differs(format!(
                    "a binding to '{source}' with key '{routing_key}' exists only {place}"
                ));
            }
        }
    }

    /// The queues with a consumer that is not known to use AMQP 0-9-1.
    pub(super) async fn with_other_consumers(&self) -> Result<Vec<String>, Failure> {
        let consumers = self.list("consumers", "").await?;
        let connections = self.by_name("vhosts", "/connections?columns=name,protocol").await?;
        let others = consumers.iter().filter(|consumer| {
            let connection = connections.get(text(&consumer["channel_details"], "connection_name"));
            connection.is_none_or(|it| it["protocol"] != "AMQP 0-9-1")
        });
        Ok(others.map(|consumer| text(&consumer["queue"], "name").to_owned()).collect())
    }
}
