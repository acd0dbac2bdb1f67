//! Reads state that was written with the legacy semantics of releases before 0.6.
//!
//! It differs in the types of its columns, and in two aggregates: `AVG` of integers and decimals was
//! one aggregate instead of a sum and a count, and `MIN` and `MAX` of floats kept one value instead of
//! two. Checkpoints do not name their columns, so a second plan with whole averages describes them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Int64Type};
use datafusion_common::{DataFusionError, Result, exec_datafusion_err};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_expr::expressions::Literal;
use isthmus_query_protocol::JobKind;

use crate::expr::Averages;
use crate::ops::aggregate::Call;
use crate::ops::layout::{Column, Layout, Part, Role};
use crate::ops::{Graph, batch};
use crate::output::type_name;
use crate::plan;

const OTHER_COLUMNS: &str = "they have other columns";

/// How each part of each operator is converted.
pub struct LegacyState(Vec<BTreeMap<Part, Mapping>>);

struct Mapping {
    stored_width: usize,
    /// Each new column, with the index of the stored one that it is made from.
    columns: Vec<(Column, usize)>,
}

fn refusal(why: impl Display) -> DataFusionError {
    exec_datafusion_err!(
        "the open windows and joins from before the upgrade cannot be converted, because {why}. To \
         continue from the query's positions without them, save it with discard_state \
         (--discard-state)"
    )
}

impl LegacyState {
    /// `graph` is that of `sql`.
    pub fn new(sql: &str, graph: &Graph) -> Result<LegacyState> {
        let former = plan::program(sql, JobKind::Query, Averages::Whole).map_err(refusal)?;
        let (old, new) = (former.graph.layouts()?, graph.layouts()?);
        let mut operators = Vec::new();
        for (old, new) in old.into_iter().zip(new) {
            let parts = old.into_values().zip(new);
            let parts = parts.map(|(old, (part, new))| Ok((part, Mapping::new(old, &new)?)));
            operators.push(parts.collect::<Result<_>>()?);
        }
        Ok(LegacyState(operators))
    }

    pub fn check_operators(&self, stored: usize) -> Result<()> {
        if stored == self.0.len() { Ok(()) } else { Err(refusal("they have other operators")) }
    }

    pub fn convert(&self, operator: usize, part: Part, rows: &RecordBatch) -> Result<RecordBatch> {
        let mapping = self.0.get(operator).and_then(|parts| parts.get(&part));
        let mapping = mapping.filter(|mapping| mapping.stored_width == rows.num_columns());
        let columns = mapping.ok_or_else(|| refusal(OTHER_COLUMNS))?.columns.iter();
        let columns = columns.map(|(column, from)| converted(rows.column(*from), column));
        batch(columns.collect::<Result<_>>()?, rows.num_rows())
    }
}

impl Mapping {
    fn new(mut old: Layout, new: &Layout) -> Result<Mapping> {
        old.retain(|it| !matches!(&it.owner, Some((call, Role::State(1))) if is_extreme(call)));
        let offsets = old.iter().filter_map(|it| it.owner.as_ref()).filter(|(call, role)| {
            *role == Role::Argument(0) && name(call) == "sum" && adds_constant(&argument(call))
        });
        // DataFusion merges such sums, depending on their types.
        if offsets.count() > 1 {
            return Err(refusal("several SUMs add a constant to their argument"));
        }
        let mut values = (0..old.len()).filter(|at| old[*at].owner.is_none());
        let columns = new.iter().map(|column| {
            let from = match &column.owner {
                None => values.next(),
                Some((call, role)) => {
                    same(&old, call, *role).or_else(|| in_average((&old, new), call, *role))
                }
            };
            Some((column.clone(), from?))
        });
        let columns = columns.collect::<Option<_>>().filter(|_| values.next().is_none());
        let columns = columns.ok_or_else(|| refusal(OTHER_COLUMNS))?;
        Ok(Mapping { stored_width: old.len(), columns })
    }
}

fn name(call: &Call) -> &str {
    call.function.fun().name()
}

fn argument(call: &Call) -> Arc<dyn PhysicalExpr> {
    Arc::clone(&call.function.expressions()[0])
}

fn is_extreme(call: &Call) -> bool {
    matches!(name(call), "min" | "max")
}

fn adds_constant(expr: &Arc<dyn PhysicalExpr>) -> bool {
    let is_constant = |it: &&Arc<dyn PhysicalExpr>| it.is::<Literal>();
    let children = expr.children();
    (expr.to_string().contains('+') && children.iter().any(is_constant))
        || children.into_iter().any(adds_constant)
}

/// What decides which rows a call takes.
fn selection(call: &Call) -> (bool, Option<String>) {
    (call.function.is_distinct(), call.condition.as_ref().map(ToString::to_string))
}

fn is_same(a: &Call, b: &Call) -> bool {
    let identity = |call: &Call| {
        let arguments = Vec::from_iter(call.function.expressions().iter().map(ToString::to_string));
        (call.function.name().to_owned(), arguments, selection(call))
    };
    name(a) == name(b) && identity(a) == identity(b)
}

fn find(layout: &Layout, role: Role, is_wanted: impl Fn(&Call) -> bool) -> Option<usize> {
    let mut owners = layout.iter().map(|column| column.owner.as_ref());
    owners.position(|it| it.is_some_and(|(call, own)| *own == role && is_wanted(call)))
}

/// The column of the same call in `layout`.
fn same(layout: &Layout, call: &Call, role: Role) -> Option<usize> {
    let role = if role == Role::State(1) && is_extreme(call) { Role::State(0) } else { role };
    find(layout, role, |other| is_same(call, other))
}

/// The column of the old average that `call` is the sum or the count of.
fn in_average((old, new): (&Layout, &Layout), call: &Call, role: Role) -> Option<usize> {
    // An average keeps a count and then a sum, or with DISTINCT only its values.
    let role = match (name(call), role) {
        ("sum", Role::State(0)) if !call.function.is_distinct() => Role::State(1),
        ("sum" | "count", _) => role,
        _ => return None,
    };
    let of = |value: &Arc<dyn PhysicalExpr>| {
        find(old, role, |average| {
            name(average) == "avg"
                && same(new, average, role).is_none()
                && selection(average) == selection(call)
                && averaged(average).to_string() == value.to_string()
        })
    };
    // The argument of a sum may be widened.
    let value = argument(call);
    of(&value).or_else(|| of(value.children().first()?))
}

/// The argument of an average, without the cast of an integer.
fn averaged(call: &Call) -> Arc<dyn PhysicalExpr> {
    let value = argument(call);
    let is_cast = call.function.field().data_type().is_floating();
    Arc::clone(value.children().first().copied().filter(|_| is_cast).unwrap_or(&value))
}

fn converted(stored: &ArrayRef, column: &Column) -> Result<ArrayRef> {
    let (from, to) = (stored.data_type(), &column.kind);
    if !is_convertible(from, to) {
        return Err(refusal(format!(
            "a column was {} and is now {}",
            type_name(from),
            type_name(to)
        )));
    }
    let checked = CastOptions { safe: false, ..CastOptions::default() };
    let array = cast_with_options(stored, to, &checked)
        .map_err(|_| refusal(format!("a value does not fit into {}", type_name(to))))?;
    let is_count = matches!(&column.owner, Some((call, Role::State(_))) if name(call) == "count");
    Ok(match array.as_primitive_opt::<Int64Type>().filter(|_| is_count) {
        // An average without values has no count.
        Some(counts) => {
            Arc::new(Int64Array::from_iter_values(counts.iter().map(Option::unwrap_or_default)))
        }
        None => array,
    })
}

/// Whether a cast keeps the meaning of a value, up to rounding.
fn is_convertible(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::List(a), DataType::List(b)) => is_convertible(a.data_type(), b.data_type()),
        (DataType::Struct(a), DataType::Struct(b)) if a.len() == b.len() => {
            a.iter().zip(b).all(|(a, b)| is_convertible(a.data_type(), b.data_type()))
        }
        (DataType::Null, _) | (DataType::Timestamp(..), DataType::Timestamp(..)) => true,
        _ => {
            from == to
                || (from.is_numeric() && to.is_numeric())
                || (from.is_string() && to.is_string())
        }
    }
}
