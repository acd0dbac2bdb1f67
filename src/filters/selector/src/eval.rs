//! Evaluates an expression for one message: true, false or, as SQL calls it, unknown.
//!
//! Recursion is as deep as the expression is nested ([`DEPTH_MAX`](crate::DEPTH_MAX) levels of a
//! few calls each).

use std::cmp::Ordering;

use crate::parse::{Comparison, Expr, Operator};
use crate::value::{Number, Pair, Value};

/// Looks up a header of a message, whose text lives for `'m`.
type Header<'a, 'm> = dyn Fn(&str) -> Option<Value<'m>> + 'a;

/// Whether `expr` is true; `None` for unknown.
pub(crate) fn truth(expr: &Expr, header: &Header<'_, '_>) -> Option<bool> {
    match expr {
        Expr::Or(parts) => any(parts, header, true),
        Expr::And(parts) => any(parts, header, false),
        Expr::Not(inner) => truth(inner, header).map(|b| !b),
        Expr::Compare(left, comparison, right) => {
            compare(&value(left, header)?, *comparison, &value(right, header)?)
        }
        Expr::Between(of, low, high) => {
            let of = value(of, header)?;
            // Like `of >= low AND of <= high`: if one is false, the result is false.
            let above =
                value(low, header).and_then(|low| compare(&of, Comparison::GreaterOrEqual, &low));
            let below =
                value(high, header).and_then(|high| compare(&of, Comparison::LessOrEqual, &high));
            match (above, below) {
                (Some(false), _) | (_, Some(false)) => Some(false),
                (Some(true), Some(true)) => Some(true),
                _ => None,
            }
        }
        Expr::In(name, texts) => {
            let of = header(name)?;
            Some(of.text().is_some_and(|of| texts.iter().any(|text| text == of)))
        }
        Expr::Like(name, pattern) => {
            let of = header(name)?;
            Some(of.text().is_some_and(|of| pattern.matches(of)))
        }
        Expr::IsNull(name) => Some(header(name).is_none()),
        Expr::Literal(_) | Expr::Name(_) | Expr::Arithmetic(..) | Expr::Negative(_) => {
            value(expr, header)?.truth()
        }
    }
}

/// `decides` if any of `parts` has that value; the opposite if all have the opposite; otherwise
/// unknown.
fn any(parts: &[Expr], header: &Header<'_, '_>, decides: bool) -> Option<bool> {
    let mut is_known = true;
    for part in parts {
        match truth(part, header) {
            Some(b) if b == decides => return Some(decides),
            Some(_) => {}
            None => is_known = false,
        }
    }
    is_known.then_some(!decides)
}

fn value<'v, 'm: 'v>(expr: &'v Expr, header: &Header<'_, 'm>) -> Option<Value<'v>> {
    match expr {
        Expr::Literal(value) => Some(value.borrowed()),
        Expr::Name(name) => header(name),
        Expr::Arithmetic(first, rest) => {
            let mut so_far = value(first, header)?.number()?;
            for (operator, next) in rest {
                so_far = calculate(so_far, *operator, value(next, header)?.number()?)?;
            }
            Some(so_far.value())
        }
        Expr::Negative(inner) => Some(match value(inner, header)?.number()? {
            Number::Int(n) => Value::Int(n.checked_neg()?),
            Number::Float(x) => Value::Float(-x),
        }),
        condition => truth(condition, header).map(Value::Bool),
    }
}

/// Calculates with integers if both are integers. A division by zero or an overflow is unknown.
fn calculate(left: Number, operator: Operator, right: Number) -> Option<Number> {
    if let (Number::Int(a), Number::Int(b)) = (left, right) {
        return match operator {
            Operator::Add => a.checked_add(b),
            Operator::Subtract => a.checked_sub(b),
            Operator::Multiply => a.checked_mul(b),
            Operator::Divide => a.checked_div(b),
        }
        .map(Number::Int);
    }
    let (a, b) = (left.as_f64(), right.as_f64());
    Some(Number::Float(match operator {
        Operator::Add => a + b,
        Operator::Subtract => a - b,
        Operator::Multiply => a * b,
        Operator::Divide => a / b,
    }))
}

/// Comparing values of different types is false, for `<>` too (section 3.8.1.1).
fn compare(left: &Value<'_>, comparison: Comparison, right: &Value<'_>) -> Option<bool> {
    let ordering = match left.alike(right) {
        None => return Some(false),
        Some(Pair::Number(a, b)) => a.compare(b),
        Some(Pair::Text(a, b)) => match comparison {
            Comparison::Equal | Comparison::NotEqual => Some(a.cmp(b)),
            // Strings have no order, unless both look like numbers.
            _ => match (left.number(), right.number()) {
                (Some(a), Some(b)) => a.compare(b),
                _ => return Some(false),
            },
        },
        Some(Pair::Bool(a, b)) => match comparison {
            Comparison::Equal | Comparison::NotEqual => Some(a.cmp(&b)),
            _ => return Some(false),
        },
    };
    // NaN is not equal to anything.
    let Some(ordering) = ordering else { return Some(comparison == Comparison::NotEqual) };
    Some(match comparison {
        Comparison::Equal => ordering == Ordering::Equal,
        Comparison::NotEqual => ordering != Ordering::Equal,
        Comparison::Less => ordering == Ordering::Less,
        Comparison::LessOrEqual => ordering != Ordering::Greater,
        Comparison::Greater => ordering == Ordering::Greater,
        Comparison::GreaterOrEqual => ordering != Ordering::Less,
    })
}
