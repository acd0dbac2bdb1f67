//! What a user who is no administrator may see and change of a virtual host's definitions. Each
//! object is checked as its own route checks it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_api::previews::{Difference, DifferenceKind};
use isthmus_broker::{Client, Settings, User};
use isthmus_contract::ManageOp;
use isthmus_model::{CommandError, SettingKey, SettingKind, TopologyChange};
use serde_json::Value;

use crate::objects::parameter::{
    self, BRIDGE_COMPONENT, UPSTREAM_SET_COMPONENT, VALUE, is_federation,
};
use crate::objects::query;
use crate::plan::{Change, Job, Link};
use crate::prune::{Import, Target, key_of};
use crate::{Definitions, Document, Error, LeftOut, LeftOutCode, aws};

/// Why something is refused; `None` if it is allowed.
type Verdict = Result<Option<String>, Error>;

const FOR_ADMINISTRATORS: &str = "only an administrator may change it";

pub(crate) struct Team<'a> {
    definitions: &'a Definitions,
    user: &'a Arc<dyn User>,
    vhost: Arc<str>,
    /// Has the user's permissions.
    client: Client,
    settings: Settings,
}

fn verdict(checked: Result<(), CommandError>) -> Verdict {
    match checked {
        Ok(()) => Ok(None),
        Err(CommandError::NotLeader) => Err(Error::Unavailable),
        Err(error @ CommandError::Unavailable(_)) => Err(error.into()),
        Err(error) => Ok(Some(error.to_string())),
    }
}

fn forbidden(section: &str, entry: &Value, why: String) -> LeftOut {
    let action = "remove it from the definitions, or ask an administrator";
    LeftOut::new(section, entry, LeftOutCode::Forbidden, why, action)
}

/// Whether a service checks and stores this parameter.
fn is_link(key: &SettingKey) -> bool {
    key.component_and_name().is_some_and(|(component, _)| {
        [BRIDGE_COMPONENT, query::COMPONENT].contains(&component) || is_federation(component)
    })
}

impl<'a> Team<'a> {
    pub(crate) async fn new(
        definitions: &'a Definitions,
        user: &'a Arc<dyn User>,
        vhost: &str,
    ) -> Result<Team<'a>, Error> {
        let vhost = Arc::from(vhost);
        let access = user.enter(&vhost).await?;
        let client = definitions.broker.client(Arc::clone(&vhost), access).await?;
        Ok(Team { definitions, user, vhost, client, settings: definitions.snapshot().await?.1 })
    }

    /// Removes from an import what the user may not change or see. An entry that changes nothing is
    /// no mistake, so that an export of the virtual host can be imported again.
    pub(crate) async fn screen(&self, import: &mut Import) -> Result<(), Error> {
        self.refuse_guesses(&import.document).await?;
        let changed = import.changed();
        self.screen_settings(import, &changed).await?;
        let is_new = |it: &&Difference| it.kind != DifferenceKind::Extra;
        let new: HashSet<String> = HashSet::from_iter(
            import
                .differences
                .iter()
                .filter(is_new)
                .map(|it| name_of(&it.section, &it.object.clone().into())),
        );
        let plan = &mut import.plan;
        for stage in &mut plan.topology {
            for job in std::mem::take(stage) {
                let why = match &job.change {
                    Change::Topology(_, change) => self.why_not(change.clone()).await?,
                    _ => Some(FOR_ADMINISTRATORS.to_owned()),
                };
                match why {
                    None => stage.push(job),
                    Some(_) if !new.contains(&name_of(job.section, &job.entry)) => {}
                    Some(why) => plan.left_out.push(forbidden(job.section, &job.entry, why)),
                }
            }
        }
        let stages = plan.settings.iter().flatten();
        let allowed: HashSet<_> = HashSet::from_iter(stages.filter_map(|job| match &job.change {
            Change::Policy(key, _) => Some(key),
            _ => None,
        }));
        import.policies.retain(|(key, _)| allowed.contains(key));
        self.screen_aws(import).await
    }

    /// A comparison would reveal whether a secret is that of an administrator's bridge.
    async fn refuse_guesses(&self, document: &Document) -> Result<(), Error> {
        for entry in document.section("parameters") {
            let [component, name] =
                ["component", "name"].map(|it| entry[it].as_str().unwrap_or(""));
            let key = SettingKey::parameter(&self.vhost, component, name);
            if parameter::masked(component, entry[VALUE].clone()) != entry[VALUE]
                && let Some(why) = self.why_not_change(&key).await?
            {
                return Err(CommandError::Refused(format!("{component} '{name}': {why}")).into());
            }
        }
        Ok(())
    }

    async fn screen_settings(
        &self,
        Import { plan, .. }: &mut Import,
        changed: &HashSet<SettingKey>,
    ) -> Result<(), Error> {
        let mut links = std::mem::take(&mut plan.links);
        for stage in &mut plan.settings {
            for job in std::mem::take(stage) {
                let why = match &job.change {
                    Change::Manage(ManageOp::Set { key, .. }) if is_link(key) => {
                        // The check has listed the bridges and upstreams already.
                        if job.entry["component"] == query::COMPONENT {
                            let is_edit = self.settings.get(key).is_some();
                            links.push(Link { key: key.clone(), entry: job.entry, is_edit });
                        }
                        continue;
                    }
                    Change::Policy(key, _) | Change::Manage(ManageOp::Set { key, .. })
                        if key.kind != SettingKind::VhostProperties && !changed.contains(key) =>
                    {
                        continue;
                    }
                    _ => self.why_not_set(&job).await?,
                };
                match why {
                    None => stage.push(job),
                    Some(why) => plan.left_out.push(forbidden(job.section, &job.entry, why)),
                }
            }
        }
        for link in links.into_iter().filter(|link| changed.contains(&link.key)) {
            match self.why_not_change(&link.key).await? {
                None => plan.links.push(link),
                Some(why) => plan.left_out.push(forbidden("parameters", &link.entry, why)),
            }
        }
        Ok(())
    }

    async fn screen_aws(&self, import: &mut Import) -> Result<(), Error> {
        let mut hidden = HashMap::new();
        for (section, entries) in aws::SECTIONS.into_iter().zip(&mut import.plan.aws) {
            for entry in import.export.section(section) {
                let why = self.why_not_aws(section, entry).await?;
                hidden.extend(key_of(section, entry).zip(why));
            }
            for entry in std::mem::take(entries) {
                let replaced = key_of(section, &entry).and_then(|key| hidden.get(&key).cloned());
                match replaced.or(self.why_not_aws(section, &entry).await?) {
                    None => entries.push(entry),
                    Some(why) => import.plan.left_out.push(forbidden(section, &entry, why)),
                }
            }
        }
        let why_hidden = |it: &Difference| hidden.get(Target::of(&it.section, &it.object)?.key()?);
        // An entry without an ID can stand for another user's subscription.
        let is_replaced = |it: &&Difference| it.kind != DifferenceKind::Extra;
        if let Some(why) = import.differences.iter().filter(is_replaced).find_map(why_hidden) {
            let why = format!("the definitions would replace another user's object: {why}");
            return Err(CommandError::Refused(why).into());
        }
        import.differences.retain(|it| why_hidden(it).is_none());
        // What they use must stay nevertheless.
        import.hidden = hidden.into_keys().collect();
        Ok(())
    }

    /// Why the user may not delete an object that it can see.
    pub(crate) async fn why_not_delete(&self, target: &Target) -> Verdict {
        match target {
            Target::Topology(_, object) => self.why_not(Target::deletion(object, false)).await,
            Target::Setting(key) => self.why_not_change(key).await,
            Target::Aws(_) => Ok(None),
            Target::Vhost(_) | Target::TopicPermission(..) => {
                Ok(Some(FOR_ADMINISTRATORS.to_owned()))
            }
        }
    }

    async fn why_not(&self, change: TopologyChange) -> Verdict {
        verdict(self.client.check(change).await)
    }

    async fn why_not_set(&self, job: &Job) -> Verdict {
        match &job.change {
            Change::Policy(key, table) => match self.why_not_change(key).await? {
                None => {
                    verdict(self.definitions.check_policy_author(&**self.user, key, table).await)
                }
                why => Ok(why),
            },
            Change::Manage(ManageOp::Set { key, .. }) => self.why_not_change(key).await,
            _ => Ok(Some(FOR_ADMINISTRATORS.to_owned())),
        }
    }

    /// Why the user may not replace or delete the setting at `key`, whatever its new value.
    async fn why_not_change(&self, key: &SettingKey) -> Verdict {
        let (definitions, user) = (self.definitions, &**self.user);
        match (key.kind, self.settings.get(key)) {
            (SettingKind::Policy, Some(table)) => {
                verdict(definitions.check_policy_removal(user, key, table).await)
            }
            (SettingKind::ComponentParameter, _) if is_link(key) => {
                let links = definitions.links.as_ref().ok_or(Error::Unavailable)?;
                let is_set = matches!(key.component_and_name(), Some((UPSTREAM_SET_COMPONENT, _)));
                verdict(links.check_change(user, key).and_then(|()| match is_set {
                    true => definitions.check_upstream_set_author(user, &key.vhost),
                    false => Ok(()),
                }))
            }
            (SettingKind::Policy | SettingKind::ComponentParameter, _) => Ok(None),
            _ => Ok(Some(FOR_ADMINISTRATORS.to_owned())),
        }
    }

    async fn why_not_aws(&self, section: &str, entry: &Value) -> Verdict {
        let aws = self.definitions.aws.as_ref().ok_or(Error::Unavailable)?;
        verdict(aws.check_user(self.user, section, entry).await)
    }
}

/// Stands for an exchange, a queue or a binding of one virtual host.
fn name_of(section: &str, entry: &Value) -> String {
    let fields = ["name", "source", "destination_type", "destination", "routing_key"];
    format!("{section} {:?}", fields.map(|field| entry[field].as_str().unwrap_or_default()))
}

impl Definitions {
    /// Removes from an export of `vhost` the AWS objects that `user` may not manage.
    ///
    /// # Errors
    /// If the user may not enter it, or the broker stops or no longer leads.
    pub async fn restrict_export(
        &self,
        user: &Arc<dyn User>,
        vhost: &str,
        export: &mut Document,
    ) -> Result<(), Error> {
        let team = Team::new(self, user, vhost).await?;
        for section in aws::SECTIONS {
            let Some(Value::Array(entries)) = export.0.remove(section) else { continue };
            for entry in entries {
                if team.why_not_aws(section, &entry).await?.is_none() {
                    export.push(section, entry);
                }
            }
        }
        Ok(())
    }
}
