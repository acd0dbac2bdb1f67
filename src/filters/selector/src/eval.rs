//! Evaluates an expression for one message: true, false or, as SQL calls it, unknown.
//!
//! Recursion is as deep as the expression is nested ([`DEPTH_MAX`](crate::DEPTH_MAX) levels of a
//! few calls each).

use std::cmp::Ordering;

use crate::parse::{Comparison, Expr, List, Operator};
use crate::regex::RESULT_BYTES_MAX;
use crate::value::{Number, Pair, Value};

/// Evaluates expressions for a message whose text lives for `'m`.
pub(crate) struct Evaluator<'a, 'm> {
    /// Looks up a header.
    pub(crate) header: &'a dyn Fn(&str) -> Option<Value<'m>>,
    /// Whether operators follow ActiveMQ where it differs from SQL.
    pub(crate) like_activemq: bool,
}

impl<'m> Evaluator<'_, 'm> {
    /// Whether `expr` is true; `None` for unknown.
    pub(crate) fn truth(&self, expr: &Expr) -> Option<bool> {
        match expr {
            Expr::Or(parts) => any(parts.iter().map(|part| self.truth(part)), true),
            Expr::And(parts) => any(parts.iter().map(|part| self.truth(part)), false),
            Expr::Not(inner) => self.truth(inner).map(|b| !b),
            Expr::Compare(left, comparison, right) => {
                Some(self.compare(&self.value(left)?, *comparison, &self.value(right)?))
            }
            Expr::Between { of, low, high, negated } => {
                let of = self.value(of)?;
                let is = |how, bound: &Expr| Some(self.compare(&of, how, &self.value(bound)?));
                // The two forms differ for a value that is no number.
                if *negated && self.like_activemq {
                    return any([is(Comparison::Less, low), is(Comparison::Greater, high)], true);
                }
                let within =
                    [is(Comparison::GreaterOrEqual, low), is(Comparison::LessOrEqual, high)];
                any(within, false).map(|within| within != *negated)
            }
            Expr::In(of, texts) => match self.value(of)?.text() {
                Some(of) => Some(texts.iter().any(|text| text == of)),
                None => (!self.like_activemq).then_some(false),
            },
            Expr::Like(of, pattern) => {
                Some(self.value(of)?.text().is_some_and(|of| pattern.matches(of)))
            }
            Expr::IsNull(of) => Some(self.value(of).is_none()),
            Expr::Regex(regex, of) => {
                self.value(of).map_or(Some(false), |of| regex.is_found(&of.to_text()))
            }
            Expr::InList(list, wanted) => self.is_in_list(list, self.value(wanted).as_ref()),
            Expr::Sql(_) => None,
            Expr::Literal(_)
            | Expr::Octal { .. }
            | Expr::Name(_)
            | Expr::Arithmetic(..)
            | Expr::Negative(_)
            | Expr::Replace(..) => {
                self.value(expr)?.truth().or(self.like_activemq.then_some(false))
            }
        }
    }

    fn value<'v>(&self, expr: &'v Expr) -> Option<Value<'v>>
    where
        'm: 'v,
    {
        match expr {
            Expr::Literal(value) => Some(value.borrowed()),
            Expr::Octal { value, as_decimal } => {
                Some(Value::Int(if self.like_activemq { *value } else { *as_decimal }))
            }
            Expr::Name(name) => (self.header)(name),
            Expr::Arithmetic(first, rest) => {
                rest.iter().try_fold(self.value(first)?, |so_far, (operator, next)| {
                    self.calculate(&so_far, *operator, &self.value(next)?)
                })
            }
            Expr::Negative(inner) => Some(match self.value(inner)?.number()? {
                Number::Int(n) => Value::Int(n.checked_neg()?),
                Number::Float(x) => Value::Float(-x),
            }),
            Expr::Replace(text, regex, replacement) => {
                let (text, replacement) = (self.value(text)?, self.value(replacement)?);
                let replaced = regex.replace(text.text()?, replacement.text()?)?.into();
                let is_untyped = matches!(text, Value::Untyped(_));
                Some(if is_untyped { Value::Untyped(replaced) } else { Value::String(replaced) })
            }
            condition => self.truth(condition).map(Value::Bool),
        }
    }

    fn is_in_list(&self, list: &List, wanted: Option<&Value<'_>>) -> Option<bool> {
        let is_wanted =
            |item: Value<'_>| wanted.is_some_and(|it| self.compare(&item, Comparison::Equal, it));
        match list {
            List::Values(values) => {
                Some(values.iter().filter_map(|each| self.value(each)).any(is_wanted))
            }
            List::Split(text, separator, limit) => {
                let limit = match limit {
                    Some(limit) => self.value(limit)?.number()?.as_f64() as i64,
                    None => 0,
                };
                let text = self.value(text)?;
                let parts = separator.split(text.text()?, limit)?;
                Some(parts.into_iter().any(|part| is_wanted(Value::String(part.into()))))
            }
        }
    }

    /// Calculates with integers if both are integers. An overflow is unknown.
    fn calculate(
        &self,
        left: &Value<'_>,
        operator: Operator,
        right: &Value<'_>,
    ) -> Option<Value<'static>> {
        if operator == Operator::Add
            && let (Value::String(start), _) | (Value::Untyped(start), Value::String(_)) =
                (left, right)
        {
            let end = right.to_text();
            let fits = start.len() + end.len() <= RESULT_BYTES_MAX;
            return fits.then(|| Value::String(format!("{start}{end}").into()));
        }
        let (left, right) = (left.number()?, right.number()?);
        if let (Number::Int(a), Number::Int(b)) = (left, right)
            && !(operator == Operator::Divide && self.like_activemq)
        {
            return match operator {
                Operator::Add => a.checked_add(b),
                Operator::Subtract => a.checked_sub(b),
                Operator::Multiply => a.checked_mul(b),
                Operator::Divide => a.checked_div(b),
                Operator::Remainder => a.checked_rem(b),
            }
            .map(Value::Int);
        }
        Some(Value::Float(operator.apply(left.as_f64(), right.as_f64())))
    }

    /// Comparing values of different types is false (section 3.8.1.1). In ActiveMQ, `<>` is true.
    fn compare(&self, left: &Value<'_>, comparison: Comparison, right: &Value<'_>) -> bool {
        let is_equality = matches!(comparison, Comparison::Equal | Comparison::NotEqual);
        let ordering = match left.alike(right) {
            None => return self.like_activemq && comparison == Comparison::NotEqual,
            Some(Pair::Number(a, b)) => a.compare(b),
            Some(Pair::Text(a, b)) if is_equality => Some(a.cmp(b)),
            Some(Pair::Text(a, b)) => match left.number().zip(right.number()) {
                Some((a, b)) => a.compare(b),
                None => self.like_activemq.then(|| a.cmp(b)),
            },
            Some(Pair::Bool(a, b)) => (is_equality || self.like_activemq).then(|| a.cmp(&b)),
        };
        // NaN is not equal to anything.
        ordering.map_or(comparison == Comparison::NotEqual, |order| comparison.accepts(order))
    }
}

impl Operator {
    pub(crate) fn apply(self, a: f64, b: f64) -> f64 {
        match self {
            Operator::Add => a + b,
            Operator::Subtract => a - b,
            Operator::Multiply => a * b,
            Operator::Divide => a / b,
            Operator::Remainder => a % b,
        }
    }
}

impl Comparison {
    /// Whether it is true of two values in this order.
    pub(crate) fn accepts(self, order: Ordering) -> bool {
        match self {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// `decides` if any of `parts` has that value; the opposite if all have the opposite; otherwise
/// unknown.
pub(crate) fn any(parts: impl IntoIterator<Item = Option<bool>>, decides: bool) -> Option<bool> {
    let mut is_known = true;
    for part in parts {
        match part {
            Some(b) if b == decides => return Some(decides),
            Some(_) => {}
            None => is_known = false,
        }
    }
    is_known.then_some(!decides)
}
