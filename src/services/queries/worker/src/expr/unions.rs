//! Gives a `UNION` its types at once. DataFusion does so only after the expressions above it are
//! planned, which would take the types of its first input.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion_common::Result;
use datafusion_common::tree_node::{Transformed, TreeNode};
use datafusion_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion_expr::{LogicalPlan, Projection, Union};
use sqlparser::ast::TableFactor;

use super::Typed;
use super::types::common;

#[derive(Debug, Default)]
pub struct Unions {
    /// Planning a relation asks this planner again.
    is_delegating: AtomicBool,
}

impl RelationPlanner for Unions {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        if self.is_delegating.fetch_not(Ordering::Relaxed) {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        }
        let plan = unify_unions(context.plan(relation)?)?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, None))))
    }
}

pub fn unify_unions(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut has_changed = false;
    let unified = plan.transform_up(|plan| match plan {
        LogicalPlan::Union(union) if !has_one_type(&union) => {
            has_changed = true;
            unify(&union).map(Transformed::yes)
        }
        plan if has_changed => plan.recompute_schema().map(Transformed::yes),
        plan => Ok(Transformed::no(plan)),
    });
    Ok(unified?.data)
}

fn has_one_type(union: &Union) -> bool {
    let mut fields =
        union.inputs.iter().flat_map(|it| it.schema().fields().iter().zip(union.schema.fields()));
    fields.all(|(a, b)| a.data_type() == b.data_type())
}

fn unify(union: &Union) -> Result<LogicalPlan> {
    let column = |input: &LogicalPlan, at| Typed {
        expr: input.schema().qualified_field(at).into(),
        kind: input.schema().field(at).data_type().clone(),
    };
    let mut inputs = Vec::new();
    for input in &union.inputs {
        let columns = union.schema.fields().iter().enumerate().map(|(at, field)| {
            let all: Vec<_> = union.inputs.iter().map(|input| column(input, at)).collect();
            Ok(column(input, at).to(&common(&all)?)?.expr.alias(field.name()))
        });
        let projection = Projection::try_new(columns.collect::<Result<_>>()?, Arc::clone(input))?;
        inputs.push(Arc::new(LogicalPlan::Projection(projection)));
    }
    Union::try_new_with_loose_types(inputs).map(LogicalPlan::Union)
}
