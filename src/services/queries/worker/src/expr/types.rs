//! Expressions with their types, and the type that several have in common.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use datafusion_common::{Result, ScalarValue, plan_datafusion_err, plan_err};
use datafusion_expr::{Expr, ScalarUDF, cast, lit, when};

use super::cast::Mode;
use super::decimal;
use crate::output::type_name;
use crate::plan::context::TIMESTAMP;

#[derive(Clone)]
pub struct Typed {
    pub expr: Expr,
    pub kind: DataType,
}

impl Typed {
    pub fn literal(value: impl Into<ScalarValue>) -> Typed {
        let value = value.into();
        Typed { kind: value.data_type(), expr: lit(value) }
    }

    pub fn condition(expr: Expr) -> Typed {
        Typed { expr, kind: DataType::Boolean }
    }

    /// A call of one of DataFusion's functions.
    pub fn native(function: &Arc<ScalarUDF>, arguments: &[Typed], kind: &DataType) -> Typed {
        let call = function.call(arguments.iter().map(|it| it.expr.clone()).collect());
        Typed { expr: cast(call, kind.clone()), kind: kind.clone() }
    }

    /// NULL if any of `arguments` is.
    pub fn unless_null(self, arguments: &[Typed]) -> Result<Typed> {
        let present = arguments.iter().map(|it| it.expr.clone().is_not_null()).reduce(Expr::and);
        Ok(Typed { expr: when(present.unwrap_or(lit(true)), self.expr).end()?, ..self })
    }

    pub fn constant(&self) -> Option<&ScalarValue> {
        self.expr.as_literal()
    }

    pub fn constant_text(&self) -> Option<&str> {
        self.constant()?.try_as_str()?
    }

    pub fn constant_integer(&self) -> Option<i64> {
        self.integer().ok()?.constant()?.clone().try_into().ok()
    }

    pub fn to(&self, kind: &DataType) -> Result<Typed> {
        self.cast(kind, Mode::Cast)
    }

    fn expect(&self, is_fit: bool, what: &str, kind: &DataType) -> Result<Typed> {
        if !is_fit && !self.kind.is_null() {
            return plan_err!("expected {what}, but found {}: add a CAST", type_name(&self.kind));
        }
        self.to(kind)
    }

    pub fn text(&self) -> Result<Typed> {
        self.to(&DataType::Utf8)
    }

    pub fn integer(&self) -> Result<Typed> {
        self.expect(self.kind.is_integer(), "an integer", &DataType::Int64)
    }

    pub fn double(&self) -> Result<Typed> {
        self.expect(self.kind.is_numeric(), "a number", &DataType::Float64)
    }

    pub fn boolean(&self) -> Result<Typed> {
        self.expect(self.kind == DataType::Boolean, "a condition", &DataType::Boolean)
    }

    pub fn timestamp(&self) -> Result<Typed> {
        self.expect(is_time(&self.kind), "a TIMESTAMP or DATE", &TIMESTAMP)
    }

    /// An exact number as a `DECIMAL`, and its precision and scale.
    pub fn decimal(&self) -> Result<(Typed, i32, i32)> {
        let (precision, scale) = digits(&self.kind);
        Ok((self.to(&decimal::kind(precision, scale))?, precision, scale))
    }
}

pub fn is_time(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(..) | DataType::Date32)
}

/// DataFusion's own functions also return types that Flink lacks.
pub fn canonical(kind: &DataType) -> DataType {
    match kind {
        DataType::Timestamp(..) => TIMESTAMP,
        DataType::Dictionary(_, values) => canonical(values),
        DataType::Decimal256(_, scale) => DataType::Decimal128(38, *scale),
        _ if kind.is_string() => DataType::Utf8,
        _ if kind.is_unsigned_integer() => DataType::Int64,
        _ => kind.clone(),
    }
}

/// The precision and scale of an exact number.
pub fn digits(kind: &DataType) -> (i32, i32) {
    match canonical(kind) {
        DataType::Decimal128(precision, scale) => (precision.into(), scale.into()),
        DataType::Int8 => (3, 0),
        DataType::Int16 => (5, 0),
        DataType::Int32 => (10, 0),
        _ => (19, 0),
    }
}

fn wider(a: &DataType, b: &DataType) -> Option<DataType> {
    let (a, b) = (canonical(a), canonical(b));
    Some(match (&a, &b) {
        _ if a == b || b.is_null() => a,
        (DataType::Null, _) => b,
        (DataType::List(a), DataType::List(b)) => {
            DataType::new_list(wider(a.data_type(), b.data_type())?, true)
        }
        (DataType::Struct(a), DataType::Struct(b)) if a.len() == b.len() => {
            let fields = a.iter().zip(b).map(|(a, b)| {
                Some(Field::new(a.name(), wider(a.data_type(), b.data_type())?, true))
            });
            DataType::Struct(fields.collect::<Option<_>>()?)
        }
        _ if is_time(&a) && is_time(&b) => TIMESTAMP,
        _ if !a.is_numeric() || !b.is_numeric() => return None,
        _ if a.is_integer() && b.is_integer() => std::cmp::max_by_key(a, b, digits),
        // To Flink's planner, FLOAT is as precise as DOUBLE, so the first one wins.
        _ if a.is_floating() && !b.is_decimal() => a,
        _ if b.is_floating() && a.is_integer() => b,
        _ if a.is_floating() || b.is_floating() => DataType::Float64,
        _ => {
            let (a, b) = (digits(&a), digits(&b));
            let whole = (a.0 - a.1).max(b.0 - b.1);
            let scale = a.1.max(b.1).min(38 - whole);
            decimal::kind(whole + scale, scale)
        }
    })
}

pub fn common<'a>(values: impl IntoIterator<Item = &'a Typed>) -> Result<DataType> {
    values.into_iter().try_fold(DataType::Null, |kind, value| {
        wider(&kind, &value.kind).ok_or_else(|| {
            let (a, b) = (type_name(&kind), type_name(&value.kind));
            plan_datafusion_err!("{a} and {b} have no common type: add a CAST")
        })
    })
}

pub fn all_to(values: &[Typed], kind: &DataType) -> Result<Vec<Typed>> {
    values.iter().map(|value| value.to(kind)).collect()
}
