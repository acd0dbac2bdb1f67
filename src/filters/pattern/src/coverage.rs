//! Proves that a pattern matches every name of a set, including names that do not exist yet.
//!
//! The pattern runs over a name with placeholders. In doubt the result is "no", except that words
//! are assumed not to be empty, and names to have no line breaks.

use std::collections::BTreeSet;

use fancy_regex::{Assertion, Expr, LookAround};
use regex_syntax::hir::{Class, HirKind};

/// The limit on the work of one proof.
const STEPS_MAX: usize = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Symbol {
    Char(char),
    /// Any text without a dot.
    Word,
    /// Any text, or none.
    Rest,
}

/// All names of one shape.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NameSet(Vec<Symbol>);

impl NameSet {
    /// Every name that begins with `prefix`.
    pub fn starting_with(prefix: &str) -> NameSet {
        NameSet(prefix.chars().map(Symbol::Char).collect()).and_longer()
    }

    /// `prefix` followed by `words` with dots between them, where `*` stands for any word.
    pub fn of_words(prefix: &str, words: &[&str]) -> NameSet {
        let word = |word: &&str| match *word {
            "*" => vec![Symbol::Word],
            word => word.chars().map(Symbol::Char).collect(),
        };
        let words = Vec::from_iter(words.iter().map(word)).join(&Symbol::Char('.'));
        NameSet(prefix.chars().map(Symbol::Char).chain(words).collect())
    }

    /// These names, followed by anything.
    #[must_use]
    pub fn and_longer(mut self) -> NameSet {
        self.0.push(Symbol::Rest);
        self
    }

    /// The name in which `filler` replaces each variable part.
    pub fn example(&self, filler: char) -> String {
        self.0.iter().map(|symbol| if let Symbol::Char(c) = symbol { *c } else { filler }).collect()
    }

    /// Whether `pattern` is known to match all of them.
    pub fn is_covered_by(&self, pattern: &str) -> bool {
        let Ok(tree) = Expr::parse_tree(pattern) else { return false };
        // A verb can prevent the other alternatives from being tried.
        if tree.expr.has_descendant(|expr| matches!(expr, Expr::BacktrackingControlVerb(_))) {
            return false;
        }
        let mut proof = Proof { name: &self.0, steps: 0 };
        let ends = proof.ends(&tree.expr, (0..=self.0.len()).collect(), Mode::Every);
        !ends.is_empty() && proof.steps <= STEPS_MAX
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Finds only matches that exist in every name.
    Every,
    /// Finds all matches that may exist in some name. One that reaches a placeholder stays there.
    Some,
}

/// Offsets into the symbols of a name.
type Positions = BTreeSet<usize>;

struct Proof<'a> {
    name: &'a [Symbol],
    steps: usize,
}

impl Proof<'_> {
    /// Where matches of `expr` end that begin at one of `starts`.
    fn ends(&mut self, expr: &Expr, mut starts: Positions, mode: Mode) -> Positions {
        self.steps += starts.len();
        if starts.is_empty() || self.steps > STEPS_MAX {
            return Positions::new();
        }
        match (expr, mode) {
            (Expr::Empty, _) => {}
            (Expr::Group(inner), _) => return self.ends(inner, starts, mode),
            (Expr::Concat(parts), _) => {
                return parts.iter().fold(starts, |at, part| self.ends(part, at, mode));
            }
            (Expr::Alt(all), _) => {
                return all.iter().flat_map(|one| self.ends(one, starts.clone(), mode)).collect();
            }
            (Expr::Repeat { child, lo, hi, .. }, _) => {
                return self.repeat(child, (*lo, *hi), starts, mode);
            }
            (Expr::Literal { val, casei: false }, _) => {
                return val
                    .chars()
                    .fold(starts, |at, wanted| self.step(&at, mode, |c| c == wanted));
            }
            (Expr::Assertion(Assertion::StartText), Mode::Every) => starts.retain(|at| *at == 0),
            (Expr::Assertion(Assertion::EndText), _) => {
                starts.retain(|at| match self.name.get(*at) {
                    None => true,
                    Some(Symbol::Word | Symbol::Rest) => mode == Mode::Some,
                    Some(Symbol::Char(_)) => false,
                });
            }
            (Expr::LookAround(inner, LookAround::LookAhead), Mode::Every) => {
                starts.retain(|at| !self.ends(inner, [*at].into(), mode).is_empty());
            }
            (Expr::LookAround(inner, LookAround::LookAheadNeg), Mode::Every) => {
                starts.retain(|at| self.ends(inner, [*at].into(), Mode::Some).is_empty());
            }
            (Expr::Assertion(_) | Expr::LookAround(..), Mode::Some) => {}
            _ => {
                return match (ranges_of(expr), mode) {
                    (Some(ranges), _) => self.step(&starts, mode, |c| includes(&ranges, c, c)),
                    (None, Mode::Every) => Positions::new(),
                    (None, Mode::Some) => (0..=self.name.len()).collect(),
                };
            }
        }
        starts
    }

    /// Matches one character.
    fn step(&self, starts: &Positions, mode: Mode, accepts: impl Fn(char) -> bool) -> Positions {
        let next = |at: &usize| match self.name.get(*at)? {
            Symbol::Char(c) => accepts(*c).then_some(at + 1),
            Symbol::Word | Symbol::Rest => (mode == Mode::Some).then_some(*at),
        };
        starts.iter().filter_map(next).collect()
    }

    fn repeat(
        &mut self,
        child: &Expr,
        (min, max): (usize, usize),
        mut current: Positions,
        mode: Mode,
    ) -> Positions {
        // Only an unbounded repetition of a wide enough class, such as `[^.]+`, spans a placeholder.
        let ranges = ranges_of(child).filter(|_| max == usize::MAX).unwrap_or_default();
        let spans_words = [('\0', '\t'), ('\u{b}', '-'), ('/', char::MAX)]
            .iter()
            .all(|(first, last)| includes(&ranges, *first, *last));
        let spans_rest = spans_words && includes(&ranges, '.', '.');
        let mut ends = Positions::new();
        for count in 0..=max {
            if count >= min {
                current.retain(|at| ends.insert(*at));
            }
            if current.is_empty() {
                break;
            }
            let is_spanned = |at: &&usize| match self.name.get(**at) {
                Some(Symbol::Word) => spans_words,
                Some(Symbol::Rest) => spans_rest && count >= min,
                _ => false,
            };
            let spanned = Vec::from_iter(current.iter().filter(is_spanned).map(|at| at + 1));
            current = self.ends(child, current, mode);
            current.extend(spanned);
        }
        ends
    }
}

/// The characters that `expr` matches, if it matches exactly one.
fn ranges_of(expr: &Expr) -> Option<Vec<(char, char)>> {
    let (Expr::Any { .. } | Expr::Delegate { .. } | Expr::Literal { .. }) = expr else {
        return None;
    };
    let mut text = String::new();
    expr.to_str(&mut text, 0);
    match regex_syntax::parse(&text).ok()?.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            Some(class.iter().map(|range| (range.start(), range.end())).collect())
        }
        HirKind::Literal(literal) => {
            str::from_utf8(&literal.0).ok()?.parse().ok().map(|c| vec![(c, c)])
        }
        _ => None,
    }
}

fn includes(ranges: &[(char, char)], first: char, last: char) -> bool {
    ranges.iter().any(|(start, end)| *start <= first && last <= *end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Pattern;

    #[test]
    fn exclusions_count_only_if_they_can_apply() {
        let names = NameSet::of_words("VT.n.", &["shop", "*"]).and_longer();
        for (pattern, expected) in [
            (r"^VT\.n\.(?!shop\.secret)", false),
            (r"^(?!.*secret)", false),
            (r"^VT\.n\.shop\.[^.]+$", false),
            (r"^.*(?<!\.tmp)$", false),
            (r"^VT\.n\.shop\.(\*|>|#)", false),
            (r"^VT\.n\.(?!payroll)", true),
            (r"(?i)^vt\.\w+\..+$", true),
            (r"^(?:x|(?!amq\.)(?:VT\.[^.]+\.shop(?:\..*)?))$", true),
            (r"^(?!(?:jms-subscription-.*)$)(?s:.*?)(?:^VT\.)", true),
        ] {
            assert_eq!(names.is_covered_by(pattern), expected, "{pattern}");
        }
        assert!(NameSet::of_words("a.", &["*", "b"]).is_covered_by(r"^a\.[^.]+\.b$"));
    }

    #[test]
    fn no_name_contradicts_a_proof() {
        let parts = [
            "",
            "^",
            "$",
            "a",
            r"a\.",
            ".",
            ".*",
            ".+",
            ".{4,}",
            ".{0,3}",
            "[^.]+",
            r"(\..*)?",
            r"\b",
            "(?!a)",
            "(?!.*b$)",
            r"(?!a\.b)",
            "(?!$)",
            "(?!^)",
            "(?=.+)",
            "(?<!b)",
        ];
        let sets = [
            (NameSet::starting_with(""), ["", "a", "b", "a.b", "."]),
            (NameSet::starting_with("a."), ["a.", "a.a", "a.b", "a.b.b", "a.-"]),
            (NameSet::of_words("", &["*", "b"]), ["a.b", "b.b", "-.b", "aaaa.b", "ba.b"]),
        ];
        let mut proofs = 0;
        for number in 0..parts.len().pow(3) {
            let text =
                [0, 1, 2].map(|at| parts[number / parts.len().pow(at) % parts.len()]).concat();
            let covered = sets.iter().filter(|(set, _)| set.is_covered_by(&text));
            let names = Vec::from_iter(covered.flat_map(|(_, names)| names));
            if !names.is_empty() {
                let pattern = Pattern::new(&text).expect("a pattern");
                assert!(names.iter().all(|name| pattern.matches(name)), "{text} {names:?}");
                proofs += 1;
            }
        }
        assert!(proofs > 500, "{proofs}");
    }
}
