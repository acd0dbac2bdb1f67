//! Checks parameters against the constraints of AWS's model, in the words of its `ValidationException`.

use std::borrow::Cow;
use std::fmt::Display;
use std::ops::RangeInclusive;

use super::arn::{Address, is_name};
use super::errors::invalid;
use crate::common::error::{Code, Error, label};
use crate::common::protocol::Names;
use crate::common::value::Fields;

/// The largest value of the model's integers.
pub(super) const INT_MAX: u32 = i32::MAX as u32;

/// The most characters of a value that an error repeats.
const SHOWN_MAX: usize = 300;

const STREAM_ARN: &str = r"arn:aws.*:kinesis:.*:\d{12}:stream/\S+";
const CONSUMER_ARN: &str =
    r"^(arn):aws.*:kinesis:.*:\d{12}:.*stream\/[a-zA-Z0-9_.-]+\/consumer\/[a-zA-Z0-9_.-]+:[0-9]+";
const RESOURCE_ARN: &str = r"arn:aws.*:kinesis:.*:\d{12}:.*(stream|channel|queue)/\S+";

/// `member` is like `StreamName` or `records.1.member.partitionKey`, and `constraint` follows
/// "Member must". Without a `value` the message shows none.
#[cold]
pub(crate) fn violation(value: Option<&dyn Display>, member: &str, constraint: &str) -> Error {
    let shown = |value: &dyn Display| value.to_string().chars().take(SHOWN_MAX).collect::<String>();
    let value = value.map(|value| format!(" '{}'", shown(value))).unwrap_or_default();
    described(&value, member, constraint)
}

/// A required member that is not there.
#[cold]
pub(crate) fn missing(member: &str) -> Error {
    described(" null", member, "not be null").explained(format!("{} is required", label(member)))
}

fn described(value: &str, member: &str, constraint: &str) -> Error {
    let (first, rest) = member.split_at_checked(1).unwrap_or_default();
    let text = format!(
        "1 validation error detected: Value{value} at '{}{rest}' failed to satisfy constraint: \
         Member must {constraint}",
        first.to_ascii_lowercase()
    );
    Error::new(Code::ValidationError, text)
        .explained(format!("{} must {constraint}", label(member)))
}

/// Reads a member that must be there, as in `required(name, fields, "StreamName")`.
pub(crate) fn required<'v, 'a, T>(
    read: impl FnOnce(Fields<'v, 'a>, &'static str) -> Result<Option<T>, Error>,
    fields: Fields<'v, 'a>,
    member: &'static str,
) -> Result<T, Error> {
    read(fields, member)?.ok_or_else(|| missing(member))
}

/// Checks the length of a text, a list or a map.
pub(crate) fn length(
    value: Option<&dyn Display>,
    member: &str,
    len: usize,
    range: RangeInclusive<usize>,
) -> Result<(), Error> {
    within(value, member, "length", len, range)
}

fn within<T: Copy + PartialOrd + Display>(
    value: Option<&dyn Display>,
    member: &str,
    what: &str,
    actual: T,
    range: RangeInclusive<T>,
) -> Result<(), Error> {
    let (relation, limit, bound) = match range.into_inner() {
        (min, _) if actual < min => ("greater", "least", min),
        (_, max) if actual > max => ("less", "most", max),
        _ => return Ok(()),
    };
    let constraint = format!("have {what} {relation} than or equal to {bound}");
    let verb = if what == "length" { "have a length of" } else { "be" };
    let why = format!("{} must {verb} at {limit} {bound}, not {actual}", label(member));
    Err(violation(value, member, &constraint).explained(why))
}

/// A text with so many characters.
pub(crate) fn text<'v>(
    fields: Fields<'v, '_>,
    member: &str,
    chars: RangeInclusive<usize>,
) -> Result<Option<&'v str>, Error> {
    match fields.text(member)? {
        None => Ok(None),
        Some(Cow::Borrowed(text)) => {
            length(Some(&text), member, text.chars().count(), chars).map(|()| Some(text))
        }
        Some(Cow::Owned(_)) => {
            Err(Error::new(Code::MalformedRequest, format!("{member} must be a string")))
        }
    }
}

/// An integer in a range.
pub(crate) fn number(
    fields: Fields<'_, '_>,
    member: &str,
    range: RangeInclusive<u32>,
) -> Result<Option<u32>, Error> {
    let Some(number) = fields.number(member)? else { return Ok(None) };
    let range = i64::from(*range.start())..=i64::from(*range.end());
    within(Some(&number), member, "value", number, range).map(|()| Some(number as u32))
}

/// How many items a page of a list is to have. It never has more than `page`.
pub(super) fn page_size(fields: Fields<'_, '_>, member: &str, page: usize) -> Result<usize, Error> {
    Ok(number(fields, member, 1..=10_000)?.map_or(page, |limit| page.min(limit as usize)))
}

/// A required list of so many texts.
pub(super) fn texts<'v>(
    fields: Fields<'v, '_>,
    member: &'static str,
    count: RangeInclusive<usize>,
) -> Result<Vec<Cow<'v, str>>, Error> {
    if !fields.has(member) {
        return Err(missing(member));
    }
    let texts = fields.texts(Names::of(member))?;
    length(None, member, texts.len(), count).map(|()| texts)
}

/// Checks that `value` is one of `values`.
pub(crate) fn among(
    value: &str,
    member: &str,
    values: &[&'static str],
) -> Result<&'static str, Error> {
    values.iter().copied().find(|known| *known == value).ok_or_else(|| {
        let all = values.join(", ");
        violation(Some(&value), member, &format!("satisfy enum value set: [{all}]"))
            .explained(format!("{} must be one of {all}", label(member)))
    })
}

/// A value of an enumeration.
pub(crate) fn one_of(
    fields: Fields<'_, '_>,
    member: &str,
    values: &[&'static str],
) -> Result<Option<&'static str>, Error> {
    fields.text(member)?.map(|value| among(&value, member, values)).transpose()
}

/// A text that does not match the model's pattern.
#[cold]
pub(crate) fn mismatch(value: &str, member: &str, pattern: &str) -> Error {
    violation(Some(&value), member, &format!("satisfy regular expression pattern: {pattern}"))
        .explained(format!("{} must match the pattern {pattern}", label(member)))
}

/// A name with a character that Kinesis and Firehose do not allow.
#[cold]
pub(crate) fn wrong_name(name: &str, member: &str) -> Error {
    let why =
        format!("{} can have only letters, digits, dots, hyphens and underscores", label(member));
    mismatch(name, member, "[a-zA-Z0-9_.-]+").explained(why)
}

/// The name of a stream or a consumer, or the id of a shard.
pub(crate) fn name<'v>(fields: Fields<'v, '_>, member: &str) -> Result<Option<&'v str>, Error> {
    match text(fields, member, 1..=128)? {
        Some(name) if !is_name(name) => Err(wrong_name(name, member)),
        name => Ok(name),
    }
}

/// Whether `text` is a number of up to `digits_max` digits, without leading zeros.
pub(crate) fn is_decimal(text: &str, digits_max: usize) -> bool {
    (1..=digits_max).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && (text == "0" || !text.starts_with('0'))
}

/// Reads a hash key.
pub(crate) fn hash_key(value: &str, member: &str) -> Result<u128, Error> {
    const RULE: &str =
        "the hash key must be a whole number from 0 to 2^128 - 1, without leading zeros";
    if !is_decimal(value, 39) {
        return Err(mismatch(value, member, r"^(0|([1-9]\d{0,38}))$").explained(RULE));
    }
    value.parse().map_err(|_| {
        let name = member.rsplit('.').next().unwrap_or(member);
        let (first, rest) = name.split_at_checked(1).unwrap_or_default();
        let name = format!("{}{rest}", first.to_ascii_uppercase());
        invalid(format!(
            "Invalid {name}. {name} must be in the range: [0, 2^128-1]. Specified value was {value}"
        ))
        .explained(RULE)
    })
}

fn arn<'v>(
    fields: Fields<'v, '_>,
    member: &str,
    pattern: &str,
    fits: impl FnOnce(&Address<'_>) -> bool,
) -> Result<Option<Address<'v>>, Error> {
    let Some(arn) = text(fields, member, 1..=2048)? else { return Ok(None) };
    Address::of_arn(arn).filter(fits).map(Some).ok_or_else(|| mismatch(arn, member, pattern))
}

/// The ARN of a stream.
pub(crate) fn stream_arn<'v>(
    fields: Fields<'v, '_>,
    member: &str,
) -> Result<Option<Address<'v>>, Error> {
    arn(fields, member, STREAM_ARN, |address| address.consumer.is_none())
}

/// The ARN of a consumer.
pub(crate) fn consumer_arn<'v>(
    fields: Fields<'v, '_>,
    member: &str,
) -> Result<Option<Address<'v>>, Error> {
    arn(fields, member, CONSUMER_ARN, |address| address.consumer.is_some())
}

/// The ARN of a stream or of a consumer.
pub(super) fn resource_arn<'v>(
    fields: Fields<'v, '_>,
    member: &str,
) -> Result<Option<Address<'v>>, Error> {
    let is_other = |arn: &str| arn.contains(":channel/") || arn.contains(":queue/");
    if fields.text(member)?.is_some_and(|arn| is_other(&arn)) {
        return Err(invalid(format!("{member}: this broker has no Kinesis queues or channels.")));
    }
    arn(fields, member, RESOURCE_ARN, |_| true)
}
