//! `LAG` and aggregates `OVER (PARTITION BY … ORDER BY time …)`.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion_common::{DFSchema, Result, ScalarValue, plan_datafusion_err, plan_err};
use datafusion_expr::expr::{
    AggregateFunction, NullTreatment, WindowFunction, WindowFunctionParams,
};
use datafusion_expr::{
    Expr, ExprSchemable, Window, WindowFrame, WindowFrameBound, WindowFrameUnits,
    WindowFunctionDefinition, lit,
};
use datafusion_functions_aggregate::first_last::{first_value_udaf, last_value_udaf};
use datafusion_physical_expr::PhysicalExpr;

use super::aggregate::call;
use super::compile::{Compiler, Rows};
use super::context::{lower, simplify};
use super::time::{Role, column_of, interval_ms};
use crate::input::Clock;
use crate::ops::Step;
use crate::ops::over::{Frame, Function, Over};

const FRAMES: &str = "ROWS BETWEEN 9 PRECEDING AND CURRENT ROW, or RANGE BETWEEN INTERVAL '1' \
    MINUTE PRECEDING AND CURRENT ROW";

type Columns = Vec<Arc<dyn PhysicalExpr>>;

impl Compiler {
    /// `filter` is applied to the output.
    pub fn window_functions(&mut self, window: &Window, filter: Option<&Expr>) -> Result<Rows> {
        let calls =
            window.window_expr.iter().map(|expr| match expr.clone().unalias_nested().data {
                Expr::WindowFunction(call) => Ok(*call),
                other => plan_err!("not supported with OVER: {other}"),
            });
        match calls.collect::<Result<Vec<_>>>()?.as_slice() {
            [] => self.settled(&window.input),
            [call] if call.fun.name() == "row_number" => self.rank(window, &call.params, filter),
            calls => self.over(window, calls),
        }
    }

    /// The operator's input has the rows' columns, the key, the time, and the arguments.
    fn over(&mut self, window: &Window, calls: &[WindowFunction]) -> Result<Rows> {
        let first_node = self.nodes.len();
        let (rows, schema) = (self.settled(&window.input)?, window.input.schema());
        let (mut is_event_time, mut ttl_ms) = (false, 0);
        for (step, _) in &self.nodes[first_node..] {
            if let Step::Read { input, clock, .. } = step {
                let ttl = self.usages[*input].table.options.state_ttl;
                ttl_ms = ttl_ms.max(ttl.map_or(i64::MAX, |ttl| ttl.as_millis() as i64));
                is_event_time |= *clock == Clock::Event;
            }
        }
        let WindowFunctionParams { partition_by, order_by, .. } = &calls[0].params;
        let column = match order_by.as_slice() {
            [order] if order.asc => column_of(&order.expr, schema),
            _ => None,
        };
        let Some((column, time)) = column.and_then(|at| Some((at, rows.roles[at].time()?))) else {
            return plan_err!(
                "OVER must ORDER BY one time attribute, ascending: the column of the table's \
                 WATERMARK, or a column AS PROCTIME()"
            );
        };
        self.depend_on(time);

        let (mut history, mut functions) = (vec![lower(&order_by[0].expr, schema)?], Vec::new());
        let keys: HashSet<_> = partition_by.iter().collect();
        for call in calls {
            if call.params.order_by != *order_by
                || keys != call.params.partition_by.iter().collect()
            {
                return plan_err!("give these OVER windows the same PARTITION BY and ORDER BY");
            }
            functions.push(function(call, is_event_time, schema, &mut history)?);
        }
        let exprs = schema.columns().into_iter().map(Expr::Column).chain(partition_by.clone());
        let mut columns = exprs.map(|expr| lower(&expr, schema)).collect::<Result<Columns>>()?;
        columns.extend(history);
        let types = columns.iter().map(|column| column.data_type(schema.as_arrow()));
        let (types, closing) = (types.collect::<Result<Vec<_>>>()?, time.closing(column));
        let operator =
            Over::new(closing, schema.as_arrow(), &types, partition_by.len(), functions, ttl_ms)?;
        let node = self.project(rows.node, schema, columns);
        let mut roles: Vec<_> = rows.roles.iter().map(|role| role.held(time, 0)).collect();
        roles.resize(window.schema.fields().len(), Role::Plain);
        let node = self.add(Step::hold(operator, vec![closing]), vec![node]);
        Ok(Rows { node: self.reject_overflows(node, &window.schema, &window.window_expr)?, roles })
    }
}

/// Appends the function's arguments to `columns`.
fn function(
    over: &WindowFunction,
    is_event_time: bool,
    schema: &DFSchema,
    columns: &mut Columns,
) -> Result<Function> {
    let WindowFunctionParams { args, filter, distinct, null_treatment, .. } = over.params.clone();
    // Flink's FIRST_VALUE and LAST_VALUE skip NULLs.
    let skipping = null_treatment.or(Some(NullTreatment::IgnoreNulls));
    let (udf, nulls) = match (&over.fun, over.fun.name()) {
        (WindowFunctionDefinition::AggregateUDF(udf), _) => (Arc::clone(udf), null_treatment),
        (_, "first_value") => (first_value_udaf(), skipping),
        (_, "last_value") => (last_value_udaf(), skipping),
        (_, "lag") => return lag(&over.params, schema, columns),
        (_, name) => {
            return plan_err!(
                "{} is not supported here: OVER takes aggregates and LAG, or one ROW_NUMBER() \
                 within a window",
                name.to_uppercase()
            );
        }
    };
    let aggregate = AggregateFunction::new_udf(udf, args, distinct, filter, Vec::new(), nulls);
    let call = call(&Expr::AggregateFunction(aggregate), schema, columns)?;
    let frame = frame(&over.params.window_frame, is_event_time)?;
    let keeps_values = over.fun.name() == "string_agg"
        || call.function.state_fields()?.iter().any(|field| field.data_type().is_nested());
    if keeps_values && matches!(frame, Frame::Unbounded { .. }) {
        return plan_err!(
            "DISTINCT, LISTAGG and other aggregates that keep their values would need unbounded \
             state: add a frame such as {FRAMES}"
        );
    }
    Ok(Function::Aggregate(call, frame))
}

fn lag(over: &WindowFunctionParams, schema: &DFSchema, columns: &mut Columns) -> Result<Function> {
    if over.null_treatment == Some(NullTreatment::IgnoreNulls)
        || over.distinct
        || over.filter.is_some()
    {
        return plan_err!("LAG does not take IGNORE NULLS, DISTINCT or FILTER: use WHERE");
    }
    if !over.window_frame.start_bound.is_unbounded() {
        return plan_err!("LAG does not take a ROWS or RANGE frame: remove it");
    }
    let offset = match over.args.get(1) {
        None => Some(1),
        Some(Expr::Literal(offset, _)) => offset.to_string().parse().ok(),
        Some(_) => None,
    };
    let (Some(value), Some(offset)) = (over.args.first(), offset) else {
        return plan_err!("write LAG(value [, offset [, default]]), with a constant offset from 0");
    };
    let default = over.args.get(2).cloned().unwrap_or(lit(ScalarValue::Null));
    let (given, kind) = (default.clone(), value.get_type(schema)?);
    let default = simplify(default.cast_to(&kind, schema)?, schema)?;
    let may_be_cut = kind.is_integer() && given.get_type(schema)?.is_numeric();
    if may_be_cut && simplify(given.eq(default.clone()), schema)? == lit(false) {
        return plan_err!("the default of LAG has a fraction: CAST the value to DOUBLE");
    }
    let column = columns.len();
    columns.extend([lower(value, schema)?, lower(&default, schema)?]);
    Ok(Function::Lag { column, offset, default: column + 1 })
}

fn frame(frame: &WindowFrame, is_event_time: bool) -> Result<Frame> {
    use WindowFrameBound::{CurrentRow, Preceding};
    use WindowFrameUnits::{Groups, Range, Rows};

    let supported = match (frame.units, &frame.start_bound) {
        (units, _) if units == Groups || frame.end_bound != CurrentRow => None,
        // On processing time, Flink updates a running total for each row.
        (units, start) if start.is_unbounded() => {
            Some(Frame::Unbounded { has_peers: units == Range && is_event_time })
        }
        (Rows, CurrentRow) => Some(Frame::Rows(0)),
        (Rows, Preceding(ScalarValue::UInt64(count))) => count.map(|it| Frame::Rows(it as usize)),
        (Range, CurrentRow) => Some(Frame::Range(0)),
        (Range, Preceding(length)) => {
            interval_ms(&lit(length.clone())).filter(|ms| *ms >= 0).map(Frame::Range)
        }
        _ => None,
    };
    supported.ok_or_else(|| {
        plan_datafusion_err!(
            "a frame must end at the current row, and an interval must be in milliseconds to \
             days, as in {FRAMES}"
        )
    })
}
