//! The health model in `/metrics`. No label has a name that a user chose.

use std::collections::BTreeMap;

use isthmus_api::federation::LinkState;

use super::finding::Kind;
use crate::api::Api;
use crate::metrics::{Page, Type};

impl Api {
    /// Writes the result of the last evaluation. On a standby all values are 0.
    pub(crate) fn write_health(&self, page: &mut Page) {
        let report = self.findings.latest();
        let mut counts: BTreeMap<_, u64> =
            Kind::ALL.iter().map(|kind| ((*kind, kind.severity()), 0)).collect();
        let mut muted = 0_u64;
        for (finding, _) in &report.findings {
            match report.muted_until(finding) {
                Some(_) => muted += 1,
                None => *counts.entry((finding.kind, finding.severity)).or_default() += 1,
            }
        }
        page.gauge(
            "isthmus_muted_findings",
            "Findings that isthmus_findings omits because they are muted",
            muted,
        );
        let name = "isthmus_findings";
        page.family(name, Type::Gauge, "Current health findings, by kind and severity");
        for ((kind, severity), count) in counts {
            page.sample(name, &[("kind", kind.name()), ("severity", severity.name())], count);
        }
        report.losses.write(page);

        let (name, bridges) = ("isthmus_bridges", &report.bridges);
        page.family(name, Type::Gauge, "Bridges that are running, paused or failing");
        for (state, count) in &bridges.by_state {
            page.sample(name, &[("state", state)], count);
        }
        let help = "Messages that wait at the sources of all bridges";
        page.gauge("isthmus_bridges_backlog_messages", help, bridges.backlog);
        let help = "Messages per second that all bridges forward";
        page.gauge("isthmus_bridges_forward_rate", help, bridges.rate);
        crate::resources::bridges::cutover::write_metrics(self, page);

        let (name, links) = ("isthmus_federation_links", &report.links);
        page.family(name, Type::Gauge, "Federation and mesh links, by state");
        for state in LinkState::ALL {
            page.sample(name, &[("state", state.name())], links.count(|other| other == state));
        }
        let name = "rabbitmq_federation_links";
        page.family(name, Type::Gauge, "Federation and mesh links, by RabbitMQ's status");
        for status in ["starting", "running", "error"] {
            page.sample(name, &[("status", status)], links.count(|state| state.status() == status));
        }
        let help = "Messages per second that all federation and mesh links forward";
        page.gauge("isthmus_federation_forward_rate", help, links.rate);
        let help = "Messages that wait here for the exchange links of other brokers";
        page.gauge("isthmus_federation_buffered_messages", help, links.buffered);
        if let Some(federation) = self.federation.get().filter(|_| self.mesh().is_some()) {
            let help = "Replies from mesh members that were dropped as malformed or oversized";
            page.counter("isthmus_mesh_replies_dropped_total", help, federation.dropped_replies());
        }

        let (name, deliveries) = ("isthmus_delivery_streams", &report.deliveries);
        page.family(name, Type::Gauge, "Delivery streams that are running or failing");
        page.sample(name, &[("state", "running")], deliveries.running);
        page.sample(name, &[("state", "failing")], deliveries.failing);
        let help = "Records that all delivery streams have yet to deliver";
        page.gauge("isthmus_delivery_streams_lag_records", help, deliveries.lag);
        let help = "Age of the oldest undelivered record of any delivery stream";
        page.gauge("isthmus_delivery_streams_oldest_seconds", help, deliveries.oldest_seconds);
    }
}
