//! The keys that a broker knows, and the items for a file's entries.

use super::entry::{Entry, UNKNOWN};
use crate::{Outcome, Plan};

/// Keys, separated by spaces, and what becomes of them unless the planner says otherwise. `{a,b}`
/// lists alternatives. `*` is one part of a dotted key; at the end it is the rest.
pub(crate) struct Group(pub(crate) Outcome, pub(crate) &'static str, pub(crate) &'static str);

/// All keys of a broker.
pub(crate) struct Keys {
    known: Vec<(String, &'static Group)>,
    /// `KEY=VALUE` as in the vendor's defaults and templates.
    defaults: &'static [&'static str],
    /// See [`Keys::with_advisory`].
    advisory: Vec<String>,
}

/// The candidate that `word` is probably a misspelling of.
pub(crate) fn nearest<T: AsRef<str>>(
    word: &str,
    candidates: impl IntoIterator<Item = T>,
) -> Option<T> {
    let most = if word.len() < 6 { 1 } else { 2 };
    let similar = candidates.into_iter().filter(|c| c.as_ref().len().abs_diff(word.len()) <= most);
    let distances = similar.map(|c| (strsim::osa_distance(word, c.as_ref()), c));
    let (distance, nearest) = distances.min_by_key(|(distance, _)| *distance)?;
    (distance <= most).then_some(nearest)
}

fn expand(pattern: &str) -> Vec<String> {
    let parts =
        pattern.split_once('{').and_then(|(head, rest)| Some((head, rest.split_once('}')?)));
    let Some((head, (choices, tail))) = parts else { return vec![pattern.to_owned()] };
    choices.split(',').flat_map(|choice| expand(&format!("{head}{choice}{tail}"))).collect()
}

/// `pattern` with its `*` replaced by those parts of `key`.
fn instance(pattern: &str, key: &str) -> String {
    let mut given = key.splitn(pattern.split('.').count(), '.');
    let parts = pattern.split('.').map(|part| match (part, given.next()) {
        ("*", Some(given)) => given,
        _ => part,
    });
    parts.collect::<Vec<_>>().join(".")
}

impl Keys {
    pub(crate) fn new(groups: &'static [Group], defaults: &'static [&'static str]) -> Keys {
        let of = |group: &'static Group| {
            group.2.split_whitespace().flat_map(expand).map(move |key| (key, group))
        };
        Keys { known: groups.iter().flat_map(of).collect(), defaults, advisory: Vec::new() }
    }

    /// Names the beginnings of the keys whose items [are advisory](crate::Item::is_advisory).
    pub(crate) fn with_advisory(self, keys: &str) -> Keys {
        Keys { advisory: keys.split_whitespace().flat_map(expand).collect(), ..self }
    }

    pub(crate) fn group(&self, key: &str) -> Option<&'static Group> {
        let matches = |pattern: &str| match pattern.split_once('*') {
            Some((head, _)) => key.starts_with(head) && instance(pattern, key) == key,
            None => pattern == key,
        };
        self.known.iter().find(|(pattern, _)| matches(pattern)).map(|(_, group)| *group)
    }

    /// Marks an unknown key. A misspelt one counts as the nearest key with an unknown value, so that
    /// a typo turns no check off.
    pub(crate) fn check(&self, entry: &mut Entry) {
        if self.group(&entry.key).is_some() {
            return;
        }
        let candidates = self.known.iter().map(|(pattern, _)| instance(pattern, &entry.key));
        if let Some(nearest) = nearest(&entry.key.to_lowercase(), candidates) {
            entry.problem =
                Some(format!("unknown key; did you mean {nearest}? Fix it and plan again"));
            entry.key = nearest;
            return;
        }
        // A stray line may be part of a password.
        let is_key = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._".contains(c);
        if entry.value.is_empty() || !entry.key.chars().all(is_key) {
            entry.subject = "unknown key".to_owned();
        }
        entry.problem = Some(UNKNOWN.to_owned());
    }

    /// Adds an item for each entry.
    pub(crate) fn report(&self, entries: &[Entry], plan: &mut Plan) {
        for entry in entries {
            let verdict = entry.verdict.take();
            let (outcome, detail) = match (&entry.problem, verdict, self.group(&entry.key)) {
                (Some(problem), Some((Outcome::Manual, effect)), _) => {
                    (Outcome::Manual, format!("{problem}. Until then: {effect}"))
                }
                (Some(problem), ..) => (Outcome::Manual, problem.clone()),
                (None, Some(verdict), _) => verdict,
                (None, None, Some(Group(outcome, detail, _))) => (*outcome, (*detail).to_owned()),
                (None, None, None) => (Outcome::Manual, UNKNOWN.to_owned()),
            };
            let is_default = self.defaults.contains(&&*format!("{}={}", entry.key, entry.value));
            let item = plan.note(outcome, entry.origin.clone(), &entry.subject, detail);
            item.vendor_default = is_default && outcome <= Outcome::Changed;
            item.is_advisory = self.advisory.iter().any(|start| entry.key.starts_with(start));
        }
    }
}
