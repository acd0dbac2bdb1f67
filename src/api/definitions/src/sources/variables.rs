//! Variables in files of definitions. They are replaced within JSON strings while a file is parsed,
//! so a value cannot change the structure, and an error has a line and a column.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

/// Begins a reference. The templates and secrets of bridges use other words than `var`.
const OPEN: &str = "${var.";

/// The values for `${var.NAME}`.
#[derive(Clone, Debug, Default)]
pub struct Variables(BTreeMap<String, String>);

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it))
}

/// Errors do not quote the text, which may be a secret.
fn split(assignment: &str) -> Result<(&str, &str), String> {
    let pair = assignment.split_once('=').map(|(name, value)| (name.trim(), value));
    pair.filter(|(name, _)| is_name(name))
        .ok_or_else(|| "expected NAME=VALUE, with letters, digits, _ and - in the name".to_owned())
}

impl Variables {
    /// Sets a variable from `NAME=VALUE`. It replaces an earlier value.
    ///
    /// # Errors
    /// If the text has another form.
    pub fn set(&mut self, assignment: &str) -> Result<(), String> {
        let (name, value) = split(assignment)?;
        self.0.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    /// Sets the variables of a file, which has one `NAME=VALUE` or `#` comment on each line. Spaces
    /// and quotes around a value are removed.
    ///
    /// # Errors
    /// If a line has another form, or repeats a name.
    pub fn set_all(&mut self, text: &str) -> Result<(), String> {
        let mut own = BTreeMap::new();
        let lines = (1..).zip(text.lines().map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let (name, value) = split(line).map_err(|why| format!("line {number}: {why}"))?;
            let value = value.trim_start();
            let unquoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
            let value = match unquoted('"').or_else(|| unquoted('\'')) {
                Some(value) => value,
                // Some tools take the rest for a comment, and others for a part of the value.
                None if value.contains(" #") || value.starts_with(['"', '\'']) => {
                    return Err(format!(
                        "line {number}: put the whole value in quotes, and a comment on its own line"
                    ));
                }
                None => value,
            };
            if own.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(format!("line {number}: the variable '{name}' is set twice"));
            }
        }
        self.0.extend(own);
        Ok(())
    }

    /// Parses JSON, and replaces its references.
    pub(super) fn parse(&self, text: &str) -> Result<Value, serde_json::Error> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let value = Expander(self).deserialize(&mut parser)?;
        parser.end().map(|()| value)
    }

    fn get(&self, name: &str) -> Result<&str, String> {
        if !is_name(name) {
            return Err(format!(
                "write {OPEN}NAME}}, or {OPEN}NAME:number}} or {OPEN}NAME:boolean}} as the whole \
                 value; for the text itself, write ${OPEN}"
            ));
        }
        self.0.get(name).map(String::as_str).ok_or_else(|| {
            format!("the variable '{name}' is not defined; add --var {name}=VALUE for its use")
        })
    }

    /// Values are not searched for references.
    fn text(&self, mut rest: &str) -> Result<String, String> {
        let mut result = String::new();
        while let Some((before, after)) = rest.split_once(OPEN) {
            if let Some(before) = before.strip_suffix('$') {
                result.extend([before, OPEN]);
                rest = after;
                continue;
            }
            let (name, after) = after.split_once('}').unwrap_or_default();
            result.extend([before, self.get(name)?]);
            rest = after;
        }
        Ok(result + rest)
    }

    fn value(&self, text: &str) -> Result<Value, String> {
        let typed = |suffix| text.strip_prefix(OPEN)?.strip_suffix(suffix).filter(|it| is_name(it));
        let wrong = |name, what| format!("the variable '{name}' must be {what} for its use");
        if let Some(name) = typed(":number}") {
            let number = self.get(name)?.parse::<Number>();
            number.map(Value::Number).map_err(|_| wrong(name, "a number"))
        } else if let Some(name) = typed(":boolean}") {
            self.get(name)?.parse().map(Value::Bool).map_err(|_| wrong(name, "true or false"))
        } else {
            self.text(text).map(Value::String)
        }
    }
}

#[derive(Clone, Copy)]
struct Expander<'v>(&'v Variables);

impl<'de> DeserializeSeed<'de> for Expander<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Expander<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(flag.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        self.0.value(text).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(name) = fields.next_key::<String>()? {
            let name = self.0.text(&name).map_err(de::Error::custom)?;
            // A bad merge can repeat a section, and pruning would delete the objects of the first.
            if object.contains_key(&name) {
                return Err(de::Error::custom(format_args!("the field '{name}' is repeated")));
            }
            object.insert(name, fields.next_value_seed(self)?);
        }
        Ok(Value::Object(object))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn variables() -> Variables {
        let mut variables = Variables::default();
        variables
            .set_all("# staging\r\nlimit = 10\r\n\r\non='true'\r\nodd=old\r\n")
            .expect("valid");
        variables.set(r#"odd="}, ${var.limit}\"#).expect("valid");
        variables
    }

    #[test]
    fn values_stay_text_unless_a_type_is_named() {
        let others = "${secret.a} ${header.b} {username} ^$ ${variable}";
        let file = json!({
            "a${var.limit}": ["${var.limit}", "${var.limit:number}", "${var.on:boolean}"],
            "b": ["<${var.odd}>", "$${var.limit}", others, 1.5, null],
        });
        let expected = json!({
            "a10": ["10", 10, true],
            "b": [r#"<"}, ${var.limit}\>"#, "${var.limit}", others, 1.5, null],
        });
        assert_eq!(variables().parse(&file.to_string()).expect("valid"), expected);
    }

    #[test]
    fn errors_name_the_line() {
        for (value, why) in [
            (r#""${var.other}""#, "'other' is not defined"),
            (r#""${var.on:number}""#, "'on' must be a number"),
            (r#""a${var.limit:number}""#, "as the whole value"),
            (r#""${var.limit""#, "write ${var.NAME}"),
            (r#"{"a": 1, "a": 2}"#, "'a' is repeated"),
        ] {
            let error = variables().parse(&format!("[\n{value}]")).expect_err(why).to_string();
            assert!(error.contains(why) && error.contains("line 2"), "{error}");
        }
        for line in ["a=2", "hush", "b=1 # hush", "b=\"hush"] {
            let error = Variables::default().set_all(&format!("a=1\n{line}")).expect_err(line);
            assert!(error.starts_with("line 2") && !error.contains("hush"), "{error}");
        }
    }
}
