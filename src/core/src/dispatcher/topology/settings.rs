//! Settings of operators.

use std::sync::Arc;

use isthmus_model::block::BlockTarget;
use isthmus_model::federation::MeshScope;
use isthmus_model::internal::Internal;
use isthmus_model::{
    CommandError, Lifetime, MAX_BYTES, QUORUM_DELIVERY_LIMIT, QueueDef, QueueOptions, Reply,
    SessionId, SettingKey, SettingKind, Table, Token, VHOST_QUEUE_TYPE, Value, stream,
};

use super::Declarations;
use super::definitions::{Definition, DefinitionChange};
use crate::dispatcher::turn::{Effect, check_nesting};
use crate::policy::{DISCONNECTED_TIMEOUT, Policy, TopicMoves, is_quorum, rabbitmq_version};
use crate::{Fact, Ledger};

/// The argument that says which type a queue has.
const QUEUE_TYPE: &str = "x-queue-type";

fn default_queue_type<'a>(ledger: &'a Ledger, vhost: &str) -> Option<&'a str> {
    let key = SettingKey::of_vhost(SettingKind::VhostProperties, vhost, "");
    ledger.settings().get(&key)?.get(VHOST_QUEUE_TYPE)?.as_str()
}

fn check_vhost_limits(ledger: &Ledger, limits: &Table) -> Result<(), CommandError> {
    let is_invalid = |name: &&str| limits.get(name).is_some_and(|value| value.as_i64().is_none());
    if let Some(name) = ["max-queues", "max-connections", MAX_BYTES].into_iter().find(is_invalid) {
        return Err(CommandError::Invalid(format!("'{name}' must be an integer")));
    }
    match limits.get(MAX_BYTES) {
        Some(_) => ledger.formats().check_newest(&format!("the limit '{MAX_BYTES}'")),
        None => Ok(()),
    }
}

/// About how many bytes a setting has in the log.
pub(crate) const SETTING_BYTES: u64 = 256;

impl Declarations<'_> {
    /// Sets a setting, or removes it.
    pub(crate) fn set_setting(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        key: SettingKey,
        value: Option<Arc<Table>>,
    ) {
        let result = self.check_setting(ledger, &key, value.as_deref()).map(|()| {
            let is_policy = matches!(key.kind, SettingKind::Policy | SettingKind::OperatorPolicy);
            if key.kind == SettingKind::Topic && value.is_none() {
                self.stats.forget_topic(&key);
            }
            let setting = |value| Definition::Setting { key: key.clone(), value };
            let mut change = Box::new(DefinitionChange::new(session));
            change.added.extend(value.clone().map(setting));
            change.removed.extend(ledger.settings().get(&key).cloned().map(setting));
            self.turn.report_with_next(change);
            self.turn.proposals.add(Fact::Setting { key: key.clone(), value }, SETTING_BYTES);
            if is_policy || MeshScope::is_key(&key) || TopicMoves::is_key(&key) {
                self.turn.proposals.after_next(Effect::ApplyPolicy { key });
            } else if key.kind == SettingKind::VhostLimit {
                self.turn.proposals.after_next(Effect::ApplyQuota { vhost: key.vhost });
            } else if key == rabbitmq_version::key() {
                self.turn.proposals.after_next(Effect::FollowRabbitMqVersion);
            }
            Reply::Ok
        });
        self.sessions.answer_committed(self.turn, session, token, result);
    }

    fn check_setting(
        &self,
        ledger: &Ledger,
        key: &SettingKey,
        value: Option<&Table>,
    ) -> Result<(), CommandError> {
        if key.kind.is_of_vhost() && !self.catalog.has_vhost(&key.vhost) {
            return Err(CommandError::NotFound(format!("vhost '{}' not found", key.vhost)));
        }
        if key.kind == SettingKind::ShardMap {
            return Err(CommandError::Refused("shards are changed by stream commands".to_owned()));
        }
        if key.kind == SettingKind::Behaviour {
            return Err(CommandError::Refused("only an upgrade changes this setting".to_owned()));
        }
        let Some(value) = value else { return Ok(()) };
        if let Some(target) = BlockTarget::of(key) {
            target.check(value).map_err(CommandError::Invalid)?;
        }
        check_nesting(value)?;
        match key.kind {
            SettingKind::Policy | SettingKind::OperatorPolicy => {
                let policy = Policy::check_stream_keys(value)
                    .and_then(|()| Policy::parse(key.kind, value))
                    .map_err(|error| CommandError::Invalid(error.to_string()))?;
                if policy.definition().discards_undeliverable.is_some() {
                    ledger.formats().check_newest("the policy key 'undeliverable'")?;
                }
                if policy.dead_letters_topics() {
                    ledger
                        .formats()
                        .check_newest("the policy key 'dead-letter-queue' for topics")?;
                }
                if policy.definition().disconnected_timeout_ms.is_some() {
                    let what = format!("the policy key '{DISCONNECTED_TIMEOUT}'");
                    ledger.formats().check_newest(&what)?;
                }
                if let Some(name) = policy.definition().order_or_rate_key() {
                    ledger.formats().check_newest(&format!("the policy key '{name}'"))?;
                    self.check_named_queues(&key.vhost, &policy, name)?;
                }
                policy.check_selectors(self.turn.options.filters).map_err(CommandError::Invalid)
            }
            SettingKind::DataStream => self.catalog.shard_routes(&key.vhost, &key.name).map(drop),
            SettingKind::VhostLimit => check_vhost_limits(ledger, value),
            SettingKind::VhostProperties => match value.get(VHOST_QUEUE_TYPE).map(Value::as_str) {
                None | Some(Some("classic" | "quorum" | "stream")) => Ok(()),
                Some(_) => {
                    let text = format!("'{VHOST_QUEUE_TYPE}' must be classic, quorum or stream");
                    Err(CommandError::Invalid(text))
                }
            },
            _ => Ok(()),
        }
    }

    /// Refuses a policy with an order or a rate that names a queue in which `key` cannot work. A
    /// broader pattern only skips such queues.
    fn check_named_queues(
        &self,
        vhost: &str,
        policy: &Policy,
        key: &str,
    ) -> Result<(), CommandError> {
        for name in policy.exact_names() {
            let found = self.catalog.topology.queue(vhost, &name).ok();
            let queue = found.and_then(|found| self.queues.get(found.id));
            let Some(queue) = queue.filter(|queue| policy.names_queue(&queue.def)) else {
                continue;
            };
            let why = if queue.def.is_stream() {
                Some("each consumer of a stream reads it in order, at its own pace")
            } else {
                policy.definition().order_key.as_ref().and(queue.why_not_ordered_by_key())
            };
            if let Some(why) = why {
                let text = format!("'{key}' does not apply to '{name}': {why}");
                return Err(CommandError::Invalid(text));
            }
        }
        Ok(())
    }

    /// Makes a durable queue without a type a stream, if that is the default of its virtual host.
    pub(crate) fn fill_in_stream_type(
        &self,
        ledger: &Ledger,
        vhost: &str,
        def: &mut QueueDef,
    ) -> Result<(), CommandError> {
        if def.lifetime != Lifetime::Durable
            || def.auto_delete
            || def.arguments.get(QUEUE_TYPE).is_some()
            || default_queue_type(ledger, vhost) != Some("stream")
            || !(1..=usize::from(u8::MAX)).contains(&def.name.len())
            || Internal::of_name(&def.name).is_some()
            || self.catalog.topology.queue(vhost, &def.name).is_ok_and(|it| !it.def.is_stream())
        {
            return Ok(());
        }
        let is_given = |name: &&str| def.arguments.get(name).is_some();
        if let Some(argument) = stream::UNSUPPORTED_ARGUMENTS.into_iter().find(is_given) {
            return Err(CommandError::Precondition(format!(
                "invalid arg '{argument}' for queue '{}' in vhost '{vhost}': the default queue \
                 type is stream; set x-queue-type",
                def.name
            )));
        }
        def.arguments.0.push((QUEUE_TYPE.to_owned(), Value::String("stream".to_owned())));
        Ok(())
    }

    /// Fills in the queue type that a virtual host has for queues that are declared without one, as if
    /// the application had said so. As in RabbitMQ, only where it can be: quorum queues are durable, and
    /// of no one connection.
    pub(super) fn fill_in_queue_type(&self, ledger: &Ledger, vhost: &str, def: &mut QueueDef) {
        let is_open = def.lifetime == Lifetime::Durable && !def.auto_delete;
        if !is_open || def.arguments.get(QUEUE_TYPE).is_some() {
            return;
        }
        // An application gets the queue that is there, whatever type such queues had when it came.
        let existing = self.catalog.topology.queue(vhost, &def.name).ok();
        if existing.is_some_and(|queue| !is_quorum(&queue.def)) {
            return;
        }
        if default_queue_type(ledger, vhost) != Some("quorum") {
            return;
        }
        def.arguments.0.push((QUEUE_TYPE.to_owned(), Value::String("quorum".to_owned())));
        if def.arguments.get("x-delivery-limit").is_none() {
            let delivery_limit = Some(QUORUM_DELIVERY_LIMIT);
            def.options = QueueOptions { delivery_limit, ..(*def.options).clone() }.into();
        }
    }
}
