//! Turns a script into a [`Program`].

mod aggregate;
mod compile;
mod constraints;
pub mod context;
mod functions;
mod group_windows;
mod insert;
mod join;
pub mod options;
mod over;
mod precision;
mod rank;
mod reference;
pub mod table;
mod time;
mod unnest;
mod windows;

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion_common::{Result, TableReference};
use datafusion_expr::{Expr, LogicalPlan, LogicalPlanBuilder};
use isthmus_query_protocol::{self as protocol, Format, JobKind, Problem};
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Location;

use self::compile::Compiler;
use self::context::Context;
use self::options::Options;
use self::table::Table;
use crate::expr::Averages;
use crate::input::{Clock, Input, Usage};
use crate::ops::{Graph, Step};
use crate::output::Encoder;
use crate::problem::{self, located};
use crate::syntax::{self, Statement};

/// A query that is ready to run.
pub struct Program {
    pub plan: protocol::Plan,
    pub inputs: Vec<Input>,
    pub graph: Graph,
}

pub fn program(sql: &str, kind: JobKind, averages: Averages) -> Result<Program, Problem> {
    let mut script = Script {
        kind,
        context: Context::new(averages),
        tables: BTreeMap::new(),
        usages: Vec::new(),
        outputs: Vec::new(),
        state_types: Vec::new(),
        graph: Graph::default(),
    };
    for (location, statement) in syntax::parse(sql)? {
        let added = match statement {
            Statement::Table(create) => {
                let options = Options::read(create.name.span.start, &create.options)?;
                script.add_table(&create, options)
            }
            Statement::Drop(name) => script.check_drop(&name),
            Statement::View { name, columns, query } => {
                script.context.query(query).and_then(|plan| script.add_view(&name, &columns, plan))
            }
            Statement::Insert { table, columns, query } => script
                .context
                .query(query)
                .and_then(|plan| script.add_insert(&table, &columns, plan)),
            Statement::Select(_) if kind == JobKind::Query => {
                let message = "a query must store its results: write INSERT INTO table SELECT …";
                return Err(problem::at(location, message));
            }
            Statement::Select(query) => {
                script.context.query(query).and_then(|plan| script.add_select(plan))
            }
        };
        added.map_err(|error| problem::of_planner(&error, location))?;
    }
    if script.outputs.is_empty() {
        return Err(problem::at(Location::new(1, 1), "the query has no INSERT INTO … SELECT"));
    }
    let fingerprints = syntax::fingerprints(sql, &script.state_types)?;
    script.finish(fingerprints).map_err(|error| problem::plain(problem::text(&error)))
}

/// What the statements so far have defined.
struct Script {
    kind: JobKind,
    context: Context,
    tables: BTreeMap<String, Arc<Table>>,
    usages: Vec<Usage>,
    outputs: Vec<protocol::Output>,
    state_types: Vec<String>,
    graph: Graph,
}

impl Script {
    fn check_name(&self, name: &Ident) -> Result<()> {
        if self.tables.contains_key(&name.value) || self.context.relations.contains_key(&name.value)
        {
            return Err(located(name.span, format!("'{}' is defined twice", name.value)));
        }
        Ok(())
    }

    /// Notebooks drop a table before they create it. A script starts without any.
    fn check_drop(&self, name: &Ident) -> Result<()> {
        let message = "a script cannot drop what it has defined: use another name";
        self.check_name(name).map_err(|_| located(name.span, message))
    }

    fn add_table(&mut self, create: &syntax::CreateTable, options: Options) -> Result<()> {
        self.check_name(&create.name)?;
        let (table, plan) = table::define(&self.context, create, options)?;
        if table.options.is_readable() {
            self.context.relations.insert(table.name.clone(), plan);
        }
        self.tables.insert(table.name.clone(), table);
        Ok(())
    }

    fn add_view(&mut self, name: &Ident, columns: &[Ident], mut plan: LogicalPlan) -> Result<()> {
        self.check_name(name)?;
        if !columns.is_empty() {
            let (given, expected) = (columns.len(), plan.schema().fields().len());
            if given != expected {
                let message =
                    format!("the view names {given} columns, but its query has {expected}");
                return Err(located(name.span, message));
            }
            let columns = plan.schema().columns().into_iter().zip(columns);
            let columns = columns.map(|(column, name)| Expr::Column(column).alias(&name.value));
            plan = LogicalPlanBuilder::new(plan).project(columns)?.build()?;
        }
        let plan =
            LogicalPlanBuilder::new(plan).alias(TableReference::bare(name.value.as_str()))?;
        self.context.relations.insert(name.value.clone(), plan.build()?);
        Ok(())
    }

    fn add_insert(&mut self, name: &Ident, columns: &[Ident], plan: LogicalPlan) -> Result<()> {
        let Some(table) = self.tables.get(&name.value).cloned() else {
            let message = format!("there is no table '{}': add a CREATE TABLE before", name.value);
            return Err(located(name.span, message));
        };
        let (plan, key) = insert::convert(plan, &table, name.span, columns)?;
        let (plan, key) = constraints::apply((plan, key), &table, name.span, columns)?;
        let format =
            if self.kind == JobKind::Preview { Format::Json } else { table.options.format };
        let encoder = Encoder::new(plan.schema().as_arrow(), key, format, Some(&table.options));
        self.add_output(plan, Some(&table), encoder)
    }

    fn add_select(&mut self, plan: LogicalPlan) -> Result<()> {
        let encoder = Encoder::new(plan.schema().as_arrow(), None, Format::Json, None);
        self.add_output(plan, None, encoder)
    }

    fn add_output(
        &mut self,
        plan: LogicalPlan,
        to: Option<&Table>,
        encoder: Encoder,
    ) -> Result<()> {
        precision::check(&plan)?;
        let plan = context::optimize(plan)?;
        // A table with both a watermark and PROCTIME() has the clock that this statement can use.
        let attempt = |clock| Compiler::new(clock, &self.usages, self.graph.len()).run(&plan);
        let compiled =
            attempt(Clock::Event).or_else(|error| attempt(Clock::Arrival).map_err(|_| error))?;
        self.usages = compiled.usages;
        self.state_types.extend(compiled.state_types);
        let unbounded = compiled.nodes.iter().filter_map(|(step, _)| match step {
            Step::Read { input, .. } if !self.usages[*input].table.options.is_bounded => {
                Some(*input)
            }
            _ => None,
        });
        let inputs = Some(unbounded.collect());
        compiled.nodes.into_iter().for_each(|(step, inputs)| self.graph.add(step, inputs));

        let output = self.outputs.len();
        self.outputs.push(protocol::Output {
            table: to.map(|table| table.name.clone()).unwrap_or_default(),
            target: to.map(|table| table.options.endpoint.clone()),
            format: to.map_or(Format::Json, |table| table.options.format),
            columns: encoder.columns(),
            has_key: Some(encoder.has_key()),
            inputs,
        });
        self.graph.add(Step::Write { output, encoder }, vec![self.graph.len() - 1]);
        Ok(())
    }

    fn finish(self, (fingerprint, state_fingerprint): (String, String)) -> Result<Program> {
        let describe = |usage: &Usage| protocol::Input {
            table: usage.table.name.clone(),
            source: usage.table.options.endpoint.clone(),
            start: usage.table.options.start,
        };
        let plan = protocol::Plan {
            inputs: self.usages.iter().map(describe).collect(),
            outputs: self.outputs,
            is_stateful: self.graph.is_stateful(),
            fingerprint: Some(fingerprint),
            state_fingerprint: Some(state_fingerprint),
        };
        let inputs = self.usages.into_iter().map(Input::new).collect::<Result<_>>()?;
        Ok(Program { plan, inputs, graph: self.graph })
    }
}
