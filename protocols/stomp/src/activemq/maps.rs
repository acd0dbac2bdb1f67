//! The `transformation` header: map messages in the XML and JSON of XStream, which ActiveMQ uses.

use std::borrow::Cow;
use std::fmt::{Debug, UpperExp, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_model::Typed;
use serde::Deserialize;
use serde_json::Value as Json;

pub(super) const TRANSFORMATION: &str = "transformation";
pub(super) const TRANSFORMATION_ERROR: &str = "transformation-error";

/// Parsed JSON takes many times the memory of its text.
const BODY_BYTES_MAX: usize = 1 << 20;

/// OpenWire's limit for a name, with room for its encoding.
const KEY_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Xml,
}

impl Format {
    pub(super) fn name(self) -> &'static str {
        if self == Format::Json { "json" } else { "xml" }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Transformation {
    Map(Format),
    /// Whichever suits the message.
    Any(Format),
    /// A Java object or an advisory.
    Other(Format),
}

impl Transformation {
    pub(super) fn named(name: &str) -> Option<Transformation> {
        let (subject, format) = name.rsplit_once('-')?;
        let format = [Format::Json, Format::Xml].into_iter().find(|it| it.name() == format)?;
        match subject {
            "jms" => Some(Self::Any(format)),
            "jms-map" => Some(Self::Map(format)),
            "jms-object" | "jms-advisory" => Some(Self::Other(format)),
            _ => None,
        }
    }

    pub(super) fn format(self) -> Format {
        let (Self::Map(format) | Self::Any(format) | Self::Other(format)) = self;
        format
    }
}

/// A value as Java prints it. Bytes are Base64, and collections JSON.
pub(super) fn text_of(value: &Typed) -> Cow<'_, str> {
    match value {
        Typed::String(text) => text.into(),
        Typed::Char(c) => c.to_string().into(),
        Typed::Binary(bytes) => STANDARD.encode(bytes).into(),
        Typed::Float(x) => java_float(*x).into(),
        Typed::Double(x) => java_float(*x).into(),
        other => serde_json::to_string(other).unwrap_or_default().into(),
    }
}

fn java_float(x: impl Into<f64> + Copy + Debug + UpperExp) -> String {
    let size = x.into().abs();
    if !size.is_finite() || size == 0.0 || (1e-3..1e7).contains(&size) {
        return format!("{x:?}").replace("inf", "Infinity");
    }
    let text = format!("{x:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

/// Both formats describe this tree.
struct Element<'a> {
    name: &'a str,
    text: Option<Cow<'a, str>>,
    children: Vec<Element<'a>>,
}

impl<'a> Element<'a> {
    fn leaf(name: &'a str, text: Cow<'a, str>) -> Self {
        Element { name, text: Some(text), children: Vec::new() }
    }

    fn parent(name: &'a str, children: impl IntoIterator<Item = Self>) -> Self {
        Element { name, text: None, children: children.into_iter().collect() }
    }

    fn map(entries: &'a [(String, Typed)]) -> Self {
        let entry = |(key, value): &'a (String, Typed)| {
            Self::parent("entry", [Self::leaf("string", key.into()), Self::value(value)])
        };
        Self::parent("map", entries.iter().map(entry))
    }

    fn value(value: &'a Typed) -> Self {
        let name = match value {
            Typed::Null => return Self::parent("null", []),
            Typed::List(items) => return Self::parent("list", items.iter().map(Self::value)),
            Typed::Map(entries) => return Self::map(entries),
            Typed::Bool(_) => "boolean",
            Typed::Byte(_) => "byte",
            Typed::Short(_) => "short",
            Typed::Int(_) => "int",
            Typed::Long(_) => "long",
            Typed::Char(_) => "char",
            Typed::Float(_) => "float",
            Typed::Double(_) => "double",
            Typed::String(_) => "string",
            Typed::Binary(_) => "byte-array",
        };
        Self::leaf(name, text_of(value))
    }

    fn object(name: &'a str, value: &'a Typed) -> Self {
        let is_name =
            name.starts_with(char::is_alphabetic) && name.chars().all(char::is_alphanumeric);
        let name = if is_name { name } else { "property" };
        match value {
            Typed::Map(fields) => {
                Self::parent(name, fields.iter().map(|(name, it)| Self::object(name, it)))
            }
            other => Self::leaf(name, text_of(other)),
        }
    }

    // Writing to a string cannot fail.
    fn write_xml(&self, out: &mut String, indent: usize) {
        let name = self.name;
        if self.text.is_none() && self.children.is_empty() {
            return out.extend(["<", name, "/>"]);
        }
        out.extend(["<", name, ">"]);
        for c in self.text.as_deref().unwrap_or_default().chars() {
            match c {
                '\t' | '\n' => out.push(c),
                _ if c.is_control() => _ = write!(out, "&#x{:x};", u32::from(c)),
                _ => out.push_str(&quick_xml::escape::escape(&*c.encode_utf8(&mut [0; 4]))),
            }
        }
        for child in &self.children {
            _ = write!(out, "\n{:indent$}  ", "");
            child.write_xml(out, indent + 2);
        }
        if !self.children.is_empty() {
            _ = write!(out, "\n{:indent$}", "");
        }
        out.extend(["</", name, ">"]);
    }

    /// Children with the same name form an array, and text that looks like a number loses its quotes.
    fn write_json(&self, out: &mut String) {
        if self.children.is_empty() {
            let text = self.text.as_deref().unwrap_or_default();
            let is_bare = matches!(text, "true" | "false")
                || text.parse::<i64>().is_ok_and(|n| n.to_string() == text)
                || text.parse::<f64>().is_ok_and(|x| x.is_finite() && java_float(x) == text);
            return match is_bare {
                true => out.push_str(text.strip_suffix(".0").unwrap_or(text)),
                false => _ = write!(out, "{}", Json::from(text)),
            };
        }
        let mut names = Vec::new();
        for name in self.children.iter().map(|child| child.name) {
            if names.contains(&name) {
                continue;
            }
            out.extend([if names.is_empty() { "{\"" } else { ",\"" }, name, "\":"]);
            names.push(name);
            let same = Vec::from_iter(self.children.iter().filter(|child| child.name == name));
            for (at, child) in same.iter().enumerate() {
                out.extend((same.len() > 1).then_some(if at == 0 { '[' } else { ',' }));
                child.write_json(out);
            }
            out.extend((same.len() > 1).then_some(']'));
        }
        out.push('}');
    }
}

pub(super) fn write(format: Format, entries: &[(String, Typed)]) -> Vec<u8> {
    let (map, mut out) = (Element::map(entries), String::new());
    match format {
        Format::Json => Element::parent("", [map]).write_json(&mut out),
        Format::Xml => map.write_xml(&mut out, 0),
    }
    out.into()
}

/// The XML of an advisory's data structure.
pub(super) fn write_object(class: &str, fields: &Typed) -> Vec<u8> {
    let mut out = String::new();
    Element::object(class, fields).write_xml(&mut out, 0);
    out.into()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct XmlMap {
    #[serde(default)]
    entry: Vec<XmlEntry>,
}

#[derive(Deserialize)]
struct XmlEntry {
    #[serde(rename = "$value")]
    items: Vec<Item>,
}

/// A key or a value. JMS allows no collections in a map message.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Item {
    Null(String),
    Boolean(String),
    Byte(String),
    Short(String),
    Int(String),
    Long(String),
    Char(String),
    Float(String),
    Double(String),
    String(String),
    ByteArray(String),
}

impl Item {
    fn parse(self) -> Option<Typed> {
        Some(match self {
            Item::Null(text) => text.trim().is_empty().then_some(Typed::Null)?,
            Item::Boolean(text) => Typed::Bool(text.eq_ignore_ascii_case("true")),
            Item::Byte(text) => Typed::Byte(text.parse().ok()?),
            Item::Short(text) => Typed::Short(text.parse().ok()?),
            Item::Int(text) => Typed::Int(text.parse().ok()?),
            Item::Long(text) => Typed::Long(text.parse().ok()?),
            Item::Char(text) => Typed::Char(text.parse().ok()?),
            Item::Float(text) => Typed::Float(text.parse().ok()?),
            Item::Double(text) => Typed::Double(text.parse().ok()?),
            Item::String(text) => Typed::String(text),
            Item::ByteArray(text) => {
                Typed::Binary(STANDARD.decode(String::from_iter(text.split_whitespace())).ok()?)
            }
        })
    }
}

fn one_or_many(value: &Json) -> &[Json] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn json_items(entry: &Json) -> Option<Vec<Item>> {
    let mut items = Vec::new();
    for (kind, values) in entry.as_object()? {
        for value in one_or_many(values) {
            let text = match value {
                Json::String(text) => text.clone(),
                Json::Null => String::new(),
                Json::Bool(_) | Json::Number(_) => value.to_string(),
                Json::Array(_) | Json::Object(_) => return None,
            };
            items.push(Item::deserialize(serde_json::json!({ kind: text })).ok()?);
        }
    }
    // The key is the first string.
    items.sort_by_key(|item| !matches!(item, Item::String(_)));
    Some(items)
}

fn json_entries(root: &Json) -> Option<Vec<Vec<Item>>> {
    let map = root.get("map").or(root.get("linked-hash-map"))?;
    match one_or_many(map) {
        [empty] if *empty == "" || empty.as_object().is_some_and(|it| it.is_empty()) => {
            Some(Vec::new())
        }
        [map] => one_or_many(map.get("entry")?).iter().map(json_items).collect(),
        _ => None,
    }
}

/// The entries of a map, or why the body is none.
pub(super) fn read(format: Format, body: &[u8]) -> Result<Vec<(String, Typed)>, String> {
    if body.len() > BODY_BYTES_MAX {
        return Err(format!("a map can have {BODY_BYTES_MAX} bytes"));
    }
    let brief = |error: &dyn ToString| String::from_iter(error.to_string().chars().take(200));
    let entries = match format {
        Format::Json => json_entries(&serde_json::from_slice(body).map_err(|e| brief(&e))?),
        Format::Xml => {
            let map: XmlMap = quick_xml::de::from_reader(body).map_err(|e| brief(&e))?;
            Some(map.entry.into_iter().map(|entry| entry.items).collect())
        }
    };
    let pair = |items: Vec<Item>| match <[Item; 2]>::try_from(items).ok()? {
        [Item::String(key), value] if key.len() <= KEY_BYTES_MAX => Some((key, value.parse()?)),
        _ => None,
    };
    let pairs = entries.and_then(|all| all.into_iter().map(pair).collect());
    pairs.ok_or_else(|| "expected a map whose entries have a string and a simple value".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_survives_both_formats() {
        let texts =
            ["", " a ", "007", "12", "true", "<&\"\r\n\u{20ac}"].map(|it| Typed::String(it.into()));
        let others = [
            Typed::Null,
            Typed::Bool(true),
            Typed::Byte(-2),
            Typed::Short(7),
            Typed::Int(5),
            Typed::Long(i64::MAX),
            Typed::Char('1'),
            Typed::Float(0.1),
            Typed::Double(1e20),
            Typed::Binary(vec![0, 255]),
        ];
        let entries =
            Vec::from_iter((0..).map(|n| format!("{n}")).zip(texts.into_iter().chain(others)));
        for format in [Format::Json, Format::Xml] {
            for part in [&entries[..0], &entries[..1], &entries[..]] {
                assert_eq!(read(format, &write(format, part)).as_deref(), Ok(part), "{format:?}");
            }
        }
    }

    #[test]
    fn other_documents_are_not_taken_for_empty_maps() {
        for body in [
            "<order><id>1</id></order>".to_owned(),
            "<a>1</a>".into(),
            "<map><entry>".repeat(50_000),
        ] {
            assert!(read(Format::Xml, body.as_bytes()).is_err());
        }
        for body in [r#"{"a":1}"#.to_owned(), r#"{"map":{"a":1}}"#.into(), "[".repeat(50_000)] {
            assert!(read(Format::Json, body.as_bytes()).is_err());
        }
    }
}
