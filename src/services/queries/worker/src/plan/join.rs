//! Joins that are bounded in time. A window join is an interval join of length 0 on a window column.

use std::collections::BTreeMap;

use datafusion_common::{DFSchema, NullEquality, Result, plan_err};
use datafusion_expr::utils::split_conjunction;
use datafusion_expr::{BinaryExpr, Expr, ExprSchemable, Join, JoinType, Operator};

use super::compile::{Compiler, Rows};
use super::context::lower;
use super::reference::is_reference;
use super::time::{Role, Time, shifted_column};
use crate::expr::reads_clock;
use crate::ops::Step;
use crate::ops::calc::Calc;
use crate::ops::join::{IntervalJoin, Side};

/// A row matches only rows of the other side for which left minus right is from `low` to `high`.
struct Interval<'a> {
    times: [(usize, &'a Time); 2],
    low: i64,
    high: i64,
}

impl Compiler {
    /// Each input of the operator has its rows' columns, then the keys.
    pub fn join(&mut self, join: &Join) -> Result<Rows> {
        let is_outer = match join.join_type {
            JoinType::Inner => [false, false],
            JoinType::Left => [true, false],
            JoinType::Right => [false, true],
            JoinType::Full => [true, true],
            _ => return plan_err!("only INNER, LEFT, RIGHT and FULL joins are supported"),
        };
        for (side, plan) in [&join.left, &join.right].into_iter().enumerate() {
            if is_reference(plan)? {
                return self.lookup(join, side, is_outer);
            }
        }
        let inputs = [self.settled(&join.left)?, self.settled(&join.right)?];
        let both = join.left.schema().join(join.right.schema())?;
        let Some(Interval { times, low, high }) = interval(join, &both, &inputs) else {
            return plan_err!(
                "this join would need unbounded state: join on equal window_start and window_end, \
                 or bound the time attributes on both ends, as in a.ts BETWEEN b.ts - INTERVAL '1' \
                 MINUTE AND b.ts. Write a reference table as a view of VALUES"
            );
        };

        // Recovery evaluates the condition again, and must find the same rows unmatched.
        if is_outer.contains(&true) && join.filter.as_ref().is_some_and(reads_clock) {
            return plan_err!("ON of an outer join cannot use the current time: use PROCTIME()");
        }

        let (mut sides, mut nodes, mut roles) = (Vec::new(), Vec::new(), Vec::new());
        for (side, schema) in [join.left.schema(), join.right.schema()].into_iter().enumerate() {
            let ((column, time), other) = (times[side], times[1 - side].1);
            self.depend_on(time);
            let keys = join.on.iter().map(|(left, right)| [left, right][side].clone());
            let exprs: Vec<Expr> =
                schema.columns().into_iter().map(Expr::Column).chain(keys).collect();
            let types = exprs.iter().map(|it| it.get_type(schema)).collect::<Result<Vec<_>>>()?;
            let columns = exprs.iter().map(|it| lower(it, schema)).collect::<Result<_>>()?;
            nodes.push(self.project(inputs[side].node, schema, columns));

            let reach = if side == 0 { (-high, -low) } else { (low, high) };
            let kept_for = reach.1 + other.closes_after;
            let types = types.split_at(schema.fields().len());
            sides.push(Side::new(types, column, reach, kept_for, is_outer[side])?);
            let delay = (kept_for - time.closes_after).max(0);
            let is_padded = is_outer[1 - side];
            let role = |role: &Role| if is_padded { Role::Plain } else { role.held(time, delay) };
            roles.extend(inputs[side].roles.iter().map(role));
        }
        let filter = join.filter.as_ref().map(|filter| lower(filter, &both)).transpose()?;
        let filter = filter.map(|filter| Calc::filter(both.as_arrow(), filter));
        let matches_nulls = join.null_equality == NullEquality::NullEqualsNull;
        let closings = times.iter().map(|(column, time)| time.closing(*column)).collect();
        let step = Step::hold(IntervalJoin::new(sides, filter, matches_nulls), closings);
        Ok(Rows { node: self.add(step, nodes), roles })
    }
}

/// The narrowest interval that the conditions imply. They are still all evaluated.
fn interval<'a>(join: &Join, both: &DFSchema, inputs: &'a [Rows; 2]) -> Option<Interval<'a>> {
    let equalities = join.on.iter().map(|(left, right)| (left, Operator::Eq, right));
    let others = join.filter.iter().flat_map(split_conjunction).filter_map(|expr| match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => Some((&**left, *op, &**right)),
        _ => None,
    });
    let width = inputs[0].roles.len();
    let comparisons = equalities.chain(others).filter_map(|(a, op, b)| {
        let (a, b) = (shifted_column(a, both)?, shifted_column(b, both)?);
        let (left, op, right) = if a.0 < b.0 { (a, op, b) } else { (b, op.swap()?, a) };
        let columns = (left.0, right.0.checked_sub(width)?);
        (left.0 < width).then_some((columns, op, right.1 - left.1))
    });

    let mut bounds = BTreeMap::<(usize, usize), (Option<i64>, Option<i64>)>::new();
    for (columns, op, difference) in comparisons {
        let (low, high) = bounds.entry(columns).or_default();
        if matches!(op, Operator::Eq | Operator::Gt | Operator::GtEq) {
            *low = (*low).max(Some(difference));
        }
        if matches!(op, Operator::Eq | Operator::Lt | Operator::LtEq) {
            *high = Some(high.map_or(difference, |high| high.min(difference)));
        }
    }
    let intervals = bounds.into_iter().filter_map(|((left, right), (low, high))| {
        let times =
            [(left, inputs[0].roles[left].time()?), (right, inputs[1].roles[right].time()?)];
        let [left, right] = times.map(|(_, time)| time.local);
        (left == right).then_some(Interval { times, low: low?, high: high? })
    });
    intervals.min_by_key(|interval| interval.high - interval.low)
}
