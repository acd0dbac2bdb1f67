//! Which names a pattern can match, and whether it matches all names with a prefix. Both answers err
//! on the side of caution, so that permissions can be checked for names that do not exist yet.

use regex_syntax::hir::literal::{Extractor, Literal};
use regex_syntax::hir::{Dot, Hir, HirKind, Look};

use crate::Pattern;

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
        let Ok(hir) = regex_syntax::parse(pattern) else { return false };
        Pattern::new(&open_ended(&hir, false).to_string()).is_ok_and(|open| open.matches(prefix))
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

/// The part of `hir` whose matches stay matches whatever is appended. `is_closed` if `$` follows it.
fn open_ended(hir: &Hir, is_closed: bool) -> Hir {
    let ignores_the_rest = |hir: &Hir| hir.properties().look_set().remove(Look::Start).is_empty();
    match hir.kind() {
        HirKind::Capture(group) => open_ended(&group.sub, is_closed),
        HirKind::Alternation(all) => {
            Hir::alternation(all.iter().map(|one| open_ended(one, is_closed)).collect())
        }
        HirKind::Concat(parts) => match parts.split_last() {
            Some((last, before)) if *last.kind() == HirKind::Look(Look::End) => {
                open_ended(&Hir::concat(before.to_vec()), true)
            }
            Some((last, before)) if before.iter().all(ignores_the_rest) => {
                Hir::concat(before.iter().cloned().chain([open_ended(last, is_closed)]).collect())
            }
            _ => Hir::fail(),
        },
        HirKind::Repetition(any)
            if (any.min, any.max) == (0, None) && *any.sub == Hir::dot(Dot::AnyCharExceptLF) =>
        {
            Hir::empty()
        }
        _ if !is_closed && ignores_the_rest(hir) => hir.clone(),
        _ => Hir::fail(),
    }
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
