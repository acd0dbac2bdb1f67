//! `LIKE`, `SIMILAR TO` and Java's regular expressions.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use arrow::datatypes::DataType;
use datafusion_common::{Result, exec_datafusion_err, exec_err};
use regex::{Regex, RegexBuilder};

use super::kernel::{Row, map, map_text};
use super::types::all_to;
use super::{Typed, is_among, misuse, unsupported};

pub const NAMES: &str =
    "$like $similar regexp regexp_extract regexp_replace regexp_count regexp_instr";

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    let texts = || all_to(arguments, &DataType::Utf8);
    match (name, arguments) {
        // DataFusion is faster, but has a default escape, and its `_` matches a line break.
        ("$like", [text, pattern])
            if pattern.constant_text().is_some_and(|it| !it.contains(['_', '\\'])) =>
        {
            Ok(Typed::condition(text.text()?.expr.like(pattern.expr.clone())))
        }
        ("$like" | "$similar", [text, _] | [text, _, _]) => {
            let (is_like, has_escape) = (name == "$like", arguments.len() == 3);
            let pattern = map_text(name, &texts()?[1..], move |row| {
                let escape = has_escape.then(|| row.text(1));
                Ok(Some(translate(row.text(0), escape, is_like)?.into()))
            })?;
            call("regexp", &[text.clone(), pattern])
        }
        ("regexp", [_, pattern]) => {
            let cache = Cache::new(pattern)?;
            map(name, &texts()?, &DataType::Boolean, move |row| {
                cache.with(row, |regex| {
                    Ok(Some(!row.text(1).is_empty() && regex.is_match(row.text(0))))
                })
            })
        }
        ("regexp_extract", [text, pattern]) => {
            call(name, &[text.clone(), pattern.clone(), Typed::literal(0)])
        }
        ("regexp_extract", [text, pattern, group]) => {
            let cache = Cache::new(pattern)?;
            map_text(name, &[text.text()?, pattern.text()?, group.integer()?], move |row| {
                let groups = cache.with(row, |regex| Ok(regex.captures(row.text(0))))?;
                let group =
                    groups.and_then(|it| it.get(u16::try_from(row.integer(2)).ok()?.into()));
                Ok(group.map(|it| it.as_str().into()))
            })
        }
        ("regexp_replace", [_, pattern, _]) => {
            let cache = Cache::new(pattern)?;
            map_text(name, &texts()?, move |row| {
                cache.with(row, |regex| Ok(Some(replace(regex, row.text(0), row.text(2))?.into())))
            })
        }
        ("regexp_count" | "regexp_instr", _) => unsupported(name, "REGEXP or REGEXP_EXTRACT"),
        _ => misuse(name, arguments),
    }
}

/// A pattern of `LIKE` or `SIMILAR TO` as a regular expression.
fn translate(pattern: &str, escape: Option<&str>, is_like: bool) -> Result<String> {
    let Ok(escape) = escape.map(str::parse::<char>).transpose() else {
        return exec_err!("ESCAPE takes one character");
    };
    let (mut out, mut letters, mut is_in_class) = (String::new(), pattern.chars(), false);
    while let Some(letter) = letters.next() {
        match letter {
            _ if Some(letter) == escape => match letters.next() {
                Some(next) => out += &regex::escape(&next.to_string()),
                None => return exec_err!("the pattern '{pattern}' ends with its escape character"),
            },
            '\\' => out += r"\\",
            _ if is_like && !['%', '_'].contains(&letter) => {
                out += &regex::escape(&letter.to_string())
            }
            ':' if out.ends_with('[') => {
                return exec_err!(
                    "SIMILAR TO does not take named classes: use a range such as [a-z]"
                );
            }
            '%' if !is_in_class => out += "(?s:.*)",
            '_' if !is_in_class => out.push('.'),
            '$' => out += r"\$",
            _ => {
                is_in_class = letter == '[' || is_in_class && letter != ']';
                out.push(letter);
            }
        }
    }
    Ok(format!(r"\A(?:{out})\z"))
}

struct Compiled {
    regex: Regex,
    has_end_anchor: bool,
}

/// The names in `\p{…}` that match only ASCII in Java.
const POSIX_CLASSES: &str =
    "Alnum Alpha Blank Cntrl Digit Graph Lower Print Punct Space Upper XDigit";

/// Translates or refuses what the `regex` crate reads differently. Java's classes match only ASCII.
fn compile(pattern: &str) -> Result<Compiled> {
    let refusal = |reason: &str| {
        exec_datafusion_err!("the regular expression '{pattern}' cannot be used: {reason}")
    };
    let is_cased = |it: char| !it.is_ascii() && (it.is_lowercase() || it.is_uppercase());
    let mut flags = pattern.split("(?").skip(1).filter_map(|it| it.split([')', ':', '<']).next());
    if flags.any(|it| it.contains('i') && !it.contains('u')) && pattern.contains(is_cased) {
        return Err(refusal("(?i) ignores the case of ASCII only, so use (?iu)"));
    }
    let (mut out, mut letters) = (String::new(), pattern.chars());
    let (mut has_end_anchor, mut is_in_class) = (false, false);
    while let Some(letter) = letters.next() {
        has_end_anchor |= letter == '$' && !is_in_class;
        is_in_class = letter == '[' || is_in_class && letter != ']';
        match (letter, letters.clone().next(), is_in_class) {
            ('*' | '+' | '?' | '}', Some('+'), false) => {
                return Err(refusal("possessive quantifiers are not supported"));
            }
            ('-', Some('-'), true) | ('~', Some('~'), true) => {
                return Err(refusal("escape a repeated - or ~ in a class with a backslash"));
            }
            _ => {}
        }
        match (letter == '\\').then(|| letters.next()).flatten() {
            Some(kind @ ('p' | 'P' | 'x')) if letters.as_str().starts_with('{') => {
                let name: String = letters.by_ref().skip(1).take_while(|it| *it != '}').collect();
                out += &match (kind, is_among(&name, POSIX_CLASSES)) {
                    ('p', true) => format!("[[:{}:]]", name.to_lowercase()),
                    ('P', true) => format!("[[:^{}:]]", name.to_lowercase()),
                    _ => format!(r"\{kind}{{{name}}}"),
                };
            }
            Some('v') => out += r"[\n-\r\x85\u2028\u2029]",
            Some('d') => out += "[0-9]",
            Some('D') => out += "[^0-9]",
            Some('w') => out += "[[:word:]]",
            Some('W') => out += "[[:^word:]]",
            Some('s') => out += "[[:space:]]",
            Some('S') => out += "[[:^space:]]",
            Some(literal @ ('<' | '>')) => out.push(literal),
            Some(other) => out.extend([letter, other]),
            None => out.push(letter),
        }
    }
    let regex = RegexBuilder::new(&out)
        .crlf(true)
        .build()
        .map_err(|error| refusal(error.to_string().rsplit("error: ").next().unwrap_or_default()))?;
    Ok(Compiled { regex, has_end_anchor })
}

/// Patterns from a reference table alternate from row to row.
struct Cache(Mutex<BTreeMap<String, Compiled>>);

const CACHED_MAX: usize = 100;

impl Cache {
    fn new(pattern: &Typed) -> Result<Cache> {
        let constant = pattern.constant_text().map(|it| Ok((it.into(), compile(it)?)));
        Ok(Cache(Mutex::new(constant.into_iter().collect::<Result<_>>()?)))
    }

    /// The row's first arguments are the text and the pattern.
    fn with<T>(&self, row: Row<'_>, search: impl FnOnce(&Regex) -> Result<T>) -> Result<T> {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !cache.contains_key(row.text(1)) {
            if cache.len() == CACHED_MAX {
                cache.pop_last();
            }
            cache.insert(row.text(1).into(), compile(row.text(1))?);
        }
        let compiled = &cache[row.text(1)];
        // Java's `$` also matches before it, which would need lookahead.
        if compiled.has_end_anchor && row.text(0).ends_with(['\n', '\r']) {
            return exec_err!(r"$ cannot be used on text that ends with a line break: use \s*\z");
        }
        search(&compiled.regex)
    }
}

/// Unlike `Regex::replace_all`, Java finds an empty match directly after another match.
fn replace(regex: &Regex, text: &str, new: &str) -> Result<String> {
    let (mut out, mut copied, mut next) = (String::new(), 0, 0);
    while let Some(found) = regex.find_at(text, next) {
        out.extend([&text[copied..found.start()], new]);
        (copied, next) = (found.end(), found.end());
        match text[next..].chars().next() {
            _ if !found.is_empty() => {}
            Some(letter) if letter.len_utf16() > 1 && !new.is_empty() => {
                return exec_err!("the pattern matches empty text, which would split '{letter}'");
            }
            Some(letter) => next += letter.len_utf8(),
            None => break,
        }
    }
    Ok(out + &text[copied..])
}
