//! The objects that only the broker has. Each is deleted unless something gives a reason to keep it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_api::definitions::sections;
use isthmus_api::previews::Difference;
use isthmus_api::pruning::KeptObject;
use isthmus_auth::GUEST;
use isthmus_model::block::BlockTarget;
use isthmus_model::shards::ShardMap;
use isthmus_model::{
    Creator, Destination, SettingKey, SettingKind, TopologyObject, VHOST_PROTECTED, Value,
};

use super::routes::is_of_service;
use super::{Deletion, Import, State, Target};
use crate::AwsDefinitions;
use crate::objects::parameter::{BRIDGE_COMPONENT, VALUE};
use crate::objects::vhost;

const OF_CLIENT: &str = "a client or the broker created it";
const OF_BROKER: &str = "the broker created it";
const NO_CONTENTS: &str =
    "the files define nothing in this virtual host, so they leave it to others";
const UNKNOWN: &str = "it is older than release 0.6, and no import has named it";

/// The key of a bridge that belongs to a move from another broker.
const MIGRATION: &str = "migration";

/// A queue or an exchange with its virtual host.
pub(super) type End = (Arc<str>, Destination);

#[derive(Default)]
pub(super) struct Selection {
    all: Vec<(Deletion, Option<String>)>,
    by_end: HashMap<End, usize>,
    by_key: HashMap<SettingKey, usize>,
    /// The buffers of the bridges that are deleted.
    buffers: HashSet<End>,
}

impl Selection {
    /// Keeps those objects that are never pruned, and drops those outside of the scope.
    pub(super) fn new(
        extra: Vec<Difference>,
        import: &Import,
        state: &State,
        aws: Option<&dyn AwsDefinitions>,
    ) -> Selection {
        let mut selection = Selection::default();
        for Difference { section, object, .. } in extra {
            let section = sections().find(|it| *it == section && import.scope.has_section(it));
            let Some((section, target)) =
                section.and_then(|it| Some((it, Target::of(it, &object)?)))
            else {
                continue;
            };
            if target.vhost().is_some_and(|vhost| !import.scope.has_vhost(vhost)) {
                continue;
            }
            let (at, deletion) = (selection.all.len(), Deletion { section, object, target });
            match &deletion.target {
                Target::Setting(key) | Target::Aws(key) => {
                    _ = selection.by_key.insert(key.clone(), at)
                }
                other => selection.by_end.extend(end_of(other).map(|end| (end, at))),
            }
            selection.by_end.extend(parts_of(&deletion.target, state).map(|end| (end, at)));
            let component = deletion.object.get("component").and_then(|it| it.as_str());
            let is_spared = |vhost: &Arc<str>| import.scope.spares(vhost, section, component);
            let spared = deletion.target.vhost().is_some_and(is_spared).then_some(NO_CONTENTS);
            let reason = why_never(&deletion, import, state, aws).or(spared).map(str::to_owned);
            selection.all.push((deletion, reason));
        }
        selection
    }

    pub(super) fn get(&self, at: usize) -> &Deletion {
        &self.all[at].0
    }

    /// The positions of those that are to be deleted so far.
    pub(super) fn doomed(&self) -> Vec<usize> {
        Vec::from_iter((0..self.all.len()).filter(|at| self.all[*at].1.is_none()))
    }

    /// Those that stay so far.
    pub(super) fn kept(&self) -> impl Iterator<Item = &Deletion> {
        self.all.iter().filter(|(_, reason)| reason.is_some()).map(|(deletion, _)| deletion)
    }

    /// Returns whether it was to be deleted.
    pub(super) fn keep(&mut self, at: usize, why: impl FnOnce() -> String) -> bool {
        let is_doomed = self.all[at].1.is_none();
        self.all[at].1.get_or_insert_with(why);
        is_doomed
    }

    pub(super) fn keep_end(&mut self, end: &End, why: impl FnOnce() -> String) -> bool {
        self.by_end.get(end).copied().is_some_and(|at| self.keep(at, why))
    }

    pub(super) fn keep_setting(&mut self, key: &SettingKey, why: impl FnOnce() -> String) -> bool {
        self.by_key.get(key).copied().is_some_and(|at| self.keep(at, why))
    }

    pub(super) fn deletes_end(&self, end: &End) -> bool {
        self.is_buffer(end) || self.by_end.get(end).is_some_and(|at| self.all[*at].1.is_none())
    }

    /// Whether two different ends are parts of one object.
    pub(super) fn are_parts(&self, one: &End, other: &End) -> bool {
        one != other && self.by_end.get(one).is_some_and(|at| self.by_end.get(other) == Some(at))
    }

    pub(super) fn deletes_setting(&self, key: &SettingKey) -> bool {
        self.by_key.get(key).is_some_and(|at| self.all[*at].1.is_none())
    }

    pub(super) fn keeps_setting(&self, key: &SettingKey) -> bool {
        self.by_key.get(key).is_some_and(|at| self.all[*at].1.is_some())
    }

    /// Notes a queue that goes with its bridge.
    pub(super) fn add_buffer(&mut self, end: End) {
        self.buffers.insert(end);
    }

    pub(super) fn is_buffer(&self, end: &End) -> bool {
        self.buffers.contains(end)
    }

    /// What goes with a bridge or a virtual host is neither deleted by itself nor kept.
    pub(super) fn finish(self) -> (Vec<Deletion>, Vec<KeptObject>) {
        let vhosts: HashSet<_> = HashSet::from_iter(self.all.iter().filter_map(|it| match it {
            (Deletion { target: Target::Vhost(name), .. }, None) => Some(Arc::clone(name)),
            _ => None,
        }));
        let (mut deletions, mut kept) = (Vec::new(), Vec::new());
        let go_along = Vec::from_iter(self.all.iter().map(|(it, _)| match &it.target {
            Target::Topology(vhost, TopologyObject::Binding(def)) => {
                let end = (Arc::clone(vhost), def.destination.clone());
                self.is_buffer(&end) || is_of_service(def) && self.deletes_end(&end)
            }
            other => end_of(other).is_some_and(|end| self.is_buffer(&end)),
        }));
        for ((deletion, reason), goes_along) in self.all.into_iter().zip(go_along) {
            match reason {
                _ if goes_along => {}
                None => deletions.push(deletion),
                Some(_) if deletion.target.vhost().is_some_and(|it| vhosts.contains(it)) => {}
                Some(reason) => {
                    let Deletion { section, object, .. } = deletion;
                    kept.push(KeptObject { section: section.to_owned(), object, reason });
                }
            }
        }
        (deletions, kept)
    }
}

fn end_of(target: &Target) -> Option<End> {
    let Target::Topology(vhost, object) = target else { return None };
    let destination = match object {
        TopologyObject::Queue(name) => Destination::Queue(Arc::clone(name)),
        TopologyObject::Exchange(name) => Destination::Exchange(Arc::clone(name)),
        TopologyObject::Binding(_) => return None,
    };
    Some((Arc::clone(vhost), destination))
}

/// The exchange and the shards of a data stream, which stay or go with it.
fn parts_of(target: &Target, state: &State) -> impl Iterator<Item = End> {
    let key = match target {
        Target::Aws(key) if key.kind == SettingKind::DataStream => Some(key),
        _ => None,
    };
    key.into_iter().flat_map(|key| {
        let map = state.settings().get(&SettingKey { kind: SettingKind::ShardMap, ..key.clone() });
        let shards =
            map.and_then(|it| ShardMap::from_table(it)).into_iter().flat_map(|it| it.shards);
        let ends = shards.map(|shard| Destination::Queue(shard.stream));
        ends.chain([Destination::Exchange(Arc::clone(&key.name))])
            .map(|end| (Arc::clone(&key.vhost), end))
    })
}

fn why_never(
    Deletion { section, object, target }: &Deletion,
    import: &Import,
    state: &State,
    aws: Option<&dyn AwsDefinitions>,
) -> Option<&'static str> {
    let creator = match target {
        Target::Topology(vhost, object) => state.topology().creator(vhost, object),
        Target::Aws(key) if key.kind == SettingKind::DataStream => {
            state.topology().creator(&key.vhost, &TopologyObject::Exchange(Arc::clone(&key.name)))
        }
        Target::Aws(_) => aws.map(|aws| aws.creator(section, object)),
        Target::Setting(key) => return why_setting_stays(key, state),
        Target::TopicPermission(..) => return None,
        Target::Vhost(name) if !import.scope.has_vhost(name) => {
            return Some("the files do not cover this virtual host");
        }
        Target::Vhost(name) if &**name == "/" => return Some(OF_BROKER),
        Target::Vhost(name) => {
            let protection = state.settings().get(&vhost::key(name))?.get(VHOST_PROTECTED)?;
            return (*protection == Value::Bool(true)).then_some("it is protected from deletion");
        }
    };
    match creator.unwrap_or_default() {
        Creator::Operator => None,
        Creator::Client => Some(OF_CLIENT),
        Creator::Unknown => Some(UNKNOWN),
    }
}

fn why_setting_stays(key: &SettingKey, state: &State) -> Option<&'static str> {
    match key.kind {
        SettingKind::User if &*key.name == GUEST => Some(OF_BROKER),
        SettingKind::GlobalParameter => {
            BlockTarget::of(key).map(|_| "a block ends only when it is lifted or expires")
        }
        _ => {
            let Value::Map(value) = state.settings().get(key)?.get(VALUE)? else { return None };
            let is_bridge = key.component_and_name()?.0 == BRIDGE_COMPONENT;
            (is_bridge && value.get(MIGRATION).is_some()).then_some("it belongs to a migration")
        }
    }
}
