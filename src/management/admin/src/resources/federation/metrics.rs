//! The metrics of each upstream, downstream broker and link. They show names, so they are on the
//! pages that need a login.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_api::federation::FederationLink;

use super::buffers::{self, Buffer};
use super::links;
use super::summary::{Incoming, Outgoing};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::metrics::{Format, Page, Type};
use crate::pace;

/// The group with the totals of each other broker.
pub(crate) const GROUP: &str = "federation_metrics";

/// The group with each link. A mesh has one for each queue and member, so it must be asked for.
pub(crate) const LINK_GROUP: &str = "federation_link_metrics";

/// The text of those groups that are wanted, for `vhosts`.
pub(crate) async fn text(
    api: &Api,
    format: Format,
    vhosts: &[Arc<str>],
    [wants_totals, wants_links]: [bool; 2],
) -> Result<String, ApiError> {
    // A node that does not lead has no virtual hosts.
    if vhosts.is_empty() || !(wants_totals || wants_links) {
        return Ok(String::new());
    }
    let vhosts: HashSet<Arc<str>> = vhosts.iter().cloned().collect();
    let mut links = links::all(api).await?;
    links.retain(|link| vhosts.contains(&link.vhost));
    let buffers = buffers::all(api, api.view().await?.topology, Some(vhosts)).await?;
    spawn_blocking(move || {
        let mut page = Page::new(format);
        if wants_totals && !links.is_empty() {
            write_upstreams(&mut page, &links);
        }
        if wants_totals && !buffers.is_empty() {
            write_downstreams(&mut page, &buffers);
        }
        if wants_links && !links.is_empty() {
            write_links(&mut page, &links);
        }
        page.take()
    })
    .await
}

fn mesh(is_mesh: bool) -> (&'static str, &'static str) {
    ("mesh", if is_mesh { "true" } else { "false" })
}

/// These are gauges, because a sum of counters would drop whenever a link is deleted.
fn write_upstreams(page: &mut Page, links: &[FederationLink]) {
    let upstreams = Incoming::group(links, |link| {
        [("vhost", &*link.vhost), ("upstream", &*link.upstream), mesh(link.mesh)]
    });
    let name = "isthmus_upstream_links";
    page.family(name, Type::Gauge, "Federation links from an upstream or mesh member, by state");
    for ([vhost, upstream, mesh], links) in &upstreams {
        for (state, count) in links.states() {
            page.sample(name, &[*vhost, *upstream, *mesh, ("state", state.name())], count);
        }
    }
    let name = "isthmus_upstream_forward_rate";
    page.family(name, Type::Gauge, "Messages per second that its links forward");
    for (labels, links) in &upstreams {
        page.sample(name, labels, links.rate());
    }
    let name = "isthmus_upstream_backlog_messages";
    page.family(name, Type::Gauge, "Messages waiting upstream for its links, where known");
    for (labels, links) in &upstreams {
        links.backlog().into_iter().for_each(|backlog| page.sample(name, labels, backlog));
    }
}

fn write_downstreams(page: &mut Page, buffers: &[Buffer]) {
    let downstreams = Outgoing::group(buffers, |buffer| {
        [("vhost", &*buffer.vhost), ("downstream", &*buffer.downstream), mesh(buffer.is_mesh)]
    });
    let mut family = |name: &str, help: &str, value: fn(&Buffer) -> u64| {
        page.family(name, Type::Gauge, help);
        for (labels, buffers) in &downstreams {
            page.sample(name, labels, buffers.sum(value));
        }
    };
    let help = "Messages waiting here for the exchange links of a downstream broker";
    family("isthmus_downstream_backlog_messages", help, |buffer| buffer.stats.ready);
    let help = "Size of the messages waiting for a downstream broker";
    family("isthmus_downstream_backlog_bytes", help, |buffer| buffer.stats.ready_bytes);
    let help = "Queues of a downstream broker's exchange links that have no consumer";
    family("isthmus_downstream_queues_without_consumer", help, |buffer| {
        (buffer.stats.consumers == 0).into()
    });
}

/// A metric of each link; the value is `None` where it is unknown.
type LinkMetric = (&'static str, Type, &'static str, fn(&FederationLink) -> Option<u64>);

const OF_LINKS: [LinkMetric; 9] = [
    ("up", Type::Gauge, "1 while the link is connected", |link| {
        Some((link.state.status() == "running").into())
    }),
    ("backlog_messages", Type::Gauge, "Messages waiting upstream", |link| link.backlog),
    ("forwarded_total", Type::Counter, "Forwarded messages", |link| Some(link.forwarded)),
    ("bytes_total", Type::Counter, "Bytes of forwarded bodies", |link| Some(link.bytes)),
    ("repeated_total", Type::Counter, "Messages forwarded as possible duplicates", |link| {
        Some(link.repeated)
    }),
    ("dropped_total", Type::Counter, "Duplicates and looping messages that were dropped", |link| {
        Some(link.dropped)
    }),
    ("rejected_total", Type::Counter, "Dead-lettered poison messages", |link| Some(link.rejected)),
    ("diverted_total", Type::Counter, "Copies diverted from queues that stayed full", |link| {
        Some(link.diverted)
    }),
    ("discarded_total", Type::Counter, "Diverted copies that no dead-letter queue took", |link| {
        Some(link.discarded)
    }),
];

fn write_links(page: &mut Page, links: &[FederationLink]) {
    for (suffix, kind, help, value) in OF_LINKS {
        let name = format!("isthmus_federation_link_{suffix}");
        page.family(&name, kind, help);
        for link in pace::each(links) {
            let labels = [
                ("vhost", &*link.vhost),
                ("id", &*link.id),
                ("upstream", &*link.upstream),
                ("type", link.kind.name()),
                ("name", &*link.name),
            ];
            value(link).into_iter().for_each(|value| page.sample(&name, &labels, value));
        }
    }
}
