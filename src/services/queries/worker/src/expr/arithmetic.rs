//! `+`, `-`, `*`, `/` and `%`.

use arrow::datatypes::DataType;
use datafusion_common::{Result, exec_err, plan_err};
use datafusion_expr::Operator::{self, Divide, Minus, Modulo, Multiply, Plus};
use datafusion_expr::binary_expr;

use super::decimal::{self, Decimal};
use super::kernel::map;
use super::types::{canonical, common, digits, is_time};
use super::{Typed, misuse, overflow};

pub fn apply(left: &Typed, operator: Operator, right: &Typed) -> Result<Typed> {
    let both = [left.clone(), right.clone()];
    let is_interval = |it: &Typed| matches!(it.kind, DataType::Interval(_));
    let native = |left: &Typed, right: &Typed, kind: &DataType| Typed {
        expr: binary_expr(left.expr.clone(), operator, right.expr.clone()),
        kind: kind.clone(),
    };
    match operator {
        Plus | Minus if is_interval(right) && (is_time(&left.kind) || is_interval(left)) => {
            return Ok(native(left, right, &left.kind));
        }
        Plus if is_interval(left) && is_time(&right.kind) => return apply(right, Plus, left),
        _ if both.iter().any(|it| is_interval(it) || is_time(&it.kind)) => {
            return plan_err!(
                "only an INTERVAL literal can be added to or subtracted from a time: use \
                 TIMESTAMPADD or TIMESTAMPDIFF"
            );
        }
        _ if both.iter().all(|it| it.kind.is_numeric() || it.kind.is_null()) => {}
        _ => return misuse(&format!("'{operator}'"), &both),
    }
    let kind = common(&both)?;
    if kind.is_decimal() {
        return of_decimals(left, operator, right);
    }
    let computed = if right.kind == DataType::Float64 { &right.kind } else { &kind };
    let result = native(&left.to(computed)?, &right.to(computed)?, computed);
    let has_divisors_type = operator == Modulo && kind.is_integer() && right.kind.is_integer();
    result.to(&if has_divisors_type { canonical(&right.kind) } else { kind })
}

fn of_decimals(left: &Typed, operator: Operator, right: &Typed) -> Result<Typed> {
    let ((a, p1, s1), (b, p2, s2)) = (left.decimal()?, right.decimal()?);
    let (whole, scale) = match operator {
        Multiply => (p1 - s1 + p2 - s2 + 1, s1 + s2),
        Divide => (p1 - s1 + s2, (s1 + p2 + 1).max(6)),
        Modulo => ((p1 - s1).min(p2 - s2), s1.max(s2)),
        _ => ((p1 - s1).max(p2 - s2) + 1, s1.max(s2)),
    };
    let kind = decimal::kind(whole + scale, scale);
    let (size, result_kind) = (digits(&kind), kind.clone());
    let compute = move |a: Decimal, b: Decimal| {
        let (unscaled, scale) = match operator {
            Multiply => (a.unscaled.wrapping_mul(b.unscaled), scale),
            // One more digit decides the rounding.
            Divide => {
                let scale = (size.1 + 1).max(s1 - s2);
                (a.at(scale + s2)? / b.unscaled, scale)
            }
            Modulo => (a.at(scale)? % b.at(scale)?, scale),
            Minus => (a.at(scale)?.checked_sub(b.at(scale)?)?, scale),
            _ => (a.at(scale)?.checked_add(b.at(scale)?)?, scale),
        };
        Decimal { unscaled, scale }.fit(size)
    };
    let result = map(&operator.to_string(), &[a, b], &kind, move |row| match operator {
        Divide | Modulo if row.unscaled(1) == 0 => exec_err!("division by zero"),
        Multiply if whole + scale <= 38 => Ok(Some(row.unscaled(0).wrapping_mul(row.unscaled(1)))),
        _ => {
            let (a, b) = (Decimal::new(row.unscaled(0), s1), Decimal::new(row.unscaled(1), s2));
            let unfit =
                || overflow::error(format!("{} {operator} {}", a.text(), b.text()), &result_kind);
            compute(a, b).map(Some).ok_or_else(unfit)
        }
    })?;
    let has_divisors_type = operator == Modulo && scale == 0 && !right.kind.is_null();
    if has_divisors_type { result.to(&canonical(&right.kind)) } else { Ok(result) }
}
