//! Which names a pattern can match, and whether it matches all names with a prefix. Both answers err
//! on the side of caution, so that permissions can be checked for names that do not exist yet.

use regex_syntax::hir::literal::{Extractor, Literal};
use regex_syntax::hir::{Hir, HirKind, Look};

use crate::{NameSet, Pattern};

/// A set of names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Names {
    /// One name.
    Exactly(String),
    /// Every name with this prefix.
    StartingWith(String),
}

impl Pattern {
    /// Sets that together contain every name that matches.
    pub fn names(&self) -> Vec<Names> {
        anchored_names(self.as_str()).unwrap_or_else(|| vec![Names::StartingWith(String::new())])
    }

    /// Whether `pattern` is known to match every name that begins with `prefix`.
    pub fn covers(pattern: &str, prefix: &str) -> bool {
        NameSet::starting_with(prefix).is_covered_by(pattern)
    }
}

fn anchored_names(pattern: &str) -> Option<Vec<Names>> {
    let hir = regex_syntax::parse(pattern).ok()?;
    let each: Option<Vec<_>> = by_ending(&hir).iter().map(names_of).collect();
    Some(each?.concat())
}

/// `hir` once for each alternative that it ends with, as `(\.|$)`: only some of them may close it.
fn by_ending(hir: &Hir) -> Vec<Hir> {
    if let HirKind::Concat(parts) = hir.kind()
        && let Some((last, before)) = parts.split_last()
        && let HirKind::Alternation(all) = match last.kind() {
            HirKind::Capture(group) => group.sub.kind(),
            other => other,
        }
    {
        let with = |end: &Hir| Hir::concat(before.iter().chain([end]).cloned().collect());
        return all.iter().map(with).collect();
    }
    vec![hir.clone()]
}

fn names_of(hir: &Hir) -> Option<Vec<Names>> {
    if !hir.properties().look_set_prefix().contains(Look::Start) {
        return None;
    }
    let is_closed = hir.properties().look_set_suffix().contains(Look::End);
    let names = |literal: &Literal| {
        // A long literal may be cut within a character.
        let chunk = literal.as_bytes().utf8_chunks().next();
        let text = chunk.map_or("", |chunk| chunk.valid()).to_owned();
        if is_closed && literal.is_exact() {
            Names::Exactly(text)
        } else {
            Names::StartingWith(text)
        }
    };
    Some(Extractor::new().extract(hir).literals()?.iter().map(names).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_contain_all_that_can_match() {
        let names = |pattern| Pattern::new(pattern).expect("a pattern").names();
        let exactly = |name: &str| Names::Exactly(name.to_owned());
        let from = |name: &str| Names::StartingWith(name.to_owned());
        assert_eq!(names("^a\\.b$"), [exactly("a.b")]);
        assert_eq!(names("^(ab|cd)$"), [exactly("ab"), exactly("cd")]);
        assert_eq!(names("^a\\..*$"), [from("a.")]);
        assert_eq!(names("^ab"), [from("ab")]);
        assert_eq!(names("^a(\\.|$)"), [from("a."), exactly("a")]);
        for wide in ["ab", ".*", "^ab|cd", "^(?!a)", "(?m)^ab", "^.b$"] {
            assert_eq!(names(wide), [from("")], "{wide}");
        }
    }

    #[test]
    fn a_pattern_covers_a_prefix_only_if_nothing_after_it_matters() {
        for pattern in [".*", "^.*$", "^a\\.", "^a\\..*$", "^(x|a\\..*)$", "^x$|^a", "\\.b"] {
            assert!(Pattern::covers(pattern, "a.b"), "{pattern}");
        }
        for pattern in
            ["^$", "^a\\.b$", "^a\\.b\\b", "^a\\.bc", "^a\\.[a-z]*$", "^(?!a\\.bc)", "b.*c"]
        {
            assert!(!Pattern::covers(pattern, "a.b"), "{pattern}");
        }
    }
}
