//! A table's columns with Hive's types, as Glue stores them.

use std::collections::HashSet;
use std::sync::Arc;

use parquet::basic::{LogicalType, Repetition, Type as Physical};
use parquet::errors::ParquetError;
use parquet::schema::types::Type as Node;
use serde_json::{Value, json};

use crate::Invalid;
use crate::settings::text;

const DEPTH_MAX: usize = 15;

/// Counts the fields of structs too.
const COLUMNS_MAX: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scalar {
    Boolean,
    /// With its number of bits.
    Integer(u8),
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// With its maximum number of characters.
    String(usize),
    Binary,
    Date,
    Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Scalar(Scalar),
    Array(Box<Type>),
    Map(Scalar, Box<Type>),
    Struct(Vec<Field>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) of: Type,
}

/// The columns of the files that format conversion writes. It stands in for a table of AWS Glue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSchema {
    pub(super) columns: Vec<Field>,
    /// Their types, as they were given.
    types: Vec<String>,
}

impl TableSchema {
    /// The name of a table's schema. As in Glue, case does not matter.
    pub fn name(database: &str, table: &str) -> String {
        format!("{database}.{table}").to_lowercase()
    }

    /// Reads a list of `{"Name", "Type"}`, or what holds one: the output of `aws glue get-table`, a
    /// `TableInput` or a `StorageDescriptor`.
    ///
    /// # Errors
    /// If there are no columns, or a type is not supported.
    pub fn parse(json: &str) -> Result<TableSchema, Invalid> {
        let whole: Value =
            serde_json::from_str(json).map_err(|why| Invalid::of("invalid JSON", why))?;
        let wrappers = ["Table", "TableInput", "StorageDescriptor", "Columns", "columns"];
        let given = wrappers.iter().fold(&whole, |value, name| value.get(name).unwrap_or(value));
        let given = given.as_array().filter(|given| !given.is_empty()).ok_or_else(|| {
            Invalid(r#"expected columns, such as [{"Name": "id", "Type": "bigint"}]"#.into())
        })?;
        let mut schema = TableSchema { columns: Vec::new(), types: Vec::new() };
        for column in given {
            let (name, written) = (text(&column["Name"]), text(&column["Type"]));
            if !(1..=255).contains(&name.len()) {
                return Err(Invalid("each column needs a Name of 1 to 255 bytes".into()));
            }
            let mut parser = Parser { rest: written };
            let of = parser.any(0).filter(|_| parser.rest.trim().is_empty()).ok_or_else(|| {
                let at = written.len() - parser.rest.len();
                Invalid(format!(
                    "the Type of the column {name} is invalid near position {at}; the types are \
                     boolean, tinyint, smallint, int, bigint, float, double, decimal(P,S), string, \
                     varchar(N), char(N), binary, date, timestamp, array<T>, map<K,T> and \
                     struct<NAME:T,…> with distinct names, nested at most {DEPTH_MAX} deep"
                ))
            })?;
            schema.columns.push(Field { name: name.to_owned(), of });
            schema.types.push(written.to_owned());
        }
        if !are_distinct(&schema.columns) {
            return Err(Invalid("two columns have the same name".into()));
        }
        if schema.leaves().len() > COLUMNS_MAX {
            return Err(Invalid(format!("a table has at most {COLUMNS_MAX} columns and fields")));
        }
        Ok(schema)
    }

    /// `{"Columns": [{"Name", "Type"}]}`.
    pub fn to_json(&self) -> Value {
        let column = |(field, of): (&Field, &String)| json!({"Name": field.name, "Type": of});
        json!({ "Columns": Vec::from_iter(self.columns.iter().zip(&self.types).map(column)) })
    }

    /// The types of the file's columns, in their order.
    pub(super) fn leaves(&self) -> Vec<Scalar> {
        let mut leaves = Vec::new();
        self.columns.iter().for_each(|column| column.of.for_each_leaf(&mut |it| leaves.push(it)));
        leaves
    }

    /// Everything is optional, except the keys of maps.
    pub(super) fn to_parquet(&self) -> Result<Arc<Node>, ParquetError> {
        Node::group_type_builder("hive_schema")
            .with_fields(nodes(&self.columns)?)
            .build()
            .map(Arc::new)
    }
}

fn are_distinct(fields: &[Field]) -> bool {
    let mut names = HashSet::new();
    fields.iter().all(|field| names.insert(field.name.to_lowercase()))
}

fn nodes(fields: &[Field]) -> Result<Vec<Arc<Node>>, ParquetError> {
    fields.iter().map(|field| field.of.node(&field.name)).collect()
}

impl Type {
    pub(super) fn for_each_leaf(&self, visit: &mut dyn FnMut(Scalar)) {
        match self {
            Type::Scalar(scalar) => visit(*scalar),
            Type::Array(item) => item.for_each_leaf(visit),
            Type::Map(key, value) => {
                visit(*key);
                value.for_each_leaf(visit);
            }
            Type::Struct(fields) => fields.iter().for_each(|field| field.of.for_each_leaf(visit)),
        }
    }

    fn node(&self, name: &str) -> Result<Arc<Node>, ParquetError> {
        let repeated = |name: &str, fields| {
            let group = Node::group_type_builder(name).with_repetition(Repetition::REPEATED);
            group.with_fields(fields).build().map(|node| vec![Arc::new(node)])
        };
        let (logical, fields) = match self {
            Type::Scalar(scalar) => return scalar.node(name, Repetition::OPTIONAL),
            Type::Struct(fields) => (None, nodes(fields)?),
            Type::Array(item) => {
                (Some(LogicalType::List), repeated("list", vec![item.node("element")?])?)
            }
            Type::Map(key, value) => {
                let pair = vec![key.node("key", Repetition::REQUIRED)?, value.node("value")?];
                (Some(LogicalType::Map), repeated("key_value", pair)?)
            }
        };
        let group = Node::group_type_builder(name).with_repetition(Repetition::OPTIONAL);
        group.with_logical_type(logical).with_fields(fields).build().map(Arc::new)
    }
}

/// The fewest bytes that hold a signed number of `precision` digits.
pub(super) fn decimal_bytes(precision: u8) -> usize {
    (10_u128.pow(precision.into()).ilog2() as usize + 2).div_ceil(8)
}

impl Scalar {
    /// The physical types are Hive's, as in AWS's files.
    fn node(self, name: &str, repetition: Repetition) -> Result<Arc<Node>, ParquetError> {
        let plain =
            |physical| Node::primitive_type_builder(name, physical).with_repetition(repetition);
        let annotated = |physical, logical| plain(physical).with_logical_type(Some(logical));
        let builder = match self {
            Scalar::Boolean => plain(Physical::BOOLEAN),
            Scalar::Integer(64) => plain(Physical::INT64),
            Scalar::Integer(32) => plain(Physical::INT32),
            Scalar::Integer(bits) => {
                annotated(Physical::INT32, LogicalType::integer(bits as i8, true))
            }
            Scalar::Float => plain(Physical::FLOAT),
            Scalar::Double => plain(Physical::DOUBLE),
            Scalar::String(_) => annotated(Physical::BYTE_ARRAY, LogicalType::String),
            Scalar::Binary => plain(Physical::BYTE_ARRAY),
            Scalar::Date => annotated(Physical::INT32, LogicalType::Date),
            Scalar::Timestamp => plain(Physical::INT96),
            Scalar::Decimal { precision, scale } => annotated(
                Physical::FIXED_LEN_BYTE_ARRAY,
                LogicalType::decimal(scale.into(), precision.into()),
            )
            .with_length(decimal_bytes(precision) as i32)
            .with_precision(precision.into())
            .with_scale(scale.into()),
        };
        builder.build().map(Arc::new)
    }
}

struct Parser<'t> {
    rest: &'t str,
}

impl<'t> Parser<'t> {
    fn eat(&mut self, symbol: char) -> Option<()> {
        self.rest = self.rest.trim_start().strip_prefix(symbol)?;
        Some(())
    }

    fn word(&mut self) -> Option<&'t str> {
        let word;
        if self.eat('`').is_some() {
            (word, self.rest) = self.rest.split_once('`')?;
        } else {
            let rest = self.rest.trim_start();
            let end = rest.find(|char: char| char.is_whitespace() || "<>(),:".contains(char));
            (word, self.rest) = rest.split_at(end.unwrap_or(rest.len()));
        }
        Some(word).filter(|word| !word.is_empty())
    }

    fn any(&mut self, depth: usize) -> Option<Type> {
        let name = self.word()?.to_ascii_lowercase();
        if self.eat('<').is_none() {
            return self.scalar(&name).map(Type::Scalar);
        }
        let nested = match name.as_str() {
            _ if depth == DEPTH_MAX => return None,
            "array" => Type::Array(Box::new(self.any(depth + 1)?)),
            "map" => {
                let Type::Scalar(key) = self.any(depth + 1)? else { return None };
                self.eat(',')?;
                Type::Map(key, Box::new(self.any(depth + 1)?))
            }
            "struct" => {
                let mut fields = Vec::new();
                while fields.is_empty() || self.eat(',').is_some() {
                    let name = self.word()?.to_owned();
                    self.eat(':')?;
                    fields.push(Field { name, of: self.any(depth + 1)? });
                }
                are_distinct(&fields).then_some(Type::Struct(fields))?
            }
            _ => return None,
        };
        self.eat('>').map(|()| nested)
    }

    fn scalar(&mut self, name: &str) -> Option<Scalar> {
        let mut numbers = Vec::<u16>::new();
        if self.eat('(').is_some() {
            while numbers.is_empty() || self.eat(',').is_some() {
                numbers.push(self.word()?.parse().ok()?);
            }
            self.eat(')')?;
        }
        let decimal = |precision: u16, scale: u16| Scalar::Decimal {
            precision: precision as u8,
            scale: scale as u8,
        };
        Some(match (name, &numbers[..]) {
            ("boolean", []) => Scalar::Boolean,
            ("tinyint", []) => Scalar::Integer(8),
            ("smallint", []) => Scalar::Integer(16),
            ("int" | "integer", []) => Scalar::Integer(32),
            ("bigint", []) => Scalar::Integer(64),
            ("float", []) => Scalar::Float,
            ("double", []) => Scalar::Double,
            ("decimal", []) => decimal(10, 0),
            ("decimal", &[precision @ 1..=38]) => decimal(precision, 0),
            ("decimal", &[precision @ 1..=38, scale]) if scale <= precision => {
                decimal(precision, scale)
            }
            ("string", []) => Scalar::String(usize::MAX),
            ("varchar" | "char", &[length]) if length > 0 => Scalar::String(length.into()),
            ("binary", []) => Scalar::Binary,
            ("date", []) => Scalar::Date,
            ("timestamp", []) => Scalar::Timestamp,
            _ => return None,
        })
    }
}
