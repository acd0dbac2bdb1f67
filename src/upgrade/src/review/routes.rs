//! Routes and policies whose authors were not checked as they are today. Nothing stores an
//! object's author, so the review names the users who could have created it.

use std::sync::Arc;

use isthmus_core::topology::is_service_queue;
use isthmus_model::{Action, Destination, Resource, SettingKind, Value};

use super::Review;
use crate::{Flag, Notice};

/// The policy keys that move messages, and for which a policymaker needed no permission.
const REDIRECTING_KEYS: [&str; 5] = [
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "alternate-exchange",
    "federation-upstream",
    "federation-upstream-set",
];

/// How many users a notice names.
const NAMED_MAX: usize = 5;

/// A way by which the broker publishes to an exchange on behalf of whoever declared it.
#[derive(Clone, Copy, Debug)]
pub struct Route<'l> {
    /// Its virtual host.
    pub vhost: &'l str,
    /// Where it publishes.
    pub exchange: &'l str,
    /// The routing key; `None` if messages keep their own.
    pub routing_key: Option<&'l str>,
    source: Source<'l>,
}

#[derive(Clone, Copy, Debug)]
enum Source<'l> {
    /// The source exchange and the binding key.
    Binding(&'l str, &'l str),
    /// The exchange whose alternate it is.
    Unroutable(&'l str),
    /// The queue whose dead-letter exchange it is.
    DeadLetters(&'l str),
}

impl Route<'_> {
    /// Whether an earlier release let a user declare it. `allows` says whether the user has a
    /// permission, for an exchange also with a routing key.
    pub fn was_allowed(
        &self,
        mut allows: impl FnMut(Action, Resource<'_>, Option<&str>) -> bool,
    ) -> bool {
        let owned = match self.source {
            Source::Binding(source, key) => {
                return allows(Action::Read, Resource::Exchange(source), Some(key))
                    && allows(Action::Write, Resource::Exchange(self.exchange), None);
            }
            Source::Unroutable(exchange) => Resource::Exchange(exchange),
            Source::DeadLetters(queue) => Resource::Queue(queue),
        };
        // Only the default exchange's routing keys were checked.
        let key = self.routing_key.filter(|_| self.exchange.is_empty());
        allows(Action::Configure, owned, None)
            && allows(Action::Read, owned, None)
            && allows(Action::Write, Resource::Exchange(self.exchange), key)
    }

    /// Says that `users` could declare it then, but cannot today.
    pub fn notice(&self, users: &[Arc<str>]) -> Notice {
        let (kind, name, route) = match self.source {
            Source::Binding(source, key) => {
                ("exchange", source, format!("Its binding with key '{key}' to exchange"))
            }
            Source::Unroutable(name) => ("exchange", name, "Its alternate exchange".to_owned()),
            Source::DeadLetters(name) => ("queue", name, "Its dead-letter exchange".to_owned()),
        };
        let detail = format!(
            "{route} '{}' bypasses the topic permissions of {}, who could have declared it. It \
             keeps working, but they cannot declare it again. Delete it unless it is intended.",
            Resource::Exchange(self.exchange).name(),
            named(users)
        );
        Notice::new(crate::Action::Review, kind, self.vhost, name, detail)
    }
}

impl<'l> Review<'l> {
    /// Whether some routes or policies may have been declared without today's checks.
    pub fn has_unchecked_authors(self) -> bool {
        self.was_disabled(Flag::ForwardingPermissions) || self.was_disabled(Flag::PolicyPermissions)
    }

    /// The routes that were declared without a check of topic permissions.
    pub fn unchecked_routes(self) -> Vec<Route<'l>> {
        let mut routes = Vec::new();
        if !self.was_disabled(Flag::ForwardingPermissions) {
            return routes;
        }
        let topology = self.ledger.topology();
        for vhost in topology.vhosts() {
            let mut add = |source, exchange: &'l str, routing_key| {
                routes.push(Route { vhost, exchange, routing_key, source });
            };
            for binding in topology.bindings(vhost).into_iter().flatten() {
                if let Destination::Exchange(to) = &binding.destination {
                    add(Source::Binding(&binding.source, &binding.routing_key), to, None);
                }
            }
            for def in topology.exchanges(vhost).unwrap_or_default() {
                if let Some(to) = def.arguments.get("alternate-exchange").and_then(Value::as_str) {
                    add(Source::Unroutable(&def.name), to, None);
                }
            }
            for def in topology.queues(vhost).into_iter().flatten().map(|entry| &entry.def) {
                if let Some(to) = &def.options.dead_letter_exchange
                    && !is_service_queue(&def.name)
                {
                    let key = def.options.dead_letter_routing_key.as_deref();
                    add(Source::DeadLetters(&def.name), to, key);
                }
            }
        }
        routes
    }

    /// The policies that redirect messages in a virtual host for which `limited` returns
    /// policymakers who may not read and write everything.
    pub fn unchecked_policies(self, limited: impl Fn(&Arc<str>) -> Vec<Arc<str>>) -> Vec<Notice> {
        let policies = self.ledger.settings().of_kind(SettingKind::Policy);
        let notices =
            policies.filter(|_| self.has_unchecked_authors()).filter_map(|(key, table)| {
                let Value::Map(definition) = table.get("definition")? else { return None };
                let redirects =
                    REDIRECTING_KEYS.iter().find(|key| definition.get(key).is_some())?;
                let users = Some(limited(&key.vhost)).filter(|users| !users.is_empty())?;
                let detail = format!(
                    "It redirects messages with '{redirects}', and may have been set beyond the \
                 permissions of {}. It keeps working. Delete it unless it is intended.",
                    named(&users)
                );
                Some(Notice::new(crate::Action::Review, "policy", &key.vhost, &key.name, detail))
            });
        notices.collect()
    }
}

fn named(users: &[Arc<str>]) -> String {
    let names = Vec::from_iter(users.iter().take(NAMED_MAX).map(|name| format!("'{name}'")));
    match users.len() {
        1 => format!("user {}", names[0]),
        count if count <= NAMED_MAX => format!("users {}", names.join(", ")),
        count => format!("users {} and {} more", names.join(", "), count - NAMED_MAX),
    }
}

#[cfg(test)]
mod tests {
    use isthmus_core::Fact;
    use isthmus_model::{SettingKey, Table};

    use super::super::tests::ledger;
    use super::*;

    #[test]
    fn only_keys_of_the_default_exchange_were_checked() {
        let dead_letters = |exchange| Route {
            vhost: "/",
            exchange,
            routing_key: Some("admin.reboot"),
            source: Source::DeadLetters("jobs"),
        };
        assert!(dead_letters("amq.topic").was_allowed(|_, _, key| key.is_none()));
        assert!(!dead_letters("").was_allowed(|_, _, key| key.is_none()));
        assert!(!dead_letters("amq.topic").was_allowed(|action, _, _| action != Action::Configure));
    }

    #[test]
    fn redirecting_policies_are_listed_if_a_policymaker_is_limited() {
        let policy = |key: &str| {
            let definition = Table(vec![(key.to_owned(), Value::String("x".to_owned()))]);
            let table = Table(vec![("definition".to_owned(), Value::Map(definition))]);
            let key = SettingKey::of_vhost(SettingKind::Policy, "/", key);
            Fact::Setting { key, value: Some(Arc::new(table)) }
        };
        let listed = |disabled: &[Flag], users: &[&str]| {
            let ledger = ledger(disabled, vec![policy("alternate-exchange"), policy("queue-mode")]);
            let limited = |_: &Arc<str>| users.iter().map(|name| Arc::from(*name)).collect();
            let notices = Review::of(&ledger).expect("old data").unchecked_policies(limited);
            Vec::from_iter(notices.into_iter().map(|notice| notice.object))
        };
        let disabled = [Flag::PolicyPermissions];
        assert_eq!(listed(&disabled, &["anna"]), ["policy 'alternate-exchange' in vhost '/'"]);
        assert!(listed(&disabled, &[]).is_empty() && listed(&[], &["anna"]).is_empty());
    }
}
