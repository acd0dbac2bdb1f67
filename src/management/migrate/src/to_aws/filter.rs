//! Translates bindings into an SNS filter policy. Where that cannot be exact, the policy matches
//! more: a consumer can discard a message, but cannot recover one.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::exchanges::Binding;
use isthmus_api::migrations::ROUTING_KEY_ATTRIBUTE;
use serde_json::{Value, json};

use super::limits::is_attribute_name;

const KEYS_MAX: usize = 5;
const COMBINATIONS_MAX: usize = 150;

/// Arguments that narrow a binding at any type of exchange.
const CONDITIONS: [&str; 4] =
    ["x-jms-selector", "x-jms-no-local", "x-sns-filter-policy", "x-virtual-topic-except"];

/// Each attribute must match one of its rules.
type Conjunction<'a> = BTreeMap<&'a str, Vec<Value>>;

/// The bindings between one exchange and one queue.
#[derive(Default)]
pub(super) struct Filter<'a> {
    alternatives: Vec<Conjunction<'a>>,
    /// What the policy does not express.
    pub(super) omitted: BTreeSet<String>,
}

fn is_wildcard(word: &str) -> bool {
    matches!(word, "*" | "#")
}

/// Exact for a topic pattern with at most one `#`; otherwise it errs towards true.
pub(super) fn may_match(pattern: &str, key: &str) -> bool {
    let fits = |(word, given): (&str, &str)| word == "*" || word == given;
    let is_fixed = |word: &&str| *word != "#";
    let (fixed, words) = (pattern.split('.').filter(is_fixed).count(), key.split('.').count());
    (fixed == words || fixed < words && fixed < pattern.split('.').count())
        && pattern.split('.').take_while(is_fixed).zip(key.split('.')).all(fits)
        && pattern.rsplit('.').take_while(is_fixed).zip(key.rsplit('.')).all(fits)
}

/// OpenTofu normalises Unicode, after which a text with combining accents would no longer match.
fn is_stable(text: &str) -> bool {
    !text.contains(|c: char| matches!(c, '\u{300}'..='\u{36f}' | '\u{3099}' | '\u{309a}'))
}

/// SNS refuses empty attributes, so producers omit an empty routing key.
fn exact(key: &str) -> Value {
    if key.is_empty() { json!({ "exists": false }) } else { json!(key) }
}

/// The rules for a topic pattern, and whether they are exact. Without rules, everything matches.
fn topic_rules(pattern: &str) -> (Vec<Value>, bool) {
    let words: Vec<_> = pattern.split('.').collect();
    let leading = words.iter().take_while(|word| !is_wildcard(word)).count();
    let trailing = words.iter().rev().take_while(|word| !is_wildcard(word)).count();
    let is_open = |rest: &[&str]| rest.iter().all(|word| *word == "#");
    let (rule, literal, rest) = if leading == words.len() {
        return (vec![exact(pattern)], true);
    } else if leading > 0 {
        let (literal, rest) = words.split_at(leading);
        (json!({ "prefix": format!("{}.", literal.join(".")) }), literal, rest)
    } else if trailing > 0 {
        let (rest, literal) = words.split_at(words.len() - trailing);
        (json!({ "suffix": format!(".{}", literal.join(".")) }), literal, rest)
    } else {
        return (Vec::new(), is_open(&words));
    };
    let alone = is_open(rest).then(|| exact(&literal.join(".")));
    (alone.into_iter().chain([rule]).collect(), is_open(rest))
}

impl<'a> Filter<'a> {
    /// `kind` is the type of the exchange.
    pub(super) fn add(&mut self, kind: &str, binding: &'a Binding) {
        for name in CONDITIONS {
            self.omitted.extend(binding.arguments.get(name).map(|it| format!("{name} {it}")));
        }
        let key = &binding.routing_key;
        let (rules, is_exact) = match kind {
            "headers" => return self.add_headers(binding),
            "fanout" => (Vec::new(), true),
            _ if !is_stable(key) => (Vec::new(), false),
            "topic" => topic_rules(key),
            _ => (vec![exact(key)], true),
        };
        if !is_exact {
            self.omitted.insert(format!("the binding key {key}"));
        }
        self.push((!rules.is_empty()).then_some((ROUTING_KEY_ATTRIBUTE, rules)));
    }

    fn add_headers(&mut self, binding: &'a Binding) {
        let mode = binding.arguments.get("x-match").and_then(Value::as_str).unwrap_or("all");
        let mut conditions = Vec::new();
        for (name, value) in &binding.arguments {
            let is_option = name == "x-match" || CONDITIONS.contains(&name.as_str());
            if is_option || name.starts_with("x-") && !mode.ends_with("-with-x") {
                continue;
            }
            let rule = match value {
                _ if !is_attribute_name(name) => None,
                Value::Null => Some(json!({ "exists": true })),
                Value::String(text) if !text.is_empty() && is_stable(text) => Some(json!(text)),
                // SNS compares numbers only within this range.
                _ if value.as_i64().is_some_and(|it| it.unsigned_abs() < 1_000_000_000) => {
                    Some(json!({ "numeric": ["=", value] }))
                }
                _ => None,
            };
            if rule.is_none() {
                self.omitted.insert(format!("the header {name} = {value}"));
            }
            conditions.push(rule.map(|rule| (name.as_str(), vec![rule])));
        }
        if mode.starts_with("any") {
            conditions.into_iter().for_each(|condition| self.push(condition));
        } else {
            self.push(conditions.into_iter().flatten());
        }
    }

    /// Alternatives for the same single attribute share one key.
    fn push(&mut self, conditions: impl IntoIterator<Item = (&'a str, Vec<Value>)>) {
        let new: Conjunction<'a> = conditions.into_iter().collect();
        let same =
            self.alternatives.iter_mut().find(|it| it.len() == 1 && it.keys().eq(new.keys()));
        match same.and_then(|it| it.values_mut().next()) {
            Some(rules) => rules.extend(new.into_values().flatten()),
            None => self.alternatives.push(new),
        }
    }

    pub(super) fn matches_nothing(&self) -> bool {
        self.alternatives.is_empty()
    }

    /// `None` matches everything.
    pub(super) fn policy(&mut self) -> Option<String> {
        let all = &self.alternatives;
        if all.iter().any(BTreeMap::is_empty) {
            return None;
        }
        let combinations = all.iter().map(|each| each.values().map(Vec::len).product::<usize>());
        if all.iter().map(BTreeMap::len).sum::<usize>() > KEYS_MAX
            || combinations.sum::<usize>() > COMBINATIONS_MAX
        {
            self.omitted.insert(format!(
                "bindings with more than {KEYS_MAX} keys or {COMBINATIONS_MAX} values"
            ));
            return None;
        }
        let policy = if let [one] = &all[..] { json!(one) } else { json!({ "$or": all }) };
        Some(policy.to_string())
    }
}
