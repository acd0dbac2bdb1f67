//! Patterns that only list names and prefixes, such as `^devices\.d7(\.|$)`.
//!
//! Each device of a fleet has its own patterns, and compiled ones would take more memory than its
//! connection.

use regex_syntax::hir::{Hir, HirKind, Look};

/// With more alternatives, a compiled pattern is faster.
const ALTERNATIVES_MAX: usize = 16;

/// Matches the same names as the pattern that it was created from.
#[derive(Clone, Debug)]
pub struct Literals(Box<[Alternative]>);

#[derive(Clone, Debug, Default)]
struct Alternative {
    has_start: bool,
    text: Vec<u8>,
    has_end: bool,
}

impl Literals {
    /// `None` if `pattern` is invalid, or needs a [`Pattern`](crate::Pattern).
    pub fn new(pattern: &str) -> Option<Literals> {
        let all = extend(vec![Alternative::default()], &regex_syntax::parse(pattern).ok()?)?;
        all.iter().all(|each| each.has_start).then(|| Literals(all.into()))
    }

    /// Whether `name` matches.
    pub fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|each| {
            let rest = name.as_bytes().strip_prefix(each.text.as_slice());
            rest.is_some_and(|rest| rest.is_empty() || !each.has_end)
        })
    }
}

/// Appends `hir` to each alternative. The parser limits the depth of the recursion.
fn extend(mut all: Vec<Alternative>, hir: &Hir) -> Option<Vec<Alternative>> {
    match hir.kind() {
        HirKind::Empty => {}
        HirKind::Look(Look::Start) if all.iter().all(|each| each.text.is_empty()) => {
            all.iter_mut().for_each(|each| each.has_start = true);
        }
        HirKind::Look(Look::End) => all.iter_mut().for_each(|each| each.has_end = true),
        HirKind::Literal(literal) if all.iter().all(|each| !each.has_end) => {
            all.iter_mut().for_each(|each| each.text.extend_from_slice(&literal.0));
        }
        HirKind::Capture(group) => return extend(all, &group.sub),
        HirKind::Concat(parts) => return parts.iter().try_fold(all, extend),
        HirKind::Alternation(branches) => {
            return branches.iter().try_fold(Vec::new(), |mut found, branch| {
                found.extend(extend(all.clone(), branch)?);
                (found.len() <= ALTERNATIVES_MAX).then_some(found)
            });
        }
        _ => return None,
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_match_what_the_regular_expression_matches() {
        let parts = ["", "^", "$", "a", r"\.", r"(\.|$)", "|", "(ab|^b)", "(?i)", "(?m)", "a*"];
        let pairs = parts.map(|a| parts.map(|b| format!("{a}{b}")));
        let mut compared = 0;
        for (start, pair) in
            ["", "^", "^a"].iter().flat_map(|it| pairs.as_flattened().iter().map(move |p| (it, p)))
        {
            let pattern = format!("{start}{pair}");
            let Some(literals) = Literals::new(&pattern) else { continue };
            let regex = regex::Regex::new(&pattern).expect("valid");
            for name in ["", "a", "A", "aa", "a.", "a.b", "ab", "b", "ba", ".", "a\n", "\na"] {
                assert_eq!(literals.matches(name), regex.is_match(name), "{pattern} {name:?}");
            }
            compared += 1;
        }
        assert!(compared > 50, "{compared}");
    }
}
