//! Checks that whoever defines a policy may read and write where it moves messages.

use std::sync::Arc;

use isthmus_broker::policy::{Names, Need};
use isthmus_broker::{Access, Denied, Policy, User, decide};
use isthmus_model::jms::TOPIC_EXCHANGE;
use isthmus_model::{Action, CommandError, Resource, SettingKey, Table};

use crate::apply::remove_refused;
use crate::plan::{Change, Stage};
use crate::{Definitions, LeftOut, LeftOutCode};

impl Definitions {
    /// Checks that `user` may define the policy `table`. An invalid one passes: the broker refuses it.
    ///
    /// # Errors
    /// [`CommandError::Refused`] with the first permission that is missing.
    pub async fn check_policy_author(
        &self,
        user: &dyn User,
        key: &SettingKey,
        table: &Table,
    ) -> Result<(), CommandError> {
        let needs = needs_of(key, table.clone());
        if needs.is_empty() {
            return Ok(());
        }
        let mut access = user.enter(&key.vhost).await?;
        for need in &needs {
            let refused = |why| CommandError::Refused(format!("policy key '{}': {why}", need.key));
            match decide(&mut *access, |access| check_name(access, need)).await {
                Err(CommandError::Refused(why)) => return Err(refused(why)),
                checked => checked?,
            }
            if let Names::StartingWith(prefix) = &need.names
                && !self.covers(user, &key.vhost, need, prefix)
            {
                return Err(refused(format!(
                    "user '{}' needs {} access to all {} that begin with '{prefix}' in vhost '{}'; \
                     narrow the pattern, as in ^orders$",
                    user.name(),
                    need.action.name(),
                    if need.of_topics { "topics" } else { "queues" },
                    key.vhost,
                )));
            }
        }
        Ok(())
    }

    fn covers(&self, user: &dyn User, vhost: &Arc<str>, need: &Need, prefix: &str) -> bool {
        // Other backends answer for single names only.
        if !user.is_internal() {
            return user.tags().iter().any(|tag| tag == "administrator");
        }
        let (directory, name, action) = (self.directory.load(), user.name(), need.action);
        if need.of_topics {
            return directory.covers_keys(name, vhost, action, TOPIC_EXCHANGE, prefix);
        }
        directory.covers_queues(name, vhost, action, prefix)
            && (action != Action::Write || directory.covers_keys(name, vhost, action, "", prefix))
    }

    /// The jobs of `stage` without the policies that `user` may not define.
    pub(crate) async fn permitted(
        &self,
        user: &dyn User,
        stage: Stage,
        left_out: &mut Vec<LeftOut>,
    ) -> Stage {
        let mut permitted = Stage::new();
        for job in stage {
            if let Change::Policy(key, table) = &job.change
                && let Err(error) = self.check_policy_author(user, key, table).await
            {
                let (code, reason) = (LeftOutCode::Forbidden, error.to_string());
                let action = "grant the permission and import the definitions again";
                left_out.push(LeftOut::new(job.section, &job.entry, code, reason, action));
            } else {
                permitted.push(job);
            }
        }
        permitted
    }
}

/// What a policy needs once its invalid keys are removed, as an import does.
fn needs_of(key: &SettingKey, mut table: Table) -> Vec<Need> {
    loop {
        let error = match Policy::parse(key.kind, &table) {
            Ok(policy) => return policy.needs(),
            Err(error) => CommandError::Invalid(error.to_string()),
        };
        if remove_refused(&mut table, &error).is_none() {
            return Vec::new();
        }
    }
}

/// Checks the one name of `need`, or one name with its prefix.
fn check_name(access: &mut dyn Access, need: &Need) -> Result<(), Denied> {
    let name = match &need.names {
        Names::Exactly(name) => name.clone(),
        Names::StartingWith(prefix) => format!("{prefix}*"),
    };
    if need.of_topics {
        access.check(need.action, Resource::Exchange(TOPIC_EXCHANGE))?;
        return access.check_topic(need.action, TOPIC_EXCHANGE, &name);
    }
    access.check(need.action, Resource::Queue(&name))?;
    if need.action == Action::Write { access.check_direct_send(&name) } else { Ok(()) }
}
