//! Translates routes into an SNS filter policy. Where that cannot be exact, the policy matches
//! more: a consumer can discard a message, but cannot recover one.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::migrations::ROUTING_KEY_ATTRIBUTE;
use serde_json::{Value, json};

use super::pattern::{Pattern, Word};
use super::routes::{COMBINATIONS_MAX, Route};

/// SNS's limits on a policy's keys, on the wildcards of a rule, and on their complexity.
const KEYS_MAX: usize = 5;
const STARS_MAX: usize = 3;
const POINTS_MAX: usize = 100;

/// Each attribute must match one of its rules.
type Conjunction<'a> = BTreeMap<&'a str, Vec<Value>>;

/// The filter of one subscription.
pub(super) struct Filter {
    /// `None` matches everything.
    pub(super) policy: Option<String>,
    /// What the policy does not express.
    pub(super) omitted: BTreeSet<String>,
}

/// The texts between the wildcards of a rule, which match any characters.
type Glob = Vec<String>;

/// The globs of a pattern, and whether they are exact. They are not if the pattern limits the number
/// of words, because a wildcard also matches dots. `None` if there are too many.
fn globs(pattern: &Pattern<'_>) -> Option<(Vec<Glob>, bool)> {
    let is_text = |word: &Word<'_>| matches!(word, Word::Text(_));
    // `None` stands for one or more words.
    let (mut all, mut is_exact) = (vec![Vec::<Option<&str>>::new()], true);
    for run in pattern.0.chunk_by(|a, b| !is_text(a) && !is_text(b)) {
        let ones = run.iter().filter(|word| **word == Word::One).count();
        let words = match run[0] {
            Word::Text(text) => vec![Some(text)],
            _ => vec![None; ones.max(1)],
        };
        is_exact &= ones < run.len();
        let without = if ones == 0 && !is_text(&run[0]) { all.clone() } else { Vec::new() };
        all.iter_mut().for_each(|each| each.extend(&words));
        all.extend(without);
        if all.len() > COMBINATIONS_MAX {
            return None;
        }
    }
    let glob = |words: Vec<Option<&str>>| {
        let (mut pieces, mut piece) = (Vec::new(), String::new());
        for (at, word) in words.into_iter().enumerate() {
            piece += if at > 0 { "." } else { "" };
            match word {
                Some(text) => piece += text,
                None => pieces.push(std::mem::take(&mut piece)),
            }
        }
        pieces.push(piece);
        pieces
    };
    Some((all.into_iter().map(glob).collect(), is_exact))
}

/// The rule for a glob, and its complexity in SNS's points.
fn rule(glob: &[String]) -> (Value, usize) {
    match glob {
        [text] => (json!(text), 0),
        [start, end] if start.is_empty() && end.is_empty() => (json!({ "exists": true }), 0),
        [start, end] if end.is_empty() => (json!({ "prefix": start }), 1),
        [start, end] if start.is_empty() => (json!({ "suffix": end }), 1),
        _ => {
            let escaped = glob.iter().map(|text| text.replace('\\', r"\\").replace('*', r"\*"));
            let points = if glob.len() == 2 { 1 } else { 3 * (glob.len() - 1) };
            (json!({ "wildcard": Vec::from_iter(escaped).join("*") }), points)
        }
    }
}

/// Leaves `stars` wildcards of a glob, by dropping texts. With 0, it leaves a prefix or a suffix.
/// Returns whether it is unchanged.
fn simplify(glob: &mut Glob, stars: usize) -> bool {
    let before = glob.clone();
    while glob.len() > stars.max(1) + 1 {
        let inner = (1..glob.len() - 1).min_by_key(|at| glob[*at].len());
        glob.remove(inner.unwrap_or(1));
    }
    if let [start, end] = &mut glob[..]
        && stars == 0
        && !start.is_empty()
    {
        end.clear();
    }
    *glob == before
}

fn text(pattern: &Pattern<'_>) -> String {
    let words = pattern.0.iter().map(|word| match word {
        Word::Text(text) => *text,
        Word::One => "*",
        Word::Any => "#",
    });
    Vec::from_iter(words).join(".")
}

impl Filter {
    /// `routes` is not empty.
    pub(super) fn of(routes: &[Route<'_>]) -> Filter {
        // Prefixes and suffixes are less precise, but SNS allows more of them.
        let fitting = [STARS_MAX, 0].into_iter().find_map(|stars| Filter::within(routes, stars));
        fitting.unwrap_or_else(|| {
            let what =
                format!("bindings with more than {KEYS_MAX} keys or {COMBINATIONS_MAX} values");
            Filter { policy: None, omitted: [what].into() }
        })
    }

    /// `None` if it exceeds SNS's limits.
    fn within(routes: &[Route<'_>], stars: usize) -> Option<Filter> {
        let (mut all, mut omitted) = (Vec::<Conjunction<'_>>::new(), BTreeSet::new());
        let mut points = BTreeMap::new();
        for route in routes {
            omitted.extend(route.omitted.iter().cloned());
            let mut new: Conjunction<'_> =
                route.headers.iter().map(|(name, rule)| (*name, vec![rule.clone()])).collect();
            if route.key.0.is_empty() {
                // SNS refuses empty attributes, and `"exists": false` needs another attribute.
                omitted.insert("the empty binding key".to_owned());
            } else if route.key.0.iter().any(|word| *word != Word::Any) {
                let (globs, mut is_exact) = globs(&route.key)?;
                let rules = new.entry(ROUTING_KEY_ATTRIBUTE).or_default();
                for mut glob in globs.into_iter().filter(|glob| *glob != [""]) {
                    is_exact &= simplify(&mut glob, stars);
                    let (rule, cost) = rule(&glob);
                    points.insert(rule.to_string(), cost);
                    rules.push(rule);
                }
                // One empty word is no key, but an empty list is no valid policy.
                if rules.is_empty() {
                    rules.push(json!({ "exists": false }));
                }
                omitted
                    .extend((!is_exact).then(|| format!("the binding key {}", text(&route.key))));
            }
            merge(&mut all, new);
        }
        if all.iter().any(BTreeMap::is_empty) {
            return Some(Filter { policy: None, omitted });
        }
        let complexity = |rules: &Vec<Value>| {
            rules.iter().filter_map(|it| points.get(&it.to_string())).sum::<usize>() * rules.len()
        };
        let fields = || all.iter().flat_map(BTreeMap::values);
        let has_wildcards = fields().flatten().any(|rule| rule.get("wildcard").is_some());
        let combinations = all.iter().map(|each| each.values().map(Vec::len).product::<usize>());
        if fields().count() > KEYS_MAX
            || combinations.sum::<usize>() > COMBINATIONS_MAX
            || has_wildcards && fields().map(complexity).sum::<usize>() > POINTS_MAX
        {
            return None;
        }
        let policy = if let [one] = &all[..] { json!(one) } else { json!({ "$or": all }) };
        Some(Filter { policy: Some(policy.to_string()), omitted })
    }
}

/// Alternatives that differ in one attribute become one.
fn merge<'a>(all: &mut Vec<Conjunction<'a>>, new: Conjunction<'a>) {
    let is_alike = |old: &&mut Conjunction<'a>| {
        old.keys().eq(new.keys())
            && old.values().zip(new.values()).filter(|(old, new)| old != new).count() <= 1
    };
    let Some(old) = all.iter_mut().find(is_alike) else { return all.push(new) };
    for (rules, more) in old.values_mut().zip(new.into_values()) {
        for rule in more {
            if !rules.contains(&rule) {
                rules.push(rule);
            }
        }
    }
}
