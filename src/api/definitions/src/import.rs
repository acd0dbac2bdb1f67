//! The steps of an import.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::Broker;
use isthmus_contract::ManageOp;
use isthmus_model::{CommandError, SettingKind, Table};

use crate::check::{Existing, check};
use crate::definitions::blocking;
use crate::left_out::refused;
use crate::objects::parameter::{BRIDGE_COMPONENT, VALUE};
use crate::ownership::Orphans;
use crate::plan::{Change, Job, Stage};
use crate::{Definitions, Document, Error, LeftOut, Notice, Plan, apply, aws};

fn check_bridge_format(broker: &Broker, change: &Change) -> Result<(), CommandError> {
    match change {
        Change::Manage(ManageOp::Set { key, value: Some(table) })
            if matches!(key.component_and_name(), Some((BRIDGE_COMPONENT, _))) =>
        {
            table.get(VALUE).map_or(Ok(()), |value| broker.check_bridge_format(value))
        }
        _ => Ok(()),
    }
}

impl Definitions {
    /// Checks `document` against the broker, and changes nothing. With `vhost`, all objects go to
    /// that virtual host, and sections that belong to none are left out.
    ///
    /// The plan holds [`Definitions::settings_lock`] until it is applied or dropped.
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub fn plan(
        &self,
        document: Document,
        vhost: Option<String>,
    ) -> BoxFuture<'_, Result<Plan, Error>> {
        Box::pin(async move {
            let guard = Arc::clone(&self.settings_lock).lock_owned().await;
            let users = document.0.get("users").filter(|_| vhost.is_none());
            let users = users.and_then(|users| users.as_array()).into_iter().flatten();
            let names = users.filter_map(|user| Some(user["name"].as_str()?.to_owned())).collect();
            let Orphans { reserved, disowned } = self.orphans(names).await?;
            let mut existing = self.existing(reserved).await?;
            // So that the document can give a query back to its owner.
            existing.parameters.extend(disowned.iter().cloned());
            let broker = self.broker.clone();
            let plan = blocking(move || {
                for (key, table) in &mut existing.parameters {
                    *table = broker.open_secrets(key, table);
                }
                let mut plan = check(document, vhost.as_deref(), existing);
                for stage in &mut plan.settings {
                    stage.retain(|job| {
                        let error = check_bridge_format(&broker, &job.change).err();
                        let entry = error.map(|error| refused(job.section, &job.entry, &error));
                        entry.map(|entry| plan.left_out.push(entry)).is_none()
                    });
                }
                for job in plan.settings.iter_mut().flatten() {
                    if let Change::Manage(ManageOp::Set { key, value: Some(table) }) =
                        &mut job.change
                        && key.kind == SettingKind::ComponentParameter
                    {
                        *table = Arc::new(broker.seal_secrets(key, Table::clone(table)));
                    }
                }
                plan
            })
            .await?;
            self.plan_queue_attributes(Plan { guard: Some(guard), disowned, ..plan }).await
        })
    }

    /// Executes `plan`. Returns what was left out: by the plan, and then by the broker.
    ///
    /// # Errors
    /// If the broker stops or no longer leads. Importing the document again completes the import.
    pub fn apply(&self, plan: Plan) -> BoxFuture<'_, Result<Vec<LeftOut>, Error>> {
        Box::pin(async move {
            let Plan {
                mut settings,
                topology,
                links,
                aws,
                mut left_out,
                guard,
                user,
                disowned,
                conversions,
            } = plan;
            conversions.iter().for_each(Notice::log);
            self.store(disowned).await?;
            let is_policy = |job: &mut Job| matches!(job.change, Change::Policy(..));
            let mut policies: Stage =
                settings.iter_mut().flat_map(|stage| stage.extract_if(.., is_policy)).collect();
            left_out.extend(apply::apply(self, settings).await?);
            if let Some(user) = &user {
                policies = self.permitted(&**user, policies, &mut left_out).await;
            }
            left_out.extend(apply::apply(self, vec![policies]).await?);
            drop(guard);
            left_out.extend(self.apply_topology(topology).await?);
            left_out.extend(aws::import(self, &aws).await?);
            left_out.extend(self.define_links(links, user).await?);
            Ok(left_out)
        })
    }

    /// Imports all that can be imported, and returns the rest.
    ///
    /// # Errors
    /// As [`Definitions::plan`] and [`Definitions::apply`].
    pub async fn import(
        &self,
        document: Document,
        vhost: Option<String>,
    ) -> Result<Vec<LeftOut>, Error> {
        self.apply(self.plan(document, vhost).await?).await
    }

    async fn existing(&self, reserved_users: HashMap<String, String>) -> Result<Existing, Error> {
        let (vhosts, topic_permissions, vhost_properties, parameters) = self
            .inspect(|leader| {
                let vhosts = leader.dispatcher().topology().vhosts().into_iter().cloned().collect();
                let of_kind = |kind| {
                    let settings = leader.ledger().settings().of_kind(kind);
                    settings.map(|(key, table)| (key.clone(), Arc::clone(table))).collect()
                };
                let [topics, properties] =
                    [SettingKind::TopicPermission, SettingKind::VhostProperties].map(of_kind);
                (vhosts, topics, properties, of_kind(SettingKind::ComponentParameter))
            })
            .await?;
        let (directory, hashing) = (self.directory.load_full(), self.hashing.clone());
        Ok(Existing {
            vhosts,
            directory,
            topic_permissions,
            vhost_properties,
            parameters,
            hashing,
            reserved_users,
            team_refusal: self.broker.check_newest_format("a team's user").err(),
            starts_links: self.starts_links,
            default_queue_type: self.default_queue_type.clone(),
        })
    }
}
