//! What can go wrong later in a migration, and cannot be checked or prevented when it starts.

use std::collections::BTreeSet;

use isthmus_api::migrations::following::Attention;
use isthmus_broker::{Policies, Topology};
use isthmus_contract::jms::virtual_topic;
use isthmus_model::ExchangeKind;

use super::old::OldBroker;
use super::stored::Migration;
use crate::definition::Uri;
use crate::migration::warnings::listed;

impl Migration {
    /// The TLS files that its URIs name.
    fn files(&self) -> BTreeSet<String> {
        let uris: Vec<Uri> = self.servers().chain(self.management_uri().ok()).collect();
        let options = |uri| ["cacertfile", "certfile", "keyfile"].map(|key| Uri::option(uri, key));
        uris.iter().flat_map(options).flatten().map(str::to_owned).collect()
    }

    pub(super) fn cautions(
        &self,
        old: &OldBroker,
        topology: &Topology,
        policies: &Policies,
        exclusively_bound: BTreeSet<String>,
        is_cluster: bool,
    ) -> Vec<String> {
        let limited = old.sources.iter().filter(|(_, it)| it.is_limited && it.consumers > 0);
        let exchanges = topology.vhosts().into_iter().filter_map(|it| topology.exchanges(it).ok());
        let hashing = exchanges
            .flatten()
            .filter(|it| !self.is_activemq && it.kind == ExchangeKind::ConsistentHash);
        let management = self.management_uri().ok().filter(|_| self.from.len() > 1);
        let selective = old.sources.iter().filter(|(key, it)| {
            it.attention.contains(&Attention::Selective)
                && virtual_topic(&key.name).is_some()
                && !policies.is_selector_aware(&key.vhost, &key.name)
        });
        let all: [(BTreeSet<String>, &str); 7] = [
            (
                self.files().into_iter().filter(|_| is_cluster).collect(),
                "these files were checked only on the leader. Put them on every node, or forwarding \
                 stops at the next failover",
            ),
            (
                management.iter().map(Uri::origin).collect(),
                "while this management URL is down, consumers that change brokers receive nothing. \
                 Use a load balancer's URL, or then repeat this command with another node's",
            ),
            (
                limited.map(|(key, _)| key.name.to_string()).collect(),
                "these queues have a TTL or a length limit, so they have no hold time. If one cannot \
                 keep its messages for 10 s, run `isthmus migrate move NAME` before its last \
                 consumer leaves the old broker",
            ),
            (
                old.auto_delete_queues.clone(),
                "auto-delete queues are not forwarded. Move their consumers together with the \
                 publishers",
            ),
            (
                exclusively_bound,
                "exclusive queues are bound to these exchanges, and miss every message that is \
                 published at the other broker. Move their owners together with the publishers",
            ),
            (
                selective.map(|(key, _)| key.name.to_string()).collect(),
                "ActiveMQ does not report whether their virtual topic is selectorAware. If it is, \
                 messages are lost when their consumers change brokers; turn it off first, or stop \
                 the publishers until the consumers have moved",
            ),
            (
                hashing.map(|it| it.name.to_string()).collect(),
                "a consistent-hash exchange can route a key to another queue at each broker. Move \
                 its publishers together",
            ),
        ];
        let found = all.into_iter().filter(|(names, _)| !names.is_empty());
        let mut cautions =
            Vec::from_iter(found.map(|(names, text)| format!("{}: {text}", listed(names))));
        // These exist too briefly to be detected.
        let replies = match self.is_activemq {
            true => "temporary queues and temporary topics",
            false => "exclusive or auto-delete queues, and direct reply-to,",
        };
        cautions.push(format!(
            "replies through {replies} do not cross brokers, and are lost if the request was \
             forwarded. Move such clients together with the services that reply to them"
        ));
        cautions.extend(old.limits_problem.iter().map(|problem| {
            format!(
                "the old broker's connection limits were not all checked ({problem}). Each queue takes \
                 up to two connections there"
            )
        }));
        cautions.push(format!(
            "when a queue's last consumer changes brokers, its messages wait for the hold time of \
             {} s. If publishers set a shorter time to live, lower --hold, or first run `isthmus \
             migrate move NAME`",
            self.hold_seconds
        ));
        cautions
    }
}
