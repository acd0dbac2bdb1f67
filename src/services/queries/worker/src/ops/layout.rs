//! What the columns in an operator's checkpoints hold.

use arrow::datatypes::DataType;
use datafusion_common::Result;

use super::aggregate::Call;

/// A kind of batch in a checkpoint, with its side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Rows in the journal.
    Input(usize),
    /// What the operator saves.
    State(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Argument(usize),
    Filter,
    State(usize),
}

#[derive(Clone)]
pub struct Column {
    pub kind: DataType,
    /// The aggregate that it belongs to, if any.
    pub owner: Option<(Call, Role)>,
}

pub type Layout = Vec<Column>;

/// Columns that belong to no aggregate.
pub fn values(types: impl IntoIterator<Item = DataType>) -> Layout {
    types.into_iter().map(|kind| Column { kind, owner: None }).collect()
}

/// Marks the columns that `call` reads.
pub fn assign(columns: &mut [Column], call: &Call) {
    let arguments = call.arguments.clone().enumerate().map(|(n, at)| (at, Role::Argument(n)));
    for (at, role) in arguments.chain(call.filter.map(|at| (at, Role::Filter))) {
        columns[at].owner = Some((call.clone(), role));
    }
}

/// The intermediate state of `call`.
pub fn state(call: &Call) -> Result<Layout> {
    let fields = call.function.state_fields()?.into_iter().enumerate();
    let columns = fields.map(|(at, field)| Column {
        kind: field.data_type().clone(),
        owner: Some((call.clone(), Role::State(at))),
    });
    Ok(columns.collect())
}

/// The layout of an aggregate whose groups have `width` columns.
pub fn of_groups(part: Part, input: &Layout, width: usize, calls: &[Call]) -> Result<Layout> {
    let mut columns = input.clone();
    if let Part::Input(_) = part {
        calls.iter().for_each(|call| assign(&mut columns, call));
        return Ok(columns);
    }
    columns.truncate(width);
    for call in calls {
        columns.extend(state(call)?);
    }
    Ok(columns)
}
