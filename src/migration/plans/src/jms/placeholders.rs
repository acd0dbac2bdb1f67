//! `${name}` and `${name:default}`.

use std::collections::{HashMap, HashSet};

use super::xml::Node;
use crate::{Files, Outcome, Plan};

/// Limits for one value, against definitions that refer to themselves or multiply.
const SUBSTITUTIONS_MAX: usize = 100;
const BYTES_MAX: usize = 64 << 10;

/// Set by the brokers' start scripts. Files are found by the end of their path, so any value will do.
const DIRECTORIES: &str = "activemq.home activemq.base activemq.conf activemq.data artemis.home \
    artemis.instance artemis.instance.etc artemis.URI.instance data.dir";

pub(crate) fn is_unresolved(text: &str) -> bool {
    text.contains("${")
}

pub(crate) struct Placeholders<'a> {
    files: &'a Files<'a>,
    /// From properties files. `--var` overrides them.
    pub(crate) properties: HashMap<String, String>,
}

impl<'a> Placeholders<'a> {
    pub(crate) fn new(files: &'a Files<'a>) -> Placeholders<'a> {
        Placeholders { files, properties: HashMap::new() }
    }

    fn get(&self, name: &str) -> Option<&str> {
        let value = self.files.variables.get(name).or_else(|| self.properties.get(name));
        let directory = || DIRECTORIES.split_whitespace().any(|each| each == name).then_some(".");
        value.map(String::as_str).or_else(directory)
    }

    /// The text with the known values, and the names that have none.
    pub(crate) fn resolve(&self, text: &str) -> (String, Vec<String>) {
        let (mut missing, mut budget) = (Vec::new(), SUBSTITUTIONS_MAX);
        (self.substitute(text, &mut missing, &mut budget), missing)
    }

    fn substitute(&self, text: &str, missing: &mut Vec<String>, budget: &mut usize) -> String {
        let (mut result, mut rest) = (String::new(), text);
        while let Some((before, inner, after)) = split(rest) {
            let (name, default) =
                inner.split_once(':').map_or((inner, None), |(a, b)| (a, Some(b)));
            result.push_str(before);
            match self.get(name).or(default).filter(|_| *budget > 0 && result.len() < BYTES_MAX) {
                Some(value) => {
                    *budget -= 1;
                    result.push_str(&self.substitute(value, missing, budget));
                }
                None => {
                    result.push_str(&format!("${{{name}}}"));
                    missing.push(name.to_owned());
                }
            }
            rest = after;
        }
        result + rest
    }

    /// Resolves all values of a tree. Each missing name gets an item where it is first used.
    pub(crate) fn apply(&self, root: &mut Node, plan: &mut Plan) {
        self.apply_to(root, plan, &mut HashSet::new());
    }

    fn apply_to(&self, node: &mut Node, plan: &mut Plan, reported: &mut HashSet<String>) {
        let (text, missing) = self.resolve(&node.text);
        node.text = text;
        for name in missing.into_iter().filter(|name| reported.insert(name.clone())) {
            let detail = format!("It has no value. Plan again with --var {name}=VALUE.");
            node.note(plan, Outcome::Manual, format!("placeholder ${{{name}}}"), detail);
        }
        node.children.iter_mut().for_each(|child| self.apply_to(child, plan, reported));
    }
}

/// The text before, in and after the first placeholder. A default may contain others.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("${")?;
    let mut depth = 1;
    let end = rest.find(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        depth == 0
    })?;
    Some((before, &rest[..end], &rest[end + 1..]))
}
