//! Rewrites Flink's queries into forms that DataFusion plans.

use std::collections::HashMap;
use std::ops::ControlFlow;

use sqlparser::ast::{
    AccessExpr, Expr, Function, GroupByExpr, Ident, Join, JoinConstraint, JoinOperator, Select,
    SelectItem, Spanned, TableFactor, TableWithJoins, Value, VisitMut, VisitorMut,
    visit_expressions_mut,
};

/// The windows of `GROUP BY`, and the suffixes of their auxiliary functions.
pub const GROUP_WINDOWS: [&str; 3] = ["tumble", "hop", "session"];
pub const WINDOW_BOUNDS: [&str; 3] = ["start", "end", "rowtime"];

pub fn rewritten<T: VisitMut>(mut node: T) -> T {
    let _ = node.visit(&mut Rewriter);
    node
}

struct Rewriter;

impl VisitorMut for Rewriter {
    type Break = !;

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<!> {
        name_repeated_columns(&mut select.projection);
        if let GroupByExpr::Expressions(groups, _) = &mut select.group_by {
            *groups = groups.drain(..).flat_map(window_bounds).collect();
        }
        if select.from.iter().any(has_unnest) {
            select.from = Vec::from_iter(select.from.drain(..).reduce(cross_join));
            select.from.iter_mut().for_each(enclose_unnests);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<!> {
        if let TableFactor::NestedJoin { table_with_joins, .. } = table {
            enclose_unnests(table_with_joins);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<!> {
        match expr {
            Expr::CompoundFieldAccess { root, access_chain } => quote_fields(root, access_chain),
            // Processing time has watermarks too, so both functions give the same time attribute.
            Expr::Function(function) => {
                if let Some(window) = name_of(function).strip_suffix("_proctime")
                    && GROUP_WINDOWS.contains(&window)
                {
                    *function = renamed(function, format!("{window}_rowtime"));
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

fn name_of(function: &Function) -> String {
    function.name.to_string().to_lowercase()
}

fn renamed(function: &Function, name: String) -> Function {
    Function { name: vec![Ident::with_span(function.name.span(), name)].into(), ..function.clone() }
}

/// Grouping by a window's auxiliary functions lets `SELECT` and `HAVING` use them.
fn window_bounds(group: Expr) -> Vec<Expr> {
    match &group {
        Expr::Function(window) if GROUP_WINDOWS.contains(&name_of(window).as_str()) => {
            let call = |bound| renamed(window, format!("{}_{bound}", name_of(window)));
            WINDOW_BOUNDS.map(call).map(Expr::Function).into()
        }
        _ => vec![group],
    }
}

/// After a subscript, DataFusion takes a field's name only as a string.
fn quote_fields(root: &Expr, chain: &mut [AccessExpr]) {
    let mut is_in_name = matches!(root, Expr::Identifier(_));
    for access in chain {
        match access {
            AccessExpr::Dot(Expr::Identifier(_)) if is_in_name => {}
            AccessExpr::Dot(Expr::Identifier(field)) => {
                let name = Value::SingleQuotedString(field.value.clone()).with_span(field.span);
                *access = AccessExpr::Dot(Expr::Value(name));
            }
            _ => is_in_name = false,
        }
    }
}

/// DataFusion needs distinct column names, and names an expression without its casts.
fn name_repeated_columns(items: &mut [SelectItem]) {
    let name = |item: &SelectItem| match item {
        SelectItem::UnnamedExpr(expr) => Some(bare(expr)),
        SelectItem::ExprWithAlias { alias, .. } => Some(bare(&Expr::Identifier(alias.clone()))),
        _ => None,
    };
    let names: Vec<Option<Expr>> = items.iter().map(name).collect();
    let mut counts = HashMap::<_, usize>::new();
    names.iter().for_each(|name| *counts.entry(name).or_default() += 1);
    let has_wildcard = counts.contains_key(&None);
    for (at, name) in names.iter().enumerate() {
        let SelectItem::UnnamedExpr(expr) = &items[at] else { continue };
        let is_repeated = match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => items[..at].contains(&items[at]),
            _ => counts[name] > 1 || (has_wildcard && matches!(name, Some(Expr::Identifier(_)))),
        };
        if is_repeated {
            let (expr, alias) = (expr.clone(), Ident::new(format!("EXPR${at}")));
            items[at] = SelectItem::ExprWithAlias { expr, alias };
        }
    }
}

/// Without casts, parentheses, qualifiers and quotes.
fn bare(expr: &Expr) -> Expr {
    let mut bare = expr.clone();
    let _ = visit_expressions_mut(&mut bare, |expr| {
        let unquoted = |name: &Ident| Expr::Identifier(Ident::new(&name.value));
        let simpler = match expr {
            Expr::Cast { expr, .. } | Expr::Nested(expr) => Some((**expr).clone()),
            Expr::Identifier(name) => Some(unquoted(name)),
            Expr::CompoundIdentifier(names) => names.last().map(unquoted),
            _ => None,
        };
        if let Some(simpler) = simpler {
            *expr = simpler;
        }
        ControlFlow::<!>::Continue(())
    });
    bare
}

pub fn is_unnest(table: &TableFactor) -> bool {
    matches!(table, TableFactor::UNNEST { .. })
}

fn has_unnest(from: &TableWithJoins) -> bool {
    is_unnest(&from.relation) || from.joins.iter().any(|join| is_unnest(&join.relation))
}

fn cross_join(mut left: TableWithJoins, right: TableWithJoins) -> TableWithJoins {
    let join_operator = JoinOperator::CrossJoin(JoinConstraint::None);
    left.joins.push(Join { relation: right.relation, global: false, join_operator });
    left.joins.extend(right.joins);
    left
}

/// Puts each `UNNEST` in parentheses with the tables before it, so that they are planned together.
fn enclose_unnests(from: &mut TableWithJoins) {
    for join in std::mem::take(&mut from.joins) {
        let is_last = is_unnest(&join.relation);
        from.joins.push(join);
        if is_last {
            let table_with_joins = Box::new(from.clone());
            let relation = TableFactor::NestedJoin { table_with_joins, alias: None };
            *from = TableWithJoins { relation, joins: Vec::new() };
        }
    }
}
