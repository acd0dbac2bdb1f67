//! Splits a selector into tokens.

use winnow::Parser;
use winnow::ascii::{digit1, hex_digit1};
use winnow::combinator::{alt, delimited, opt, preceded, repeat, terminated};
use winnow::token::{one_of, take_while};

use crate::SelectorError;
use crate::sql::Operand;

/// A token.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token {
    /// The name of a header.
    Name(String),
    /// A keyword, in capitals.
    Word(&'static str),
    /// A string.
    Text(String),
    /// An integer, without its sign.
    Int(u64),
    /// An integer with a leading zero: its octal and its decimal reading.
    Octal(i64, i64),
    /// Any other number.
    Float(f64),
    /// An operator, a parenthesis or a comma.
    Sign(&'static str),
    /// A name or a constant of an SQL filter.
    Sql(Operand),
    /// The end of the selector.
    End,
}

/// A token and where it begins, in bytes.
pub(crate) type Placed = (Token, usize);

const WORDS: [&str; 11] =
    ["AND", "OR", "NOT", "BETWEEN", "LIKE", "ESCAPE", "IN", "IS", "NULL", "TRUE", "FALSE"];

const SIGNS: [&str; 14] = ["<>", "<=", ">=", "=", "<", ">", "(", ")", ",", "+", "-", "*", "/", "%"];

/// A selector, split up.
pub(crate) struct Tokens {
    /// The last is [`Token::End`].
    pub(crate) all: Vec<Placed>,
    /// What the prefix `convert_string_expressions:`, or its negation, asks for.
    pub(crate) converts_strings: Option<bool>,
}

/// Splits `text`.
pub(crate) fn tokens(text: &str) -> Result<Tokens, SelectorError> {
    let (mut rest, mut converts_strings, mut has_hyphens) = (text, None, false);
    while let Some((prefix, after)) = rest.split_once(':') {
        match prefix {
            "convert_string_expressions" => converts_strings = Some(true),
            "no_convert_string_expressions" => converts_strings = Some(false),
            "hyphenated_props" => has_hyphens = true,
            "no_hyphenated_props" => has_hyphens = false,
            _ => break,
        }
        rest = after;
    }
    let mut all = Vec::new();
    loop {
        rest = rest.trim_ascii_start();
        let at = text.len() - rest.len();
        if let Some(after) = after_comment(text, at)? {
            rest = after;
            continue;
        }
        if rest.is_empty() {
            all.push((Token::End, at));
            return Ok(Tokens { all, converts_strings });
        }
        let token = token(&mut rest, has_hyphens).map_err(|_| unknown(text, at))?;
        // `7x` is neither a number nor a name.
        let is_number = matches!(token, Token::Int(_) | Token::Octal(..) | Token::Float(_));
        if is_number && rest.starts_with(is_name_part) {
            let at = text.len() - rest.len();
            return Err(syntax(text, at, &first_char(rest), "a blank or an operator"));
        }
        all.push((token, at));
    }
}

/// What follows the comment that begins at the byte `at`, if one does.
fn after_comment(text: &str, at: usize) -> Result<Option<&str>, SelectorError> {
    let (before, rest) = text.split_at(at);
    if let Some(comment) = rest.strip_prefix("/*") {
        let unclosed = || syntax(text, at, "'/*'", "*/ at the end of the comment");
        return comment.split_once("*/").map(|(_, after)| Some(after)).ok_or_else(unclosed);
    }
    let Some(comment) = rest.strip_prefix("--") else { return Ok(None) };
    if let Some((_, after)) = comment.split_once(['\n', '\r']) {
        return Ok(Some(after));
    }
    // Without a line break ActiveMQ reads two signs, as in `a--b` and `a --1`.
    let is_sign = !before.ends_with(|c: char| c.is_ascii_whitespace())
        || comment.starts_with(|c: char| c.is_ascii_digit() || c == '(');
    Ok((!is_sign).then_some(""))
}

/// The error for text that is no token.
fn unknown(text: &str, at: usize) -> SelectorError {
    let rest = &text[at..];
    let expected = match rest.chars().next() {
        Some('\'') => "a closing quote at the end of the string (write '' for a quote in it)",
        Some('"') => "a closing quote at the end of the name",
        Some('!') => "<> for \"not equal\"",
        Some('0'..='9') => "a number that fits in 64 bits",
        _ => "a name, a value or an operator",
    };
    syntax(text, at, &first_char(rest), expected)
}

pub(crate) fn first_char(rest: &str) -> String {
    rest.chars().next().map_or("the end".to_owned(), |c| format!("'{}'", c.escape_debug()))
}

/// An error at the byte `at`.
pub(crate) fn syntax(text: &str, at: usize, found: &str, expected: &str) -> SelectorError {
    let at = text[..at].chars().count() + 1;
    SelectorError::Syntax { at, found: found.to_owned(), expected: expected.to_owned() }
}

fn is_name_start(c: char) -> bool {
    c.is_alphabetic() || matches!(c, '_' | '$')
}

fn is_name_part(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '$' | '.')
}

fn token(input: &mut &str, has_hyphens: bool) -> winnow::Result<Token> {
    let name = |input: &mut &str| name(input, has_hyphens);
    alt((number, quoted('\'').map(Token::Text), quoted('"').map(Token::Name), name, sign))
        .parse_next(input)
}

/// The text between two quotes, in which a doubled quote means one.
pub(crate) fn quoted<'a>(quote: char) -> impl Parser<&'a str, String, winnow::error::ContextError> {
    let part = alt((
        take_while(1.., move |c| c != quote),
        (quote, quote).take().map(|two: &str| &two[..1]),
    ));
    let parts = repeat(0.., part).fold(String::new, |mut text, part: &str| {
        text.push_str(part);
        text
    });
    delimited(quote, parts, quote)
}

fn name(input: &mut &str, has_hyphens: bool) -> winnow::Result<Token> {
    let is_part = |c: char| is_name_part(c) || has_hyphens && c == '-';
    let name: &str = (one_of(is_name_start), take_while(0.., is_part)).take().parse_next(input)?;
    let word = WORDS.iter().find(|word| word.eq_ignore_ascii_case(name));
    Ok(match word {
        None => Token::Name(name.to_owned()),
        Some(word) => Token::Word(word),
    })
}

pub(crate) fn sign(input: &mut &str) -> winnow::Result<Token> {
    // Signs of two characters come first in the list.
    let sign = SIGNS.iter().find(|sign| input.starts_with(**sign));
    let Some(sign) = sign else { return Err(winnow::error::ContextError::new()) };
    *input = &input[sign.len()..];
    Ok(Token::Sign(sign))
}

/// A number in the syntax of Java.
fn number(input: &mut &str) -> winnow::Result<Token> {
    alt((hexadecimal, floating, integer)).parse_next(input)
}

fn hexadecimal(input: &mut &str) -> winnow::Result<Token> {
    let digits = preceded(alt(("0x", "0X")), hex_digit1);
    terminated(digits, opt(one_of(['l', 'L'])))
        .try_map(|digits: &str| u64::from_str_radix(digits, 16).map(Token::Int))
        .parse_next(input)
}

fn floating(input: &mut &str) -> winnow::Result<Token> {
    let exponent = || (one_of(['e', 'E']), opt(one_of(['+', '-'])), digit1).void();
    let suffix = || opt(one_of(['d', 'D', 'f', 'F']));
    let mantissa = alt((
        (digit1, '.', opt(digit1), opt(exponent())).void(),
        ('.', digit1, opt(exponent())).void(),
        (digit1, exponent()).void(),
    ));
    terminated(mantissa.take(), suffix())
        .try_map(|text: &str| text.parse().map(Token::Float))
        .parse_next(input)
}

fn integer(input: &mut &str) -> winnow::Result<Token> {
    terminated(digit1, opt(one_of(['l', 'L'])))
        .try_map(|text: &str| match (i64::from_str_radix(text, 8), text.parse()) {
            (Ok(octal), Ok(decimal)) if text.starts_with('0') => Ok(Token::Octal(octal, decimal)),
            _ => text.parse().map(Token::Int),
        })
        .parse_next(input)
}
