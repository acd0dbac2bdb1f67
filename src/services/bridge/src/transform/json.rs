//! Filters a JSON text and reads values from it, in one pass and without building a tree.
//!
//! The result is the input with pieces cut out or replaced, so numbers, escapes and white space stay
//! as they were. No error quotes the input.

pub(crate) mod reference;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::definition::{FieldPath, Rule, Step, Treatment, Wanted};

/// The longest value that a template takes from a body. It must fit into a header.
const VALUE_BYTES_MAX: usize = 4096;

const ENVELOPE: &str = "its body is an SNS envelope, which hides the fields of the message; set \
                        src-unwrap-sns, or use raw message delivery";

/// The texts that templates get.
pub(crate) type Values = Vec<(Arc<FieldPath>, String)>;

pub(crate) struct Filtered {
    /// `None` if nothing has changed.
    pub(super) body: Option<Vec<u8>>,
    pub(crate) values: Values,
}

/// Applies `rule` to `body`, and reads what is `wanted` of the original. An error is the reason for a
/// dead letter.
pub(crate) fn filter(
    body: &[u8],
    rule: Option<&Rule>,
    wanted: Option<&Wanted>,
) -> Result<Filtered, String> {
    let text = str::from_utf8(body)
        .map_err(|_| "its body is not JSON in UTF-8; it may be compressed or binary")?;
    let json = text.strip_prefix('\u{feff}').unwrap_or(text);
    if !json.trim_ascii_start().starts_with(['{', '[']) {
        return Err("its body is not a JSON object or array".to_owned());
    }
    let mut pass = Pass { text, out: Vec::new(), copied: 0, values: Vec::new(), problem: None };
    if let Err(error) = (Place { pass: &mut pass, rule, wanted }).enter(json) {
        let (line, column) = (error.line(), error.column());
        return Err(pass.problem.unwrap_or_else(|| {
            format!(
                "its body is not valid JSON, or nested too deeply, at line {line}, column {column}"
            )
        }));
    }
    let Pass { mut out, copied, values, .. } = pass;
    let body = (copied > 0).then(|| {
        out.extend_from_slice(&body[copied..]);
        // The bridge may hold it for long, and little may be left of a large body.
        if out.len() < out.capacity() / 2 {
            out.shrink_to_fit();
        }
        out
    });
    Ok(Filtered { body, values })
}

/// The state of one pass over `text`.
struct Pass<'t> {
    text: &'t str,
    /// The result for the first `copied` bytes.
    out: Vec<u8>,
    copied: usize,
    values: Values,
    problem: Option<String>,
}

impl Pass<'_> {
    /// Where `part`, which the parser has borrowed from the text, lies in it.
    fn range_of(&self, part: &RawValue) -> Range<usize> {
        let start = part.get().as_ptr().addr() - self.text.as_ptr().addr();
        start..start + part.get().len()
    }

    /// Leaves `range` out of the result. It may overlap the previous one.
    fn cut(&mut self, range: Range<usize>) {
        if self.copied == 0 {
            self.out.reserve(self.text.len());
        }
        let before = self.copied.min(range.start)..range.start;
        self.out.extend_from_slice(&self.text.as_bytes()[before]);
        self.copied = range.end;
    }

    /// Cuts a member with one comma: that before it, or that after it if no earlier member stays.
    fn cut_member(&mut self, key: &RawValue, value: &RawValue, is_first: bool) {
        let (mut start, mut end) = (self.range_of(key).start, self.range_of(value).end);
        if !is_first {
            start = self.text[..start].trim_ascii_end().len() - 1;
        } else if let Some(rest) = self.text[end..].trim_ascii_start().strip_prefix(',') {
            end = self.text.len() - rest.trim_ascii_start().len();
        }
        self.cut(start..end);
    }

    fn rename(&mut self, key: &RawValue, name: &str) {
        self.cut(self.range_of(key));
        isthmus_aws_mapping::text::json_text(&mut self.out, name);
    }

    /// Of a field that occurs twice, the last counts, as in most parsers.
    fn record<E: de::Error>(&mut self, path: &Arc<FieldPath>, value: &RawValue) -> Result<(), E> {
        let text = match value.get() {
            "null" => Cow::Borrowed(""),
            json if json.starts_with('"') => unquoted::<E>(value)?,
            json => Cow::Borrowed(json),
        };
        if text.len() > VALUE_BYTES_MAX {
            return self.fail(format!("${{body.{path}}} has more than {VALUE_BYTES_MAX} bytes"));
        }
        self.values.retain(|(other, _)| !Arc::ptr_eq(other, path));
        self.values.push((Arc::clone(path), text.into_owned()));
        Ok(())
    }

    #[cold]
    fn fail<E: de::Error>(&mut self, problem: String) -> Result<(), E> {
        self.problem = Some(problem);
        Err(E::custom(""))
    }
}

/// The text of a JSON string.
#[inline]
fn unquoted<E: de::Error>(string: &RawValue) -> Result<Cow<'_, str>, E> {
    let json = string.get();
    if json.bytes().any(|byte| byte == b'\\') {
        return serde_json::from_str(json).map(Cow::Owned).map_err(E::custom);
    }
    Ok(Cow::Borrowed(&json[1..json.len() - 1]))
}

/// A value in the text, with what is to be done there.
struct Place<'p, 't> {
    pass: &'p mut Pass<'t>,
    /// Only a rule that has rules for fields.
    rule: Option<&'p Rule>,
    wanted: Option<&'p Wanted>,
}

impl<'t> Place<'_, 't> {
    /// Visits the parts of `json`, which is this value.
    fn enter(self, json: &'t str) -> serde_json::Result<()> {
        let mut parser = serde_json::Deserializer::from_str(json);
        de::Deserializer::deserialize_any(&mut parser, self)?;
        parser.end()
    }

    /// Deals with a value that was read as a whole. It is parsed again only if a path leads into it.
    fn visit_raw<E: de::Error>(self, value: &'t RawValue) -> Result<(), E> {
        if let Some(path) = self.wanted.and_then(|wanted| wanted.path.as_ref()) {
            self.pass.record::<E>(path, value)?;
        }
        if self.rule.is_some() || self.wanted.is_some_and(|wanted| !wanted.parts.is_empty()) {
            self.enter(value.get()).map_err(E::custom)?;
        }
        Ok(())
    }

    /// A value where a rule expects an object may hold the same data in another form, such as JSON in
    /// a string.
    fn visit_scalar<E: de::Error>(self) -> Result<(), E> {
        match self.rule.map(|rule| rule.path.as_str()) {
            None => Ok(()),
            Some("") => self.pass.fail("an element of its body is not a JSON object".to_owned()),
            Some(path) => self.pass.fail(format!("its field '{path}' is not a JSON object")),
        }
    }
}

impl<'t> DeserializeSeed<'t> for Place<'_, 't> {
    type Value = ();

    #[inline]
    fn deserialize<D: de::Deserializer<'t>>(self, parser: D) -> Result<(), D::Error> {
        match (self.rule, self.wanted) {
            (None, None) => IgnoredAny::deserialize(parser).map(drop),
            (_, Some(Wanted { path: Some(_), .. })) => {
                self.visit_raw(<&RawValue>::deserialize(parser)?)
            }
            _ => parser.deserialize_any(self),
        }
    }
}

impl<'t> Visitor<'t> for Place<'_, 't> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<M: MapAccess<'t>>(self, mut members: M) -> Result<(), M::Error> {
        let Place { pass, rule, wanted } = self;
        let (mut is_first, mut seen) = (true, Seen::default());
        while let Some(key) = members.next_key::<&RawValue>()? {
            let name = unquoted::<M::Error>(key)?;
            let is_here = |step: &Step| matches!(step, Step::Field(other) if *other == *name);
            let wanted = wanted.and_then(|wanted| wanted.part(is_here));
            let treatment = rule.map_or(Treatment::Keep(None), |rule| rule.treatment(&name));
            if let Some(rule) = rule
                && let Err(problem) = seen.note(rule, &name, treatment)
            {
                return pass.fail(problem);
            }
            match treatment {
                Treatment::Remove => {
                    let value = members.next_value()?;
                    Place { pass, rule: None, wanted }.visit_raw::<M::Error>(value)?;
                    pass.cut_member(key, value, is_first);
                }
                Treatment::Keep(field) => {
                    is_first = false;
                    if let Some(new_name) = field.and_then(|field| field.new_name.as_ref()) {
                        pass.rename(key, new_name);
                    }
                    let rule = field.filter(|field| !field.fields.is_empty());
                    members.next_value_seed(Place { pass, rule, wanted })?;
                }
            }
        }
        Ok(())
    }

    fn visit_seq<S: SeqAccess<'t>>(self, mut elements: S) -> Result<(), S::Error> {
        let Place { pass, rule, wanted } = self;
        for index in 0.. {
            let wanted = wanted.and_then(|wanted| wanted.part(|step| *step == Step::Index(index)));
            if elements.next_element_seed(Place { pass, rule, wanted })?.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<(), E> {
        self.visit_scalar()
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<(), E> {
        self.visit_scalar()
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<(), E> {
        self.visit_scalar()
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<(), E> {
        self.visit_scalar()
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        self.visit_scalar()
    }
}

/// The members of one object that cannot be forwarded together.
#[derive(Default)]
struct Seen {
    /// The position of a renaming rule, and whether the member has got that name or came with it.
    new_names: Vec<(usize, bool)>,
    has_topic_arn: bool,
    has_message: bool,
}

impl Seen {
    #[inline]
    fn note(&mut self, object: &Rule, name: &str, treatment: Treatment<'_>) -> Result<(), String> {
        if object.path.is_empty() {
            self.has_topic_arn |= name == "TopicArn";
            // Whoever names this field means the envelope itself.
            self.has_message |=
                name == "Message" && !object.fields.iter().any(|field| field.name == name);
            if self.has_topic_arn && self.has_message {
                return Err(ENVELOPE.to_owned());
            }
        }
        let (true, Treatment::Keep(field)) = (object.renames, treatment) else { return Ok(()) };
        let new_name = field.and_then(|field| field.new_name.as_deref());
        let (name, is_renamed) = (new_name.unwrap_or(name), new_name.is_some());
        let takes_name = |field: &Rule| field.new_name.as_deref() == Some(name);
        let Some(at) = object.fields.iter().position(takes_name) else { return Ok(()) };
        if self.new_names.contains(&(at, !is_renamed)) {
            let path = &object.fields[at].path;
            return Err(format!("its field '{path}' cannot be renamed, because '{name}' exists"));
        }
        if !self.new_names.contains(&(at, is_renamed)) {
            self.new_names.push((at, is_renamed));
        }
        Ok(())
    }
}
