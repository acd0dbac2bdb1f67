//! The parameters of a request, read alike from JSON, from CBOR and from a form.

mod typed;

use std::borrow::Cow;

use isthmus_aws_mapping::json::{Member, Value};

pub(crate) use self::typed::Blob;
use crate::common::error::{Code, Error};
use crate::common::protocol::{Names, Protocol};

/// Names with texts.
pub(crate) type Texts<'v> = Vec<(Cow<'v, str>, Cow<'v, str>)>;

impl Names {
    /// The items within a list of SNS.
    pub(crate) const MEMBERS: Names = Names("member", "member");
    /// The items within a map of SNS.
    pub(crate) const ENTRIES: Names = Names("entry", "entry");

    /// A list or a map of a service that has no forms.
    pub(crate) const fn of(name: &'static str) -> Names {
        Names(name, name)
    }
}

/// The members of a request, or of a part of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fields<'v, 'a> {
    members: &'v [Member<'a>],
    protocol: Protocol,
}

impl<'v, 'a> Fields<'v, 'a> {
    /// The members of `value`; none if it is no object.
    pub(crate) fn of(value: &'v Value<'a>, protocol: Protocol) -> Fields<'v, 'a> {
        let members = if let Value::Map(members) = value { members.as_slice() } else { &[] };
        Fields { members, protocol }
    }

    pub(crate) fn protocol(self) -> Protocol {
        self.protocol
    }

    /// What is given under `name`; `null` counts as not given.
    #[inline]
    fn get(self, name: &str) -> Option<&'v Value<'a>> {
        let found = self.members.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value).filter(|value| !matches!(value, Value::Null))
    }

    /// The members of the object called `name`; none if it is not given.
    pub(crate) fn within(self, name: &str) -> Fields<'v, 'a> {
        self.get(name)
            .map_or(Fields { members: &[], ..self }, |value| Fields::of(value, self.protocol))
    }

    /// The text called `name`, if it is given.
    #[inline]
    pub(crate) fn text(self, name: &str) -> Result<Option<Cow<'v, str>>, Error> {
        let Some(value) = self.get(name) else { return Ok(None) };
        self.text_of(value).map(Some).ok_or_else(|| wrong_type(name, "a string"))
    }

    #[inline]
    fn text_of(self, value: &'v Value<'a>) -> Option<Cow<'v, str>> {
        match value {
            Value::Text(text) => Some(Cow::Borrowed(text)),
            _ if self.protocol.is_strict() => None,
            other => other.text(),
        }
    }

    /// The text called `name`, which must not be missing or empty.
    pub(crate) fn required(self, name: &str) -> Result<Cow<'v, str>, Error> {
        self.text(name)?.filter(|text| !text.is_empty()).ok_or_else(|| Error::missing(name))
    }

    /// The whole number called `name`, if it is given.
    pub(crate) fn number(self, name: &str) -> Result<Option<i64>, Error> {
        match self.get(name) {
            None => Ok(None),
            Some(Value::Int(number)) => Ok(Some(*number)),
            Some(Value::Text(text)) if !self.protocol.is_strict() => match text.trim().parse() {
                Ok(number) => Ok(Some(number)),
                Err(_) => Err(Error::value(text, name, "Must be an integer.")),
            },
            Some(_) => Err(wrong_type(name, "an integer")),
        }
    }

    /// The items of a list, in their order; none if it is not given.
    pub(crate) fn list(self, Names(json, query): Names) -> Result<Vec<&'v Value<'a>>, Error> {
        match self.protocol {
            Protocol::Json | Protocol::Json11 | Protocol::Cbor => match self.get(json) {
                None => Ok(Vec::new()),
                Some(Value::List(items)) => Ok(items.iter().collect()),
                Some(_) => Err(wrong_type(json, "a list")),
            },
            Protocol::Query => match self.get(query) {
                None => Ok(Vec::new()),
                // `Name.1`, `Name.2` …; not always in their order, and not always from 1.
                Some(Value::Map(items)) => {
                    let numbered = items.iter().map(|(number, value)| {
                        number.parse::<u32>().map(|number| (number, value)).map_err(|_| {
                            let text = format!("{query}.{number}: a list has numbers there");
                            Error::new(Code::MalformedRequest, text)
                        })
                    });
                    let mut items = numbered.collect::<Result<Vec<_>, _>>()?;
                    items.sort_by_key(|(number, _)| *number);
                    Ok(items.into_iter().map(|(_, value)| value).collect())
                }
                // So an empty list is written.
                Some(Value::Text(text)) if text.is_empty() => Ok(Vec::new()),
                Some(single) => Ok(vec![single]),
            },
        }
    }

    /// The texts of a list.
    pub(crate) fn texts(self, names: Names) -> Result<Vec<Cow<'v, str>>, Error> {
        let items = self.list(names)?.into_iter();
        items
            .map(|item| self.text_of(item).ok_or_else(|| wrong_type(names.0, "a list of strings")))
            .collect()
    }

    /// The objects of a list.
    pub(crate) fn objects(self, names: Names) -> Result<Vec<Fields<'v, 'a>>, Error> {
        let (items, protocol) = (self.list(names)?, self.protocol);
        if protocol.is_strict() && !items.iter().all(|item| matches!(item, Value::Map(_))) {
            return Err(wrong_type(names.0, "a list of objects"));
        }
        Ok(items.into_iter().map(|item| Fields::of(item, protocol)).collect())
    }

    /// The entries of a map, which a form writes as a list of pairs with the names `key` and
    /// `value`.
    pub(crate) fn map(
        self,
        names: Names,
        (key, value): (&str, &str),
    ) -> Result<Vec<(Cow<'v, str>, &'v Value<'a>)>, Error> {
        match self.protocol {
            Protocol::Json | Protocol::Json11 | Protocol::Cbor => match self.get(names.0) {
                None => Ok(Vec::new()),
                Some(Value::Map(members)) => Ok(members
                    .iter()
                    .map(|(name, value)| (Cow::Borrowed(&**name), value))
                    .collect()),
                Some(_) => Err(wrong_type(names.0, "an object")),
            },
            Protocol::Query => {
                const NOTHING: &Value<'static> = &Value::Null;
                let pairs = self.objects(names)?.into_iter();
                let pair = |pair: Fields<'v, 'a>| {
                    Ok((pair.required(key)?, pair.get(value).unwrap_or(NOTHING)))
                };
                pairs.map(pair).collect()
            }
        }
    }

    /// The entries of a map of texts.
    pub(crate) fn text_map(self, names: Names, keys: (&str, &str)) -> Result<Texts<'v>, Error> {
        let entries = self.map(names, keys)?.into_iter();
        let entry = |(name, value): (Cow<'v, str>, &'v Value<'a>)| match value {
            Value::Null => Ok((name, Cow::Borrowed(""))),
            value => match self.text_of(value) {
                Some(text) => Ok((name, text)),
                None => Err(wrong_type(&name, "a string")),
            },
        };
        entries.map(entry).collect()
    }
}

#[cold]
fn wrong_type(name: &str, expected: &str) -> Error {
    Error::new(Code::MalformedRequest, format!("{name} must be {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRIES: Names = Names("Entries", "Entry");

    fn read(text: &str) -> Value<'_> {
        serde_json::from_str(text).expect("JSON")
    }

    #[test]
    fn fields_are_read_by_their_type() {
        let value = read(r#"{"n":"5","m":7,"t":"x","none":null,"list":["a",2],"e":""}"#);
        let fields = Fields::of(&value, Protocol::Json);
        assert_eq!((fields.number("n"), fields.number("m")), (Ok(Some(5)), Ok(Some(7))));
        assert_eq!(fields.number("none"), Ok(None));
        assert_eq!(fields.number("t").expect_err("no number").code, Code::InvalidParameterValue);
        assert_eq!(fields.text("m"), Ok(Some("7".into())));
        assert_eq!(fields.texts(Names("list", "")), Ok(vec!["a".into(), "2".into()]));
        assert_eq!(fields.required("e").expect_err("empty").code, Code::MissingParameter);
        assert_eq!(fields.list(Names("t", "")).expect_err("no list").code, Code::MalformedRequest);
    }

    #[test]
    fn lists_of_a_form_are_in_the_order_of_their_numbers() {
        let text = |text: &'static str| Value::Text(text.into());
        let items =
            vec![("10".into(), text("c")), ("2".into(), text("b")), ("1".into(), text("a"))];
        let value = Value::Map(vec![("Entry".into(), Value::Map(items))]);
        let fields = Fields::of(&value, Protocol::Query);
        assert_eq!(fields.texts(ENTRIES), Ok(vec!["a".into(), "b".into(), "c".into()]));
        let single = Value::Map(vec![("Entry".into(), text("a"))]);
        assert_eq!(Fields::of(&single, Protocol::Query).texts(ENTRIES), Ok(vec!["a".into()]));
    }
}
