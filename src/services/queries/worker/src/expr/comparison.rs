//! Comparisons, `BETWEEN` and `IN`.

use std::cmp::Ordering;

use arrow::datatypes::DataType;
use datafusion_common::{Result, exec_err, plan_err};
use datafusion_expr::Operator::{self, Eq, Gt, GtEq, IsNotDistinctFrom, Lt, LtEq, NotEq};
use datafusion_expr::{Expr, binary_expr, lit};

use super::decimal::Decimal;
use super::kernel::map;
use super::types::{all_to, canonical, common, digits};
use super::{Typed, misuse};
use crate::output::type_name;

pub const NAMES: &str = "$between $not_between $in $not_distinct";

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    let Some((value, others)) = arguments.split_first() else { return misuse(name, arguments) };
    let are_constant = others.iter().all(|it| it.constant().is_some());
    let test = |operator, other| apply(value, operator, other).map(|it| it.expr);
    // Flink gives constant bounds one type.
    let bounds = match common(others) {
        Ok(kind) if are_constant && kind.is_numeric() => all_to(others, &kind)?,
        _ => others.to_vec(),
    };
    Ok(Typed::condition(match (name, bounds.as_slice()) {
        ("$between", [low, high]) => test(GtEq, low)?.and(test(LtEq, high)?),
        ("$not_between", [low, high]) => test(Lt, low)?.or(test(Gt, high)?),
        ("$not_distinct", [other]) => match test(Eq, other)? {
            Expr::BinaryExpr(equal) => binary_expr(*equal.left, IsNotDistinctFrom, *equal.right),
            equal => {
                let are_null = value.expr.clone().is_null().and(other.expr.clone().is_null());
                equal.is_true().or(are_null)
            }
        },
        ("$in", _) => match common(arguments) {
            // Flink would cut the decimal places of the list.
            Ok(kind) if are_constant && digits(&kind).1 > digits(&value.kind).1 => {
                let kind = type_name(&value.kind);
                return plan_err!(
                    "the list of IN has more decimal places than {kind}: remove them"
                );
            }
            Ok(kind) if are_constant && !kind.is_nested() && !kind.is_floating() => {
                let list = all_to(others, &kind)?.into_iter().map(|it| it.expr).collect();
                value.to(&kind)?.expr.in_list(list, false)
            }
            Ok(_) if are_constant && others.len() > 1 && value.kind.is_floating() => {
                let list = others.iter().map(|it| bits(&it.to(&value.kind)?));
                bits(value)?.in_list(list.collect::<Result<_>>()?, false)
            }
            _ => others.iter().try_fold(lit(false), |any, it| test(Eq, it).map(|it| any.or(it)))?,
        },
        _ => return misuse(name, arguments),
    }))
}

/// In Flink's set of constants, NaN equals NaN, and -0.0 differs from 0.0.
fn bits(value: &Typed) -> Result<Expr> {
    let of = |it: f64| if it.is_nan() { f64::NAN } else { it }.to_bits() as i64;
    Ok(map("bits", &[value.double()?], &DataType::Int64, move |row| Ok(Some(of(row.double(0)))))?
        .expr)
}

pub fn apply(left: &Typed, operator: Operator, right: &Typed) -> Result<Typed> {
    match operator.swap().filter(|_| !matches!(operator, Eq | NotEq)) {
        Some(_) if needs_digits(left, right) => return of_text(left, operator, right),
        Some(swapped) if needs_digits(right, left) => return of_text(right, swapped, left),
        _ => {}
    }
    let (a, b) = (read_as(left, operator, &right.kind)?, read_as(right, operator, &left.kind)?);
    let native = |a: Typed, b: Typed| Ok(Typed::condition(binary_expr(a.expr, operator, b.expr)));
    match common([&a, &b])? {
        kind if kind.is_nested() => {
            plan_err!("{} cannot be compared: compare its elements", type_name(&kind))
        }
        kind if kind.is_floating() => {
            // Flink simplifies `x = x`, and orders by `Double.compare` beside a DECIMAL.
            let has_decimal = a.kind.is_decimal() || b.kind.is_decimal();
            let is_order = !matches!(operator, Eq | NotEq);
            let is_total = a.expr == b.expr || (has_decimal && is_order);
            // Only a test for equality narrows a DOUBLE to FLOAT.
            let operand =
                |it: Typed| if is_order && it.kind.is_floating() { Ok(it) } else { it.to(&kind) };
            of_floats(&operand(a)?, operator, &operand(b)?, is_total)
        }
        DataType::Decimal128(_, scale)
            if digits(&a.kind).1.max(digits(&b.kind).1) > scale.into() =>
        {
            let ((a, _, s1), (b, _, s2)) = (a.decimal()?, b.decimal()?);
            map(&operator.to_string(), &[a, b], &DataType::Boolean, move |row| {
                let (a, b) = (Decimal::new(row.unscaled(0), s1), Decimal::new(row.unscaled(1), s2));
                Ok(Some(holds(operator, Some(a.compare(b)))))
            })
        }
        // Joins and ranks look for plain columns of these types.
        kind if kind.is_integer()
            || kind.is_temporal() && canonical(&a.kind) == canonical(&b.kind) =>
        {
            native(a, b)
        }
        kind => native(a.to(&kind)?, b.to(&kind)?),
    }
}

/// Whether a cast of `text` to the type of `number` could cut its fraction, as it does in Flink.
fn needs_digits(text: &Typed, number: &Typed) -> bool {
    let is_integer = text.constant_text().is_some_and(|it| it.parse::<i64>().is_ok());
    text.kind.is_string() && !is_integer && (number.kind.is_integer() || number.kind.is_decimal())
}

/// Orders text by the exact number that it holds.
fn of_text(text: &Typed, operator: Operator, number: &Typed) -> Result<Typed> {
    let (number, _, scale) = number.decimal()?;
    map(&format!("text {operator}"), &[text.text()?, number], &DataType::Boolean, move |row| {
        let Some(value) = Decimal::of_text(row.text(0)) else {
            return exec_err!("'{}' is compared with a number, but is not one", row.text(0));
        };
        Ok(Some(holds(operator, Some(value.compare(Decimal::new(row.unscaled(1), scale))))))
    })
}

/// Text is read as the type that it is compared with.
fn read_as(value: &Typed, operator: Operator, other: &DataType) -> Result<Typed> {
    match other {
        _ if !value.kind.is_string() || other.is_string() || other.is_null() => Ok(value.clone()),
        _ if !other.is_temporal() && matches!(operator, Eq | NotEq) => {
            plan_err!("STRING and {} cannot be tested for equality: add a CAST", type_name(other))
        }
        _ if other.is_integer() => value.to(&DataType::Int64),
        DataType::Decimal128(_, scale) => value.to(&DataType::Decimal128(38, *scale)),
        _ => value.to(&canonical(other)),
    }
}

/// As Java's `Double.compare`: every NaN is the greatest value.
pub fn total_order(a: &f64, b: &f64) -> Ordering {
    if a.is_nan() || b.is_nan() { a.is_nan().cmp(&b.is_nan()) } else { a.total_cmp(b) }
}

fn of_floats(a: &Typed, operator: Operator, b: &Typed, is_total: bool) -> Result<Typed> {
    let name = format!("{}{operator}", if is_total { "total " } else { "" });
    map(&name, &[a.double()?, b.double()?], &DataType::Boolean, move |row| {
        let (a, b) = (row.double(0), row.double(1));
        Ok(Some(holds(
            operator,
            if is_total { Some(total_order(&a, &b)) } else { a.partial_cmp(&b) },
        )))
    })
}

fn holds(operator: Operator, order: Option<Ordering>) -> bool {
    match order {
        Some(Ordering::Less) => matches!(operator, Lt | LtEq | NotEq),
        Some(Ordering::Equal) => matches!(operator, Eq | LtEq | GtEq),
        Some(Ordering::Greater) => matches!(operator, Gt | GtEq | NotEq),
        None => operator == NotEq,
    }
}
