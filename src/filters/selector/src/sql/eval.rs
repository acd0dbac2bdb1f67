//! Evaluates an SQL filter for one message. `None` stands for NULL and for unknown.

use std::cmp::Ordering;

use super::{Operand, Variable};
use crate::eval::any;
use crate::parse::{Comparison, Expr, List, Operator};
use crate::value::Value;

/// A value that AMQP 1.0 filters compare. Numbers are equal across types.
#[derive(Clone, Copy, Debug)]
pub enum Scalar<'a> {
    /// A boolean.
    Bool(bool),
    /// An integer of any width, or a timestamp.
    Int(i128),
    /// A floating-point number.
    Float(f64),
    /// A string, a symbol, a UUID or binary data. RabbitMQ does not distinguish them.
    Bytes(&'a [u8]),
}

impl PartialEq for Scalar<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Scalar::Bool(a), Scalar::Bool(b)) => a == b,
            _ => self.order(*other) == Some(Ordering::Equal),
        }
    }
}

impl Scalar<'_> {
    fn as_f64(self) -> Option<f64> {
        match self {
            Scalar::Int(n) => Some(n as f64),
            Scalar::Float(x) => Some(x),
            Scalar::Bool(_) | Scalar::Bytes(_) => None,
        }
    }

    /// The order of two numbers or two byte strings.
    fn order(self, other: Scalar<'_>) -> Option<Ordering> {
        match (self, other) {
            (Scalar::Bytes(a), Scalar::Bytes(b)) => Some(a.cmp(b)),
            (Scalar::Int(a), Scalar::Int(b)) => Some(a.cmp(&b)),
            // Large integers can differ although they round to the same float.
            (Scalar::Int(a), Scalar::Float(b)) => {
                Some((a as f64).partial_cmp(&b)?.then(a.cmp(&(b as i128))))
            }
            (Scalar::Float(_), Scalar::Int(_)) => other.order(self).map(Ordering::reverse),
            _ => self.as_f64()?.partial_cmp(&other.as_f64()?),
        }
    }

    /// Infinity, NaN and therefore division by zero count as NULL.
    fn finite(self) -> Option<Self> {
        self.as_f64().is_none_or(f64::is_finite).then_some(self)
    }
}

pub(super) struct Evaluator<'e, 'a> {
    pub(super) look_up: &'e dyn Fn(&Variable) -> Option<Scalar<'a>>,
}

impl<'a> Evaluator<'_, 'a> {
    pub(super) fn truth(&self, expr: &'a Expr) -> Option<bool> {
        match expr {
            Expr::Or(parts) => any(parts.iter().map(|part| self.truth(part)), true),
            Expr::And(parts) => any(parts.iter().map(|part| self.truth(part)), false),
            Expr::Not(inner) => self.truth(inner).map(|truth| !truth),
            Expr::Compare(left, comparison, right) => {
                let (left, right) = (self.value(left)?, self.value(right)?);
                Some(match comparison {
                    Comparison::Equal => left == right,
                    Comparison::NotEqual => left != right,
                    _ => left.order(right).is_some_and(|order| comparison.accepts(order)),
                })
            }
            Expr::InList(List::Values(values), of) => {
                let of = self.value(of)?;
                Some(values.iter().any(|value| self.value(value) == Some(of)))
            }
            Expr::Like(of, pattern) => match self.value(of)? {
                Scalar::Bytes(bytes) => Some(pattern.matches(str::from_utf8(bytes).ok()?)),
                _ => None,
            },
            Expr::IsNull(of) => Some(self.value(of).is_none()),
            Expr::Literal(_) | Expr::Sql(_) => match self.value(expr)? {
                Scalar::Bool(truth) => Some(truth),
                _ => None,
            },
            // Numbers, and the expressions that only selectors have.
            _ => None,
        }
    }

    fn value(&self, expr: &'a Expr) -> Option<Scalar<'a>> {
        match expr {
            Expr::Literal(Value::Bool(truth)) => Some(Scalar::Bool(*truth)),
            Expr::Literal(text) => text.text().map(|text| Scalar::Bytes(text.as_bytes())),
            Expr::Sql(Operand::Int(n)) => Some(Scalar::Int(*n)),
            Expr::Sql(Operand::Float(x)) => Some(Scalar::Float(*x)),
            Expr::Sql(Operand::Binary(bytes)) => Some(Scalar::Bytes(bytes)),
            Expr::Sql(Operand::Variable(variable)) => (self.look_up)(variable)?.finite(),
            Expr::Negative(inner) => {
                calculate(Scalar::Int(0), Operator::Subtract, self.value(inner)?)
            }
            Expr::Arithmetic(first, rest) => {
                rest.iter().try_fold(self.value(first)?, |so_far, (operator, next)| {
                    calculate(so_far, *operator, self.value(next)?)
                })
            }
            condition => self.truth(condition).map(Scalar::Bool),
        }
    }
}

/// `/` never truncates, and `%` takes only integers. An integer that overflows becomes a float.
fn calculate<'a>(left: Scalar<'_>, operator: Operator, right: Scalar<'_>) -> Option<Scalar<'a>> {
    let exact = match (left, right) {
        (Scalar::Int(a), Scalar::Int(b)) => match operator {
            Operator::Add => a.checked_add(b),
            Operator::Subtract => a.checked_sub(b),
            Operator::Multiply => a.checked_mul(b),
            Operator::Divide => None,
            Operator::Remainder => (b != 0).then(|| a.wrapping_rem(b)),
        },
        _ => None,
    };
    if exact.is_some() || operator == Operator::Remainder {
        return exact.map(Scalar::Int);
    }
    Scalar::Float(operator.apply(left.as_f64()?, right.as_f64()?)).finite()
}
