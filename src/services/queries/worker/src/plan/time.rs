//! Which columns follow the watermark, so that state that is keyed by them can be dropped.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion_common::{DFSchema, ScalarValue};
use datafusion_expr::{BinaryExpr, Expr, Operator};

use crate::ops::Closing;
use crate::ops::window::Window;
use crate::ops::zone::LocalTime;

/// About 100 years. Longer intervals are refused, so that no sum of times overflows.
const INTERVAL_MS_MAX: i64 = 36_600 * DAY_MS;
const DAY_MS: i64 = 86_400_000;

/// What is known about a time column.
#[derive(Clone, Debug)]
pub struct Time {
    /// Once the watermark has reached a value plus this, rows with that value are late.
    pub closes_after: i64,
    /// Columns with the same number close at the same moment, as the start and end of a window do.
    pub family: usize,
    /// The tables whose late records get this far, each with the window that they were put in.
    pub origins: Vec<(usize, Option<Window>)>,
    /// Set if its values are in local time.
    pub local: Option<LocalTime>,
}

impl Time {
    pub fn closing(&self, column: usize) -> Closing {
        Closing { column, after: self.closes_after, local: self.local }
    }
}

/// What a column is to the operators above it.
#[derive(Clone, Debug, Default)]
pub enum Role {
    #[default]
    Plain,
    Time(Time),
    /// Columns of `SESSION` before its rows are grouped. Start and end are still those of each row.
    Session(SessionPart),
}

#[derive(Clone, Debug)]
pub enum SessionPart {
    Key { index: usize },
    Start,
    End { time: Time, keys: usize },
    Last,
}

impl Role {
    pub fn time(&self) -> Option<&Time> {
        if let Role::Time(time) = self { Some(time) } else { None }
    }

    /// Whether its values are wrong until the sessions are grouped.
    pub fn is_provisional(&self) -> bool {
        matches!(self, Role::Session(part) if !matches!(part, SessionPart::Key { .. }))
    }

    /// The role above an operator that holds rows until `closed` closes, and `delay` longer.
    pub fn held(&self, closed: &Time, delay: i64) -> Role {
        match self {
            // A delay in local time has no fixed length in UTC.
            Role::Time(time) if delay > 0 && time.local != closed.local => Role::Plain,
            Role::Time(time) if time.family == closed.family => Role::Time(Time {
                closes_after: time.closes_after + delay,
                family: time.family,
                origins: Vec::new(),
                local: time.local,
            }),
            _ => Role::Plain,
        }
    }
}

/// The column that `expr` passes on unchanged.
pub fn column_of(expr: &Expr, schema: &DFSchema) -> Option<usize> {
    match expr {
        Expr::Column(column) => schema.maybe_index_of_column(column),
        Expr::Alias(alias) => column_of(&alias.expr, schema),
        Expr::Cast(cast) => column_of(&cast.expr, schema)
            .filter(|at| schema.field(*at).data_type() == cast.field.data_type()),
        _ => None,
    }
}

/// `expr` as a column plus a number of milliseconds.
pub fn shifted_column(expr: &Expr, schema: &DFSchema) -> Option<(usize, i64)> {
    let shifted = |expr, ms: Option<i64>| {
        let (column, shift) = shifted_column(expr, schema)?;
        Some((column, shift + ms?))
    };
    match expr {
        Expr::Cast(cast) => match cast.field.data_type() {
            DataType::Timestamp(unit, None) if *unit != TimeUnit::Second => {
                shifted_column(&cast.expr, schema)
            }
            _ => None,
        },
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Plus, right }) => {
            shifted(left, interval_ms(right)).or_else(|| shifted(right, interval_ms(left)))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) => {
            shifted(left, interval_ms(right).map(|ms| -ms))
        }
        _ => Some((column_of(expr, schema)?, 0)),
    }
}

/// The length of a literal interval of whole milliseconds. Months have no fixed length.
pub fn interval_ms(expr: &Expr) -> Option<i64> {
    let Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(interval)), _) = expr else {
        return None;
    };
    let ms = i64::from(interval.days) * DAY_MS + interval.nanoseconds / 1_000_000;
    let is_exact = interval.months == 0 && interval.nanoseconds % 1_000_000 == 0;
    (is_exact && ms.abs() <= INTERVAL_MS_MAX).then_some(ms)
}
