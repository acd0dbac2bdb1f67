//! Turns a logical plan into operators, and refuses what would need unbounded state.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion_common::{DFSchema, Result, plan_datafusion_err, plan_err};
use datafusion_expr::{Expr, Limit, LogicalPlan, LogicalPlanBuilder, TableScan};
use datafusion_physical_expr::PhysicalExpr;

use super::context::{lower, optimize};
use super::reference::is_reference;
use super::table::{Origin, Table};
use super::time::{Role, SessionPart, Time, column_of};
use super::windows::Windowed;
use crate::input::{Clock, Usage};
use crate::ops::Step;
use crate::ops::calc::Calc;
use crate::ops::window::{Assign, Window};
use crate::ops::zone::LocalTime;
use crate::problem::located;

pub const SESSION_USAGE: &str = "the rows of SESSION must be aggregated, with GROUP BY window_start, \
    window_end and exactly the columns of its PARTITION BY";

/// The most operators in a query. Views that use views can multiply them.
const NODES_MAX: usize = 2_000;

/// The rows that a node produces.
pub struct Rows {
    pub node: usize,
    pub roles: Vec<Role>,
}

/// Compiles one statement.
pub struct Compiler {
    pub nodes: Vec<(Step, Vec<usize>)>,
    pub usages: Vec<Usage>,
    /// The column types around each operator with state. The rows of `VALUES` can change them.
    pub state_types: Vec<String>,
    clock: Clock,
    first_node: usize,
    /// The inputs that this statement reads.
    read: BTreeSet<usize>,
    /// Whether it needs an event time in each record.
    is_timed: bool,
}

impl Compiler {
    pub fn new(clock: Clock, usages: &[Usage], first_node: usize) -> Compiler {
        let ((nodes, state_types, read), usages) = (Default::default(), usages.to_vec());
        Compiler { nodes, usages, state_types, clock, first_node, read, is_timed: false }
    }

    /// The last node produces the statement's rows.
    pub fn run(mut self, plan: &LogicalPlan) -> Result<Compiler> {
        self.settled(plan)?;
        if self.nodes.iter().any(|(step, _)| matches!(step, Step::Hold { .. })) {
            self.read.iter().for_each(|input| self.usages[*input].peers.extend(&self.read));
        }
        for (step, _) in &mut self.nodes {
            if let Step::Read { input, columns, is_timed, .. } = step {
                *is_timed = self.is_timed;
                if !self.is_timed {
                    self.usages[*input].untimed_columns.get_or_insert_default().extend(&*columns);
                }
            }
        }
        Ok(self)
    }

    pub fn add(&mut self, step: Step, inputs: Vec<usize>) -> usize {
        self.nodes.push((step, inputs));
        self.next_node() - 1
    }

    /// Also serves as a new [`Time::family`].
    pub fn next_node(&self) -> usize {
        self.first_node + self.nodes.len()
    }

    /// Notes that an operator drops the rows that are late by `time`, so that their tables report them.
    pub fn depend_on(&mut self, time: &Time) {
        for (input, window) in &time.origins {
            self.usages[*input].windows.push(*window);
        }
        self.require(time);
    }

    /// Notes that the statement cannot use records without a valid `time`.
    fn require(&mut self, time: &Time) {
        for (input, _) in &time.origins {
            (self.is_timed, self.usages[*input].is_timed) = (true, true);
        }
    }

    pub fn project(
        &mut self,
        node: usize,
        schema: &DFSchema,
        columns: Vec<Arc<dyn PhysicalExpr>>,
    ) -> usize {
        self.add(Step::Calc(Calc::project(schema.as_arrow(), columns)), vec![node])
    }

    /// As [`Compiler::compile`], for operators that cannot take sessions that are not grouped yet.
    pub fn settled(&mut self, plan: &LogicalPlan) -> Result<Rows> {
        let rows = self.compile(plan)?;
        if rows.roles.iter().any(Role::is_provisional) {
            return plan_err!("{SESSION_USAGE}");
        }
        Ok(rows)
    }

    pub fn compile(&mut self, plan: &LogicalPlan) -> Result<Rows> {
        if self.next_node() > NODES_MAX {
            return plan_err!("the query has more than {NODES_MAX} operators: split it");
        }
        self.note_state(plan)?;
        match plan {
            LogicalPlan::TableScan(scan) => self.scan(scan),
            LogicalPlan::SubqueryAlias(alias) => self.compile(&alias.input),
            LogicalPlan::Projection(projection) => {
                let (rows, schema) = (self.compile(&projection.input)?, projection.input.schema());
                let role = |expr| role_of(expr, schema, &rows.roles);
                let roles = projection.expr.iter().map(role).collect::<Result<_>>()?;
                let columns = projection.expr.iter().map(|expr| lower(expr, schema));
                let columns = columns.collect::<Result<_>>()?;
                Ok(Rows { node: self.project(rows.node, schema, columns), roles })
            }
            LogicalPlan::Filter(filter) => {
                let (rows, schema) = match &*filter.input {
                    LogicalPlan::Window(window) => {
                        self.note_state(&filter.input)?;
                        (self.window_functions(window, Some(&filter.predicate))?, &window.schema)
                    }
                    input => (self.compile(input)?, input.schema()),
                };
                role_of(&filter.predicate, schema, &rows.roles)?;
                let calc = Calc::filter(schema.as_arrow(), lower(&filter.predicate, schema)?);
                Ok(Rows { node: self.add(Step::Calc(calc), vec![rows.node]), ..rows })
            }
            LogicalPlan::Aggregate(aggregate) => self.aggregate(aggregate),
            LogicalPlan::Window(window) => self.window_functions(window, None),
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Union(union) => self.union(&union.inputs),
            LogicalPlan::Unnest(unnest) => self.unnest(unnest),
            LogicalPlan::Limit(Limit { skip: None, fetch: None, input }) => self.compile(input),
            LogicalPlan::Sort(_) | LogicalPlan::Limit(_) => plan_err!(
                "ORDER BY and LIMIT would need unbounded state, because a stream has no end. For \
                 the top rows of each window, use ROW_NUMBER() OVER (PARTITION BY window_start, \
                 window_end ORDER BY …)"
            ),
            LogicalPlan::EmptyRelation(_) | LogicalPlan::Values(_) => {
                plan_err!("a SELECT must read from a table, and be able to return rows")
            }
            other => plan_err!("not supported in a continuous query: {}", other.display()),
        }
    }

    fn note_state(&mut self, plan: &LogicalPlan) -> Result<()> {
        let has_state = match plan {
            LogicalPlan::Join(join) => !is_reference(&join.left)? && !is_reference(&join.right)?,
            _ => matches!(plan, LogicalPlan::Aggregate(_) | LogicalPlan::Window(_)),
        };
        for plan in plan.inputs().into_iter().chain([plan]).filter(|_| has_state) {
            let types = plan.schema().fields().iter().map(|field| field.data_type().to_string());
            self.state_types.push(types.collect::<Vec<_>>().join(","));
        }
        Ok(())
    }

    fn scan(&mut self, scan: &TableScan) -> Result<Rows> {
        let all = || (0..scan.source.schema().fields().len()).collect();
        let columns: Vec<usize> = scan.projection.clone().unwrap_or_else(all);
        let source: Arc<dyn Any + Send + Sync> = Arc::clone(&scan.source) as _;
        match source.downcast::<Table>() {
            Ok(table) => Ok(self.read_table(table, columns)),
            Err(source) => {
                let unknown = || plan_datafusion_err!("'{}' cannot be read", scan.table_name);
                self.assign(source.downcast_ref().ok_or_else(unknown)?, &columns)
            }
        }
    }

    fn read_table(&mut self, table: Arc<Table>, columns: Vec<usize>) -> Rows {
        let known = self.usages.iter().position(|usage| usage.table.name == table.name);
        let input = known.unwrap_or(self.usages.len());
        let has_arrival = table.origins.contains(&Origin::ProcessingTime);
        let clock = match (table.watermark, has_arrival) {
            (Some(_), true) => self.clock,
            (Some(_), false) => Clock::Event,
            (None, _) => Clock::Arrival,
        };
        let role = |column: &usize| {
            let origins = match clock {
                Clock::Event if table.watermark.is_some_and(|it| it.0 == *column) => {
                    vec![(input, None)]
                }
                Clock::Arrival if table.origins[*column] == Origin::ProcessingTime => Vec::new(),
                _ => return Role::Plain,
            };
            Role::Time(Time { closes_after: 1, family: self.next_node(), origins, local: None })
        };
        let roles = columns.iter().map(role).collect();
        if known.is_none() {
            self.usages.push(Usage::new(table));
        }
        self.usages[input].columns.extend(&columns);
        self.read.insert(input);
        let step = Step::Read { input, clock, columns, is_timed: false };
        Rows { node: self.add(step, Vec::new()), roles }
    }

    fn assign(&mut self, windowed: &Windowed, columns: &[usize]) -> Result<Rows> {
        // The input is planned on its own, with only the columns that are used. The time is last.
        let (schema, window) = (windowed.input.schema(), windowed.window);
        let width = schema.fields().len();
        let passed: Vec<usize> = columns.iter().copied().filter(|at| *at < width).collect();
        let used = passed.iter().chain([&windowed.time]).enumerate().map(|(to, from)| {
            let (qualifier, field) = schema.qualified_field(*from);
            let name = if to < passed.len() { field.name() } else { "window time" };
            Expr::Column((qualifier, field).into()).alias(name)
        });
        let input = LogicalPlanBuilder::new(windowed.input.clone()).project(used)?.build()?;
        let mut rows = self.settled(&optimize(input)?)?;
        let Some(Role::Time(time @ Time { local: None, .. })) = rows.roles.pop() else {
            let message = format!(
                "'{}' is not a time attribute: declare a WATERMARK FOR it in its table, or use \
                 a column AS PROCTIME()",
                schema.field(windowed.time).name()
            );
            return Err(located(windowed.span, message));
        };
        self.require(&time);

        let origins = time.origins.iter().map(|(input, inner)| (*input, inner.or(Some(window))));
        let (origins, family): (Vec<_>, _) = (origins.collect(), self.next_node());
        let end = (time.closes_after - 1).max(0);
        let local = window.zone().map(|zone| LocalTime { zone, delay: end });
        let closing =
            |after| Time { closes_after: end + after, family, origins: origins.clone(), local };
        let role = |column: &usize| match (window, column.checked_sub(width)) {
            // The window decides what is late, even if the time is among the keys.
            (Window::Hop(_), None) if windowed.is_group_window => Role::Plain,
            (Window::Hop(_), None) => passed
                .iter()
                .position(|it| it == column)
                .map_or(Role::Plain, |at| rows.roles[at].clone()),
            (Window::Hop(_), Some(2)) => Role::Time(Time { local: None, ..closing(1) }),
            (Window::Hop(hop), Some(added)) => Role::Time(closing([hop.size, 0][added])),
            (Window::Session { .. }, None) => {
                let index = windowed.keys.iter().position(|key| key == column);
                index.map_or(Role::Plain, |index| Role::Session(SessionPart::Key { index }))
            }
            (Window::Session { .. }, Some(added)) => Role::Session(match added {
                0 => SessionPart::Start,
                1 => SessionPart::End { time: closing(0), keys: windowed.keys.len() },
                _ => SessionPart::Last,
            }),
        };
        let roles = columns.iter().map(role).collect();
        let added = columns.iter().filter_map(|column| column.checked_sub(width)).collect();
        Ok(Rows { node: self.add(Step::Assign(Assign { window, added }), vec![rows.node]), roles })
    }

    fn union(&mut self, inputs: &[Arc<LogicalPlan>]) -> Result<Rows> {
        let inputs = inputs.iter().map(|plan| self.settled(plan)).collect::<Result<Vec<_>>>()?;
        let times = |column: usize| -> Option<Vec<&Time>> {
            inputs.iter().map(|rows| rows.roles[column].time()).collect()
        };
        let families = |times: &[&Time]| times.iter().map(|time| time.family).collect::<Vec<_>>();
        // Only one family is kept: that of a window if there is one, which comes last.
        let width = inputs.first().map_or(0, |rows| rows.roles.len());
        let kept = (0..width).filter_map(times).map(|times| families(&times)).max();
        let role = |column| match times(column) {
            Some(times) if times.iter().any(|time| time.local != times[0].local) => Role::Plain,
            Some(times) if Some(families(&times)) == kept => Role::Time(Time {
                closes_after: times.iter().map(|time| time.closes_after).max().unwrap_or(0),
                family: self.next_node(),
                origins: times.iter().flat_map(|time| time.origins.clone()).collect(),
                local: times[0].local,
            }),
            _ => Role::Plain,
        };
        let roles = (0..width).map(role).collect();
        Ok(Rows { node: self.add(Step::Union, inputs.iter().map(|it| it.node).collect()), roles })
    }
}

/// The role of `expr` over columns with `roles`.
pub fn role_of(expr: &Expr, schema: &DFSchema, roles: &[Role]) -> Result<Role> {
    if let Some(column) = column_of(expr, schema) {
        return Ok(roles[column].clone());
    }
    let used = expr.column_refs().into_iter().filter_map(|it| schema.maybe_index_of_column(it));
    if used.into_iter().any(|column| roles[column].is_provisional()) {
        return plan_err!("{SESSION_USAGE}; only then can expressions use its window columns");
    }
    Ok(Role::Plain)
}
