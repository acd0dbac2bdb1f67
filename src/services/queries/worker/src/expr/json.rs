//! Functions that read and write JSON text.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, AsArray, StringArray};
use arrow::datatypes::DataType;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion_common::{Result, ScalarValue, exec_datafusion_err, exec_err, plan_err};
use datafusion_expr::Expr;
use serde_json::Value;
use serde_json::value::RawValue;

use super::decimal::{Decimal, whole_number};
use super::kernel::{Row, kernel, map, map_text};
use super::time::datetime;
use super::types::{all_to, canonical};
use super::{Typed, float_text, is_among, misuse};

pub const NAMES: &str =
    "json_value $json_returning json_query json_exists json_object $json_object_absent";

const OBJECTS: &str = "json_object $json_object_absent";

/// The deepest JSON that `JSON_QUERY` returns.
const DEPTH_MAX: usize = 128;

pub fn check_path(name: &str, arguments: &[Typed]) -> Result<()> {
    let has_path = is_among(name, NAMES) && !is_among(name, OBJECTS);
    let path = arguments.get(1).filter(|_| has_path).and_then(Typed::constant_text);
    path.map_or(Ok(()), |path| steps(path).map(drop))
}

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    let texts = || all_to(arguments, &DataType::Utf8);
    let is_nested = |json: &&str| json.starts_with(['[', '{']);
    match (name, arguments) {
        ("json_value", [_, _]) => map_text(name, &texts()?, move |row| {
            Ok(find(row)?.filter(|it| !is_nested(it)).and_then(|json| {
                match json.starts_with('"') {
                    true => serde_json::from_str(json).ok(),
                    false => Some(number(json).into()),
                }
            }))
        }),
        ("$json_returning", [_, _, to]) if to.kind.is_integer() => {
            let text = call("json_value", &arguments[..2])?;
            let whole = map("whole_number", &[text], &DataType::Int64, |row| {
                match whole_number(row.text(0)).and_then(|it| i64::try_from(it).ok()) {
                    None => exec_err!(
                        "'{}' does not fit into an integer: use RETURNING DOUBLE",
                        row.text(0)
                    ),
                    whole => Ok(whole),
                }
            });
            whole?.to(&to.kind)
        }
        ("$json_returning", [_, _, to]) => call("json_value", &arguments[..2])?.to(&to.kind),
        ("json_query", [_, _]) => map_text(name, &texts()?, move |row| {
            find(row)?.filter(is_nested).map(|json| Ok(normalize(json, 0)?.into())).transpose()
        }),
        ("json_exists", [_, _]) => {
            map(name, &texts()?, &DataType::Boolean, |row| Ok(Some(find(row)?.is_some())))
        }
        _ if is_among(name, OBJECTS) => build_object(name, arguments),
        _ => misuse(name, arguments),
    }
}

enum Step<'a> {
    Field(&'a str),
    /// A negative one counts from the end.
    Index(isize),
}

fn steps(path: &str) -> Result<Vec<Step<'_>>> {
    fn next(path: &str) -> Option<(Step<'_>, &str)> {
        if let Some(path) = path.strip_prefix('.').filter(|it| !it.starts_with('[')) {
            let (name, rest) = path.split_at(path.find(['.', '[']).unwrap_or(path.len()));
            let is_plain =
                !name.is_empty() && !name.contains(['*', '"', '\'']) && !name.ends_with("()");
            return is_plain.then_some((Step::Field(name), rest));
        }
        let path = path.strip_prefix('.').unwrap_or(path).strip_prefix('[')?;
        if let Some(quote) = path.chars().next().filter(|it| ['\'', '"'].contains(it)) {
            let (name, rest) = path[1..].split_once(quote).filter(|it| !it.0.contains('\\'))?;
            return Some((Step::Field(name), rest.strip_prefix(']')?));
        }
        let (index, rest) = path.split_once(']')?;
        Some((Step::Index(index.parse().ok()?), rest))
    }
    let invalid = || exec_datafusion_err!("the path '{path}' must have the form $.name[0]['name']");
    let rest = path.strip_prefix("lax ").or(path.strip_prefix("strict ")).unwrap_or(path);
    let (mut rest, mut steps) = (rest.strip_prefix('$').ok_or_else(invalid)?, Vec::new());
    while !rest.is_empty() {
        let step;
        (step, rest) = next(rest).ok_or_else(invalid)?;
        steps.push(step);
    }
    Ok(steps)
}

fn fields(json: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(json).ok()
}

fn items(json: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(json).ok()
}

/// The JSON text at a path, unless it is missing or null. Parsing it would round numbers.
fn find(row: Row<'_>) -> Result<Option<&str>> {
    let found = steps(row.text(1))?.iter().try_fold(row.text(0), |json, step| match *step {
        Step::Field(name) => Some(fields(json)?.remove(name)?.get()),
        Step::Index(index) => {
            let items = items(json)?;
            let first = if index < 0 { items.len() } else { 0 };
            items.get(first.checked_add_signed(index)?).map(|it| it.get())
        }
    });
    let found = found.and_then(|json| serde_json::from_str::<&RawValue>(json).ok());
    Ok(found.map(RawValue::get).filter(|json| *json != "null"))
}

/// Flink passes all numbers through `BigDecimal`. Other text is unchanged.
fn number(json: &str) -> String {
    Decimal::parse(json).map_or_else(|| json.into(), Decimal::text)
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

fn array(items: impl Iterator<Item = Result<String>>) -> Result<String> {
    Ok(format!("[{}]", items.collect::<Result<Vec<_>>>()?.join(",")))
}

/// Flink sorts the keys.
fn object<'a>(fields: impl Iterator<Item = (&'a String, Result<String>)>) -> Result<String> {
    let sorted = BTreeMap::from_iter(fields).into_iter();
    let fields = sorted.map(|(name, json)| Ok(format!("{}:{}", quoted(name), json?)));
    Ok(format!("{{{}}}", fields.collect::<Result<Vec<_>>>()?.join(",")))
}

fn normalize(json: &str, depth: usize) -> Result<String> {
    let inner = |json: &RawValue| normalize(json.get(), depth + 1);
    if depth > DEPTH_MAX {
        exec_err!("the JSON has more than {DEPTH_MAX} levels")
    } else if let Some(fields) = fields(json) {
        object(fields.iter().map(|(name, json)| (name, inner(json))))
    } else if let Some(items) = items(json) {
        array(items.into_iter().map(inner))
    } else {
        Ok(serde_json::from_str::<String>(json).map_or_else(|_| number(json), |it| quoted(&it)))
    }
}

fn encode(values: &dyn Array, row: usize) -> Result<String> {
    let float =
        |it: f64| if it.is_finite() { number(&float_text(it)) } else { quoted(&float_text(it)) };
    let text =
        || ArrayFormatter::try_new(values, &FormatOptions::new())?.value(row).try_to_string();
    Ok(match ScalarValue::try_from_array(values, row)? {
        value if value.is_null() => "null".into(),
        ScalarValue::Float32(Some(value)) => float(value.into()),
        ScalarValue::Float64(Some(value)) => float(value),
        ScalarValue::Boolean(Some(value)) => value.to_string(),
        ScalarValue::TimestampMillisecond(Some(ms), _) => {
            let text = datetime(ms)?.format("%FT%T%.3f").to_string();
            quoted(text.trim_end_matches('0').trim_end_matches('.'))
        }
        ScalarValue::List(list) => {
            let items = list.value(0);
            array((0..items.len()).map(|at| encode(&items, at)))?
        }
        ScalarValue::Struct(row) => {
            let fields = row.fields().iter().zip(row.columns());
            object(fields.map(|(field, column)| (field.name(), encode(column, 0))))?
        }
        _ if values.data_type().is_numeric() => number(&text()?),
        _ if values.data_type().is_binary() => return exec_err!("JSON_OBJECT does not take BYTES"),
        _ => quoted(&text()?),
    })
}

/// The arguments are keys and values in turn.
fn build_object(name: &str, arguments: &[Typed]) -> Result<Typed> {
    let (mut entries, mut columns) = (Vec::new(), Vec::new());
    for entry in arguments.chunks(2) {
        let (Some(key), Some(value)) = (entry[0].constant_text(), entry.get(1)) else {
            return plan_err!("write JSON_OBJECT('name' VALUE expression, …), with literal names");
        };
        let is_object =
            matches!(&value.expr, Expr::ScalarFunction(it) if is_among(it.name(), OBJECTS));
        entries.push((key.to_owned(), is_object));
        columns.push(value.to(&canonical(&value.kind))?);
    }
    // This argument tells calls apart, and keeps a constant object a call, as `is_object` needs.
    let keys = entries.iter().map(|it| Ok(quoted(&it.0)));
    let keys = Typed::literal(array(keys)?);
    columns.push(Typed { expr: datafusion_expr::cast(keys.expr, DataType::Utf8), ..keys });
    let keeps_nulls = name == "json_object";
    kernel(name, &columns, &DataType::Utf8, move |arrays, rows| {
        let objects = (0..rows).map(|row| {
            let fields = entries.iter().zip(arrays).map(|((key, is_object), values)| {
                let row = row % values.len();
                match is_object {
                    true => (key, Ok(values.as_string::<i32>().value(row).into())),
                    false => (key, encode(values, row)),
                }
            });
            object(fields.filter(|it| keeps_nulls || !matches!(it.1.as_deref(), Ok("null"))))
                .map(Some)
        });
        Ok(Arc::new(objects.collect::<Result<StringArray>>()?))
    })
}
