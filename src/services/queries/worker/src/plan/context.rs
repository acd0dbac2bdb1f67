//! What DataFusion's planner may use: functions, types, and the script's own tables and views.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion_common::config::ConfigOptions;
use datafusion_common::tree_node::TreeNode;
use datafusion_common::{DFSchema, Result, TableReference, plan_err};
use datafusion_expr::execution_props::ExecutionProps;
use datafusion_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion_expr::planner::{ContextProvider, ExprPlanner, RelationPlanner, TypePlanner};
use datafusion_expr::simplify::SimplifyContext;
use datafusion_expr::{
    AggregateUDF, Expr, ExprSchemable, HigherOrderUDF, LogicalPlan, ScalarUDF, TableSource,
    WindowUDF,
};
use datafusion_functions_aggregate::variance::var_samp_udaf;
use datafusion_optimizer::simplify_expressions::{ExprSimplifier, SimplifyExpressions};
use datafusion_optimizer::{
    Analyzer, Optimizer, OptimizerContext, eliminate_cross_join::EliminateCrossJoin,
    extract_equijoin_predicate::ExtractEquijoinPredicate,
    optimize_projections::OptimizeProjections, push_down_filter::PushDownFilter,
    replace_distinct_aggregate::ReplaceDistinctWithAggregate,
};
use datafusion_physical_expr::{PhysicalExpr, create_physical_expr};
use datafusion_sql::planner::{NullOrdering, ParserOptions, PlannerContext, SqlToRel};
use sqlparser::ast;

use super::unnest::UnnestJoins;
use super::windows::WindowFunctions;
use super::{functions, group_windows};
use crate::expr;

/// The type of every timestamp. They are UTC.
pub const TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Millisecond, None);

pub struct Context {
    /// Tables that can be read, and views.
    pub relations: BTreeMap<String, LogicalPlan>,
    options: ConfigOptions,
    scalars: BTreeMap<String, Arc<ScalarUDF>>,
    aggregates: BTreeMap<String, Arc<AggregateUDF>>,
    windows: BTreeMap<String, Arc<WindowUDF>>,
    expr_planners: Vec<Arc<dyn ExprPlanner>>,
    relation_planners: Vec<Arc<dyn RelationPlanner>>,
}

fn by_name<F>(
    functions: &[Arc<F>],
    names: impl Fn(&F) -> (&str, &[String]),
) -> BTreeMap<String, Arc<F>> {
    let mut map = BTreeMap::new();
    for function in functions {
        let (name, aliases) = names(function);
        for name in aliases.iter().map(String::as_str).chain([name]) {
            map.insert(name.to_owned(), Arc::clone(function));
        }
    }
    map
}

impl Context {
    pub fn new(averages: expr::Averages) -> Context {
        let mut scalars = datafusion_functions::all_default_functions();
        scalars.extend(datafusion_functions_nested::all_default_nested_functions());
        scalars.extend(group_windows::functions());
        scalars.extend(expr::functions());
        let mut aggregates = datafusion_functions_aggregate::all_default_aggregate_functions();
        aggregates.insert(0, Arc::new((*var_samp_udaf()).clone().with_aliases(["variance"])));
        let windows = datafusion_functions_window::all_default_window_functions();
        Context {
            relations: BTreeMap::new(),
            options: ConfigOptions::default(),
            scalars: by_name(&scalars, |it| (it.name(), it.aliases())),
            aggregates: by_name(&aggregates, |it| (it.name(), it.aliases())),
            windows: by_name(&windows, |it| (it.name(), it.aliases())),
            expr_planners: vec![
                Arc::new(expr::Planner(averages)),
                Arc::new(datafusion_functions::core::planner::CoreFunctionPlanner::default()),
                Arc::new(datafusion_functions_nested::planner::NestedFunctionPlanner),
                Arc::new(datafusion_functions_nested::planner::FieldAccessPlanner),
                Arc::new(datafusion_functions::datetime::planner::DatetimeFunctionPlanner),
                Arc::new(datafusion_functions::unicode::planner::UnicodeFunctionPlanner),
                Arc::new(datafusion_functions_aggregate::planner::AggregateFunctionPlanner),
                Arc::new(datafusion_functions_window::planner::WindowFunctionPlanner),
            ],
            relation_planners: vec![
                Arc::new(WindowFunctions),
                Arc::new(UnnestJoins),
                Arc::new(expr::Unions::default()),
            ],
        }
    }

    /// As in Flink, names keep their case and NULL is the smallest value.
    fn planner(&self) -> SqlToRel<'_, Context> {
        let options = ParserOptions::new()
            .with_enable_ident_normalization(false)
            .with_map_string_types_to_utf8view(false)
            .with_default_null_ordering(NullOrdering::NullsMin)
            .with_collect_spans(true);
        SqlToRel::new_with_options(self, options)
    }

    pub fn query(&self, mut query: Box<ast::Query>) -> Result<LogicalPlan> {
        functions::translate(&mut query)?;
        let mut context = PlannerContext::new();
        for (name, plan) in &self.relations {
            context.insert_cte(name, plan.clone());
        }
        let statement = ast::Statement::Query(query);
        let plan = self.planner().sql_statement_to_plan_with_context(statement, &mut context)?;
        expr::unify_unions(plan)
    }

    pub fn expr(&self, mut expr: ast::Expr, schema: &DFSchema) -> Result<Expr> {
        functions::translate(&mut expr)?;
        expr::operand(&mut expr);
        self.planner().sql_to_expr(expr, schema, &mut PlannerContext::new())
    }

    pub fn data_type(&self, data_type: ast::DataType) -> Result<DataType> {
        let column = ast::ColumnDef { name: "column".into(), data_type, options: Vec::new() };
        Ok(self.planner().build_schema(vec![column])?.field(0).data_type().clone())
    }
}

/// Applies only the rules whose results the operators can run.
pub fn optimize(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = group_windows::resolve(plan)?;
    let plan = Analyzer::new().execute_and_check(plan, &ConfigOptions::default(), |_, _| {})?;
    let optimizer = Optimizer::with_rules(vec![
        Arc::new(expr::CheckConstants),
        Arc::new(SimplifyExpressions::new()),
        Arc::new(ReplaceDistinctWithAggregate::new()),
        Arc::new(ExtractEquijoinPredicate::new()),
        Arc::new(EliminateCrossJoin::new()),
        Arc::new(PushDownFilter::new()),
        Arc::new(OptimizeProjections::new()),
    ]);
    optimizer.optimize(plan, &OptimizerContext::new(), |_, _| {})
}

/// What [`optimize`] does, for an expression outside of a plan.
pub fn simplify(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    expr.get_type(schema)?;
    let context = SimplifyContext::builder().with_schema(Arc::new(schema.clone())).build();
    let simplifier = ExprSimplifier::new(context);
    let expr = simplifier.coerce(expr, schema)?;
    expr::check_constants(&expr)?;
    simplifier.simplify(expr)
}

pub fn lower(expr: &Expr, schema: &DFSchema) -> Result<Arc<dyn PhysicalExpr>> {
    group_windows::refuse_auxiliary(expr)?;
    let is_subquery = |expr: &Expr| {
        Ok(matches!(expr, Expr::Exists(_) | Expr::InSubquery(_) | Expr::ScalarSubquery(_)))
    };
    if expr.exists(is_subquery)? {
        return plan_err!(
            "a subquery in an expression would need unbounded state: use a window join or an \
             interval join"
        );
    }
    let expr = expr::checked(expr.clone(), schema)?;
    create_physical_expr(&expr, schema, &ExecutionProps::new(), &PhysicalPlanningContext::default())
}

#[derive(Debug)]
struct Types;

impl TypePlanner for Types {
    fn plan_type(&self, data_type: &ast::DataType) -> Result<Option<DataType>> {
        match data_type {
            ast::DataType::Timestamp(None | Some(0..=3), _) => Ok(Some(TIMESTAMP)),
            ast::DataType::Timestamp(..) => {
                plan_err!("timestamps have a precision of milliseconds: use TIMESTAMP(3)")
            }
            _ => Ok(None),
        }
    }
}

impl ContextProvider for Context {
    /// Only asked for what [`Context::query`] has not found.
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        plan_err!(
            "'{}' is not a table that can be read: define it with CREATE TABLE over a stream, \
             topic or exchange. Names are case-sensitive",
            name.table()
        )
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        &self.expr_planners
    }

    fn get_relation_planners(&self) -> &[Arc<dyn RelationPlanner>] {
        &self.relation_planners
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::new(Types))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        self.scalars.get(&name.to_lowercase()).cloned()
    }

    fn get_higher_order_meta(&self, _: &str) -> Option<Arc<HigherOrderUDF>> {
        None
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        self.aggregates.get(&name.to_lowercase()).cloned()
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        self.windows.get(&name.to_lowercase()).cloned()
    }

    fn get_variable_type(&self, _: &[String]) -> Option<DataType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        &self.options
    }

    fn udf_names(&self) -> Vec<String> {
        self.scalars.keys().filter(|name| !name.starts_with('$')).cloned().collect()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn udaf_names(&self) -> Vec<String> {
        self.aggregates.keys().cloned().collect()
    }

    fn udwf_names(&self) -> Vec<String> {
        self.windows.keys().cloned().collect()
    }
}
