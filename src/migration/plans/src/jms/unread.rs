//! Reports the elements and attributes that no other part of a plan has read.

use super::xml::{Node, State};
use crate::{Outcome, Plan};

/// Settings that need no translation. Names are separated by whitespace.
pub(crate) struct Known {
    pub(crate) parents: &'static str,
    pub(crate) names: &'static str,
    pub(crate) outcome: Outcome,
    pub(crate) detail: &'static str,
}

pub(crate) const fn known(
    parents: &'static str,
    outcome: Outcome,
    names: &'static str,
    detail: &'static str,
) -> Known {
    Known { parents, names, outcome, detail }
}

/// What a plan knows about a broker's configuration format.
pub(crate) struct Catalog {
    pub(crate) known: &'static [Known],
    /// The names in the vendor's template: `name` with any value, or `name=value` with `_` for a space.
    pub(crate) template: &'static str,
}

impl Catalog {
    pub(crate) fn has_in_template(&self, name: &str, value: &str) -> bool {
        self.template.split_whitespace().any(|entry| match entry.split_once('=') {
            Some((key, expected)) => key == name && expected == value.replace(' ', "_"),
            None => entry == name,
        })
    }

    /// Whether everything in `node` is as in the vendor's template.
    pub(crate) fn is_template(&self, node: &Node) -> bool {
        self.has_in_template(&node.name, &node.text)
            && node.children.iter().all(|child| self.is_template(child))
    }

    /// The outcome and the detail for `name` in `parent`. `expected` are further valid names.
    pub(crate) fn describe(
        &self,
        parent: &str,
        name: &str,
        expected: &[&str],
    ) -> (Outcome, String) {
        let has = |names: &str, name| names.split_whitespace().any(|each| each == name);
        let here = || self.known.iter().filter(|known| has(known.parents, parent));
        if let Some(known) = here().find(|known| has(known.names, name)) {
            return (known.outcome, known.detail.to_owned());
        }
        let names = here().flat_map(|known| known.names.split_whitespace());
        let distances = names
            .chain(expected.iter().copied())
            .map(|each| (strsim::osa_distance(each, name), each));
        let detail = match distances.min().filter(|(distance, _)| *distance <= 2) {
            Some((0, _)) => "It is repeated or in an unexpected form, and was not imported.".into(),
            Some((_, similar)) => {
                format!("Unknown setting; did you mean {similar}? It was not imported.")
            }
            None => "Unknown setting. It was not imported: check whether you need it.".into(),
        };
        (Outcome::Manual, detail)
    }

    /// Adds an item for each unread node in `parent`. Values are left out: any may be a secret.
    pub(crate) fn report(&self, parent: &Node, plan: &mut Plan) {
        for node in &parent.children {
            let (outcome, detail) = match node.state.get() {
                State::Covered => continue,
                State::Read => {
                    self.report(node, plan);
                    continue;
                }
                State::Invalid(expected) => {
                    (Outcome::Manual, format!("The value is not {expected}, and was ignored."))
                }
                State::Unread => self.describe(&parent.name, &node.name, &parent.expected.borrow()),
            };
            let subject = match node.peek("name").or_else(|| node.peek("id")) {
                _ if node.is_attribute => format!("{} {}", parent.name, node.name),
                Some(name) => format!("{} {}", node.name, name.text),
                None => node.name.clone(),
            };
            let is_default = outcome != Outcome::Manual && self.is_template(node);
            node.note(plan, outcome, subject, detail).vendor_default = is_default;
        }
    }
}
