//! Joins with `UNNEST`, which give a row for each element of an array.

use arrow::datatypes::DataType;
use datafusion_common::{Column, NullHandling, Result, TableReference, UnnestOptions, plan_err};
use datafusion_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder};
use datafusion_functions::core::expr_ext::FieldAccessor;
use sqlparser::ast::{self, Join, JoinConstraint, JoinOperator, Spanned, TableAlias, TableFactor};

use super::compile::{Compiler, Rows};
use super::table::named;
use crate::ops::Step;
use crate::ops::unnest::Unnest;
use crate::output::type_name;
use crate::problem::located;
use crate::syntax::is_unnest;

const USAGE: &str = "write FROM t CROSS JOIN UNNEST(array) AS u (x), or LEFT JOIN UNNEST(array) AS \
    u (x) ON TRUE, with one array and without ORDINALITY";

/// The column that has the array, and then its elements.
const ELEMENT: &str = "UNNEST$";

/// Plans joins in parentheses that end with `UNNEST`, which is how `syntax` leaves them.
#[derive(Debug)]
pub struct UnnestJoins;

impl RelationPlanner for UnnestJoins {
    fn plan_relation(
        &self,
        mut relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        if let TableFactor::NestedJoin { table_with_joins, alias: None } = &mut relation
            && let Some(join) = table_with_joins.joins.pop_if(|join| is_unnest(&join.relation))
        {
            let plan = plan(context.plan(relation)?, join, context)?;
            return Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, None))));
        }
        if is_unnest(&relation) {
            return Err(located(relation.span(), USAGE));
        }
        Ok(RelationPlanning::Original(Box::new(relation)))
    }
}

fn plan(
    left: LogicalPlan,
    join: Join,
    context: &mut dyn RelationPlannerContext,
) -> Result<LogicalPlan> {
    let span = join.relation.span();
    let misuse = || Err(located(span, USAGE));
    let TableFactor::UNNEST {
        alias, array_exprs, with_offset: false, with_ordinality: false, ..
    } = join.relation
    else {
        return misuse();
    };
    let Ok([array]) = <[ast::Expr; 1]>::try_from(array_exprs) else { return misuse() };
    let (nulls, condition) = match join.join_operator {
        JoinOperator::CrossJoin(JoinConstraint::None) => (NullHandling::Drop, None),
        JoinOperator::Join(JoinConstraint::On(on))
        | JoinOperator::Inner(JoinConstraint::On(on)) => (NullHandling::Drop, Some(on)),
        JoinOperator::Left(JoinConstraint::On(on))
        | JoinOperator::LeftOuter(JoinConstraint::On(on))
            if on.to_string() == "true" =>
        {
            (NullHandling::PreserveAndExpandEmpty, None)
        }
        _ => return misuse(),
    };
    let array = context.sql_to_expr(array, left.schema())?;
    let added = match array.get_type(left.schema())? {
        DataType::List(element) => element_columns(element.data_type(), alias.as_ref())?,
        other => {
            return Err(located(span, format!("UNNEST takes an ARRAY, not {}", type_name(&other))));
        }
    };
    let passed = left.schema().columns().into_iter().map(Expr::Column);
    let options = UnnestOptions::new().with_null_handling(nulls);
    let rows = LogicalPlanBuilder::new(left)
        .project(passed.clone().chain([array.alias(ELEMENT)]))?
        .unnest_column_with_options(Column::new_unqualified(ELEMENT), options)?
        .project(passed.chain(added))?;
    match condition.map(|it| context.sql_to_expr(it, rows.schema())).transpose()? {
        Some(condition) => rows.filter(condition)?.build(),
        None => rows.build(),
    }
}

/// The fields of a `ROW` become columns.
fn element_columns(kind: &DataType, alias: Option<&TableAlias>) -> Result<Vec<Expr>> {
    let table = alias.map_or("EXPR$0", |alias| &alias.name.value);
    let (values, mut names): (Vec<Expr>, Vec<&str>) = match kind {
        DataType::Struct(fields) => {
            let names = fields.iter().map(|field| field.name().as_str());
            names.map(|name| (named(ELEMENT).field(name), name)).unzip()
        }
        _ => (vec![named(ELEMENT)], vec![table]),
    };
    if let Some(alias) = alias.filter(|alias| !alias.columns.is_empty()) {
        let (given, expected) = (alias.columns.len(), names.len());
        if given != expected {
            let message = format!("'{table}' names {given} columns, but UNNEST gives {expected}");
            return Err(located(alias.name.span, message));
        }
        names = alias.columns.iter().map(|column| column.name.value.as_str()).collect();
    }
    let table = Some(TableReference::bare(table));
    let columns = values.into_iter().zip(names);
    Ok(columns.map(|(value, name)| value.alias_qualified(table.clone(), name)).collect())
}

impl Compiler {
    pub fn unnest(&mut self, unnest: &datafusion_expr::Unnest) -> Result<Rows> {
        let (rows, schema) = (self.settled(&unnest.input)?, unnest.input.schema());
        // DataFusion also plans UNNEST in a SELECT list, which Flink does not have.
        let column = match unnest.list_type_columns.as_slice() {
            [(column, _)] if schema.field(*column).name() == ELEMENT => *column,
            _ => return plan_err!("{USAGE}"),
        };
        let step = Unnest::new(schema.as_arrow(), column, unnest.options.preserve_nulls())?;
        Ok(Rows { node: self.add(Step::Unnest(step), vec![rows.node]), ..rows })
    }
}
