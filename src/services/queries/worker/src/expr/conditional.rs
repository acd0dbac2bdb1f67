//! Expressions that choose one of their arguments.

use arrow::datatypes::DataType;
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::{Case, Expr, Operator};
use datafusion_functions::core::{coalesce, greatest, least};

use super::comparison::{self, total_order};
use super::kernel::map;
use super::types::{all_to, common};
use super::{Typed, misuse};

pub const NAMES: &str = "$case $case_of if nullif coalesce ifnull greatest least";

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    // Unlike CASE, these functions know that DOUBLE is wider than FLOAT.
    let widest =
        || common(arguments.iter().filter(|it| it.kind == DataType::Float64).chain(arguments));
    match (name, arguments) {
        ("$case", [_, _, ..]) => case(arguments),
        ("if", [_, _, _]) => case(arguments),
        ("$case_of", [value, branches @ ..]) if branches.len() > 1 => {
            let mut branches = branches.to_vec();
            for [condition, _] in branches.as_chunks_mut().0 {
                *condition = comparison::apply(value, Operator::Eq, condition)?;
            }
            case(&branches)
        }
        ("nullif", [value, other]) => {
            let is_equal = comparison::apply(value, Operator::Eq, other)?;
            case(&[is_equal, Typed::literal(ScalarValue::Null), value.clone()])
        }
        ("coalesce", [_, ..]) | ("ifnull", [_, _]) => {
            let kind = widest()?;
            Ok(Typed::native(&coalesce(), &all_to(arguments, &kind)?, &kind))
        }
        ("greatest" | "least", [_, ..]) => {
            let (kind, is_greatest, count) = (widest()?, name == "greatest", arguments.len());
            if kind.is_floating() {
                let name = format!("{name} {kind}");
                return map(&name, &all_to(arguments, &DataType::Float64)?, &kind, move |row| {
                    let values = (0..count).map(|at| row.double(at));
                    Ok(if is_greatest {
                        values.max_by(total_order)
                    } else {
                        values.min_by(total_order)
                    })
                });
            }
            let function = if is_greatest { greatest() } else { least() };
            Typed::native(&function, &all_to(arguments, &kind)?, &kind).unless_null(arguments)
        }
        _ => misuse(name, arguments),
    }
}

/// Takes pairs of a condition and a result, then the result of `ELSE`, if any.
fn case(arguments: &[Typed]) -> Result<Typed> {
    let (branches, otherwise) = arguments.as_chunks();
    let kind = common(branches.iter().map(|[_, result]| result).chain(otherwise))?;
    let result = |value: &Typed| value.to(&kind).map(|it| Box::new(it.expr));
    let branches =
        branches.iter().map(|[when, then]| Ok((when.boolean()?.expr.into(), result(then)?)));
    let (branches, otherwise) = (branches.collect::<Result<_>>()?, otherwise.first().map(result));
    Ok(Typed { expr: Expr::Case(Case::new(None, branches, otherwise.transpose()?)), kind })
}
