//! `GROUP BY` within a window.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion_common::{DFSchema, Result, plan_err};
use datafusion_expr::execution_props::ExecutionProps;
use datafusion_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion_expr::{Aggregate, Expr};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_expr::aggregate::LoweredAggregateBuilder;

use super::compile::{Compiler, Rows, SESSION_USAGE, role_of};
use super::context::lower;
use super::time::{Role, SessionPart, Time, column_of};
use crate::expr::{Typed, checked, checked_aggregate};
use crate::ops::Step;
use crate::ops::aggregate::{Call, WindowAggregate};
use crate::ops::session::{Part, SessionAggregate};

impl Compiler {
    /// The operator's input has the group's columns, then the arguments of each call.
    pub fn aggregate(&mut self, aggregate: &Aggregate) -> Result<Rows> {
        let (rows, schema) = (self.compile(&aggregate.input)?, aggregate.input.schema());
        if aggregate.group_expr.iter().any(|expr| matches!(expr, Expr::GroupingSet(_))) {
            return plan_err!("ROLLUP, CUBE and GROUPING SETS are not supported: use UNION ALL");
        }
        let (mut columns, mut roles, mut calls) = (Vec::new(), Vec::new(), Vec::new());
        for expr in &aggregate.group_expr {
            columns.push(lower(expr, schema)?);
            roles.push(role_of(expr, schema, &rows.roles)?);
        }
        for expr in &aggregate.aggr_expr {
            role_of(expr, schema, &rows.roles)?;
            calls.push(call(expr, schema, &mut columns)?);
        }
        let keys = aggregate.schema.fields()[..roles.len()].iter();
        let keys: Vec<DataType> = keys.map(|field| field.data_type().clone()).collect();
        let node = self.project(rows.node, schema, columns);

        let (step, mut roles) = if rows.roles.iter().any(Role::is_provisional) {
            let grouped = aggregate.group_expr.iter().all(|expr| column_of(expr, schema).is_some());
            self.sessions(grouped.then_some(&roles), &keys, calls)?
        } else {
            // The column that closes first.
            let times = roles.iter().enumerate().filter_map(|(at, role)| Some((at, role.time()?)));
            let Some((column, time)) = times.min_by_key(|(_, time)| time.family) else {
                return plan_err!(
                    "an aggregate or DISTINCT without a window would need unbounded state: select \
                     FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE)), and GROUP BY \
                     window_start, window_end"
                );
            };
            self.depend_on(time);
            let operator = WindowAggregate::new(time.closing(column), &keys, calls)?;
            let step = Step::hold(operator, vec![time.closing(column)]);
            (step, roles.iter().map(|role| role.held(time, 0)).collect())
        };
        roles.resize(aggregate.schema.fields().len(), Role::Plain);
        let node = self.add(step, vec![node]);
        Ok(Rows {
            node: self.reject_overflows(node, &aggregate.schema, &aggregate.aggr_expr)?,
            roles,
        })
    }

    /// Rejects the rows of `node` in which one of `calls`, which are its last columns, has overflowed.
    pub fn reject_overflows(
        &mut self,
        node: usize,
        schema: &DFSchema,
        calls: &[Expr],
    ) -> Result<usize> {
        let mut columns = Vec::from_iter(schema.columns().into_iter().map(Expr::Column));
        let (first, mut can_overflow) = (columns.len() - calls.len(), false);
        for (call, at) in calls.iter().zip(first..) {
            let name = match call.clone().unalias_nested().data {
                Expr::AggregateFunction(call) => call.func.name().to_owned(),
                Expr::WindowFunction(call) => call.fun.name().to_owned(),
                _ => continue,
            };
            let kind = schema.field(at).data_type().clone();
            let result = Typed { expr: columns[at].clone(), kind };
            if let Some(checked) = checked_aggregate(&name, &result)? {
                (columns[at], can_overflow) = (checked, true);
            }
        }
        if !can_overflow {
            return Ok(node);
        }
        let columns = columns.iter().map(|it| lower(it, schema)).collect::<Result<_>>()?;
        Ok(self.project(node, schema, columns))
    }

    /// `roles` are those of the group's columns, unless one is an expression.
    fn sessions(
        &mut self,
        roles: Option<&Vec<Role>>,
        types: &[DataType],
        calls: Vec<Call>,
    ) -> Result<(Step, Vec<Role>)> {
        let (mut parts, mut grouped, mut end) = (Vec::new(), BTreeSet::new(), None);
        for (column, role) in roles.into_iter().flatten().enumerate() {
            parts.push(match role {
                Role::Session(SessionPart::Key { index }) => {
                    grouped.insert(index);
                    Part::Key
                }
                Role::Session(SessionPart::Start) => Part::Start,
                Role::Session(SessionPart::End { time, keys }) => {
                    end = Some((column, time, *keys));
                    Part::End
                }
                Role::Session(SessionPart::Last) => Part::Last,
                _ => return plan_err!("{SESSION_USAGE}"),
            });
        }
        let start = parts.iter().position(|part| *part == Part::Start);
        let (Some(start), Some((end, time, _))) = (start, end.filter(|it| it.2 == grouped.len()))
        else {
            return plan_err!("{SESSION_USAGE}");
        };
        self.depend_on(time);
        // A row exactly at a session's end still extends it, so it stays open 1 ms longer.
        let open = Time { closes_after: time.closes_after + 1, origins: Vec::new(), ..*time };
        let role = |part: &Part| match part {
            Part::End => Role::Time(open.clone()),
            Part::Last => Role::Time(Time { closes_after: open.closes_after + 1, ..open.clone() }),
            Part::Key | Part::Start => Role::Plain,
        };
        let roles = parts.iter().map(role).collect();
        let operator = SessionAggregate::new(start, open.closing(end), parts, types, calls)?;
        Ok((Step::hold(operator, vec![time.closing(end)]), roles))
    }
}

/// Appends the expressions that the call needs to `columns`.
pub fn call(
    expr: &Expr,
    schema: &DFSchema,
    columns: &mut Vec<Arc<dyn PhysicalExpr>>,
) -> Result<Call> {
    let (props, context) = (ExecutionProps::new(), PhysicalPlanningContext::default());
    let expr = checked(expr.clone(), schema)?;
    let lowered = LoweredAggregateBuilder::new(&expr, schema, schema.as_arrow(), &props, &context);
    let lowered = lowered.build()?;
    let function = lowered.aggregate;
    if function.order_sensitivity().hard_requires() {
        return plan_err!("ORDER BY is not supported in {}", function.fun().name());
    }
    // Some arguments are only checked here, and the query should not fail at its first row.
    function.create_accumulator()?;
    let first = columns.len();
    columns.extend(function.expressions());
    columns.extend(function.order_bys().iter().map(|order| Arc::clone(&order.expr)));
    let arguments = first..columns.len();
    let filter = lowered.filter.as_ref().map(|_| columns.len());
    columns.extend(lowered.filter.clone());
    Ok(Call { function, arguments, filter, condition: lowered.filter })
}
