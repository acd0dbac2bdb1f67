//! Turns overlapping settings into policies, of which only one applies to a name.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::VHOST;
use super::wildcard::{Index, Wildcard};
use crate::{Origin, Outcome, Plan};

/// The keys of a policy.
pub(crate) type Definition = Map<String, Value>;

/// Entries like `*.a` and `b.*` overlap in pairs, so their intersections must be limited.
const INTERSECTIONS_MAX: usize = 1000;

/// The longest duration that a policy accepts: ten years.
const MS_MAX: i64 = 315_360_000_000;

/// The most targets of `forward-to`.
pub(crate) const TARGETS_MAX: usize = 100;

pub(crate) fn milliseconds(ms: i64, min: i64) -> Value {
    ms.clamp(min, MS_MAX).into()
}

/// How often both brokers look for expired messages by default.
pub(crate) const EXPIRY_SCAN_MS: i64 = 30_000;

/// The key for the period of that scan. Below 1, there is none.
pub(crate) fn expiry_scan(ms: i64) -> (String, Value) {
    ("expiry-scan-period".into(), if ms > 0 { milliseconds(ms, 100) } else { 0.into() })
}

/// A target of `forward-to`; `kind` is `queue` or `topic`. `None` if the name is not allowed there.
pub(crate) fn target(kind: &str, name: &str, selector: Option<&str>) -> Option<Value> {
    let mut target = json!({ kind: name });
    if let Some(selector) = selector.filter(|selector| !selector.trim().is_empty()) {
        target["selector"] = selector.into();
    }
    (super::is_valid_name(name) && !name.contains(['{', '}'])).then_some(target)
}

/// The keys for a delay before each retry. A `max` below 1 is no limit.
pub(crate) fn retry_delay(definition: &mut Definition, min: i64, multiplier: f64, max: i64) {
    let min = if max > 0 { min.min(max) } else { min };
    definition.insert("delayed-retry-min".into(), milliseconds(min, 1));
    let multiplier = if multiplier >= 1.0 { multiplier.min(1000.0) } else { 1.0 };
    definition.insert("delayed-retry-multiplier".into(), multiplier.into());
    if max > 0 {
        definition.insert("delayed-retry-max".into(), milliseconds(max, 1));
    }
}

/// Defines a policy. An empty one still hides those with a lower priority.
pub(crate) fn define(
    plan: &mut Plan,
    (name, pattern): (&str, &str),
    apply_to: &str,
    priority: usize,
    definition: &Definition,
) {
    // A policy needs a key, and this is the default.
    let mut definition = match (definition.is_empty(), apply_to) {
        (false, _) => json!(definition),
        (true, "topics") => json!({ "prefetch-extension": true }),
        (true, _) => json!({ "delivery-limit": -1 }),
    };
    // With only RabbitMQ's keys, a policy that has a delivery limit skips classic queues.
    let has = |key: &str| !definition[key].is_null();
    let may_skip = has("delivery-limit") && !has("dead-letter-queue") && !has("delayed-retry-min");
    if may_skip && !has("delayed-retry-type") {
        definition["delayed-retry-type"] = "disabled".into();
    }
    let policy = json!({
        "vhost": VHOST, "name": name, "pattern": pattern, "apply-to": apply_to,
        "priority": priority, "definition": definition,
    });
    plan.define("policies", policy);
}

/// Defines a policy for each of `entries` and each intersection of them, unless it changes nothing.
/// `merge` gets the positions of the entries that apply. Returns the names that got a policy.
pub(crate) fn define_merged(
    plan: &mut Plan,
    origin: Origin,
    apply_to: &str,
    entries: &[&Wildcard],
    merge: impl Fn(&[usize]) -> Definition,
) -> Vec<Wildcard> {
    let (regions, is_complete) = with_intersections(entries);
    if !is_complete {
        let detail = "Too many wildcards overlap partially. Where they do, a destination may get \
                      the settings of only one of them: check the policies.";
        plan.note(Outcome::Manual, origin, "overlapping wildcards", detail);
    }
    let index = Index::new(entries.iter().copied());
    let definitions: Vec<_> = regions.iter().map(|each| merge(&index.containing(each))).collect();
    let (index, mut defined) = (Index::new(&regions), Vec::new());
    for (at, (region, definition)) in regions.iter().zip(&definitions).enumerate() {
        let mut wider = index.containing(region);
        wider.retain(|other| *other != at);
        let is_inherited = wider.iter().all(|other| definitions[*other] == *definition);
        if is_inherited && (definition.is_empty() || !wider.is_empty()) {
            continue;
        }
        let mut name = format!("{apply_to}:{region}");
        if name.len() > super::NAME_BYTES_MAX {
            name = format!("{apply_to}-{at}");
        }
        let pattern = format!("^{}$", region.regex());
        define(plan, (&name, &pattern), apply_to, region.specificity(), definition);
        defined.push(region.clone());
    }
    defined
}

/// With all intersections, the most specific match of a name lies within all its other matches.
fn with_intersections(entries: &[&Wildcard]) -> (Vec<Wildcard>, bool) {
    let mut seen = HashSet::new();
    let mut regions: Vec<Wildcard> =
        entries.iter().copied().filter(|each| seen.insert((*each).clone())).cloned().collect();
    let limit = 2 * regions.len() + INTERSECTIONS_MAX;
    let (mut earlier, mut at) = (Index::default(), 0);
    while let Some(region) = regions.get(at).cloned() {
        if !region.is_literal() {
            for other in earlier.overlapping(&region) {
                let both = region.intersection(&regions[other]);
                regions.extend(both.filter(|both| seen.insert(both.clone())));
                if regions.len() > limit {
                    return (regions, false);
                }
            }
            earlier.insert(&region, at);
        }
        at += 1;
    }
    (regions, true)
}
