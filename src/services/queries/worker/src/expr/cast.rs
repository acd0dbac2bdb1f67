//! Casts, and the types of numeric literals.

use std::fmt::{Display, LowerExp};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::DataType::{
    self, Binary, Boolean, Date32, Decimal128, Float32, Float64, Int64, List, Null, Struct,
    Timestamp, Utf8,
};
use arrow::datatypes::{Field, Schema};
use datafusion_common::tree_node::TreeNode;
use datafusion_common::{Result, ScalarValue, exec_err, plan_datafusion_err, plan_err};
use datafusion_expr::{Expr, col};

use super::decimal::{Decimal, Rounding};
use super::kernel::{Output, checked_cast, kernel, map, map_text};
use super::time::{DAY_MS, datetime, since_1970};
use super::types::{canonical, digits, is_time};
use super::{Typed, misuse, overflow, time_text};
use crate::ops::batch;
use crate::output::type_name;
use crate::plan::context::lower;

pub const NAMES: &str = "$cast $try_cast $number";

#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    /// An overflow or unreadable text is an error.
    Cast,
    /// It becomes NULL.
    Try,
}

/// The numeric type that a value is cast to.
struct Target {
    kind: DataType,
    mode: Mode,
}

impl Target {
    /// `fitted` is `None` if the value overflows.
    fn take<T>(&self, fitted: Option<T>, text: impl FnOnce() -> String) -> Result<Option<T>> {
        match fitted {
            None if self.mode == Mode::Cast => Err(overflow::error(text(), &self.kind)),
            fitted => Ok(fitted),
        }
    }
}

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    match (name, arguments) {
        ("$cast", [value, to]) => value.cast(&to.kind, Mode::Cast),
        ("$try_cast", [value, to]) => value.cast(&to.kind, Mode::Try),
        ("$number", [text]) => {
            let text = text.constant_text().unwrap_or_default();
            let invalid = || plan_datafusion_err!("{text} is not a number of up to 38 digits");
            number(text).map(Typed::literal).ok_or_else(invalid)
        }
        _ => misuse(name, arguments),
    }
}

fn number(text: &str) -> Option<ScalarValue> {
    if let Ok(integer) = text.trim_end_matches('.').parse::<i64>() {
        return Some(i32::try_from(integer).map_or(integer.into(), ScalarValue::from));
    }
    if text.contains(['e', 'E']) {
        return text.parse::<f64>().ok().filter(|it| it.is_finite()).map(ScalarValue::from);
    }
    let precision = text.bytes().filter(u8::is_ascii_digit).count();
    let value = Decimal::parse(text).filter(|_| precision <= 38)?;
    Some(ScalarValue::Decimal128(value.unscaled.to_i128(), precision as u8, value.scale as i8))
}

/// As Java's `Double.toString`.
pub fn float_text<T: Copy + Into<f64> + Display + LowerExp>(value: T) -> String {
    let with_point = |it: &str| if it.contains('.') { it.to_owned() } else { format!("{it}.0") };
    let size = value.into().abs();
    if size == 0.0 || (1e-3..1e7).contains(&size) {
        return with_point(&value.to_string());
    }
    let text = format!("{value:e}");
    match text.split_once('e') {
        Some((digits, exponent)) => format!("{}E{exponent}", with_point(digits)),
        None => text.replace("inf", "Infinity"),
    }
}

/// Flink gives a timestamp literal the precision that it is written with, which shows in its text.
pub fn has_other_precision(expr: &Expr) -> bool {
    let Expr::Cast(cast) = expr else { return false };
    let Some(ScalarValue::Utf8(Some(text))) = cast.expr.as_literal() else { return false };
    matches!(cast.field.data_type(), Timestamp(..))
        && text.split_once('.').is_none_or(|(_, fraction)| fraction.len() != 3)
}

const TIMESTAMP_TEXT: &str = "timestamp_text";

/// Whether this is the conversion of a timestamp to text.
pub fn is_timestamp_text(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.name() == TIMESTAMP_TEXT)
}

impl Typed {
    pub fn cast(&self, to: &DataType, mode: Mode) -> Result<Typed> {
        let verb = match mode {
            Mode::Cast => "cast",
            Mode::Try => "try_cast",
        };
        let name = &format!("{verb} to {}", type_name(to));
        let (from, value) = (&self.kind, std::slice::from_ref(self));
        let by_arrow = |to: &DataType| {
            let kind = to.clone();
            kernel(name, value, to, move |arrays, _| checked_cast(&arrays[0], &kind))
        };
        let refuse = |advice: &str| {
            plan_err!("{} cannot be cast to {}{advice}", type_name(from), type_name(to))
        };
        match (from, to) {
            _ if from == to => Ok(self.clone()),
            (Null, _) => Ok(Typed::literal(ScalarValue::try_from(to)?)),
            _ if canonical(from) != *from => by_arrow(&canonical(from))?.cast(to, mode),
            _ if canonical(to) != *to => by_arrow(to),
            (List(_), List(_)) => self.cast_nested(name, to, mode),
            (Struct(a), Struct(b)) if a.len() == b.len() => self.cast_nested(name, to, mode),
            (List(_) | Struct(_), Utf8) => refuse(": use ARRAY_JOIN or JSON_OBJECT"),
            (Utf8, Binary) | (Date32, Timestamp(..)) => by_arrow(to),
            (Utf8, _) if to.is_numeric() || is_time(to) || *to == Boolean => {
                self.parse(name, to, mode)
            }
            (Boolean, Utf8) => map_text(name, &[self.to(&Int64)?], |row| {
                Ok(Some(if row.integer(0) == 0 { "FALSE" } else { "TRUE" }.into()))
            }),
            (Float32, Utf8) => map_text("float_text", &[self.double()?], |row| {
                Ok(Some(float_text(row.double(0) as f32).into()))
            }),
            (Float64, Utf8) => {
                map_text(name, value, |row| Ok(Some(float_text(row.double(0)).into())))
            }
            (Timestamp(..), Utf8) if self.expr.exists(|it| Ok(has_other_precision(it)))? => refuse(
                ": write its TIMESTAMP literals with three decimal places, or use DATE_FORMAT",
            ),
            (Timestamp(..), Utf8) => map_text(TIMESTAMP_TEXT, value, |row| {
                Ok(Some(datetime(row.integer(0))?.format("%F %T%.3f").to_string().into()))
            }),
            (Date32 | Binary, Utf8) => by_arrow(to),
            (_, Utf8) if from.is_numeric() => by_arrow(to),
            (Timestamp(..), Date32) => {
                map(name, value, to, |row| Ok(Some(since_1970(row.integer(0))? / DAY_MS)))
            }
            (Boolean, _) if to.is_numeric() => by_arrow(&Int64)?.cast(to, mode),
            (_, Boolean) if from.is_numeric() => {
                map(name, &[self.double()?], to, |row| Ok(Some(row.double(0) != 0.0)))
            }
            _ if (from.is_integer() || *from == Float32) && to.is_floating() => by_arrow(to),
            _ if from.is_integer() && to.is_integer() && digits(from) < digits(to) => by_arrow(to),
            _ if from.is_numeric() && to.is_numeric() => self.cast_number(name, to, mode),
            (_, Timestamp(..)) if from.is_numeric() => refuse(": use TO_TIMESTAMP_LTZ(millis, 3)"),
            (Timestamp(..), _) if to.is_numeric() => refuse(": use EXTRACT(EPOCH FROM ts)"),
            _ => refuse(""),
        }
    }

    fn cast_number(&self, name: &str, to: &DataType, mode: Mode) -> Result<Typed> {
        let ((_, scale), size) = (digits(&self.kind), digits(to));
        let (target, bits) =
            (Target { kind: to.clone(), mode }, 8 * to.primitive_width().unwrap_or(8));
        let integer =
            move |value: i128| matches!(value >> (bits - 1), 0 | -1).then_some(value as i64);
        let value = std::slice::from_ref(self);
        match (&self.kind, to) {
            (Decimal128(..), Decimal128(..)) => map(name, value, to, move |row| {
                let value = Decimal::new(row.unscaled(0), scale);
                target.take(value.fit(size), || value.text())
            }),
            (Decimal128(..), Float32 | Float64) => map(name, value, to, move |row| {
                Ok(Some(Decimal::new(row.unscaled(0), scale).double()))
            }),
            (Decimal128(..), _) => map(name, value, to, move |row| {
                let value = Decimal::new(row.unscaled(0), scale);
                let whole = value.round(0, Rounding::Down).unscaled.as_i128();
                target.take(integer(whole), || value.text())
            }),
            (Float64, Float32) => map(name, value, to, move |row| {
                let value = row.double(0);
                let fits = !overflow::has_overflowed((value as f32).into(), &[value]);
                target.take(fits.then_some(value), || float_text(value))
            }),
            (Float32 | Float64, Decimal128(..)) => map(name, &[self.double()?], to, move |row| {
                let fitted = Decimal::of_double(row.double(0)).ok().and_then(|it| it.fit(size));
                target.take(fitted, || float_text(row.double(0)))
            }),
            (Float32 | Float64, _) => map(name, &[self.double()?], to, move |row| {
                let value = row.double(0);
                target
                    .take(integer(value as i128).filter(|_| !value.is_nan()), || float_text(value))
            }),
            (_, Decimal128(..)) => map(name, &[self.integer()?], to, move |row| {
                let value = Decimal::new(row.integer(0), 0);
                target.take(value.fit(size), || value.text())
            }),
            _ => map(name, &[self.integer()?], to, move |row| {
                target.take(integer(row.integer(0).into()), || row.integer(0).to_string())
            }),
        }
    }

    fn parse(&self, name: &str, to: &DataType, mode: Mode) -> Result<Typed> {
        // Java allows a suffix for the type.
        fn number(text: &str) -> &str {
            text.trim_ascii().strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text.trim_ascii())
        }
        let (size, bits) = (digits(to), 8 * to.primitive_width().unwrap_or(8));
        match to {
            Boolean => self.parse_with(name, to, mode, |text| {
                Ok(match text.to_ascii_lowercase().as_str() {
                    "t" | "true" | "y" | "yes" | "1" => Some(true),
                    "f" | "false" | "n" | "no" | "0" => Some(false),
                    _ => None,
                })
            }),
            Date32 => self.parse_with(name, to, mode, |text| Ok(time_text::date(text))),
            Timestamp(..) => self.parse_with(name, to, mode, time_text::timestamp),
            Float32 | Float64 => self.parse_with(name, to, mode, move |text| {
                let word = number(text).trim_start_matches(['-', '+']);
                let is_java =
                    !word.starts_with(char::is_alphabetic) || matches!(word, "NaN" | "Infinity");
                let is_infinite =
                    |it: f64| it.is_infinite() || (bits == 32 && (it as f32).is_infinite());
                let fits = |it: &f64| word == "Infinity" || !is_infinite(*it);
                Ok(number(text).parse::<f64>().ok().filter(|it| is_java && fits(it)))
            }),
            Decimal128(..) => self.parse_with(name, to, mode, move |text| {
                if number(text).is_empty() && !text.trim_ascii().is_empty() {
                    return exec_err!("'{text}' is not a number");
                }
                Ok(Decimal::parse(number(text)).and_then(|it| it.fit(size)))
            }),
            _ => self.parse_with(name, to, mode, move |text| {
                let text = text.trim_matches(' ');
                let whole = text.parse().ok().or_else(|| {
                    let number = Decimal::parse(text).filter(|_| !text.contains(['e', 'E']))?;
                    i64::try_from(number.round(0, Rounding::Down).unscaled.to_i128()?).ok()
                });
                Ok(whole.filter(|it| matches!(it >> (bits - 1), 0 | -1)))
            }),
        }
    }

    fn parse_with<T: Output>(
        &self,
        name: &str,
        to: &DataType,
        mode: Mode,
        parse: impl Fn(&str) -> Result<Option<T>> + Send + Sync + 'static,
    ) -> Result<Typed> {
        let kind = type_name(to);
        map(name, std::slice::from_ref(self), to, move |row| match parse(row.text(0))? {
            None if mode != Mode::Try => exec_err!("'{}' cannot be cast to {kind}", row.text(0)),
            parsed => Ok(parsed),
        })
    }

    /// The fields of a `ROW` are matched by position.
    fn cast_nested(&self, name: &str, to: &DataType, mode: Mode) -> Result<Typed> {
        if mode == Mode::Try {
            return plan_err!("TRY_CAST does not take an ARRAY or ROW: use CAST");
        }
        let children = |kind: &DataType| match kind {
            Struct(fields) => fields.to_vec(),
            List(item) => vec![Arc::clone(item)],
            _ => Vec::new(),
        };
        let (fields, mut casts) = (children(to), Vec::new());
        for (from, to) in children(&self.kind).iter().zip(&fields) {
            let child = Typed { expr: col("child"), kind: from.data_type().clone() };
            let schema = Schema::new(vec![Field::new("child", child.kind.clone(), true)]);
            casts.push(lower(&child.cast(to.data_type(), mode)?.expr, &schema.try_into()?)?);
        }
        let cast = move |(at, child): (usize, &ArrayRef)| {
            casts[at]
                .evaluate(&batch(vec![Arc::clone(child)], child.len())?)?
                .into_array(child.len())
        };
        kernel(name, std::slice::from_ref(self), to, move |arrays, _| {
            let nulls = arrays[0].nulls().cloned();
            let Some(lists) = arrays[0].as_list_opt::<i32>() else {
                let columns = arrays[0].as_struct().columns().iter().enumerate().map(&cast);
                let columns = columns.collect::<Result<_>>()?;
                return Ok(Arc::new(StructArray::try_new(fields.clone().into(), columns, nulls)?));
            };
            let offsets = OffsetBuffer::from_lengths(lists.offsets().lengths());
            let items = cast((0, &super::arrays::items(lists)))?;
            Ok(Arc::new(ListArray::try_new(Arc::clone(&fields[0]), offsets, items, nulls)?))
        })
    }
}
