//! Proves that one permission pattern allows no more than another (ADR 75).
//!
//! Regular expressions with look-around cannot be compared in general. The inner pattern is therefore
//! widened to a list of names and prefixes, each of which the outer pattern must cover.

use isthmus_pattern::NameSet;
use regex_syntax::hir::{Hir, HirKind, Look};

use crate::Patterns;

/// A pattern with more alternatives is not compared.
const ALTERNATIVES_MAX: usize = 256;

/// The literal text with which one alternative of a pattern begins.
#[derive(Clone, Default)]
struct Beginning {
    is_anchored: bool,
    text: Vec<u8>,
    /// `None` while the text may still grow.
    rest: Option<Rest>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    Nothing,
    Anything,
}

impl Patterns {
    /// Whether `outer` is known to match every name that this pattern matches.
    pub(crate) fn is_within(&self, outer: &Patterns) -> bool {
        if outer.matches_all() || outer.as_str() == self.as_str() {
            return true;
        }
        let hir = regex_syntax::parse(self.as_str()).ok();
        let all = hir.and_then(|hir| extend(vec![Beginning::default()], &hir));
        all.is_some_and(|all| all.iter().all(|each| each.is_covered_by(outer)))
    }
}

impl Beginning {
    fn is_covered_by(&self, outer: &Patterns) -> bool {
        match (str::from_utf8(&self.text), self.rest) {
            (Ok(_), _) if !self.is_anchored => false,
            // No queue or exchange has the empty name.
            (Ok(name), Some(Rest::Nothing)) => name.is_empty() || outer.matches(name),
            (Ok(prefix), _) => NameSet::starting_with(prefix).is_covered_by(outer.as_str()),
            (Err(_), _) => false,
        }
    }
}

/// Appends `hir` to each alternative. The parser limits the depth of the recursion.
fn extend(all: Vec<Beginning>, hir: &Hir) -> Option<Vec<Beginning>> {
    let (mut open, mut done): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.rest.is_none());
    match hir.kind() {
        HirKind::Empty => {}
        HirKind::Look(Look::Start) => {
            open.iter_mut().for_each(|each| each.is_anchored |= each.text.is_empty());
        }
        HirKind::Look(Look::End) => open.iter_mut().for_each(|it| it.rest = Some(Rest::Nothing)),
        HirKind::Literal(literal) => {
            open.iter_mut().for_each(|each| each.text.extend_from_slice(&literal.0));
        }
        HirKind::Capture(group) => open = extend(open, &group.sub)?,
        HirKind::Concat(parts) => open = parts.iter().try_fold(open, extend)?,
        HirKind::Alternation(branches) => {
            open = branches.iter().try_fold(Vec::new(), |mut found, branch| {
                found.extend(extend(open.clone(), branch)?);
                (done.len() + found.len() <= ALTERNATIVES_MAX).then_some(found)
            })?;
        }
        _ => open.iter_mut().for_each(|each| each.rest = Some(Rest::Anything)),
    }
    done.append(&mut open);
    Some(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_patterns_are_compared() {
        for (inner, outer, expected) in [
            ("(?!x)y", ".*", true),
            ("(?!x)y", "(?!x)y", true),
            ("", "^shop-", true),
            ("^shop-eu-.*", "^shop-.*$", true),
            (r"^(shop-\d+|orders)$", "^(shop-|orders$)", true),
            ("^shop-", "^(?!secret)", true),
            ("^se", "^(?!secret)", false),
            ("^orders", "^(shop-|orders$)", false),
            ("shop-", "^shop-", false),
            ("^shop-a|b", "^shop-", false),
            ("^shop-?", "^shop-", false),
            ("(?i)^shop-", "^shop-", false),
            ("(?m)^shop-", "^shop-", false),
            (".*", "^shop-", false),
            ("^a$", "", false),
        ] {
            let is_within = Patterns::new(inner).is_within(&Patterns::new(outer));
            assert_eq!(is_within, expected, "{inner} in {outer}");
        }
    }

    #[test]
    fn no_name_contradicts_a_proof() {
        let parts = ["", "^", "$", "a", "ab", "|", "(b|ab$)", "b?", ".*", "(?!b)"];
        let pairs = parts.map(|a| parts.map(|b| format!("{a}{b}")));
        let texts = ["", "^"].iter().flat_map(|start| {
            pairs.as_flattened().iter().map(move |pair| format!("{start}{pair}"))
        });
        let patterns = Vec::from_iter(texts.map(|text| Patterns::new(&text)));
        let mut proofs = 0;
        for (inner, outer) in patterns.iter().flat_map(|a| patterns.iter().map(move |b| (a, b))) {
            if inner.is_within(outer) {
                proofs += 1;
                for name in ["a", "b", "c", "aa", "ab", "ba", "abb", "aab", "cab"] {
                    assert!(!inner.matches(name) || outer.matches(name), "{inner:?} {outer:?}");
                }
            }
        }
        assert!(proofs > 1000, "{proofs}");
    }
}
