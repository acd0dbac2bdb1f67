//! Functions of numbers.

use std::f64::consts::{E, LN_2};

use arrow::datatypes::DataType;
use datafusion_common::Result;
use datafusion_expr::Operator;

use super::decimal::{self, Decimal, Rounding};
use super::kernel::map;
use super::types::{canonical, digits};
use super::{Typed, arithmetic, float_text, misuse, overflow};

pub const NAMES: &str = "abs sign floor ceil ceiling round truncate mod e power atan2 log sqrt exp \
    ln log2 log10 sin cos tan cot asin acos atan sinh cosh tanh degrees radians";

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    if !arguments.iter().all(|it| it.kind.is_numeric()) {
        return misuse(name, arguments);
    }
    let binary = |function: fn(f64, f64) -> f64| {
        let both = [arguments[0].double()?, arguments[1].double()?];
        let label = name.to_uppercase();
        map(name, &both, &DataType::Float64, move |row| {
            let (a, b) = (row.double(0), row.double(1));
            in_range(&label, &[a, b], function(a, b))
        })
    };
    let zero = &Typed::literal(0);
    match (name, arguments) {
        ("e", []) => Ok(Typed::literal(E)),
        ("mod", [a, b]) => arithmetic::apply(a, Operator::Modulo, b),
        // Unlike C, Java has no exception for the base 1.
        ("power", [_, _]) => {
            binary(|a, b| if a.abs() == 1.0 && !b.is_finite() { f64::NAN } else { a.powf(b) })
        }
        ("atan2", [_, _]) => binary(f64::atan2),
        ("log", [_, _]) => binary(|base, value| value.ln() / base.ln()),
        ("round", [value]) => round(name, value, zero, Rounding::HalfUp),
        ("round", [value, places]) => round(name, value, places, Rounding::HalfUp),
        ("truncate", [value]) => round(name, value, zero, Rounding::Down),
        ("truncate", [value, places]) => round(name, value, places, Rounding::Down),
        ("floor", [value]) if !value.kind.is_floating() => {
            round(name, value, zero, Rounding::Floor)
        }
        ("ceil" | "ceiling", [value]) if !value.kind.is_floating() => {
            round(name, value, zero, Rounding::Ceiling)
        }
        ("abs", [value]) if value.kind.is_integer() => {
            let size = map(name, &[value.integer()?], &DataType::Int64, |row| {
                let value = row.integer(0);
                let unfit = || overflow::error(value.unsigned_abs(), &DataType::Int64);
                value.checked_abs().map(Some).ok_or_else(unfit)
            });
            size?.to(&canonical(&value.kind))
        }
        ("abs", [value]) => {
            Ok(Typed::native(&datafusion_functions::math::abs(), arguments, &value.kind))
        }
        (_, [value]) => {
            let Some(function) = unary(name) else { return misuse(name, arguments) };
            let label = name.to_uppercase();
            let result = map(name, &[value.double()?], &DataType::Float64, move |row| {
                in_range(&label, &[row.double(0)], function(row.double(0)))
            })?;
            let keeps_type = matches!(name, "sign" | "floor" | "ceil" | "ceiling");
            if keeps_type { result.to(&canonical(&value.kind)) } else { Ok(result) }
        }
        _ => misuse(name, arguments),
    }
}

fn in_range(name: &str, arguments: &[f64], result: f64) -> Result<Option<f64>> {
    if overflow::has_overflowed(result, arguments) {
        let arguments = Vec::from_iter(arguments.iter().copied().map(float_text)).join(", ");
        return Err(overflow::error(format!("{name}({arguments})"), &DataType::Float64));
    }
    Ok(Some(result))
}

fn unary(name: &str) -> Option<fn(f64) -> f64> {
    Some(match name {
        "sign" => |it| if it == 0.0 { it } else { it.signum() },
        "floor" => f64::floor,
        "ceil" | "ceiling" => f64::ceil,
        "sqrt" => |it| it.powf(0.5),
        "exp" => f64::exp,
        "ln" | "log" => f64::ln,
        "log2" => |it| it.ln() / LN_2,
        "log10" => f64::log10,
        "sin" => f64::sin,
        "cos" => f64::cos,
        "tan" => f64::tan,
        "cot" => |it| 1.0 / it.tan(),
        "asin" => f64::asin,
        "acos" => f64::acos,
        "atan" => f64::atan,
        "sinh" => f64::sinh,
        "cosh" => f64::cosh,
        "tanh" => f64::tanh,
        "degrees" => f64::to_degrees,
        "radians" => f64::to_radians,
        _ => return None,
    })
}

fn round(name: &str, value: &Typed, places: &Typed, rounding: Rounding) -> Result<Typed> {
    let limited = |places: i64| places.clamp(-400, 400) as i32;
    if value.kind.is_floating() {
        let rounded =
            map(name, &[value.double()?, places.integer()?], &DataType::Float64, move |row| {
                let rounded = round_double(row.double(0), limited(row.integer(1)), rounding)?;
                in_range("ROUND", &[row.double(0)], rounded)
            });
        return rounded?.to(&value.kind);
    }
    let (exact, precision, scale) = value.decimal()?;
    let kind = match places.constant_integer().map(limited) {
        _ if value.kind.is_integer() => decimal::kind(precision + 1, 0),
        _ if matches!(rounding, Rounding::Floor | Rounding::Ceiling) => decimal::kind(precision, 0),
        Some(places) if places < scale => {
            decimal::kind(precision - scale + 1 + places.max(0), places.max(0))
        }
        _ => exact.kind.clone(),
    };
    let size = digits(&kind);
    let rounded = map(name, &[exact, places.integer()?], &kind, move |row| {
        let rounded = Decimal::new(row.unscaled(0), scale).round(limited(row.integer(1)), rounding);
        let unfit = || overflow::error(rounded.text(), &decimal::kind(size.0, size.1));
        rounded.fit(size).map(Some).ok_or_else(unfit)
    })?;
    rounded.to(&if value.kind.is_integer() { canonical(&value.kind) } else { kind })
}

fn round_double(value: f64, places: i32, rounding: Rounding) -> Result<f64> {
    if rounding == Rounding::HalfUp && (0..16).contains(&places) {
        let factor = 10_i64.pow(places as u32) as f64;
        let scaled = value * factor;
        // Decimal digits are slow, and only matter near a tie. Adding 0 removes the sign of -0.
        if scaled.abs() < 1e12 && (scaled - scaled.round()).abs() < 0.499 {
            return Ok(scaled.round() / factor + 0.0);
        }
    }
    Ok(Decimal::of_double(value)?.round(places, rounding).double())
}
