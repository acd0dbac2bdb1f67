//! The parser: one function for each level of precedence, the lowest first.

mod functions;
mod sql;

pub(crate) use self::functions::List;
pub(crate) use self::sql::parse_sql;
use crate::like::Pattern;
use crate::message::TIMES;
use crate::regex::Regex;
use crate::sql::Operand;
use crate::token::{Placed, Token, Tokens, syntax, tokens};
use crate::value::Value;
use crate::{DEPTH_MAX, PASSES_MAX, Selector, SelectorError};

/// An expression. `a AND b AND c` is one list and not a tree, so that a long chain needs no deep
/// recursion.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Expr {
    /// A literal value.
    Literal(Value<'static>),
    /// An integer with a leading zero.
    Octal { value: i64, as_decimal: i64 },
    /// The value of a header.
    Name(String),
    /// One of them is true.
    Or(Vec<Expr>),
    /// All of them are true.
    And(Vec<Expr>),
    /// It is false.
    Not(Box<Expr>),
    /// A value, and the operators and values that follow it.
    Arithmetic(Box<Expr>, Vec<(Operator, Expr)>),
    /// The negated number.
    Negative(Box<Expr>),
    /// Two values compared.
    Compare(Box<Expr>, Comparison, Box<Expr>),
    /// Whether a value is between two others, inclusive.
    Between { of: Box<Expr>, low: Box<Expr>, high: Box<Expr>, negated: bool },
    /// Whether a value is one of these strings.
    In(Box<Expr>, Vec<String>),
    /// Whether a value matches a pattern.
    Like(Box<Expr>, Pattern),
    /// Whether a value is missing.
    IsNull(Box<Expr>),
    /// Whether a regular expression matches anywhere in a value.
    Regex(Regex, Box<Expr>),
    /// A text whose matches are replaced by another.
    Replace(Box<Expr>, Regex, Box<Expr>),
    /// Whether a list has a value.
    InList(List, Box<Expr>),
    /// A name or a constant of an SQL filter.
    Sql(Operand),
}

/// An operator of arithmetic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// How two values are compared.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The type of an expression, as far as it is known before there is a message.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Truth,
    Number,
    Text,
    /// A header: its type depends on the message.
    Any,
}

impl Expr {
    fn kind(&self) -> Kind {
        match self {
            Expr::Literal(Value::Bool(_)) => Kind::Truth,
            Expr::Literal(Value::Int(_) | Value::Float(_)) => Kind::Number,
            Expr::Literal(Value::String(_) | Value::Untyped(_)) => Kind::Text,
            Expr::Name(_) => Kind::Any,
            Expr::Replace(..) => Kind::Text,
            Expr::Arithmetic(first, rest) => {
                let only_adds = rest.iter().all(|(operator, _)| *operator == Operator::Add);
                // `+` also joins strings.
                if only_adds { first.kind() } else { Kind::Number }
            }
            Expr::Octal { .. } | Expr::Negative(_) => Kind::Number,
            _ => Kind::Truth,
        }
    }
}

/// Parses a selector.
pub(crate) fn parse(text: &str) -> Result<Selector, SelectorError> {
    let Tokens { all, converts_strings } = tokens(text)?;
    let is_time = |(token, _): &Placed| matches!(token, Token::Name(n) if TIMES.contains(&&**n));
    let reads_time = all.iter().any(is_time);
    let converts_literals = converts_strings == Some(true);
    let mut parser = Parser { converts_literals, ..Parser::new(text, all) };
    let expr = parser.condition()?;
    let Parser { operands, passes, regexes, .. } = parser;
    Ok(Selector {
        text: text.into(),
        expr,
        operands,
        passes,
        regexes,
        converts_strings,
        is_untyped: false,
        reads_time,
    })
}

#[derive(Default)]
struct Parser<'a> {
    text: &'a str,
    tokens: Vec<Placed>,
    /// The next token.
    at: usize,
    /// How deeply the current expression is nested.
    depth: usize,
    /// Names of headers and values so far.
    operands: usize,
    /// How often headers are searched for its patterns.
    passes: usize,
    /// Regular expressions so far.
    regexes: usize,
    /// Whether string literals compare as the numbers or booleans that they look like.
    converts_literals: bool,
    /// Whether it is an SQL filter, whose types are only checked against each message.
    is_sql: bool,
}

type Parsed = Result<Expr, SelectorError>;

impl<'a> Parser<'a> {
    fn new(text: &'a str, tokens: Vec<Placed>) -> Parser<'a> {
        Parser { text, tokens, ..Parser::default() }
    }

    /// Parses all tokens as one condition.
    fn condition(&mut self) -> Parsed {
        let expr = self.or()?;
        self.want(&expr, 0, Kind::Truth, "a condition, such as a comparison")?;
        self.expect(&Token::End, "AND, OR or the end")?;
        Ok(expr)
    }

    fn peek(&self) -> &Token {
        self.tokens.get(self.at).map_or(&Token::End, |(token, _)| token)
    }

    fn place(&self) -> usize {
        self.tokens.get(self.at).map_or(self.text.len(), |(_, at)| *at)
    }

    fn take(&mut self) -> Token {
        let token = self.peek().clone();
        if token != Token::End {
            self.at += 1;
        }
        token
    }

    fn takes(&mut self, token: &Token) -> bool {
        let is_next = self.peek() == token;
        self.at += usize::from(is_next);
        is_next
    }

    fn takes_word(&mut self, word: &'static str) -> bool {
        self.takes(&Token::Word(word))
    }

    fn takes_sign(&mut self, sign: &'static str) -> bool {
        self.takes(&Token::Sign(sign))
    }

    fn expect(&mut self, token: &Token, expected: &str) -> Result<(), SelectorError> {
        if self.takes(token) { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    fn unexpected(&self, expected: &str) -> SelectorError {
        let found = match self.peek() {
            Token::End => "the end".to_owned(),
            _ => {
                let end = self.tokens.get(self.at + 1).map_or(self.text.len(), |(_, at)| *at);
                format!("'{}'", self.text[self.place()..end].trim_end())
            }
        };
        syntax(self.text, self.place(), &found, expected)
    }

    /// Refuses an expression that can never be of this kind. It begins with the token `at`.
    fn want(
        &self,
        expr: &Expr,
        at: usize,
        kind: Kind,
        expected: &str,
    ) -> Result<(), SelectorError> {
        let found = match expr.kind() {
            _ if self.is_sql => return Ok(()),
            Kind::Any if kind == Kind::Truth && matches!(expr, Expr::Arithmetic(..)) => "a sum",
            Kind::Any => return Ok(()),
            own if own == kind => return Ok(()),
            Kind::Truth => "a condition",
            Kind::Number => "a number",
            Kind::Text => "a string",
        };
        let place = self.tokens.get(at).map_or(0, |(_, at)| *at);
        Err(syntax(self.text, place, found, expected))
    }

    /// Parses a nested expression.
    fn deeper(&mut self, read: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        if self.depth >= DEPTH_MAX {
            let at = self.text[..self.place()].chars().count() + 1;
            return Err(SelectorError::TooDeep { at });
        }
        self.depth += 1;
        let read = read(self);
        self.depth -= 1;
        read
    }

    fn or(&mut self) -> Parsed {
        self.chain("OR", Parser::and, Expr::Or)
    }

    fn and(&mut self) -> Parsed {
        self.chain("AND", Parser::not, Expr::And)
    }

    fn chain(
        &mut self,
        word: &'static str,
        read: fn(&mut Self) -> Parsed,
        whole: fn(Vec<Expr>) -> Expr,
    ) -> Parsed {
        let condition = "a condition on each side of AND and OR";
        let at = self.at;
        let first = read(self)?;
        if *self.peek() != Token::Word(word) {
            return Ok(first);
        }
        self.want(&first, at, Kind::Truth, condition)?;
        let mut parts = vec![first];
        while self.takes_word(word) {
            let at = self.at;
            let part = read(self)?;
            self.want(&part, at, Kind::Truth, condition)?;
            parts.push(part);
        }
        Ok(whole(parts))
    }

    fn not(&mut self) -> Parsed {
        if !self.takes_word("NOT") {
            return self.predicate();
        }
        let at = self.at;
        let expr = self.deeper(Parser::not)?;
        self.want(&expr, at, Kind::Truth, "a condition after NOT")?;
        Ok(Expr::Not(Box::new(expr)))
    }

    fn predicate(&mut self) -> Parsed {
        let at = self.at;
        let left = self.sum()?;
        if let Token::Sign(sign) = *self.peek()
            && let Some(comparison) = comparison(sign)
        {
            self.at += 1;
            return self.compare(left, at, comparison);
        }
        let is_name = self.at == at + 1 && matches!(left, Expr::Sql(Operand::Variable(_)));
        if (is_name || !self.is_sql) && self.takes_word("IS") {
            let negated = self.takes_word("NOT");
            self.expect(&Token::Word("NULL"), "NULL or NOT NULL")?;
            let of = self.operand(left, at, "IS NULL")?;
            return Ok(negate(Expr::IsNull(of), negated));
        }
        let negated = self.takes_word("NOT");
        if self.takes_word("BETWEEN") {
            return self.between(left, at, negated);
        }
        let expr = if self.is_sql && self.takes_word("IN") {
            self.sql_in(left)?
        } else if self.takes_word("IN") {
            let of = self.operand(left, at, "IN")?;
            Expr::In(of, self.texts()?)
        } else if self.takes_word("LIKE") {
            let of = self.operand(left, at, "LIKE")?;
            Expr::Like(of, self.pattern()?)
        } else if negated {
            let between = if self.is_sql { "" } else { "BETWEEN, " };
            return Err(self.unexpected(&format!("{between}IN or LIKE after NOT")));
        } else {
            return Ok(left);
        };
        Ok(negate(expr, negated))
    }

    fn compare(&mut self, left: Expr, at: usize, comparison: Comparison) -> Parsed {
        let right_at = self.at;
        let right = self.sum()?;
        let is_ordered = !matches!(comparison, Comparison::Equal | Comparison::NotEqual);
        if is_ordered {
            let expected = "a number: strings and booleans can only be compared with = and <>";
            self.want(&left, at, Kind::Number, expected)?;
            self.want(&right, right_at, Kind::Number, expected)?;
        }
        match left.kind() {
            Kind::Any => {}
            kind => self.want(&right, right_at, kind, "a value of the same type as on the left")?,
        }
        Ok(Expr::Compare(Box::new(left), comparison, Box::new(right)))
    }

    fn between(&mut self, left: Expr, at: usize, negated: bool) -> Parsed {
        self.want(&left, at, Kind::Number, "a number before BETWEEN")?;
        let low_at = self.at;
        let low = self.sum()?;
        self.want(&low, low_at, Kind::Number, "a number after BETWEEN")?;
        self.expect(&Token::Word("AND"), "AND and the upper bound of BETWEEN")?;
        let high_at = self.at;
        let high = self.sum()?;
        self.want(&high, high_at, Kind::Number, "a number as the upper bound of BETWEEN")?;
        Ok(Expr::Between { of: Box::new(left), low: Box::new(low), high: Box::new(high), negated })
    }

    /// The left side of IN, LIKE or IS NULL: a header, or text that is made of headers.
    fn operand(
        &mut self,
        expr: Expr,
        at: usize,
        operator: &str,
    ) -> Result<Box<Expr>, SelectorError> {
        let is_literal = matches!(expr, Expr::Literal(_));
        if !self.is_sql && (is_literal || !matches!(expr.kind(), Kind::Any | Kind::Text)) {
            let place = self.tokens.get(at).map_or(0, |(_, at)| *at);
            let expected = format!("the name of a header before {operator}");
            return Err(syntax(self.text, place, "a value", &expected));
        }
        Ok(Box::new(expr))
    }

    fn texts(&mut self) -> Result<Vec<String>, SelectorError> {
        self.expect(&Token::Sign("("), "( and a list of strings after IN")?;
        let mut texts = Vec::new();
        loop {
            texts.push(self.text("a string in single quotes")?);
            if self.takes_sign(")") {
                // A comparison is cheap: most strings differ in length already.
                self.operands += texts.len() / 16;
                return Ok(texts);
            }
            self.expect(&Token::Sign(","), ", or )")?;
        }
    }

    fn text(&mut self, expected: &str) -> Result<String, SelectorError> {
        if !matches!(self.peek(), Token::Text(_)) {
            return Err(self.unexpected(expected));
        }
        match self.take() {
            Token::Text(text) => Ok(text),
            _ => Err(self.unexpected(expected)),
        }
    }

    fn pattern(&mut self) -> Result<Pattern, SelectorError> {
        let place = self.place();
        let text = self.text("a pattern in single quotes")?;
        if self.is_sql && text.contains(|c: char| c.is_ascii_control()) {
            return Err(syntax(self.text, place, "a control character", "a pattern without one"));
        }
        let mut escape = None;
        if self.takes_word("ESCAPE") {
            let expected = "one character in single quotes after ESCAPE";
            let before = self.at;
            let escaping = self.text(expected)?;
            let mut chars = escaping.chars();
            escape = chars.next();
            if escape.is_none() || chars.next().is_some() {
                self.at = before;
                return Err(self.unexpected(expected));
            }
        }
        let Some(pattern) = Pattern::new(&text, escape) else {
            let expected = "a character after the last escape character of the pattern";
            return Err(syntax(self.text, place, "the end of the pattern", expected));
        };
        self.passes += pattern.passes();
        if self.passes > PASSES_MAX {
            return Err(SelectorError::TooSlow { at: self.text[..place].chars().count() + 1 });
        }
        Ok(pattern)
    }

    fn sum(&mut self) -> Parsed {
        let operator = |sign: &str| match sign {
            "+" => Some(Operator::Add),
            "-" => Some(Operator::Subtract),
            _ => None,
        };
        self.arithmetic(operator, Parser::product)
    }

    fn product(&mut self) -> Parsed {
        let operator = |sign: &str| match sign {
            "*" => Some(Operator::Multiply),
            "/" => Some(Operator::Divide),
            "%" => Some(Operator::Remainder),
            _ => None,
        };
        self.arithmetic(operator, if self.is_sql { Parser::sql_signed } else { Parser::signed })
    }

    fn arithmetic(
        &mut self,
        operator: fn(&str) -> Option<Operator>,
        read: fn(&mut Self) -> Parsed,
    ) -> Parsed {
        let expected = "numbers on both sides of + - * / %";
        let at = self.at;
        let first = read(self)?;
        let (mut rest, first_kind) = (Vec::new(), first.kind());
        let mut may_join = matches!(first_kind, Kind::Text | Kind::Any);
        while let Token::Sign(sign) = *self.peek()
            && let Some(operator) = operator(sign)
        {
            // A string or a header may begin a concatenation.
            may_join &= operator == Operator::Add;
            if !may_join {
                self.want(&first, at, Kind::Number, expected)?;
            }
            self.at += 1;
            let at = self.at;
            let next = read(self)?;
            if !may_join || next.kind() != Kind::Text {
                self.want(&next, at, Kind::Number, expected)?;
            }
            rest.push((operator, next));
        }
        if rest.is_empty() { Ok(first) } else { Ok(Expr::Arithmetic(Box::new(first), rest)) }
    }

    fn signed(&mut self) -> Parsed {
        let negative = self.takes_sign("-");
        if !negative && !self.takes_sign("+") {
            return self.primary();
        }
        if negative
            && let Token::Int(n) = *self.peek()
            && n <= i64::MIN.unsigned_abs()
        {
            self.at += 1;
            return Ok(Expr::Literal(Value::Int(0i64.wrapping_sub_unsigned(n))));
        }
        let at = self.at;
        let expr = self.deeper(Parser::signed)?;
        self.want(&expr, at, Kind::Number, "a number after a sign")?;
        Ok(if negative { Expr::Negative(Box::new(expr)) } else { expr })
    }

    fn primary(&mut self) -> Parsed {
        let expected = "a name, a value or (";
        self.operands += 1;
        if let Some(name) = self.function() {
            return self.call(&name);
        }
        let literal = match self.peek() {
            Token::Int(n) => match i64::try_from(*n) {
                Ok(n) => Value::Int(n),
                Err(_) => return Err(self.unexpected("a number that fits in 64 bits")),
            },
            &Token::Octal(value, as_decimal) => {
                self.at += 1;
                return Ok(Expr::Octal { value, as_decimal });
            }
            Token::Float(x) => Value::Float(*x),
            Token::Text(text) if self.converts_literals => Value::Untyped(text.clone().into()),
            Token::Text(text) => Value::String(text.clone().into()),
            Token::Word("TRUE") => Value::Bool(true),
            Token::Word("FALSE") => Value::Bool(false),
            Token::Name(name) => {
                let name = name.clone();
                self.at += 1;
                return Ok(Expr::Name(name));
            }
            Token::Sign("(") => {
                self.at += 1;
                let expr = self.deeper(Parser::or)?;
                self.expect(&Token::Sign(")"), ")")?;
                return Ok(expr);
            }
            _ => return Err(self.unexpected(expected)),
        };
        self.at += 1;
        Ok(Expr::Literal(literal))
    }
}

fn negate(expr: Expr, negated: bool) -> Expr {
    if negated { Expr::Not(Box::new(expr)) } else { expr }
}

fn comparison(sign: &str) -> Option<Comparison> {
    Some(match sign {
        "=" => Comparison::Equal,
        "<>" => Comparison::NotEqual,
        "<" => Comparison::Less,
        "<=" => Comparison::LessOrEqual,
        ">" => Comparison::Greater,
        ">=" => Comparison::GreaterOrEqual,
        _ => return None,
    })
}
