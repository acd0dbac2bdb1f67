//! What a link is to do.

use std::sync::Arc;

use isthmus_api::federation::{FederationLink, LinkKind, LinkState};
use isthmus_broker::QueueEntry;
use isthmus_model::{ExchangeDef, SettingKey, SettingKind};

use super::record::PREFIX;
use crate::service::Shared;
use crate::status::Meter;
use crate::supervisor::View;
use crate::upstream::Upstream;

/// Names a local exchange or queue. Exchanges sort first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectKey {
    pub(crate) kind: LinkKind,
    pub(crate) vhost: Arc<str>,
    pub(crate) name: Arc<str>,
}

impl ObjectKey {
    pub(crate) fn new(kind: LinkKind, vhost: &Arc<str>, name: &Arc<str>) -> ObjectKey {
        ObjectKey { kind, vhost: Arc::clone(vhost), name: Arc::clone(name) }
    }
}

/// A local exchange or queue as it was declared.
#[derive(Clone, PartialEq)]
pub(crate) enum Object {
    Exchange(Arc<ExchangeDef>),
    Queue(QueueEntry),
    /// The temporary queues and topics of this member.
    Replies,
}

/// A link's local object, upstream and settings.
pub(crate) struct Plan {
    pub(crate) key: ObjectKey,
    pub(crate) object: Object,
    pub(crate) upstream: Arc<Upstream>,
    /// This cluster's name.
    pub(crate) cluster: Arc<str>,
}

impl Plan {
    /// The plans of all links of an exchange or a queue; none if it does not exist.
    pub(crate) fn all_of(View { rules, topology }: View<'_>, key: &ObjectKey) -> Vec<Plan> {
        let ObjectKey { kind, vhost, name } = key;
        let found = match kind {
            LinkKind::Exchange => topology
                .exchange(vhost, name)
                .map(|def| (rules.of_exchange(vhost, def), Object::Exchange(Arc::clone(def)))),
            LinkKind::Queue => topology
                .queue(vhost, name)
                .map(|queue| (rules.of_queue(vhost, &queue.def), Object::Queue(queue.clone()))),
        };
        let Ok((upstreams, object)) = found else { return Vec::new() };
        let mut plans: Vec<Plan> = Vec::new();
        for upstream in upstreams {
            let plan = Plan {
                key: key.clone(),
                object: object.clone(),
                upstream,
                cluster: Arc::clone(&rules.cluster),
            };
            if !plans.iter().any(|other| other.is_same_link(&plan)) {
                plans.push(plan);
            }
        }
        plans
    }

    /// The name of the exchange or queue upstream.
    pub(crate) fn remote_name(&self) -> &Arc<str> {
        let settings = &self.upstream.settings;
        let given =
            if self.key.kind == LinkKind::Exchange { &settings.exchange } else { &settings.queue };
        given.as_ref().unwrap_or(&self.key.name)
    }

    /// Whether both are for the same link of one object, whatever their settings.
    pub(crate) fn is_same_link(&self, other: &Plan) -> bool {
        let (own, others) = (&self.upstream, &other.upstream);
        (&own.name, own.is_mesh, self.remote_name())
            == (&others.name, others.is_mesh, other.remote_name())
    }

    /// Whether the link can go on when `other` replaces this plan.
    pub(crate) fn is_same(&self, other: &Plan) -> bool {
        self.object == other.object
            && self.cluster == other.cluster
            && self.upstream.is_same(&other.upstream)
    }

    /// Names the link among the settings.
    pub(crate) fn record_key(&self) -> SettingKey {
        let (ObjectKey { kind, vhost, name }, upstream) = (&self.key, &self.upstream);
        let (kind, origin) = (kind.name(), if upstream.is_mesh { "mesh" } else { "policy" });
        let name = format!(
            "{PREFIX}{kind} {origin} {name:?} {:?} {:?}",
            upstream.name,
            self.remote_name()
        );
        SettingKey::of_vhost(SettingKind::Progress, vhost, &name)
    }

    /// See [`FederationLink::id`].
    pub(crate) fn id(&self) -> String {
        let key = self.record_key();
        let reversed: Vec<u8> = key.name.bytes().rev().collect();
        format!("{:08x}{:08x}", crc32c::crc32c(key.name.as_bytes()), crc32c::crc32c(&reversed))
    }

    /// The meter of a link that has not started yet.
    pub(crate) fn meter(&self, shared: &Shared) -> Meter {
        let env = shared.options.env.clone();
        let uri = self.upstream.settings.parsed_uris().first().map(ToString::to_string);
        let status = FederationLink {
            id: self.id(),
            vhost: Arc::clone(&self.key.vhost),
            kind: self.key.kind,
            name: Arc::clone(&self.key.name),
            remote_name: Arc::clone(self.remote_name()),
            upstream: Arc::clone(&self.upstream.name),
            mesh: self.upstream.is_mesh,
            uri: uri.unwrap_or_default().into(),
            state: LinkState::Starting,
            error: None,
            since: env.now_ms(),
            consuming: false,
            forwarded: 0,
            bytes: 0,
            repeated: 0,
            dropped: 0,
            rejected: 0,
            diverted: 0,
            discarded: 0,
            last_diverted: None,
            rate: 0.0,
            backlog: None,
        };
        Meter::new(env, status)
    }
}
