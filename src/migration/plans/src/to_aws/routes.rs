//! Which messages of an exchange reach a queue, also through other exchanges. An SNS topic cannot
//! deliver to another, so each path becomes one condition.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::exchanges::Binding;
use serde_json::{Value, json};

use super::limits::is_attribute_name;
use super::pattern::Pattern;

/// Arguments that narrow a binding at any type of exchange.
const CONDITIONS: [&str; 4] =
    ["x-jms-selector", "x-jms-no-local", "x-sns-filter-policy", "x-virtual-topic-except"];

/// SNS's limit on the combinations of a filter policy.
pub(super) const COMBINATIONS_MAX: usize = 150;

/// Limits the work on a web of exchanges.
const ADDED_MAX: usize = 1000;

/// What a message must have to take one path. It may match more than the bindings, never less.
#[derive(Clone)]
pub(super) struct Route<'a> {
    pub(super) key: Pattern<'a>,
    /// The SNS rule for each header.
    pub(super) headers: BTreeMap<&'a str, Value>,
    /// The conditions that it lacks.
    pub(super) omitted: BTreeSet<String>,
}

fn exists() -> Value {
    json!({ "exists": true })
}

/// OpenTofu normalises Unicode, after which a text with combining accents would no longer match.
fn is_stable(text: &str) -> bool {
    !text.contains(|c: char| matches!(c, '\u{300}'..='\u{36f}' | '\u{3099}' | '\u{309a}'))
}

impl<'a> Route<'a> {
    pub(super) fn all() -> Route<'a> {
        Route { key: Pattern::all(), headers: BTreeMap::new(), omitted: BTreeSet::new() }
    }

    /// The alternatives of a binding. `kind` is the type of its exchange.
    pub(super) fn of(kind: &str, binding: &'a Binding) -> Vec<Route<'a>> {
        let (mut route, key) = (Route::all(), &*binding.routing_key);
        for name in CONDITIONS {
            route.omitted.extend(binding.arguments.get(name).map(|it| format!("{name} {it}")));
        }
        match kind {
            "headers" => return route.with_headers(binding),
            "fanout" => {}
            _ if !is_stable(key) => route.omitted.extend([format!("the binding key {key}")]),
            "topic" => route.key = Pattern::topic(key),
            _ => route.key = Pattern::exact(key),
        }
        vec![route]
    }

    fn with_headers(self, binding: &'a Binding) -> Vec<Route<'a>> {
        let mode = binding.arguments.get("x-match").and_then(Value::as_str).unwrap_or("all");
        let conditions = binding.arguments.iter().filter(|(name, _)| {
            let is_option = *name == "x-match" || CONDITIONS.contains(&name.as_str());
            !is_option && (!name.starts_with("x-") || mode.ends_with("-with-x"))
        });
        if mode.starts_with("any") {
            conditions.map(|(name, value)| self.clone().with_header(name, value)).collect()
        } else {
            vec![conditions.fold(self, |route, (name, value)| route.with_header(name, value))]
        }
    }

    fn with_header(mut self, name: &'a str, value: &Value) -> Route<'a> {
        let rule = match value {
            _ if !is_attribute_name(name) => None,
            Value::Null => Some(exists()),
            Value::String(text) if !text.is_empty() && is_stable(text) => Some(json!(text)),
            // SNS compares numbers only within this range.
            _ if value.as_i64().is_some_and(|it| it.unsigned_abs() < 1_000_000_000) => {
                Some(json!({ "numeric": ["=", value] }))
            }
            _ => None,
        };
        match rule {
            Some(rule) => self.headers.extend([(name, rule)]),
            None => self.omitted.extend([format!("the header {name} = {value}")]),
        }
        self
    }

    /// The messages that take this route and then `next`.
    pub(super) fn then(&self, next: &Route<'a>) -> Vec<Route<'a>> {
        let (mut headers, mut omitted) = (self.headers.clone(), &self.omitted | &next.omitted);
        for (name, rule) in &next.headers {
            let known = headers.entry(name).or_insert_with(exists);
            if *known == exists() {
                *known = rule.clone();
            } else if known != rule && *rule != exists() {
                return Vec::new();
            }
        }
        let keys = self.key.intersection(&next.key).unwrap_or_else(|| {
            omitted.insert("the combination of successive binding keys".to_owned());
            vec![next.key.clone()]
        });
        let route = |key| Route { key, headers: headers.clone(), omitted: omitted.clone() };
        keys.into_iter().map(route).collect()
    }

    fn covers(&self, other: &Route<'_>) -> bool {
        let follows = |(name, rule): (&&str, &Value)| {
            other.headers.get(*name).is_some_and(|given| given == rule || *rule == exists())
        };
        self.headers.iter().all(follows) && self.key.covers(&other.key)
    }
}

/// The routes to one queue or exchange, without redundant ones.
#[derive(Default)]
pub(super) struct Routes<'a> {
    pub(super) all: Vec<Route<'a>>,
    added: usize,
}

impl<'a> Routes<'a> {
    /// Returns what it has added. A route that returns through a cycle adds nothing.
    pub(super) fn add(&mut self, mut new: Route<'a>) -> Option<Route<'a>> {
        let is_exact_form_of =
            |old: &Route<'_>| new.omitted.is_empty() && !old.omitted.is_empty() && new.covers(old);
        if self.all.iter().any(|old| old.covers(&new) && !is_exact_form_of(old)) {
            return None;
        }
        self.all.retain(|old| !new.covers(old));
        self.added += 1;
        let is_full = self.all.len() >= COMBINATIONS_MAX || self.added > ADDED_MAX;
        if is_full && !new.covers(&Route::all()) {
            let what = format!("bindings with more than {COMBINATIONS_MAX} values");
            new = Route { omitted: [what].into(), ..Route::all() };
            self.all.clear();
        }
        self.all.push(new.clone());
        Some(new)
    }
}
