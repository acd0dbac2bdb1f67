//! Splits an SQL filter into tokens.

use winnow::Parser;
use winnow::ascii::digit1;
use winnow::combinator::{alt, delimited, opt, preceded, repeat};
use winnow::token::{none_of, one_of, take_while};

use super::{FIELDS, Operand, Variable};
use crate::SelectorError;
use crate::token::{Placed, Token, first_char, quoted, sign, syntax};

/// RabbitMQ's limits. They bound the work for each message.
const CHARS_MAX: usize = 4096;
const TOKENS_MAX: usize = 200;

const WORDS: [&str; 11] =
    ["AND", "OR", "NOT", "LIKE", "ESCAPE", "IN", "IS", "NULL", "TRUE", "FALSE", "UTC"];

/// Words of the specification that RabbitMQ reserves but does not implement.
const RESERVED: [&str; 9] =
    ["EXISTS", "NAN", "INF", "LOWER", "UPPER", "LEFT", "RIGHT", "SUBSTRING", "DATE"];

/// A token, or what was expected in its place.
type Checked = Result<Token, &'static str>;

/// Splits `text`. The last token is [`Token::End`].
pub(super) fn tokens(text: &str) -> Result<Vec<Placed>, SelectorError> {
    let too_long = |at, max, unit| syntax(text, at, "more text", &format!("at most {max} {unit}"));
    if let Some((at, _)) = text.char_indices().nth(CHARS_MAX) {
        return Err(too_long(at, CHARS_MAX, "characters"));
    }
    let (mut rest, mut all) = (text, Vec::new());
    loop {
        rest = rest.trim_ascii_start();
        let at = text.len() - rest.len();
        if rest.is_empty() {
            all.push((Token::End, at));
            return Ok(all);
        }
        if all.len() == TOKENS_MAX {
            return Err(too_long(at, TOKENS_MAX, "tokens"));
        }
        let (token, found) = token.with_taken().parse_next(&mut rest).map_err(|_| {
            let expected = match text[at..].starts_with(['\'', '"', '[']) {
                true => "a closing quote or bracket",
                false => "a name, a value or an operator",
            };
            syntax(text, at, &first_char(&text[at..]), expected)
        })?;
        let token = token.map_err(|expected| syntax(text, at, &format!("'{found}'"), expected))?;
        all.push((token, at));
    }
}

fn token(input: &mut &str) -> winnow::Result<Checked> {
    let string = alt((quoted('\''), quoted('"'))).map(Token::Text);
    let plain = alt((binary, string, "!=".value(Token::Sign("<>")), sign)).map(Ok);
    alt((plain, number, qualified_name, delimited_name, name.map(word_or_property)))
        .parse_next(input)
}

fn binary(input: &mut &str) -> winnow::Result<Token> {
    let byte = take_while(2, ('0'..='9', 'A'..='F')).try_map(|hex| u8::from_str_radix(hex, 16));
    let bytes: Vec<u8> = preceded("0x", repeat(1.., byte)).parse_next(input)?;
    Ok(Token::Sql(Operand::Binary(bytes)))
}

fn number(input: &mut &str) -> winnow::Result<Checked> {
    let exponent = ('E', opt(one_of(['+', '-'])), digit1);
    let text: &str = (digit1, opt(('.', digit1, opt(exponent)))).take().parse_next(input)?;
    let float = || text.parse().ok().filter(|x: &f64| x.is_finite()).map(Operand::Float);
    let number = text.parse().ok().map(Operand::Int).or_else(float);
    Ok(number.map(Token::Sql).ok_or("a number below 1.0E308"))
}

fn name<'a>(input: &mut &'a str) -> winnow::Result<&'a str> {
    let rest = take_while(0.., |c: char| c.is_ascii_alphanumeric() || c == '_');
    (one_of(|c: char| c.is_ascii_alphabetic()), rest).take().parse_next(input)
}

fn variable(variable: Variable) -> Token {
    Token::Sql(Operand::Variable(variable))
}

fn word_or_property(name: &str) -> Checked {
    if let Some(word) = WORDS.iter().find(|word| **word == name) {
        return Ok(Token::Word(word));
    }
    if WORDS.iter().chain(&RESERVED).any(|word| word.eq_ignore_ascii_case(name)) {
        return Err("a keyword in capitals, or [brackets] around a name that is reserved");
    }
    Ok(variable(Variable::Property(name.to_owned())))
}

/// A name with its section, such as `properties.subject`.
fn qualified_name(input: &mut &str) -> winnow::Result<Checked> {
    let rest = take_while(0.., |c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '-'));
    let section = (one_of(|c: char| c.is_ascii_alphabetic()), rest).take();
    let (section, _, name): (&str, _, _) = (section, '.', name).parse_next(input)?;
    let found = match section {
        "header" | "h" => (name == "priority").then_some(Variable::Priority),
        "properties" | "p" => {
            let hyphenated = name.replace('_', "-");
            FIELDS.iter().position(|field| *field == hyphenated).map(Variable::Field)
        }
        "application_properties" | "a" => Some(Variable::Property(name.to_owned())),
        _ => None,
    };
    let expected = "h.priority, a field such as p.subject, or [brackets] around a name with a dot";
    Ok(found.map(variable).ok_or(expected))
}

/// A name in brackets, in which a doubled bracket means one.
fn delimited_name(input: &mut &str) -> winnow::Result<Checked> {
    let character = alt((none_of(['[', ']']), "[[".value('['), "]]".value(']')));
    let name: String = delimited('[', repeat(0.., character), ']').parse_next(input)?;
    if name.contains(|c: char| c.is_ascii_control()) {
        return Ok(Err("a name without control characters"));
    }
    Ok(Ok(variable(Variable::Property(name))))
}
