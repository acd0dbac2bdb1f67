//! Sets of routing keys, as topic exchanges describe them.

use self::Word::{Any, One, Text};

/// Limits the work on one intersection, which can be exponential in the number of `#`.
const STEPS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Word<'a> {
    Text(&'a str),
    /// `*`
    One,
    /// `#`
    Any,
}

/// The empty key has no words.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Pattern<'a>(pub(super) Vec<Word<'a>>);

impl<'a> Pattern<'a> {
    pub(super) fn all() -> Pattern<'a> {
        Pattern(vec![Any])
    }

    pub(super) fn exact(key: &'a str) -> Pattern<'a> {
        Pattern(key.split('.').filter(|_| !key.is_empty()).map(Text).collect())
    }

    pub(super) fn topic(key: &'a str) -> Pattern<'a> {
        let word = |word| match word {
            Text("*") => One,
            Text("#") => Any,
            text => text,
        };
        Pattern(Pattern::exact(key).0.into_iter().map(word).collect())
    }

    /// Whether it matches all keys of `other`. Exact for one key; otherwise it errs towards false.
    pub(super) fn covers(&self, other: &Pattern<'_>) -> bool {
        // Whether the words so far match each prefix of `other`.
        let mut reached = vec![false; other.0.len() + 1];
        reached[0] = true;
        for word in &self.0 {
            if *word == Any {
                (1..reached.len()).for_each(|at| reached[at] |= reached[at - 1]);
                continue;
            }
            for (at, given) in other.0.iter().enumerate().rev() {
                reached[at + 1] = reached[at] && *given != Any && (*word == One || word == given);
            }
            reached[0] = false;
        }
        reached[other.0.len()]
    }

    /// The keys that match both; `None` if that is too complex.
    pub(super) fn intersection(&self, other: &Pattern<'a>) -> Option<Vec<Pattern<'a>>> {
        if self.covers(other) {
            return Some(vec![other.clone()]);
        } else if other.covers(self) {
            return Some(vec![self.clone()]);
        }
        let (mut found, mut open) = (Vec::new(), vec![(Vec::new(), &self.0[..], &other.0[..])]);
        for _ in 0..STEPS_MAX {
            let Some((done, a, b)) = open.pop() else { return Some(found) };
            let with = |word: Word<'a>| {
                let is_repeated = word == Any && done.last() == Some(&Any);
                done.iter().copied().chain((!is_repeated).then_some(word)).collect::<Vec<_>>()
            };
            match (a.first().copied(), b.first().copied()) {
                (None, None) => found.push(Pattern(done)),
                (Some(Any), Some(Any)) => {
                    open.extend([(with(Any), &a[1..], b), (with(Any), a, &b[1..])]);
                }
                (Some(Any), next) => {
                    open.extend(next.map(|word| (with(word), a, &b[1..])));
                    open.push((done, &a[1..], b));
                }
                (_, Some(Any)) => open.push((done, b, a)),
                (Some(x), Some(y)) if x == y || x == One || y == One => {
                    open.push((with(if x == One { y } else { x }), &a[1..], &b[1..]));
                }
                _ => {}
            }
        }
        None
    }
}
