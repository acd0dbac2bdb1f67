//! `MIN` and `MAX` of doubles. In Flink no value replaces a first NaN, and a later NaN is skipped.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type};
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion_expr::utils::AggregateOrderSensitivity;
use datafusion_expr::{
    Accumulator, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Extreme {
    is_max: bool,
    signature: Signature,
}

impl Extreme {
    pub fn new(is_max: bool) -> Extreme {
        Extreme {
            is_max,
            signature: Signature::exact(vec![DataType::Float64], Volatility::Immutable),
        }
    }
}

impl AggregateUDFImpl for Extreme {
    fn name(&self) -> &str {
        if self.is_max { "max" } else { "min" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn state_fields(&self, _: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        Ok(["first", "best"].map(|name| Arc::new(Field::new(name, DataType::Float64, true))).into())
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Groups { is_max: self.is_max, states: vec![None] }))
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(
        &self,
        _: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(Groups { is_max: self.is_max, states: Vec::new() }))
    }
}

/// The first value, and the best that is not NaN. With both, states can be merged.
type State = Option<[f64; 2]>;

fn result(state: State) -> Option<f64> {
    state.map(|[first, best]| if first.is_nan() { first } else { best })
}

#[derive(Debug)]
struct Groups {
    is_max: bool,
    states: Vec<State>,
}

impl Groups {
    /// Takes values or states: a value is its own first and best.
    fn add(&mut self, columns: &[ArrayRef], group_of: impl Fn(usize) -> Option<usize>) {
        let [firsts, bests] =
            [0, columns.len() - 1].map(|at| columns[at].as_primitive::<Float64Type>());
        for (row, first) in firsts.iter().enumerate() {
            let (Some(first), Some(group)) = (first, group_of(row)) else { continue };
            let value = bests.value(row);
            let [_, best] = self.states[group].get_or_insert([first, value]);
            if best.is_nan() || if self.is_max { value > *best } else { value < *best } {
                *best = value;
            }
        }
    }
}

impl GroupsAccumulator for Groups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        self.states.resize(count, None);
        let passes = |row| filter.is_none_or(|it| it.is_valid(row) && it.value(row));
        self.add(values, |row| passes(row).then(|| groups[row]));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        GroupsAccumulator::update_batch(self, states, groups, None, count)
    }

    fn evaluate(&mut self, emit: EmitTo) -> Result<ArrayRef> {
        Ok(Arc::new(Float64Array::from_iter(
            emit.take_needed(&mut self.states).into_iter().map(result),
        )))
    }

    fn state(&mut self, emit: EmitTo) -> Result<Vec<ArrayRef>> {
        let states = emit.take_needed(&mut self.states);
        let column =
            |at: usize| Float64Array::from_iter(states.iter().map(|it| it.map(|it| it[at])));
        Ok(vec![Arc::new(column(0)), Arc::new(column(1))])
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        let rows = Vec::from_iter(0..values[0].len());
        let mut groups = Groups { is_max: self.is_max, states: Vec::new() };
        GroupsAccumulator::update_batch(&mut groups, values, &rows, filter, rows.len())?;
        GroupsAccumulator::state(&mut groups, EmitTo::All)
    }

    fn size(&self) -> usize {
        size_of_val(self.states.as_slice())
    }
}

impl Accumulator for Groups {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(values, |_| Some(0));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        Accumulator::update_batch(self, states)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(result(self.states[0]).into())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok([0, 1].map(|at| self.states[0].map(|it| it[at]).into()).into())
    }

    fn size(&self) -> usize {
        size_of::<Groups>() + size_of::<State>()
    }
}
