//! Erlang terms, as in `advanced.config` and `enabled_plugins`.

use winnow::Parser;
use winnow::combinator::{alt, fail, opt, repeat};
use winnow::error::{ContextError, StrContext};
use winnow::token::{any, take_till, take_while};

use crate::conf::placeholders;

/// Deeper terms are refused, so that the stack is bounded.
const DEPTH_MAX: usize = 48;

type Parsed<T> = Result<T, ContextError>;

pub(super) struct Term<'t> {
    pub(super) kind: Kind<'t>,
    /// The term as it is written: a part of the parsed text.
    pub(super) source: &'t str,
}

pub(super) enum Kind<'t> {
    /// An atom, a number, or an unresolved placeholder.
    Word(String),
    /// A string or a binary.
    Text(String),
    List(Vec<Term<'t>>),
    Tuple(Vec<Term<'t>>),
    /// Its keys and values, as tuples of two.
    Map(Vec<Term<'t>>),
}

/// Where a text stops being a term, and what was expected. It quotes nothing.
pub(super) struct SyntaxError {
    pub(super) offset: usize,
    pub(super) what: String,
}

impl<'t> Term<'t> {
    /// The text of a word, a string or a binary.
    pub(super) fn text(&self) -> Option<&str> {
        match &self.kind {
            Kind::Word(text) | Kind::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The members of a list or a map.
    pub(super) fn list(&self) -> Option<&[Term<'t>]> {
        match &self.kind {
            Kind::List(members) | Kind::Map(members) => Some(members),
            _ => None,
        }
    }

    /// The members of a tuple; none for other terms.
    pub(super) fn tuple(&self) -> &[Term<'t>] {
        match &self.kind {
            Kind::Tuple(members) => members,
            _ => &[],
        }
    }

    /// `{Key, Value}`
    pub(super) fn pair(&self) -> Option<(&str, &Term<'t>)> {
        let [key, value] = self.tuple() else { return None };
        Some((key.text()?, value))
    }

    /// The value for `key` in a list of pairs.
    pub(super) fn get(&self, key: &str) -> Option<&Term<'t>> {
        let mut pairs = self.list()?.iter().filter_map(Term::pair);
        pairs.find(|(name, _)| *name == key).map(|(_, value)| value)
    }

    /// Its offset in the parsed text.
    pub(super) fn offset(&self, text: &str) -> usize {
        self.source.as_ptr().addr() - text.as_ptr().addr()
    }
}

/// Parses one term, which a full stop may follow.
pub(super) fn parse(text: &str) -> Result<Term<'_>, SyntaxError> {
    let mut input = text;
    document(&mut input).map_err(|error| {
        let expected = error.context().next().map(|context| match context {
            StrContext::Label(label) => *label,
            _ => "a term",
        });
        let what = format!("invalid Erlang term: expected {}", expected.unwrap_or("a term"));
        SyntaxError { offset: text.len() - input.len(), what }
    })
}

fn document<'t>(input: &mut &'t str) -> Parsed<Term<'t>> {
    let term = term(input, 0)?;
    skips(input, ".")?;
    blanks(input)?;
    if input.is_empty() { Ok(term) } else { expected(input, "the end of the file") }
}

fn expected<T>(input: &mut &str, what: &'static str) -> Parsed<T> {
    fail.context(StrContext::Label(what)).parse_next(input)
}

/// Skips white space and comments.
fn blanks(input: &mut &str) -> Parsed<()> {
    let comment = ('%', take_till(0.., '\n')).void();
    repeat(0.., alt((take_while(1.., char::is_whitespace).void(), comment))).parse_next(input)
}

/// Skips `token` if it is next.
fn skips(input: &mut &str, token: &'static str) -> Parsed<bool> {
    blanks(input)?;
    Ok(opt(token).parse_next(input)?.is_some())
}

fn term<'t>(input: &mut &'t str, depth: usize) -> Parsed<Term<'t>> {
    blanks(input)?;
    if depth > DEPTH_MAX {
        return expected(input, "fewer levels of nesting");
    }
    let start = *input;
    let member = |input: &mut &'t str| term(input, depth + 1);
    let kind = if let Some(length) = placeholders::leading(start) {
        *input = &start[length..];
        Kind::Word(start[..length].to_owned())
    } else if skips(input, "[")? {
        Kind::List(members(input, "]", "',' or ']'", member)?)
    } else if skips(input, "{")? {
        Kind::Tuple(members(input, "}", "',' or '}'", member)?)
    } else if skips(input, "#{")? {
        Kind::Map(members(input, "}", "',' or '}'", |input| association(input, depth + 1))?)
    } else if skips(input, "<<")? {
        Kind::Text(members(input, ">>", "',' or '>>'", segment)?.concat())
    } else if start.starts_with('"') {
        Kind::Text(strings(input)?)
    } else if start.starts_with('\'') {
        Kind::Word(quoted(input)?)
    } else {
        Kind::Word(word(input)?.to_owned())
    };
    Ok(Term { kind, source: &start[..start.len() - input.len()] })
}

fn members<'t, T>(
    input: &mut &'t str,
    end: &'static str,
    what: &'static str,
    mut member: impl FnMut(&mut &'t str) -> Parsed<T>,
) -> Parsed<Vec<T>> {
    let mut all = Vec::new();
    while !skips(input, end)? {
        if !all.is_empty() && !skips(input, ",")? {
            return expected(input, what);
        }
        all.push(member(input)?);
    }
    Ok(all)
}

fn association<'t>(input: &mut &'t str, depth: usize) -> Parsed<Term<'t>> {
    let key = term(input, depth)?;
    if !skips(input, "=>")? {
        return expected(input, "'=>'");
    }
    Ok(Term { source: key.source, kind: Kind::Tuple(vec![key, term(input, depth)?]) })
}

/// A part of a binary: a string or a byte.
fn segment(input: &mut &str) -> Parsed<String> {
    blanks(input)?;
    let text = match input.starts_with('"') {
        true => strings(input)?,
        false => match word(input)?.parse::<u8>() {
            Ok(byte) => char::from(byte).to_string(),
            Err(_) => return expected(input, "a string or a byte"),
        },
    };
    skips(input, "/utf8")?;
    Ok(text)
}

/// Adjacent strings are one.
fn strings(input: &mut &str) -> Parsed<String> {
    let mut text = String::new();
    while input.starts_with('"') {
        text += &quoted(input)?;
        blanks(input)?;
    }
    Ok(text)
}

fn quoted(input: &mut &str) -> Parsed<String> {
    let start = *input;
    let quote: char = any.parse_next(input)?;
    let mut text = String::new();
    loop {
        text.push_str(take_till(0.., [quote, '\\']).parse_next(input)?);
        match opt(any).parse_next(input)? {
            Some('\\') => text.extend(opt(any).parse_next(input)?.map(unescaped)),
            Some(_) => return Ok(text),
            None => {
                *input = start;
                return expected(input, "a closing quote");
            }
        }
    }
}

/// As in Erlang, a backslash before another character is dropped.
fn unescaped(escaped: char) -> char {
    match escaped {
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        's' => ' ',
        'b' => '\x08',
        'd' => '\x7f',
        'e' => '\x1b',
        'f' => '\x0c',
        'v' => '\x0b',
        other => other,
    }
}

fn word<'t>(input: &mut &'t str) -> Parsed<&'t str> {
    let is_part = |c: char| c.is_alphanumeric() || "_@.#+-".contains(c);
    take_while(1.., is_part).context(StrContext::Label("a term")).parse_next(input)
}
