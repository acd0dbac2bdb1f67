//! The links and buffers of each other broker, added up.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use isthmus_api::federation::{
    FederationDownstream, FederationLink, FederationUpstream, IncomingLinkTotals, LinkState,
    MeshMember, MeshOverview, OutgoingLinkTotals,
};

use super::buffers::{self, Buffer};
use super::{links, upstreams};
use crate::api::caller::{Caller, Tag};
use crate::api::{ApiError, ApiState};
use crate::resources::vhosts;

/// The links that pull from one upstream or member.
#[derive(Default)]
pub(crate) struct Incoming<'l>(pub(crate) Vec<&'l FederationLink>);

impl<'l> Incoming<'l> {
    /// Groups links by `key`.
    pub(crate) fn group<K: Ord>(
        links: impl IntoIterator<Item = &'l FederationLink>,
        key: impl Fn(&'l FederationLink) -> K,
    ) -> BTreeMap<K, Incoming<'l>> {
        let mut groups: BTreeMap<K, Incoming<'l>> = BTreeMap::new();
        for link in links {
            groups.entry(key(link)).or_default().0.push(link);
        }
        groups
    }

    /// The link that has been in the most serious state for the longest time.
    pub(crate) fn worst(&self) -> Option<&'l FederationLink> {
        self.0.iter().copied().max_by_key(|link| (link.state, std::cmp::Reverse(link.since)))
    }

    pub(crate) fn states(&self) -> BTreeMap<LinkState, u64> {
        let mut states = BTreeMap::new();
        for link in &self.0 {
            *states.entry(link.state).or_default() += 1;
        }
        states
    }

    pub(crate) fn rate(&self) -> f64 {
        self.0.iter().fold(0.0, |sum, link| sum + link.rate)
    }

    /// `None` if no link knows its backlog.
    pub(crate) fn backlog(&self) -> Option<u64> {
        self.0.iter().filter_map(|link| link.backlog).reduce(u64::saturating_add)
    }

    fn totals(&self) -> IncomingLinkTotals {
        let worst = self.worst();
        IncomingLinkTotals {
            links: self.0.len(),
            states: self.states(),
            state: worst.map_or("unused", |link| link.state.name()).to_owned(),
            error: worst.and_then(|link| link.error.clone()),
            since: worst.map(|link| link.since),
            rate: self.rate(),
            forwarded: self.0.iter().map(|link| link.forwarded).sum(),
            backlog: self.backlog(),
        }
    }
}

/// The buffers of one downstream broker.
#[derive(Default)]
pub(crate) struct Outgoing<'b>(pub(crate) Vec<&'b Buffer>);

impl<'b> Outgoing<'b> {
    /// Groups buffers by `key`.
    pub(crate) fn group<K: Ord>(
        buffers: impl IntoIterator<Item = &'b Buffer>,
        key: impl Fn(&'b Buffer) -> K,
    ) -> BTreeMap<K, Outgoing<'b>> {
        let mut groups: BTreeMap<K, Outgoing<'b>> = BTreeMap::new();
        for buffer in buffers {
            groups.entry(key(buffer)).or_default().0.push(buffer);
        }
        groups
    }

    pub(crate) fn sum(&self, of: impl Fn(&Buffer) -> u64) -> u64 {
        self.0.iter().map(|buffer| of(buffer)).sum()
    }

    pub(crate) fn backlog(&self) -> u64 {
        self.sum(|buffer| buffer.stats.ready)
    }

    fn totals(&self) -> OutgoingLinkTotals {
        OutgoingLinkTotals {
            queues: self.0.len(),
            consumers: self.sum(|buffer| buffer.stats.consumers.into()),
            queues_without_consumer: self.sum(|buffer| (buffer.stats.consumers == 0).into()),
            backlog: self.backlog(),
            backlog_bytes: self.sum(|buffer| buffer.stats.ready_bytes),
            rate: self.0.iter().fold(0.0, |sum, buffer| sum + buffer.rate),
        }
    }
}

/// The other members, the upstreams and the downstream brokers in the caller's virtual hosts.
pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<MeshOverview>, ApiError> {
    let (seen, view) = (vhosts::seen_by(&caller, &api).await?, api.view().await?);
    let seen: HashSet<Arc<str>> = seen.into_iter().collect();
    let buffers = buffers::all(&api, view.topology.clone(), Some(seen.clone())).await?;
    let mut links = links::all(&api).await?;
    links.retain(|link| seen.contains(&link.vhost));
    let federation = api.federation()?;
    let sees_all = caller.is(Tag::Monitoring);
    let is_seen = |vhost: &&String| sees_all || seen.contains(vhost.as_str());
    let mesh = api.mesh().filter(|mesh| mesh.vhosts.iter().any(|vhost| is_seen(&vhost)));
    let members = mesh.map_or(&[][..], |mesh| &mesh.members);

    // Members have no virtual host in these keys, since each spans all of the mesh's.
    let mut incoming =
        Incoming::group(&links, |link| ((!link.mesh).then_some(&*link.vhost), &*link.upstream));
    let mut outgoing = Outgoing::group(&buffers, |buffer| {
        let is_member =
            buffer.is_mesh && members.iter().any(|(name, _)| *name == buffer.downstream);
        ((!is_member).then_some(&*buffer.vhost), &*buffer.downstream, buffer.is_mesh)
    });
    let mut shown_members = Vec::new();
    for (name, uris) in members {
        shown_members.push(MeshMember {
            name: name.clone(),
            uris: uris.clone(),
            incoming: incoming.remove(&(None, name.as_str())).unwrap_or_default().totals(),
            outgoing: outgoing.remove(&(None, name.as_str(), true)).unwrap_or_default().totals(),
        });
    }
    let mut shown_upstreams = Vec::new();
    for upstream in upstreams::all(&view.settings).filter(|one| seen.contains(one.vhost)) {
        let uris =
            upstream.uris().into_iter().filter_map(|uri| federation.without_credentials(uri));
        let links = incoming.remove(&(Some(&**upstream.vhost), upstream.name)).unwrap_or_default();
        shown_upstreams.push(FederationUpstream {
            vhost: upstream.vhost.to_string(),
            name: upstream.name.to_owned(),
            uris: uris.collect(),
            owner: upstream.owner().map(str::to_owned),
            paused: upstream.owner().is_none(),
            incoming: links.totals(),
        });
    }
    let downstreams = outgoing.iter().filter_map(|(&(vhost, name, mesh), buffers)| {
        let (vhost, name) = (vhost?.to_owned(), name.to_owned());
        Some(FederationDownstream { vhost, name, mesh, outgoing: buffers.totals() })
    });
    let mesh_vhosts = mesh.into_iter().flat_map(|mesh| &mesh.vhosts).filter(is_seen);
    Ok(Json(MeshOverview {
        name: api.cluster_name(),
        enabled: mesh.is_some(),
        vhosts: mesh_vhosts.cloned().collect(),
        queues: mesh.and_then(|mesh| mesh.queues.clone()),
        exchanges: mesh.and_then(|mesh| mesh.exchanges.clone()),
        members: shown_members,
        upstreams: shown_upstreams,
        downstreams: downstreams.collect(),
    }))
}
