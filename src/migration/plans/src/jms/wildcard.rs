//! Destination names with wildcards, and the regular expressions for them.

use std::collections::BTreeMap;
use std::fmt;

use super::NAME_BYTES_MAX;
use super::placeholders::is_unresolved;

/// Keeps the nesting of regular expressions within the limits of their parsers.
const WORDS_MAX: usize = 20;

/// A set of names, whose words are separated by dots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Wildcard {
    /// `None` is any one word.
    words: Vec<Option<String>>,
    /// Whether any number of words may follow, including none.
    has_tail: bool,
}

/// `%u` and `%c` are variables in topic permissions.
pub(crate) fn escape(text: &str) -> String {
    regex::escape(text).replace('%', r"\x25")
}

impl Wildcard {
    pub(crate) const ALL: Wildcard = Wildcard { words: Vec::new(), has_tail: true };

    pub(crate) fn literal(name: &str) -> Wildcard {
        Wildcard { words: name.split('.').map(|word| Some(word.into())).collect(), has_tail: false }
    }

    /// Parses a name in which `one` is any word, and `any` at the end is any number of words.
    ///
    /// # Errors
    /// If it cannot be expressed: a set that contains all names that it may match.
    pub(crate) fn parse(text: &str, one: &str, any: &str) -> Result<Wildcard, Wildcard> {
        let mut parsed = Wildcard::ALL;
        let mut words = text.split('.');
        while let Some(word) = words.next() {
            if word == any {
                return if words.all(|word| word == any) { Ok(parsed) } else { Err(parsed) };
            }
            // In Isthmus these would be wildcards.
            let is_special =
                word.contains(['*', '#', '>']) || word.contains(one) || word.contains(any);
            let is_too_long = text.len() > NAME_BYTES_MAX || parsed.words.len() == WORDS_MAX;
            if word != one && is_special || word.is_empty() || is_unresolved(word) || is_too_long {
                return Err(parsed);
            }
            parsed.words.push((word != one).then(|| word.to_owned()));
        }
        Ok(Wildcard { has_tail: false, ..parsed })
    }

    /// Parses ActiveMQ's syntax.
    pub(crate) fn classic(text: &str) -> Option<Wildcard> {
        Wildcard::parse(text, "*", ">").ok()
    }

    pub(crate) fn is_literal(&self) -> bool {
        !self.has_tail && self.words.iter().all(Option::is_some)
    }

    pub(crate) fn has_tail(&self) -> bool {
        self.has_tail
    }

    /// The first word, unless that is a wildcard.
    pub(crate) fn first_word(&self) -> Option<&str> {
        self.words.first()?.as_deref()
    }

    /// A number that is higher for a subset.
    pub(crate) fn specificity(&self) -> usize {
        self.words.len() + self.words.iter().flatten().count() + usize::from(!self.has_tail)
    }

    pub(crate) fn contains(&self, other: &Wildcard) -> bool {
        self.intersection(other).as_ref() == Some(other)
    }

    pub(crate) fn intersection(&self, other: &Wildcard) -> Option<Wildcard> {
        let (short, long) =
            if self.words.len() <= other.words.len() { (self, other) } else { (other, self) };
        if short.words.len() < long.words.len() && !short.has_tail {
            return None;
        }
        let mut words = long.words.clone();
        for (word, other) in words.iter_mut().zip(&short.words) {
            match (&word, other) {
                (Some(a), Some(b)) if a != b => return None,
                (None, _) => word.clone_from(other),
                _ => {}
            }
        }
        Some(Wildcard { words, has_tail: self.has_tail && other.has_tail })
    }

    /// An unanchored regular expression for the names.
    pub(crate) fn regex(&self) -> String {
        self.regex_with("[^.]+")
    }

    /// The same for the binding keys that match only these names: `a.*` does not allow `a.#`.
    pub(crate) fn regex_of_keys_within(&self) -> String {
        self.regex_with("(?:[^.#][^.]*|#[^.]+)")
    }

    fn regex_with(&self, any_word: &str) -> String {
        if self.words.is_empty() {
            return ".*".to_owned();
        }
        let words = self.words.iter().map(|word| word.as_deref().map_or(any_word.into(), escape));
        words.collect::<Vec<_>>().join(r"\.") + if self.has_tail { r"(?:\..*)?" } else { "" }
    }

    /// The same for all binding keys that may match one of these names, such as `#` or `*.b` for `a.b`.
    pub(crate) fn regex_of_keys_overlapping(&self) -> String {
        if self.words.is_empty() {
            return ".*".to_owned();
        }
        let mut rest = if self.has_tail { r"(?:\..*)?" } else { r"(?:\.#.*)?" }.to_owned();
        for (at, word) in self.words.iter().enumerate().rev() {
            let word =
                word.as_deref().map_or("[^.]*".into(), |it| format!(r"(?:{}|\*)", escape(it)));
            rest = format!("{}(?:#.*|{word}{rest})", if at > 0 { r"\." } else { "" });
        }
        rest
    }
}

/// In ActiveMQ's syntax.
impl fmt::Display for Wildcard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.words.iter().map(|word| word.as_deref().unwrap_or("*"));
        f.write_str(&words.chain(self.has_tail.then_some(">")).collect::<Vec<_>>().join("."))
    }
}

/// A trie that finds wildcards without comparing them all. Results are positions of insertion.
#[derive(Default)]
pub(crate) struct Index {
    ending: Vec<usize>,
    with_tail: Vec<usize>,
    by_word: BTreeMap<String, Index>,
    any_word: Option<Box<Index>>,
}

impl Index {
    pub(crate) fn new<'a>(wildcards: impl IntoIterator<Item = &'a Wildcard>) -> Index {
        let mut index = Index::default();
        wildcards.into_iter().enumerate().for_each(|(at, wildcard)| index.insert(wildcard, at));
        index
    }

    pub(crate) fn insert(&mut self, wildcard: &Wildcard, at: usize) {
        let node = wildcard.words.iter().fold(self, |node, word| match word {
            Some(word) => node.by_word.entry(word.clone()).or_default(),
            None => node.any_word.get_or_insert_default(),
        });
        if wildcard.has_tail { &mut node.with_tail } else { &mut node.ending }.push(at);
    }

    /// Those that match every name of `wildcard`, in order.
    pub(crate) fn containing(&self, wildcard: &Wildcard) -> Vec<usize> {
        self.find(wildcard, false)
    }

    /// Those that match some name of `wildcard`, in order.
    pub(crate) fn overlapping(&self, wildcard: &Wildcard) -> Vec<usize> {
        self.find(wildcard, true)
    }

    fn find(&self, wildcard: &Wildcard, is_partial: bool) -> Vec<usize> {
        let (mut found, mut open) = (Vec::new(), vec![(self, 0)]);
        while let Some((node, depth)) = open.pop() {
            let word = wildcard.words.get(depth);
            found.extend(&node.with_tail);
            if word.is_none() && (is_partial || !wildcard.has_tail) {
                found.extend(&node.ending);
            }
            if word.is_none() && !(is_partial && wildcard.has_tail) {
                continue;
            }
            let deeper = |node| (node, depth + 1);
            open.extend(node.any_word.as_deref().map(deeper));
            match word {
                Some(Some(word)) => open.extend(node.by_word.get(word).map(deeper)),
                _ if is_partial => open.extend(node.by_word.values().map(deeper)),
                _ => {}
            }
        }
        found.sort_unstable();
        found
    }
}
