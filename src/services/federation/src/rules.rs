//! Which queues and exchanges have which upstreams, by policies and by `[mesh]`.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_bridge::remote::{Trust, Uplink};
use isthmus_bridge::{Failure, State};
use isthmus_broker::policy::Upstreams;
use isthmus_broker::{Effective, Policies, RestorePause, Settings as Stored};
use isthmus_model::{ExchangeDef, QueueDef, SettingKey, SettingKind, Table, Value};
use isthmus_pattern::Pattern;

use crate::mesh::can_be_shared;
use crate::service::Options;
use crate::upstream::{Settings, UPSTREAM, UPSTREAM_SET, Upstream, read_set};

/// The fields of a parameter. Owners are stored as those of bridges are.
pub(crate) const VALUE: &str = "value";
pub(crate) const OWNER: &str = "owner";
pub(crate) const EXTERNAL_OWNER: &str = "external-owner";

/// The setting with the name that an operator, or `[mesh]`, has given the cluster.
pub(crate) fn cluster_name_key() -> SettingKey {
    SettingKey::global(SettingKind::GlobalParameter, "cluster_name")
}

/// This cluster's name; empty until it has one.
pub(crate) fn cluster_name(options: &Options, stored: &Stored) -> Arc<str> {
    let keys =
        [cluster_name_key(), SettingKey::global(SettingKind::Parameter, "default_cluster_name")];
    let stored_name = || keys.iter().find_map(|key| stored.get(key)?.get(VALUE)?.as_str());
    options
        .mesh
        .as_ref()
        .map(|mesh| mesh.name.as_str())
        .or_else(stored_name)
        .unwrap_or_default()
        .into()
}

/// A virtual host and a name in it.
type Name = (Arc<str>, Arc<str>);

/// All that [`Rules`] are made from. Comparing it is much cheaper than compiling policies.
#[derive(Default, PartialEq)]
pub(crate) struct Inputs {
    cluster: Arc<str>,
    is_restored: bool,
    secrets_revision: u64,
    policies: Vec<(SettingKey, Arc<Table>)>,
    /// Upstreams and sets, with the trust in their owners.
    parameters: Vec<(SettingKey, Arc<Table>, Option<Trust>)>,
    uplinks: Vec<Uplink>,
}

impl Inputs {
    pub(crate) fn of(options: &Options, stored: &Stored) -> Inputs {
        let is_ours = |key: &SettingKey| {
            matches!(key.component_and_name(), Some((UPSTREAM | UPSTREAM_SET, _)))
        };
        let trust = |table: &Table| match table.get(OWNER).and_then(Value::as_str) {
            Some(name) => Trust::of(&*(options.users)(name)),
            None => table.get(EXTERNAL_OWNER).map(|_| Trust::Administrator),
        };
        let parameters =
            stored.of_kind(SettingKind::ComponentParameter).filter(|(key, _)| is_ours(key));
        let parameters: Vec<_> = parameters
            .map(|(key, table)| {
                (key.clone(), options.broker.open_secrets(key, table), trust(table))
            })
            .collect();
        let policies = stored.of_kind(SettingKind::Policy).filter(|_| !parameters.is_empty());
        Inputs {
            cluster: cluster_name(options, stored),
            is_restored: RestorePause::of(stored).is_some(),
            secrets_revision: options.bridges.secrets.revision(),
            policies: policies.map(|(key, table)| (key.clone(), Arc::clone(table))).collect(),
            uplinks: match parameters.is_empty() {
                true => Vec::new(),
                false => Uplink::all(&options.bridges, stored),
            },
            parameters,
        }
    }
}

/// The rules that assign upstreams to queues and exchanges.
#[derive(Default)]
pub(crate) struct Rules {
    /// This cluster's name; empty until it has one.
    pub(crate) cluster: Arc<str>,
    policies: Policies,
    upstreams: BTreeMap<Name, Arc<Upstream>>,
    sets: BTreeMap<Name, Vec<Arc<Upstream>>>,
    /// The other members, for each virtual host of the mesh.
    members: BTreeMap<Arc<str>, Vec<Arc<Upstream>>>,
    uplinks: Vec<Uplink>,
    mesh_queues: Option<Pattern>,
    mesh_exchanges: Option<Pattern>,
}

impl Rules {
    pub(crate) fn new(options: &Options, inputs: &Inputs) -> Rules {
        let mut rules = Rules {
            cluster: Arc::clone(&inputs.cluster),
            uplinks: inputs.uplinks.clone(),
            ..Rules::default()
        };
        for (key, policy) in &inputs.policies {
            rules.policies.set(key, Some(policy));
        }
        let pause = match (inputs.is_restored, inputs.cluster.is_empty()) {
            (true, _) => Some(Failure::new(
                State::Paused,
                "paused after a restore or a promotion; once the original is off, run `isthmus resume-outgoing`",
            )),
            (_, true) => Some(Failure::new(State::Starting, "waiting for the cluster's name")),
            _ => None,
        };
        for (key, table, trust) in &inputs.parameters {
            if let Some((UPSTREAM, name)) = key.component_and_name() {
                let mut upstream = read_upstream(options, (&key.vhost, name), table, *trust);
                upstream.trust = pause.clone().map_or(upstream.trust, Err);
                rules.upstreams.insert((Arc::clone(&key.vhost), name.into()), Arc::new(upstream));
            }
        }
        for (key, table, trust) in &inputs.parameters {
            if let Some((UPSTREAM_SET, name)) = key.component_and_name() {
                let set = rules.read_set(&key.vhost, table, *trust);
                rules.sets.insert((Arc::clone(&key.vhost), name.into()), set);
            }
        }
        let Some(mesh) = &options.mesh else { return rules };
        let compile = |pattern: &Option<String>| Pattern::new(pattern.as_deref()?).ok();
        (rules.mesh_queues, rules.mesh_exchanges) =
            (compile(&mesh.queues), compile(&mesh.exchanges));
        for vhost in mesh.vhosts.iter().map(|vhost| Arc::<str>::from(vhost.as_str())) {
            let member = |(name, uris): (&String, &Vec<String>)| {
                let settings = Settings::of_member(mesh, uris);
                Arc::new(Upstream {
                    vhost: Arc::clone(&vhost),
                    name: name.as_str().into(),
                    is_mesh: true,
                    secrets: settings.secrets_revision(&options.bridges),
                    settings,
                    user: None,
                    trust: pause.clone().map_or(Ok(Trust::File), Err),
                    logged: Default::default(),
                })
            };
            rules.members.insert(Arc::clone(&vhost), mesh.peers().map(member).collect());
        }
        rules
    }

    /// Entries whose upstream does not exist are left out, as in RabbitMQ.
    fn read_set(
        &self,
        vhost: &Arc<str>,
        table: &Table,
        author: Option<Trust>,
    ) -> Vec<Arc<Upstream>> {
        let entries = table.get(VALUE).and_then(|value| read_set(value).ok()).unwrap_or_default();
        let overridden = |(name, keys): (&str, &Table)| {
            let base = self.upstreams.get(&(Arc::clone(vhost), name.into()))?;
            let mut settings = base.settings.clone();
            settings.apply(keys, "upstream").ok()?;
            if author != Some(Trust::Administrator) {
                settings.trusts_user_id &= base.settings.trusts_user_id;
            }
            Some(Arc::new(Upstream {
                vhost: Arc::clone(vhost),
                name: Arc::clone(&base.name),
                is_mesh: false,
                settings,
                user: base.user.clone(),
                trust: base.trust.clone(),
                secrets: base.secrets,
                logged: Default::default(),
            }))
        };
        entries.into_iter().filter_map(overridden).collect()
    }

    /// Whether nothing can have a link.
    pub(crate) fn is_empty(&self) -> bool {
        self.upstreams.is_empty() && self.members.is_empty()
    }

    /// The upstream or the member of this name.
    pub(crate) fn upstream(
        &self,
        vhost: &Arc<str>,
        name: &str,
        is_mesh: bool,
    ) -> Option<&Arc<Upstream>> {
        if is_mesh {
            return self.members(vhost).iter().find(|member| *member.name == *name);
        }
        self.upstreams.get(&(Arc::clone(vhost), name.into()))
    }

    /// The other members of the mesh, if `vhost` is part of it.
    pub(crate) fn members(&self, vhost: &str) -> &[Arc<Upstream>] {
        self.members.get(vhost).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn of_queue(&self, vhost: &Arc<str>, def: &QueueDef) -> Vec<Arc<Upstream>> {
        if !def.is_federable() {
            return Vec::new();
        }
        let mut upstreams = self.selected(vhost, &self.policies.of_queue(vhost, def));
        if matches(self.mesh_queues.as_ref(), &def.name) {
            upstreams.extend_from_slice(self.members(vhost));
        }
        upstreams
    }

    pub(crate) fn of_exchange(&self, vhost: &Arc<str>, def: &ExchangeDef) -> Vec<Arc<Upstream>> {
        if def.internal || def.name.is_empty() {
            return Vec::new();
        }
        let mut upstreams = self.selected(vhost, &self.policies.of_exchange(vhost, &def.name));
        if self.is_mesh_exchange(vhost, def) {
            upstreams.extend_from_slice(self.members(vhost));
        }
        upstreams
    }

    pub(crate) fn is_mesh_exchange(&self, vhost: &str, def: &ExchangeDef) -> bool {
        self.members.contains_key(vhost)
            && !def.internal
            && !def.name.is_empty()
            && matches(self.mesh_exchanges.as_ref(), &def.name)
    }

    /// Whether the members share this queue and its bindings.
    pub(crate) fn is_mesh_queue(&self, vhost: &str, def: &QueueDef) -> bool {
        self.members.contains_key(vhost)
            && def.is_federable()
            && can_be_shared(def)
            && matches(self.mesh_queues.as_ref(), &def.name)
    }

    /// Whether `queue` is that of a bridge to this exchange of `upstream`.
    pub(crate) fn is_bridged_to(&self, queue: &str, upstream: &Upstream, exchange: &str) -> bool {
        let mut uplinks = self.uplinks.iter().filter(|it| it.has_queue(&upstream.vhost, queue));
        uplinks.any(|uplink| {
            upstream.settings.parsed_uris().iter().any(|uri| uplink.leads_to(uri, exchange))
        })
    }

    fn selected(&self, vhost: &Arc<str>, effective: &Effective) -> Vec<Arc<Upstream>> {
        let policy = effective.policy.as_ref();
        let Some(selection) = policy.and_then(|named| named.policy.definition().upstreams.as_ref())
        else {
            return Vec::new();
        };
        let from_first = self.upstreams.range((Arc::clone(vhost), Arc::from(""))..);
        let all = from_first
            .map(|(_, upstream)| upstream)
            .take_while(|upstream| upstream.vhost == *vhost);
        match selection {
            Upstreams::One(name) => {
                self.upstream(vhost, name, false).into_iter().cloned().collect()
            }
            Upstreams::Set(name) if &**name == "all" => all.cloned().collect(),
            Upstreams::Set(name) => {
                self.sets.get(&(Arc::clone(vhost), Arc::clone(name))).cloned().unwrap_or_default()
            }
            Upstreams::Matching(pattern) => {
                all.filter(|upstream| pattern.matches(&upstream.name)).cloned().collect()
            }
        }
    }
}

fn matches(pattern: Option<&Pattern>, name: &str) -> bool {
    pattern.is_some_and(|pattern| pattern.matches(name))
}

/// An upstream that is invalid still has links, which show why they do not run.
fn read_upstream(
    options: &Options,
    (vhost, name): (&Arc<str>, &str),
    table: &Table,
    trust: Option<Trust>,
) -> Upstream {
    let settings = Settings::read(table.get(VALUE).unwrap_or(&Value::Null));
    let user = table.get(OWNER).and_then(Value::as_str);
    let trust = match (&settings, trust, user) {
        (Err(problem), ..) => Err(Failure::refused(format!("the upstream is invalid: {problem}"))),
        (Ok(settings), Some(trust), _) => {
            settings.allow(&options.bridges, vhost, trust).map(|()| trust).map_err(Failure::refused)
        }
        (_, None, Some(user)) => Err(Failure::refused(format!(
            "its owner '{user}' is no longer a policymaker or an administrator; define the upstream again to take it over"
        ))),
        (_, None, None) => Err(Failure::new(
            State::Paused,
            format!(
                "the upstream was imported, or stored by a release without federation; once no other broker \
             with this cluster name uses it, run `isthmus federation resume {name}`"
            ),
        )),
    };
    let settings = settings.unwrap_or_default();
    Upstream {
        vhost: Arc::clone(vhost),
        name: name.into(),
        is_mesh: false,
        secrets: settings.secrets_revision(&options.bridges),
        settings,
        user: user.map(Arc::from),
        trust,
        logged: Default::default(),
    }
}
