//! Arrays and rows.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListArray, make_comparator};
use arrow::compute::SortOptions;
use arrow::datatypes::DataType::{self, Float64, Int32, Int64, List, Utf8};
use arrow::datatypes::{Field, Float64Type};
use datafusion_common::{Result, exec_err};
use datafusion_expr::lit;
use datafusion_functions::core::named_struct;
use datafusion_functions_nested::{concat, make_array, min_max, set_ops, sort, string};

use super::kernel::{checked_cast, kernel, map};
use super::types::{all_to, common};
use super::{Typed, misuse, unsupported};

pub const NAMES: &str = "$array row cardinality array_contains array_position array_min array_max \
    array_distinct array_sort array_append array_prepend array_concat array_join array_remove \
    array_slice array_union array_except array_intersect map_keys map_values map_entries";

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    match (name, arguments) {
        ("$array", [_, ..]) => {
            let item = common(arguments)?;
            let (items, kind) = (all_to(arguments, &item)?, DataType::new_list(item, true));
            Ok(Typed::native(&make_array::make_array_udf(), &items, &kind))
        }
        ("row", [_, ..]) => {
            let (mut fields, mut named) = (Vec::new(), Vec::new());
            for (at, value) in arguments.iter().enumerate() {
                fields.push(Field::new(format!("EXPR${at}"), value.kind.clone(), true));
                named.extend([lit(fields[at].name()), value.expr.clone()]);
            }
            Ok(Typed { expr: named_struct().call(named), kind: DataType::Struct(fields.into()) })
        }
        ("map_keys" | "map_values" | "map_entries", _) => unsupported(name, "ROW or JSON_VALUE"),
        (
            "array_remove" | "array_slice" | "array_union" | "array_except" | "array_intersect",
            _,
        ) => {
            let other = name.replace("array", "list").to_uppercase();
            unsupported(name, &format!("{other}, which has DataFusion's rules"))
        }
        (_, [Typed { kind: List(item), .. }, ..]) => of_array(name, arguments, item.data_type()),
        _ => misuse(name, arguments),
    }
}

fn of_array(name: &str, arguments: &[Typed], item: &DataType) -> Result<Typed> {
    let array = &arguments[0];
    let ordered = |function, kind| Ok(Typed::native(&function, &[comparable(array)?], kind));
    match (name, &arguments[1..]) {
        ("cardinality", []) => kernel(name, arguments, &Int32, |arrays, _| {
            let lengths = arrays[0].as_list::<i32>().offsets().lengths().map(|it| it as i32);
            Ok(Arc::new(Int32Array::new(lengths.collect(), arrays[0].nulls().cloned())))
        }),
        ("array_contains", [value]) => {
            Ok(Typed::condition(position(array, item, value)?.expr.gt(lit(0))))
        }
        ("array_position", [value]) => position(array, item, value)?.unless_null(&arguments[1..]),
        ("array_min", []) => ordered(min_max::array_min_udf(), item),
        ("array_max", []) => ordered(min_max::array_max_udf(), item),
        ("array_distinct", []) => ordered(set_ops::array_distinct_udf(), &array.kind),
        ("array_sort", []) => ordered(sort::array_sort_udf(), &array.kind),
        ("array_append", [_]) => {
            call("array_concat", &[array.clone(), call("$array", &arguments[1..])?])
        }
        ("array_prepend", [_]) => {
            call("array_concat", &[call("$array", &arguments[1..])?, array.clone()])
        }
        ("array_concat", _) => {
            let kind = common(arguments)?;
            Typed::native(&concat::array_concat_udf(), &all_to(arguments, &kind)?, &kind)
                .unless_null(arguments)
        }
        ("array_join", texts @ ([_] | [_, _])) => {
            let mut texts = all_to(texts, &Utf8)?;
            texts.insert(0, array.to(&DataType::new_list(Utf8, true))?);
            Typed::native(&string::array_to_string_udf(), &texts, &Utf8).unless_null(arguments)
        }
        _ => misuse(name, arguments),
    }
}

/// DataFusion would count a negative index from the end.
pub fn index(index: &Typed) -> Result<Typed> {
    map("index", &[index.integer()?], &Int64, |row| Ok(Some(row.integer(0).max(0))))
}

/// The items of all rows. A slice of a batch shares them with other rows.
pub fn items(lists: &ListArray) -> ArrayRef {
    let (first, end) = (lists.offsets()[0] as usize, lists.offsets()[lists.len()] as usize);
    lists.values().slice(first, end - first)
}

/// Rejects the numbers that Arrow and Flink compare differently.
fn comparable(value: &Typed) -> Result<Typed> {
    kernel("comparable", std::slice::from_ref(value), &value.kind, |arrays, _| {
        let values = arrays[0].as_list_opt().map_or_else(|| Arc::clone(&arrays[0]), items);
        let is_odd = |it: f64| it.is_nan() || it == 0.0 && it.is_sign_negative();
        if values.data_type().is_floating()
            && checked_cast(&values, &Float64)?
                .as_primitive::<Float64Type>()
                .iter()
                .flatten()
                .any(is_odd)
        {
            return exec_err!("array functions cannot compare NaN or -0.0");
        }
        Ok(Arc::clone(&arrays[0]))
    })
}

/// Counts from 1, and is 0 if `value` is missing. NULL is found too.
fn position(array: &Typed, item: &DataType, value: &Typed) -> Result<Typed> {
    let item = common([&Typed { kind: item.clone(), ..array.clone() }, value])?;
    let value = comparable(&value.to(&item)?)?;
    let array = comparable(&array.to(&DataType::new_list(item, true))?)?;
    kernel("array_position", &[array, value], &Int32, |arrays, rows| {
        let (lists, values) = (arrays[0].as_list::<i32>(), &arrays[1]);
        let compare = make_comparator(lists.values(), values, SortOptions::default())?;
        let positions = (0..rows).map(|row| {
            let (list, value) = (row % lists.len(), row % values.len());
            let mut items = lists.offsets()[list]..lists.offsets()[list + 1];
            let found = items.position(|item| compare(item as usize, value).is_eq());
            lists.is_valid(list).then(|| found.map_or(0, |at| at as i32 + 1))
        });
        Ok(Arc::new(positions.collect::<Int32Array>()))
    })
}
