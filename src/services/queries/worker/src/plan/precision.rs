//! Refuses to convert a timestamp to text where Flink might not write three decimal places.
//!
//! Types have no precision here, so any other precision among a statement's inputs counts.

use std::sync::LazyLock;

use datafusion_common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion_common::{Result, plan_err};
use datafusion_expr::{Expr, LogicalPlan};
use regex::Regex;

use super::table::Table;
use crate::expr::{has_other_precision, is_timestamp_text};
use crate::syntax::{ColumnKind, CreateTable};

/// The first column whose type contains a timestamp with a precision other than 3.
pub fn other_precision(create: &CreateTable) -> Option<String> {
    static OTHER: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"\bTIMESTAMP($|[,>)]| WITH|\([0-2])").expect("a valid pattern")
    });
    let has_other = |kind: &ColumnKind| match kind {
        ColumnKind::Body(kind) | ColumnKind::Metadata { kind, .. } => {
            OTHER.is_match(&kind.to_string())
        }
        ColumnKind::Computed(_) => false,
    };
    create.columns.iter().find(|(_, kind)| has_other(kind)).map(|(name, _)| name.value.clone())
}

pub fn check(plan: &LogicalPlan) -> Result<()> {
    if !plan.exists(|node| contains(node, is_timestamp_text))? {
        return Ok(());
    }
    let checked = plan.apply(|node| match advice(node)? {
        Some(advice) => plan_err!(
            "a timestamp is converted to text with three decimal places: {advice}, or use DATE_FORMAT"
        ),
        None => Ok(TreeNodeRecursion::Continue),
    });
    checked.map(drop)
}

/// How to remove another precision that `node` introduces.
fn advice(node: &LogicalPlan) -> Result<Option<String>> {
    Ok(match node {
        LogicalPlan::TableScan(scan) => scan
            .source
            .downcast_ref::<Table>()
            .and_then(|table| table.other_precision.as_ref())
            .map(|column| format!("use TIMESTAMP(3) in the type of the column '{column}'")),
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) => None,
        _ => contains(node, has_other_precision)?
            .then(|| "write them in all TIMESTAMP literals".to_owned()),
    })
}

fn contains(node: &LogicalPlan, matches: fn(&Expr) -> bool) -> Result<bool> {
    let exprs = node.expressions();
    exprs.iter().try_fold(false, |found, expr| Ok(found || expr.exists(|it| Ok(matches(it)))?))
}
