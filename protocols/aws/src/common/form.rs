//! Forms (`application/x-www-form-urlencoded`), with lists and maps as names with dots.

use std::borrow::Cow;

use isthmus_aws_mapping::json::{Member, Value};

use crate::common::error::{Code, Error};

/// Names of a form have no more parts than the longest, which is SNS's:
/// `PublishBatchRequestEntries.member.1.MessageAttributes.entry.1.Value.DataType`.
const PARTS_MAX: usize = 8;

/// Parameters of a form at the most. A batch has some hundreds.
const PARAMETERS_MAX: usize = 10_000;

/// What a plus sign stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plus {
    /// A space, in a form and in the query of a URL.
    Space,
    /// Itself, in a path.
    Plus,
}

/// Decodes percent signs. What is not valid stays as it is, as browsers have it.
pub(crate) fn decoded(text: &str, plus: Plus) -> Result<Cow<'_, str>, Error> {
    let is_coded = |byte: u8| byte == b'%' || (byte == b'+' && plus == Plus::Space);
    if !text.bytes().any(is_coded) {
        return Ok(Cow::Borrowed(text));
    }
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        let digits =
            (bytes.get(at + 1).copied().and_then(hex), bytes.get(at + 2).copied().and_then(hex));
        match (byte, digits) {
            (b'%', (Some(high), Some(low))) => {
                out.push(high << 4 | low);
                at += 3;
                continue;
            }
            (b'+', _) if plus == Plus::Space => out.push(b' '),
            _ => out.push(byte),
        }
        at += 1;
    }
    let text = String::from_utf8(out);
    text.map(Cow::Owned)
        .map_err(|_| Error::new(Code::MalformedRequest, "a parameter is not valid UTF-8"))
}

/// The value of a hexadecimal digit.
pub(crate) fn hex(digit: u8) -> Option<u8> {
    (digit as char).to_digit(16).map(|value| value as u8)
}

/// Reads a form as a tree: `A.1.B=c` is `{"A": {"1": {"B": "c"}}}`.
pub(crate) fn read(form: &str) -> Result<Value<'_>, Error> {
    let mut pairs = Vec::new();
    for pair in form.split('&').filter(|pair| !pair.is_empty()) {
        if pairs.len() == PARAMETERS_MAX {
            let text = format!("a request has {PARAMETERS_MAX} parameters at the most");
            return Err(Error::new(Code::MalformedRequest, text));
        }
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decoded(name, Plus::Space)?;
        if name.split('.').count() > PARTS_MAX {
            return Err(Error::new(
                Code::MalformedRequest,
                "the name of a parameter has too many parts",
            ));
        }
        pairs.push((name, decoded(value, Plus::Space)?));
    }
    // By their parts, so that those with a beginning in common are neighbours.
    pairs.sort_by(|(one, _), (other, _)| one.split('.').cmp(other.split('.')));
    Ok(Value::Map(tree(&mut pairs, 0)))
}

/// The tree of sorted pairs, of whose names the first `skipped` bytes are in common.
fn tree<'a>(mut pairs: &mut [(Cow<'a, str>, Cow<'a, str>)], skipped: usize) -> Vec<Member<'a>> {
    let mut members = Vec::new();
    while let Some((name, _)) = pairs.first() {
        let part = name[skipped..].split('.').next().unwrap_or_default().to_owned();
        let is_same = |(name, _): &(Cow<'a, str>, Cow<'a, str>)| {
            name[skipped..].split('.').next() == Some(part.as_str())
        };
        let count = pairs.iter().take_while(|pair| is_same(pair)).count();
        let (same, rest) = std::mem::take(&mut pairs).split_at_mut(count);
        pairs = rest;
        let deeper = skipped + part.len() + 1;
        // What has a value of its own comes first, and gives way to what has parts.
        let leaves = same.iter().take_while(|(name, _)| name.len() < deeper).count();
        let value = match same.split_at_mut(leaves) {
            ([(_, value), ..], []) => Value::Text(std::mem::take(value)),
            (_, nested) => Value::Map(tree(nested, deeper)),
        };
        members.push((Cow::Owned(part), value));
    }
    members
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text(text: &str) -> Value<'static> {
        Value::Text(Cow::Owned(text.to_owned()))
    }

    fn map<const N: usize>(members: [(&'static str, Value<'static>); N]) -> Value<'static> {
        Value::Map(members.into_iter().map(|(name, value)| (name.into(), value)).collect())
    }

    #[test]
    fn names_with_dots_are_trees() {
        let form = "Action=Send&A.2.B=two&A.1.B=one%20and+a%2B&A-1=x&A.1.C.D=&Empty";
        let a = map([
            ("1", map([("B", text("one and a+")), ("C", map([("D", text(""))]))])),
            ("2", map([("B", text("two"))])),
        ]);
        let expected =
            map([("A", a), ("A-1", text("x")), ("Action", text("Send")), ("Empty", text(""))]);
        assert_eq!(read(form), Ok(expected));
    }

    #[test]
    fn a_plus_in_a_path_is_itself() {
        assert_eq!(decoded("a+b%2B%zz%", Plus::Plus), Ok("a+b+%zz%".into()));
        assert_eq!(decoded("a+b", Plus::Space), Ok("a b".into()));
        assert!(decoded("%ff", Plus::Space).is_err());
    }

    #[test]
    fn a_value_gives_way_to_parts() {
        assert_eq!(read("A=1&A.B=2"), Ok(map([("A", map([("B", text("2"))]))])));
        assert!(read("A.1.2.3.4.5.6.7.8=x").is_err());
    }

    #[test]
    fn parameters_are_bounded() {
        let form = |count: usize| vec!["a"; count].join("&");
        assert!(read(&form(PARAMETERS_MAX)).is_ok());
        assert!(read(&form(PARAMETERS_MAX + 1)).is_err());
    }

    proptest! {
        #[test]
        fn any_text_is_read(form in "[A-C.=&%+0-9]{0,60}") {
            // Whatever it is, it is read or refused.
            let _ = read(&form);
        }
    }
}
