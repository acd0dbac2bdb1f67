//! Selectors as RabbitMQ's JMS client sends them to an `x-jms-topic` exchange: compiled to the text
//! of an Erlang term, such as `{'>',{'ident',<<"price">>},10}.`
//!
//! They follow RabbitMQ's plugin where that differs from JMS: names are headers only, `/` never
//! truncates, and values of different types are ordered (numbers, booleans, strings).

mod parse;

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use isthmus_model::{BindingFilter, Filtered, Table, Value as Header, binding};

use crate::like::Pattern;

/// A selector that RabbitMQ's JMS client has compiled.
#[derive(Debug)]
pub struct CompiledSelector(Term);

#[derive(Debug)]
enum Term {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Header(String),
    Not(Box<Term>),
    IsNull(Box<Term>),
    In(Box<Term>, Vec<String>),
    Like(Box<Term>, Pattern),
    Between(Box<[Term; 3]>),
    Binary(Operator, Box<[Term; 2]>),
}

#[derive(Clone, Copy, Debug)]
enum Operator {
    And,
    Or,
    /// With the test for the order of the operands.
    Compare(fn(Ordering) -> bool),
    Add,
    Subtract,
    Multiply,
    Divide,
}

/// The value of a term. `None` in its place is unknown.
#[derive(Clone, Copy)]
enum Value<'a> {
    Int(i64),
    Float(f64),
    Bool(bool),
    Text(&'a str),
}

/// The headers of a message, shared by all selectors that look at it.
struct Headers(HashMap<String, Header>);

impl CompiledSelector {
    /// Parses the term.
    ///
    /// # Errors
    /// What is wrong with it, and where.
    pub fn parse(text: &str) -> Result<CompiledSelector, String> {
        parse::parse(text).map(CompiledSelector)
    }

    /// Whether a message with these headers matches.
    pub fn matches(&self, headers: &HashMap<String, Header>) -> bool {
        self.0.truth(headers) == Some(true)
    }

    /// Compiles the selector in the arguments of a binding ([`binding::COMPILED_SELECTOR`]).
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn binding_filter(arguments: &Table) -> Result<Arc<dyn BindingFilter>, String> {
        let text = arguments.get(binding::COMPILED_SELECTOR).and_then(Header::as_str);
        let text = text.ok_or("a binding of an x-jms-topic exchange needs it, as text")?;
        Ok(Arc::new(CompiledSelector::parse(text)?))
    }
}

impl BindingFilter for CompiledSelector {
    fn passes(&self, message: &mut Filtered<'_>) -> bool {
        let headers = message.parsed(|encodings, batch, record| {
            let table = encodings.get(batch.encoding).map(|e| e.headers(batch.head(record)));
            // Of several with one name the first counts.
            Headers(table.unwrap_or_default().0.into_iter().rev().collect())
        });
        self.matches(&headers.0)
    }
}

impl Term {
    fn truth(&self, headers: &HashMap<String, Header>) -> Option<bool> {
        match self.value(headers)? {
            Value::Bool(truth) => Some(truth),
            _ => None,
        }
    }

    fn value<'a>(&'a self, headers: &'a HashMap<String, Header>) -> Option<Value<'a>> {
        let truth = match self {
            Term::Bool(truth) => *truth,
            Term::Int(n) => return Some(Value::Int(*n)),
            Term::Float(x) => return Some(Value::Float(*x)),
            Term::Text(text) => return Some(Value::Text(text)),
            Term::Header(name) => return Value::of(headers.get(name)?),
            Term::Binary(operator, operands) => {
                return operator.apply(operands[0].value(headers), operands[1].value(headers));
            }
            Term::Not(inner) => !inner.truth(headers)?,
            Term::IsNull(inner) => inner.value(headers).is_none(),
            Term::In(inner, texts) => {
                let text = inner.value(headers)?.text();
                text.is_some_and(|text| texts.iter().any(|each| each == text))
            }
            Term::Like(inner, pattern) => pattern.matches(inner.value(headers)?.text()?),
            Term::Between(operands) => {
                let [of, low, high] = operands.each_ref().map(|term| term.value(headers));
                let (above, below) = (of?.compare(low?)?, of?.compare(high?)?);
                above.is_ge() && below.is_le()
            }
        };
        Some(Value::Bool(truth))
    }
}

impl Operator {
    fn apply<'a>(self, left: Option<Value<'a>>, right: Option<Value<'a>>) -> Option<Value<'a>> {
        let logic = |decides: bool| match (left, right) {
            (Some(Value::Bool(one)), _) if one == decides => Some(Value::Bool(decides)),
            (_, Some(Value::Bool(one))) if one == decides => Some(Value::Bool(decides)),
            (Some(Value::Bool(_)), Some(Value::Bool(_))) => Some(Value::Bool(!decides)),
            _ => None,
        };
        let calculate = |exact: fn(i64, i64) -> Option<i64>, inexact: fn(f64, f64) -> f64| {
            if let (Value::Int(a), Value::Int(b)) = (left?, right?)
                && let Some(result) = exact(a, b)
            {
                return Some(Value::Int(result));
            }
            Some(Value::Float(inexact(left?.number()?, right?.number()?)))
        };
        match self {
            Operator::And => logic(false),
            Operator::Or => logic(true),
            Operator::Compare(test) => Some(Value::Bool(test(left?.compare(right?)?))),
            Operator::Add => calculate(i64::checked_add, |a, b| a + b),
            Operator::Subtract => calculate(i64::checked_sub, |a, b| a - b),
            Operator::Multiply => calculate(i64::checked_mul, |a, b| a * b),
            Operator::Divide => calculate(|_, _| None, |a, b| a / b),
        }
    }
}

impl<'a> Value<'a> {
    fn of(header: &'a Header) -> Option<Value<'a>> {
        match header {
            Header::Bool(truth) => Some(Value::Bool(*truth)),
            Header::Float(x) => Some(Value::Float(f64::from(*x))),
            Header::Double(x) => Some(Value::Float(*x)),
            other => other.as_str().map(Value::Text).or_else(|| other.as_i64().map(Value::Int)),
        }
    }

    fn text(self) -> Option<&'a str> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    fn number(self) -> Option<f64> {
        match self {
            Value::Int(n) => Some(n as f64),
            Value::Float(x) => Some(x),
            Value::Bool(_) | Value::Text(_) => None,
        }
    }

    /// Erlang's order of terms; `None` for NaN.
    fn compare(self, other: Value<'_>) -> Option<Ordering> {
        let rank = |value: Value<'_>| match value {
            Value::Int(_) | Value::Float(_) => 0,
            Value::Bool(_) => 1,
            Value::Text(_) => 2,
        };
        match (self, other) {
            (Value::Int(a), Value::Int(b)) => Some(a.cmp(&b)),
            (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(&b)),
            (Value::Text(a), Value::Text(b)) => Some(a.cmp(b)),
            _ => match self.number().zip(other.number()) {
                Some((a, b)) => a.partial_cmp(&b),
                None => Some(rank(self).cmp(&rank(other))),
            },
        }
    }
}
