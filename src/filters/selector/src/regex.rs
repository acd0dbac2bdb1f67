//! The regular expressions of REGEX, REPLACE and SPLIT, with Java's results and bounded cost.

use std::ops::Range;

use isthmus_pattern::Pattern;

/// The longest text that is searched, in bytes. For a longer one the result is unknown.
pub(crate) const SEARCHED_BYTES_MAX: usize = 4096;

/// The longest text that REPLACE and `+` produce, in bytes.
pub(crate) const RESULT_BYTES_MAX: usize = 64 * 1024;

/// The largest compiled expression of REGEX, in bytes. Matching takes size times length at worst.
const MATCHER_BYTES_MAX: usize = 64 * 1024;

/// The same for REPLACE and SPLIT, which search again after each match.
const SEPARATOR_BYTES_MAX: usize = 8 * 1024;

/// Bytes that their searches may cover together. Each may read to the end of the text.
const COVERED_BYTES_MAX: usize = 128 * 1024;

/// Where a match and each of its groups lie.
type Groups = Vec<Option<Range<usize>>>;

/// A compiled regular expression.
#[derive(Clone, Debug)]
pub(crate) struct Regex(Pattern);

impl PartialEq for Regex {
    fn eq(&self, other: &Regex) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

/// Rewrites what means something else in Java: its classes are ASCII, and `\Q…\E` quotes.
fn from_java(java: &str) -> String {
    let (mut out, mut chars) = (String::with_capacity(java.len()), java.chars());
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('d') => out.push_str("[0-9]"),
            Some('D') => out.push_str("[^0-9]"),
            Some('w') => out.push_str("[0-9A-Za-z_]"),
            Some('W') => out.push_str("[^0-9A-Za-z_]"),
            Some('s') => out.push_str(r"[\t-\r\x20]"),
            Some('S') => out.push_str(r"[^\t-\r\x20]"),
            Some('Q') => {
                let rest = chars.as_str();
                let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
                out.extend(quoted.chars().map(|c| format!(r"\x{{{:x}}}", u32::from(c))));
                chars = rest.chars();
            }
            Some(plain @ ('<' | '>')) => out.push(plain),
            other => out.extend(['\\'].into_iter().chain(other)),
        }
    }
    out
}

impl Regex {
    /// Compiles the expression of REGEX.
    pub(crate) fn matcher(java: &str) -> Result<Regex, String> {
        Regex::new(java, MATCHER_BYTES_MAX)
    }

    /// Compiles the expression of REPLACE or SPLIT.
    pub(crate) fn separator(java: &str) -> Result<Regex, String> {
        let regex = Regex::new(java, SEPARATOR_BYTES_MAX)?;
        if regex.0.backtracks() {
            return Err("only REGEX supports look-around and back-references".to_owned());
        }
        Ok(regex)
    }

    fn new(java: &str, bytes_max: usize) -> Result<Regex, String> {
        Pattern::with_size_limit(&from_java(java), bytes_max).map(Regex).map_err(|e| e.to_string())
    }

    /// Whether it matches anywhere in `text`.
    pub(crate) fn is_found(&self, text: &str) -> Option<bool> {
        (text.len() <= SEARCHED_BYTES_MAX).then(|| self.0.try_match(text).ok())?
    }

    /// All matches, in order. Unlike Rust, Java allows an empty match right after another one.
    fn find_all(&self, text: &str) -> Option<Vec<(Range<usize>, Groups)>> {
        if text.len() > SEARCHED_BYTES_MAX {
            return None;
        }
        let (mut all, mut at, mut budget) = (Vec::new(), 0, COVERED_BYTES_MAX);
        while at <= text.len()
            && let Some(groups) = self.0.groups_from(text, at)
        {
            budget = budget.checked_sub(text.len() - at)?;
            let whole = groups.first()?.clone()?;
            at = whole.end;
            if whole.is_empty() {
                at += text[at..].chars().next().map_or(1, char::len_utf8);
            }
            all.push((whole, groups));
        }
        Some(all)
    }

    /// Java's `String.split`.
    pub(crate) fn split<'t>(&self, text: &'t str, limit: i64) -> Option<Vec<&'t str>> {
        let cuts = usize::try_from(limit.saturating_sub(1)).unwrap_or(usize::MAX);
        let (mut parts, mut at) = (Vec::new(), 0);
        let found = self.find_all(text)?.into_iter().map(|(whole, _)| whole);
        for separator in found.filter(|whole| whole.end > 0).take(cuts) {
            parts.push(&text[at..separator.start]);
            at = separator.end;
        }
        parts.push(&text[at..]);
        while limit == 0 && at > 0 && parts.last() == Some(&"") {
            parts.pop();
        }
        Some(parts)
    }

    /// Java's `String.replaceAll`: `$1` is a group, and `\` escapes.
    pub(crate) fn replace(&self, text: &str, replacement: &str) -> Option<String> {
        let (mut out, mut at, mut budget) = (String::new(), 0, RESULT_BYTES_MAX);
        for (whole, groups) in self.find_all(text)? {
            budget = budget.checked_sub(replacement.len())?;
            out.push_str(&text[at..whole.start]);
            at = whole.end;
            let mut chars = replacement.chars();
            while let Some(c) = chars.next() {
                match c {
                    '\\' => out.push(chars.next()?),
                    '$' => {
                        let group = groups.get(chars.next()?.to_digit(10)? as usize)?;
                        let group = &text[group.clone().unwrap_or_default()];
                        budget = budget.checked_sub(group.len())?;
                        out.push_str(group);
                    }
                    c => out.push(c),
                }
            }
        }
        Some(out + &text[at..])
    }
}
