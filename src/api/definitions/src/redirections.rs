//! Checks that whoever defines a policy may read and write where it moves messages.

use std::sync::Arc;

use isthmus_broker::policy::{NameSet, Names, Need, Subject, Upstreams};
use isthmus_broker::{Access, Denied, Policy, Settings, User, decide};
use isthmus_model::jms::TOPIC_EXCHANGE;
use isthmus_model::{Action, CommandError, Resource, SettingKey, Table, Value};

use crate::objects::parameter::{OWNER, UPSTREAM_COMPONENT, UPSTREAM_SET_COMPONENT, VALUE};
use crate::plan::{Change, Stage};
use crate::policy_refusal::PolicyRefusal;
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
        let Some(policy) = valid_part(key, table.clone()) else { return Ok(()) };
        let needs = self.needs(user, &key.vhost, &policy).await?;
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
            let is_covered = match (need.action, need.subject, &need.names) {
                (Action::Read, Subject::Queues, Names::StartingWith(prefix)) => {
                    access.reads_all(&NameSet::starting_with(prefix))
                }
                _ => false,
            };
            if !is_covered && !self.covers(user, &key.vhost, need) {
                return Err(refused(not_covered(user.name(), &key.vhost, need)));
            }
            if let (Action::Write, Subject::Exchanges, Names::Exactly(exchange)) =
                (need.action, need.subject, &need.names)
            {
                let routing_key = policy.definition().dead_letter_routing_key.as_deref();
                let routing_key = routing_key.filter(|_| need.key == "dead-letter-exchange");
                decide(&mut *access, |access| access.check_forwarding(exchange, routing_key))
                    .await?;
            }
        }
        Ok(())
    }

    /// Checks that `user` may delete or replace the policy `table`. A policy for virtual topics
    /// guards the backlog of its wildcard queues.
    ///
    /// # Errors
    /// As for [`Definitions::check_policy_author`].
    pub async fn check_policy_removal(
        &self,
        user: &dyn User,
        key: &SettingKey,
        table: &Table,
    ) -> Result<(), CommandError> {
        if !Policy::has_virtual_topics(table) || is_administrator(user) {
            return Ok(());
        }
        self.check_policy_author(user, key, table).await
    }

    /// Checks that `user` may define an upstream set. It can point existing policies at any queue that
    /// another user's upstream may read.
    ///
    /// # Errors
    /// [`CommandError::Refused`] if the user may not read everything in `vhost`.
    pub fn check_upstream_set_author(
        &self,
        user: &dyn User,
        vhost: &Arc<str>,
    ) -> Result<(), CommandError> {
        let need = Need::read_everything(UPSTREAM_SET_COMPONENT);
        if is_administrator(user) || self.covers(user, vhost, &need) {
            return Ok(());
        }
        Err(CommandError::Refused(format!(
            "user '{}' needs read access to all queues, exchanges and topics in vhost '{vhost}' to \
             define an upstream set; ask an administrator",
            user.name()
        )))
    }

    async fn needs(
        &self,
        user: &dyn User,
        vhost: &str,
        policy: &Policy,
    ) -> Result<Vec<Need>, CommandError> {
        // Administrators can grant themselves anything, and RabbitMQ's tools set policies in virtual
        // hosts where they have no permissions.
        if is_administrator(user) {
            return Ok(policy.needs());
        }
        let settings = self.broker.inspect(|leader| leader.ledger().settings().clone()).await;
        let settings = settings.ok_or(CommandError::NotLeader)?;
        let mut needs = policy.policymaker_needs();
        if let Some(upstreams) = &policy.definition().upstreams
            && !has_known_source(&settings, user, vhost, upstreams)
        {
            needs.push(Need::read_everything(upstreams.key()));
        }
        Ok(needs)
    }

    /// Checks what [`check_name`] cannot: all names with a prefix, and all routing keys.
    fn covers(&self, user: &dyn User, vhost: &Arc<str>, need: &Need) -> bool {
        // Other backends answer for single names only.
        if !user.is_internal() {
            return matches!(need.names, Names::Exactly(_)) || is_administrator(user);
        }
        let (directory, name, action) = (self.directory.load(), user.name(), need.action);
        let is_write = action == Action::Write;
        match (need.subject, &need.names) {
            (Subject::Exchanges, Names::Exactly(exchange)) => {
                is_write || directory.reads_all_keys(name, vhost, |other| other == exchange)
            }
            (_, Names::Exactly(_)) => true,
            (Subject::Exchanges | Subject::Everything, Names::StartingWith(prefix)) => {
                directory.covers_names(name, vhost, action, prefix)
                    && (is_write
                        || directory.reads_all_keys(name, vhost, |other| other.starts_with(prefix)))
            }
            (Subject::Topics, Names::StartingWith(prefix)) => {
                directory.covers_keys(name, vhost, action, TOPIC_EXCHANGE, prefix)
            }
            (Subject::Queues | Subject::DirectSends, Names::StartingWith(prefix)) => {
                directory.covers_names(name, vhost, action, prefix)
                    && (!is_write || directory.covers_keys(name, vhost, action, "", prefix))
            }
        }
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

pub(crate) fn is_administrator(user: &dyn User) -> bool {
    user.tags().iter().any(|tag| tag == "administrator")
}

/// A policy without its invalid keys, as an import stores it.
fn valid_part(key: &SettingKey, mut table: Table) -> Option<Policy> {
    loop {
        let refusal = match Policy::parse(key.kind, &table) {
            Ok(policy) => return Some(policy),
            Err(error) => PolicyRefusal::Parse(error),
        };
        refusal.remove_setting(&mut table)?;
    }
}

/// Whether the links use the author's own credentials, or read only the names that the policy
/// matches. Sets and patterns can select any upstream later.
fn has_known_source(
    settings: &Settings,
    user: &dyn User,
    vhost: &str,
    upstreams: &Upstreams,
) -> bool {
    let Upstreams::One(name) = upstreams else { return false };
    settings.get(&SettingKey::parameter(vhost, UPSTREAM_COMPONENT, name)).is_some_and(|upstream| {
        let owner = upstream.get(OWNER).and_then(Value::as_str);
        let Some(Value::Map(value)) = upstream.get(VALUE) else { return false };
        let is_unset = |key| value.get(key).and_then(Value::as_str).is_none_or(str::is_empty);
        (user.is_internal() && owner == Some(&**user.name()))
            || (is_unset("queue") && is_unset("exchange"))
    })
}

fn not_covered(user: &str, vhost: &str, need: &Need) -> String {
    let (what, advice) = match (need.subject, &need.names) {
        (Subject::Everything, _) => (
            "all queues, exchanges and topics".to_owned(),
            "the policy can reach other users' subscriptions, reply queues or upstreams, so narrow it \
             or ask an administrator to set it",
        ),
        (_, Names::Exactly(name)) => (
            format!("all routing keys of exchange '{name}'"),
            "ask an administrator to set the policy",
        ),
        (subject, Names::StartingWith(prefix)) => {
            let kind = match subject {
                Subject::Topics => "topics",
                Subject::Exchanges => "routing keys of all exchanges",
                _ => "queues",
            };
            (format!("all {kind} that begin with '{prefix}'"), "narrow the pattern, as in ^orders$")
        }
    };
    format!(
        "user '{user}' needs {} access to {what} in vhost '{vhost}'; {advice}",
        need.action.name()
    )
}

/// Checks the one name of `need`, or one name with its prefix.
fn check_name(access: &mut dyn Access, need: &Need) -> Result<(), Denied> {
    let name = match &need.names {
        Names::Exactly(name) => name.clone(),
        Names::StartingWith(prefix) => format!("{prefix}*"),
    };
    let (action, is_write) = (need.action, need.action == Action::Write);
    match need.subject {
        Subject::Queues => {
            access.check(action, Resource::Queue(&name))?;
            if is_write { access.check_direct_send(&name) } else { Ok(()) }
        }
        Subject::Topics => {
            access.check(action, Resource::Exchange(TOPIC_EXCHANGE))?;
            access.check_topic(action, TOPIC_EXCHANGE, &name)
        }
        Subject::Exchanges => {
            access.check(action, Resource::Exchange(&name))?;
            if is_write { Ok(()) } else { access.check_topic(action, &name, "#") }
        }
        Subject::DirectSends => access.check_direct_send(&name),
        Subject::Everything => Ok(()),
    }
}
