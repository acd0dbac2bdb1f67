//! The table functions `TUMBLE`, `HOP` and `SESSION`.

use std::sync::Arc;

use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion_common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion_common::{DFSchema, Result};
use datafusion_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion_expr::{LogicalPlan, LogicalPlanBuilder, TableSource};
use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Spanned, TableFactor,
};
use sqlparser::tokenizer::Span;

use super::context::{TIMESTAMP, simplify};
use super::functions::call;
use super::table::Table;
use super::time::interval_ms;
use crate::ops::window::{Hop, Window};
use crate::ops::zone::Zone;
use crate::problem::located;
use crate::syntax::PARTITION_BY;

/// The columns that a window function adds to those of its input.
pub const WINDOW_COLUMNS: [&str; 3] = ["window_start", "window_end", "window_time"];

/// The most hopping windows that a row can be in.
const WINDOWS_MAX: i64 = 1_000;

/// A window function in a logical plan. To the optimizer it is a table, so that nothing moves past it.
pub struct Windowed {
    pub input: LogicalPlan,
    /// The index of the time column in `input`.
    pub time: usize,
    /// The columns of `PARTITION BY`.
    pub keys: Vec<usize>,
    pub window: Window,
    /// Whether it is written in `GROUP BY`.
    pub is_group_window: bool,
    pub span: Span,
    schema: SchemaRef,
}

impl Windowed {
    pub fn new(
        input: LogicalPlan,
        time: usize,
        keys: Vec<usize>,
        mut window: Window,
        span: Span,
    ) -> Result<Windowed> {
        match (&mut window, zone(&input, span)?) {
            (Window::Hop(hop), zone) => hop.zone = zone,
            (Window::Session { .. }, None) => {}
            (Window::Session { .. }, Some(_)) => {
                return Err(located(span, "SESSION needs a table without 'window.time-zone'"));
            }
        }
        let schema = schema(&input, span)?;
        Ok(Windowed { input, time, keys, window, is_group_window: false, span, schema })
    }
}

impl TableSource for Windowed {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }
}

#[derive(Debug)]
pub struct WindowFunctions;

impl RelationPlanner for WindowFunctions {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let (name, arguments, alias) = match &relation {
            TableFactor::TableFunction { expr: Expr::Function(function), alias } => {
                let FunctionArguments::List(list) = &function.args else {
                    return Ok(RelationPlanning::Original(Box::new(relation)));
                };
                (&function.name, &list.args, alias)
            }
            TableFactor::Table { name, args: Some(args), alias, .. } => (name, &args.args, alias),
            _ => return Ok(RelationPlanning::Original(Box::new(relation))),
        };
        let (span, name) = (name.span(), name.to_string().to_uppercase());
        let windowed = plan(&name, span, arguments, context)?;
        let plan = LogicalPlanBuilder::scan(name, Arc::new(windowed), None)?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias.clone()))))
    }
}

fn plan(
    name: &str,
    span: Span,
    arguments: &[FunctionArg],
    context: &mut dyn RelationPlannerContext,
) -> Result<Windowed> {
    let (parameters, usage): (&[&str], _) = match name {
        "TUMBLE" => (&["SIZE", "OFFSET"], "TABLE t, DESCRIPTOR(ts), size [, offset]"),
        "HOP" => (&["SLIDE", "SIZE", "OFFSET"], "TABLE t, DESCRIPTOR(ts), slide, size [, offset]"),
        "SESSION" => (&["GAP"], "TABLE t [PARTITION BY key], DESCRIPTOR(ts), gap"),
        _ => {
            let message = format!("{name} is not supported: use TUMBLE, HOP or SESSION");
            return Err(located(span, message));
        }
    };
    let misuse = || located(span, format!("write {name}({usage})"));
    let (mut input, mut time, mut keys) = (None, None, Vec::new());
    let mut intervals = vec![None; parameters.len()];
    for argument in arguments {
        let (label, expr) = match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => (None, expr),
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(expr), .. } => (Some(name), expr),
            _ => return Err(misuse()),
        };
        match (expr, call(expr)) {
            (Expr::Subquery(query), _) if input.is_none() => {
                let (subquery, alias, sample) = (query.clone(), None, None);
                let relation = TableFactor::Derived { lateral: false, subquery, alias, sample };
                input = Some(context.plan(relation)?);
            }
            (_, Some((function, columns))) if function == "descriptor" && columns.len() == 1 => {
                time = Some(identifier(columns[0]).ok_or_else(misuse)?);
            }
            (_, Some((function, columns))) if function.eq_ignore_ascii_case(PARTITION_BY) => {
                let columns = columns.into_iter().map(identifier).collect::<Option<_>>();
                keys = columns.filter(|_| name == "SESSION").ok_or_else(misuse)?;
            }
            _ => {
                let at = match label {
                    Some(label) => {
                        parameters.iter().position(|it| it.eq_ignore_ascii_case(&label.value))
                    }
                    None => intervals.iter().position(Option::is_none),
                };
                intervals[at.ok_or_else(misuse)?] = Some(interval(expr, span, context)?);
            }
        }
    }
    let window = match (name, intervals.as_slice()) {
        ("TUMBLE", &[Some(size), offset]) => hop(span, size, size, offset)?,
        ("HOP", &[Some(slide), Some(size), offset]) => hop(span, slide, size, offset)?,
        ("SESSION", &[Some(gap @ 1..)]) => Window::Session { gap },
        _ => return Err(misuse()),
    };
    let (input, time) = input.zip(time).ok_or_else(misuse)?;
    let index = |column: &Ident| {
        input.schema().index_of_column_by_name(None, &column.value).ok_or_else(|| {
            located(column.span, format!("the table has no column '{}'", column.value))
        })
    };
    let keys = keys.into_iter().map(index).collect::<Result<_>>()?;
    let (time, span) = (index(time)?, time.span);
    Windowed::new(input, time, keys, window, span)
}

/// The time zone of the tables that `input` reads.
fn zone(input: &LogicalPlan, span: Span) -> Result<Option<Zone>> {
    let mut zones = Vec::new();
    input.apply(|plan| {
        if let LogicalPlan::TableScan(scan) = plan {
            zones.extend(scan.source.downcast_ref::<Table>().map(|table| table.options.zone));
            zones.extend(scan.source.downcast_ref::<Windowed>().map(|inner| inner.window.zone()));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    if zones.iter().any(|zone| *zone != zones[0]) {
        return Err(located(span, "the tables of a window must have the same 'window.time-zone'"));
    }
    Ok(zones.pop().flatten())
}

fn identifier(expr: &Expr) -> Option<&Ident> {
    if let Expr::Identifier(name) = expr { Some(name) } else { None }
}

fn interval(expr: &Expr, span: Span, context: &mut dyn RelationPlannerContext) -> Result<i64> {
    let planned = context.sql_to_expr(expr.clone(), &DFSchema::empty());
    let planned = planned.and_then(|expr| simplify(expr, &DFSchema::empty()));
    planned.ok().as_ref().and_then(interval_ms).ok_or_else(|| {
        let expected = "an interval of milliseconds to days, such as INTERVAL '10' SECOND";
        located(span, format!("expected {expected}, but found {expr}"))
    })
}

pub fn hop(span: Span, slide: i64, size: i64, offset: Option<i64>) -> Result<Window> {
    if slide <= 0 || size <= 0 {
        return Err(located(span, "the size and slide of a window must be greater than 0"));
    }
    if slide > size {
        let message = "the slide is longer than the size: HOP takes the slide first";
        return Err(located(span, message));
    }
    let hop = Hop { slide, size, offset: offset.unwrap_or(0), zone: None };
    if hop.windows_per_row() > WINDOWS_MAX {
        let message = format!("a row may be in {WINDOWS_MAX} windows at most: use a longer slide");
        return Err(located(span, message));
    }
    Ok(Window::Hop(hop))
}

fn schema(input: &LogicalPlan, span: Span) -> Result<SchemaRef> {
    let mut fields = input.schema().fields().to_vec();
    for name in WINDOW_COLUMNS {
        if fields.iter().any(|field| field.name() == name) {
            let message = format!("the table already has a column '{name}': rename it with AS");
            return Err(located(span, message));
        }
        fields.push(Arc::new(Field::new(name, TIMESTAMP, true)));
    }
    Ok(Arc::new(Schema::new(fields)))
}
