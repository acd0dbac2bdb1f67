//! Makes the deletions of an import with pruning, each through the code of its own route.

use std::collections::{BTreeMap, HashSet};
use std::slice;
use std::sync::Arc;

use isthmus_api::definitions::LeftOut;
use isthmus_definitions::objects::parameter::{BRIDGE_COMPONENT, CLUSTER_NAME};
use isthmus_definitions::objects::query;
use isthmus_definitions::{Deletion, Target};
use isthmus_model::{CommandError, SettingKey, SettingKind, TopologyObject};
use isthmus_queries::Action;

use crate::api::caller::Caller;
use crate::api::{Api, ApiError};
use crate::resources::trash::{Held, Permanence};
use crate::resources::{bridges, queries, users};

/// The order of the deletions. An object goes before those that it uses, and a permission before what
/// restricts it, so an interrupted import has neither lost a message nor widened access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Services,
    Subscriptions,
    PlatformEndpoints,
    DeliveryStreams,
    OtherAwsObjects,
    /// Their delayed messages must not become due without a queue.
    ExchangesWithMessages,
    QueuesWithMessages,
    /// Before their bindings, which the trash keeps with them.
    EmptyQueues,
    Bindings,
    Exchanges,
    Permissions,
    Users,
    Settings,
    Vhosts,
}

impl Step {
    fn of(target: &Target, messages: Option<u64>) -> Step {
        match (target, messages) {
            (Target::Vhost(_), _) => Step::Vhosts,
            (Target::Topology(_, TopologyObject::Exchange(_)), Some(_)) => {
                Step::ExchangesWithMessages
            }
            (Target::Topology(_, TopologyObject::Exchange(_)), None) => Step::Exchanges,
            (Target::Topology(_, TopologyObject::Queue(_)), Some(1..)) => Step::QueuesWithMessages,
            (Target::Topology(_, TopologyObject::Queue(_)), _) => Step::EmptyQueues,
            (Target::Topology(_, TopologyObject::Binding(_)), _) => Step::Bindings,
            (Target::TopicPermission(..), _) => Step::Settings,
            (Target::Setting(key) | Target::Aws(key), _) => match key.kind {
                SettingKind::Subscription => Step::Subscriptions,
                SettingKind::PlatformEndpoint => Step::PlatformEndpoints,
                SettingKind::DeliveryStream => Step::DeliveryStreams,
                _ if matches!(target, Target::Aws(_)) => Step::OtherAwsObjects,
                SettingKind::Permission => Step::Permissions,
                SettingKind::User => Step::Users,
                _ => match key.component_and_name() {
                    Some((BRIDGE_COMPONENT | query::COMPONENT, _)) => Step::Services,
                    _ => Step::Settings,
                },
            },
        }
    }
}

/// Deletions, each with the messages that it held at the preview.
#[derive(Default)]
struct Group {
    deletions: Vec<Deletion>,
    messages: Vec<u64>,
}

pub(super) struct Deleter<'a> {
    pub(super) api: &'a Arc<Api>,
    pub(super) caller: &'a Caller,
    pub(super) permanence: Permanence,
}

impl Deleter<'_> {
    /// Stops at the first deletion that is refused, because later ones may depend on it, and returns it.
    pub(super) async fn delete(
        &self,
        all: Vec<Deletion>,
        held: Held,
    ) -> Result<Vec<LeftOut>, ApiError> {
        let mut steps = BTreeMap::<Step, Group>::new();
        for (deletion, messages) in all.into_iter().zip(held.messages) {
            let group = steps.entry(Step::of(&deletion.target, messages)).or_default();
            group.deletions.push(deletion);
            group.messages.push(messages.unwrap_or(0));
        }
        let trashes_empty = held.keeps_empty_queues && !self.permanence.is_permanent();
        for (step, group) in steps {
            let refused = match step {
                Step::EmptyQueues if trashes_empty => self.one_by_one(&group).await?,
                Step::EmptyQueues | Step::Bindings | Step::Exchanges | Step::Permissions => {
                    self.api.definitions()?.delete(&group.deletions).await?
                }
                Step::Users => self.users(&group.deletions).await?,
                Step::Settings => self.settings(&group.deletions).await?,
                // An auto-delete exchange can go with another one.
                Step::ExchangesWithMessages => {
                    self.with_trash(&group.deletions, group.messages.iter().sum()).await?
                }
                _ => self.one_by_one(&group).await?,
            };
            if !refused.is_empty() {
                return Ok(refused);
            }
        }
        Ok(Vec::new())
    }

    async fn one_by_one(&self, group: &Group) -> Result<Vec<LeftOut>, ApiError> {
        for (deletion, messages) in group.deletions.iter().zip(&group.messages) {
            let refused = self.with_trash(slice::from_ref(deletion), *messages).await?;
            if !refused.is_empty() {
                return Ok(refused);
            }
        }
        Ok(Vec::new())
    }

    async fn with_trash(&self, some: &[Deletion], messages: u64) -> Result<Vec<LeftOut>, ApiError> {
        let Deleter { api, caller, permanence } = *self;
        let mut refused = Vec::new();
        let deleting = async {
            refused = self.delete_now(some).await?;
            Ok(refused.is_empty())
        };
        // What is empty can go even if the trash is disabled.
        let permanence = if messages > 0 { permanence.insisting() } else { permanence };
        match api.delete_with_trash(caller, some, permanence, deleting).await {
            Ok(_) | Err(ApiError::NotFound | ApiError::Broker(CommandError::NotFound(_))) => {
                Ok(refused)
            }
            Err(error) => left_out(some, error),
        }
    }

    async fn delete_now(&self, some: &[Deletion]) -> Result<Vec<LeftOut>, ApiError> {
        let Deleter { api, caller, permanence } = *self;
        let definitions = api.definitions()?;
        match some {
            [Deletion { target: Target::Topology(vhost, TopologyObject::Queue(name)), .. }] => {
                let refused = definitions.taken_over(some).await?;
                if refused.is_empty() {
                    api.delete_pruned_queue(caller, (vhost, name), permanence.insisting()).await?;
                }
                return Ok(refused);
            }
            [Deletion { target: Target::Setting(key), .. }] => match key.component_and_name() {
                Some((BRIDGE_COMPONENT, name)) => {
                    bridges::remove(api, caller, (&key.vhost, name), permanence).await?
                }
                other => {
                    let path = (key.vhost.to_string(), other.unwrap_or_default().1.to_owned());
                    queries::act(api, caller.clone(), path, Action::Delete).await?
                }
            },
            _ => return Ok(definitions.delete(some).await?),
        };
        Ok(Vec::new())
    }

    async fn users(&self, all: &[Deletion]) -> Result<Vec<LeftOut>, ApiError> {
        let names: HashSet<String> =
            HashSet::from_iter(all.iter().filter_map(|it| match &it.target {
                Target::Setting(key) => Some(key.name.to_string()),
                _ => None,
            }));
        match users::remove_all(self.api, &names).await {
            Ok(_) => Ok(Vec::new()),
            Err(error) => left_out(all, error),
        }
    }

    async fn settings(&self, all: &[Deletion]) -> Result<Vec<LeftOut>, ApiError> {
        let name = Target::Setting(SettingKey::global(SettingKind::GlobalParameter, CLUSTER_NAME));
        if let Some(renaming) = all.iter().find(|it| it.target == name)
            && let Err(error) = self.api.check_rename(None)
        {
            return left_out(slice::from_ref(renaming), error);
        }
        Ok(self.api.definitions()?.delete(all).await?)
    }
}

/// The entries for the report if `error` is a refusal.
fn left_out(deletions: &[Deletion], error: ApiError) -> Result<Vec<LeftOut>, ApiError> {
    match error {
        ApiError::Unavailable | ApiError::Broker(CommandError::NotLeader) => Err(error),
        refusal => Ok(deletions.iter().map(|it| it.left_out(&refusal.to_string())).collect()),
    }
}
