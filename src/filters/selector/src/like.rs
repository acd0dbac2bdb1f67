//! Patterns of LIKE: `%` for any number of characters, `_` for one.
//!
//! Both the pattern and the text may be long and repetitive, and the broker waits for the result.
//! So each part between two `%` is found in one pass over the text, without going back.

use memchr::memmem;

/// How many searches for a plain text take as long as one for a [`Block`].
pub(crate) const MASKED_PASSES: usize = 32;

/// Consecutive characters; `None` matches any.
type Chars = Vec<Option<char>>;

/// A parsed pattern.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Pattern {
    /// What comes before the first `%`: all of it if there is none.
    start: Chars,
    /// What comes between two `%`, in order.
    between: Vec<Stretch>,
    /// What comes after the last `%`; `None` if there is none.
    end: Option<Chars>,
}

/// The characters between two `%`.
#[derive(Clone, Debug, PartialEq)]
enum Stretch {
    Text(String),
    /// With a `_` somewhere.
    Masked {
        blocks: Vec<Block>,
        /// The bit of its last character, in the last block.
        last: u64,
    },
}

/// Up to 64 characters of a stretch as bits; the first is the lowest bit.
#[derive(Clone, Debug, Default, PartialEq)]
struct Block {
    /// The positions where any character matches.
    any: u64,
    /// The positions of each other character, sorted by character.
    each: Vec<(char, u64)>,
}

impl Pattern {
    /// Parses a pattern, in which a character after `escape` is taken literally. `None` if the
    /// pattern ends with `escape`.
    pub(crate) fn new(text: &str, escape: Option<char>) -> Option<Pattern> {
        let (mut stretches, mut stretch, mut chars) = (Vec::new(), Chars::new(), text.chars());
        while let Some(c) = chars.next() {
            match c {
                c if Some(c) == escape => stretch.push(Some(chars.next()?)),
                '%' => stretches.push(std::mem::take(&mut stretch)),
                '_' => stretch.push(None),
                c => stretch.push(Some(c)),
            }
        }
        if stretches.is_empty() {
            return Some(Pattern { start: stretch, between: Vec::new(), end: None });
        }
        let start = stretches.remove(0);
        let between = stretches.iter().filter(|stretch| !stretch.is_empty());
        let between = between.map(|stretch| Stretch::new(stretch)).collect();
        Some(Pattern { start, between, end: Some(stretch) })
    }

    /// Whether the whole `text` matches.
    pub(crate) fn matches(&self, text: &str) -> bool {
        let Some(text) = without_start(text, &self.start) else { return false };
        let Some(end) = &self.end else { return text.is_empty() };
        let Some(text) = without_end(text, end) else { return false };
        // The earliest match is the best: it leaves the most text for the next stretches.
        self.between.iter().try_fold(text, |text, stretch| stretch.text_after(text)).is_some()
    }

    /// How many searches for a plain text take as long as matching this pattern at most.
    pub(crate) fn passes(&self) -> usize {
        let passes = |stretch: &Stretch| match stretch {
            Stretch::Text(_) => 1,
            Stretch::Masked { blocks, .. } => blocks.len() * MASKED_PASSES,
        };
        // Each search begins where the one before ended, so together they read the text once.
        self.between.iter().map(passes).max().unwrap_or(0)
    }
}

fn without_start<'a>(text: &'a str, start: &Chars) -> Option<&'a str> {
    let mut rest = text.chars();
    start.iter().all(|wanted| fits(*wanted, rest.next())).then_some(rest.as_str())
}

fn without_end<'a>(text: &'a str, end: &Chars) -> Option<&'a str> {
    let mut rest = text.chars();
    end.iter().rev().all(|wanted| fits(*wanted, rest.next_back())).then_some(rest.as_str())
}

fn fits(wanted: Option<char>, c: Option<char>) -> bool {
    c.is_some() && (wanted.is_none() || wanted == c)
}

impl Stretch {
    fn new(chars: &[Option<char>]) -> Stretch {
        match chars.iter().copied().collect() {
            Some(text) => Stretch::Text(text),
            None => Stretch::Masked {
                blocks: chars.chunks(64).map(Block::new).collect(),
                last: 1 << ((chars.len() - 1) % 64),
            },
        }
    }

    /// The part of `text` after the first match of this stretch.
    fn text_after<'a>(&self, text: &'a str) -> Option<&'a str> {
        let (blocks, last) = match self {
            Stretch::Text(wanted) => {
                let at = memmem::find(text.as_bytes(), wanted.as_bytes())?;
                return text.get(at + wanted.len()..);
            }
            Stretch::Masked { blocks, last } => (blocks, *last),
        };
        // The Shift-And algorithm: a bit is set if the text up to here ends with the stretch up to
        // that bit.
        let mut begun = vec![0_u64; blocks.len()];
        for (at, c) in text.char_indices() {
            let (mut carry, mut ends) = (1, 0);
            for (begun, block) in begun.iter_mut().zip(blocks) {
                ends = (*begun << 1 | carry) & block.places(c);
                carry = *begun >> 63;
                *begun = ends;
            }
            if ends & last != 0 {
                return text.get(at + c.len_utf8()..);
            }
        }
        None
    }
}

impl Block {
    fn new(chars: &[Option<char>]) -> Block {
        let mut block = Block::default();
        for (i, c) in chars.iter().enumerate() {
            let Some(c) = *c else {
                block.any |= 1 << i;
                continue;
            };
            match block.each.binary_search_by_key(&c, |(c, _)| *c) {
                Ok(at) => block.each[at].1 |= 1 << i,
                Err(at) => block.each.insert(at, (c, 1 << i)),
            }
        }
        block
    }

    /// The positions where `c` matches.
    fn places(&self, c: char) -> u64 {
        let own = self.each.binary_search_by_key(&c, |(c, _)| *c);
        self.any | own.map_or(0, |at| self.each[at].1)
    }
}
