//! `SUM` of integers, which remembers an overflow. Its state has the columns of DataFusion's.

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, FieldRef, Int64Type};
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion_expr::utils::AggregateOrderSensitivity;
use datafusion_expr::{Accumulator, AggregateUDFImpl, GroupsAccumulator, Signature};
use datafusion_functions_aggregate::sum::Sum;
use datafusion_functions_aggregate_common::aggregate::groups_accumulator::prim_op::PrimitiveGroupsAccumulator;

/// A sum keeps this value once it has overflowed.
pub const OVERFLOWED: i64 = i64::MIN;

fn add(a: i64, b: i64) -> i64 {
    a.checked_add(b).filter(|_| a != OVERFLOWED && b != OVERFLOWED).unwrap_or(OVERFLOWED)
}

#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct IntegerSum(Sum);

impl AggregateUDFImpl for IntegerSum {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Int64)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn state_fields(&self, arguments: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.0.state_fields(arguments)
    }

    fn accumulator(&self, arguments: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        if arguments.is_distinct {
            return Ok(Box::new(Distinct(self.0.accumulator(arguments)?)));
        }
        Ok(Box::new(Total(None)))
    }

    fn groups_accumulator_supported(&self, arguments: AccumulatorArgs<'_>) -> bool {
        !arguments.is_distinct
    }

    fn create_groups_accumulator(
        &self,
        _: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        let update = |sum: &mut i64, value: i64| *sum = add(*sum, value);
        Ok(Box::new(PrimitiveGroupsAccumulator::<Int64Type, _>::new(&DataType::Int64, update)))
    }
}

#[derive(Debug)]
struct Total(Option<i64>);

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let values = values[0].as_primitive::<Int64Type>().iter().flatten();
        self.0 = self.0.into_iter().chain(values).reduce(add);
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.0.into())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.0.into()])
    }

    fn size(&self) -> usize {
        size_of::<Total>()
    }
}

/// Adds up the values that DataFusion's accumulator collects.
#[derive(Debug)]
struct Distinct(Box<dyn Accumulator>);

impl Accumulator for Distinct {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let values = self.0.state()?[0].to_array()?.as_list::<i32>().value(0);
        // Their order is arbitrary, so it must not decide whether the sum overflows.
        let values = values.as_primitive::<Int64Type>().iter().flatten().map(i128::from);
        Ok(values.reduce(|a, b| a + b).map(|sum| i64::try_from(sum).unwrap_or(OVERFLOWED)).into())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}
