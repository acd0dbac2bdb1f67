//! Reads the parameters of requests, with the constraints of AWS's model.

use isthmus_iam::Tags;

use super::definition::{Encryption, is_name};
use super::invalid;
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::value::Fields;
use crate::kinesis::arn::Address;
use crate::kinesis::validate::{self, length, mismatch, missing, required};

pub(super) const TAGS_MAX: usize = 50;

pub(super) const DIRECT_PUT: &str = "DirectPut";
pub(super) const FROM_KINESIS: &str = "KinesisStreamAsSource";
const TYPES: [&str; 4] = [DIRECT_PUT, FROM_KINESIS, "MSKAsSource", "DatabaseAsSource"];

pub(super) const AWS_KEY: &str = "AWS_OWNED_CMK";
pub(super) const CUSTOMER_KEY: &str = "CUSTOMER_MANAGED_CMK";

/// The name of a delivery stream.
pub(super) fn name<'v>(fields: Fields<'v, '_>, member: &str) -> Result<Option<&'v str>, Error> {
    match validate::text(fields, member, 1..=64)? {
        Some(name) if !is_name(name) => Err(validate::wrong_name(name, member)),
        name => Ok(name),
    }
}

/// The delivery stream that a request is about.
pub(super) fn stream_name<'v>(fields: Fields<'v, '_>) -> Result<&'v str, Error> {
    required(name, fields, "DeliveryStreamName")
}

pub(super) fn stream_type(fields: Fields<'_, '_>) -> Result<Option<&'static str>, Error> {
    validate::one_of(fields, "DeliveryStreamType", &TYPES)
}

/// An ARN whose service is `service`, and whose resource begins with `resource`.
fn arn<'v>(
    fields: Fields<'v, '_>,
    member: &str,
    (service, resource): (&str, &str),
) -> Result<Option<&'v str>, Error> {
    let Some(text) = validate::text(fields, member, 1..=512)? else { return Ok(None) };
    match text.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", _, own, _, _, rest] if own == service && rest.starts_with(resource) => {
            Ok(Some(text))
        }
        _ => Err(mismatch(text, member, &format!(r"arn:.*:{service}:.*:\d{{12}}:{resource}.+"))
            .explained(format!(
                "{member} must have the form arn:aws:{service}:REGION:ACCOUNT:{resource}NAME"
            ))),
    }
}

/// A Kinesis stream as the source of a new delivery stream.
pub(super) struct KinesisSource<'v> {
    pub(super) region: &'v str,
    pub(super) address: Address<'v>,
    pub(super) role_arn: &'v str,
}

/// The source of a new delivery stream; `None` for direct puts.
pub(super) fn source<'v>(fields: Fields<'v, '_>) -> Result<Option<KinesisSource<'v>>, Error> {
    const KINESIS: &str = "KinesisStreamSourceConfiguration";
    let kind = stream_type(fields)?.unwrap_or(DIRECT_PUT);
    let other = ["MSKSourceConfiguration", "DatabaseSourceConfiguration"];
    let other = other.into_iter().find(|member| fields.has(member));
    if let Some(other) = other.or(TYPES[2..].contains(&kind).then_some(kind)) {
        return Err(invalid(format!(
            "{other} is not supported; the sources are direct puts and Kinesis streams."
        )));
    }
    let source = match (kind, fields.structure(KINESIS)?) {
        (DIRECT_PUT, None) => return Ok(None),
        (FROM_KINESIS, Some(source)) if !fields.has("DirectPutSourceConfiguration") => source,
        _ => {
            return Err(invalid(format!(
                "DeliveryStreamType {FROM_KINESIS} and {KINESIS} must be given together, and \
                 without DirectPutSourceConfiguration."
            )));
        }
    };
    let stream = arn(source, "KinesisStreamARN", ("kinesis", "stream/"))?;
    let stream = stream.ok_or_else(|| missing("KinesisStreamARN"))?;
    let address = Address::of_arn(stream).filter(|address| address.consumer.is_none());
    Ok(Some(KinesisSource {
        region: stream.split(':').nth(3).unwrap_or_default(),
        address: address.ok_or_else(|| invalid(format!("{stream} is not the ARN of a stream.")))?,
        role_arn: arn(source, "RoleARN", ("iam", "role/"))?.ok_or_else(|| missing("RoleARN"))?,
    }))
}

pub(super) fn throughput_hint(fields: Fields<'_, '_>) -> Result<Option<u32>, Error> {
    const HINT: &str = "ThroughputHintInMBs";
    let Some(source) = fields.structure("DirectPutSourceConfiguration")? else { return Ok(None) };
    validate::number(source, HINT, 1..=100)?.map(Some).ok_or_else(|| missing(HINT))
}

pub(super) fn encryption(fields: Fields<'_, '_>) -> Result<Option<Encryption>, Error> {
    let Some(input) = fields.structure("DeliveryStreamEncryptionConfigurationInput")? else {
        return Ok(None);
    };
    let kind = validate::one_of(input, "KeyType", &[AWS_KEY, CUSTOMER_KEY])?;
    let key_arn = arn(input, "KeyARN", ("kms", "key/"))?.map(str::to_owned);
    if (kind.ok_or_else(|| missing("KeyType"))? == CUSTOMER_KEY) != key_arn.is_some() {
        return Err(invalid(format!("KeyARN must be given for {CUSTOMER_KEY}, and only then.")));
    }
    Ok(Some(Encryption { key_arn }))
}

/// Checks the key or the value of a tag.
fn check_tag(text: &str, member: &str, is_key: bool) -> Result<(), Error> {
    length(Some(&text), member, text.chars().count(), if is_key { 1..=128 } else { 0..=256 })?;
    let is_space = |c: char| c.is_whitespace() && !c.is_control();
    let is_allowed = |c: char| c.is_alphanumeric() || is_space(c) || "_.:/=+-@%".contains(c);
    if text.chars().all(is_allowed) && !(is_key && text.starts_with("aws:")) {
        return Ok(());
    }
    let start = if is_key { "^(?!aws:)" } else { "^" };
    let pattern = format!(r"{start}[\p{{L}}\p{{Z}}\p{{N}}_.:\/=+\-@%]*$");
    Err(mismatch(text, member, &pattern).explained(format!(
        "'{text}' cannot be in a tag: use letters, digits, spaces and _.:/=+-@%, and no key that \
         begins with aws:"
    )))
}

/// Checks all tags of a delivery stream.
pub(super) fn check_tags(tags: &Tags) -> Result<(), Error> {
    if tags.len() > TAGS_MAX {
        let text = format!("A delivery stream can have {TAGS_MAX} tags.");
        return Err(Error::new(Code::LIMIT_EXCEEDED, text));
    }
    tags.iter().try_for_each(|(key, value)| {
        check_tag(key, "tags.member.key", true)?;
        check_tag(value, "tags.member.value", false)
    })
}

pub(super) fn tags(fields: Fields<'_, '_>) -> Result<Option<Tags>, Error> {
    let Some(given) = fields.structures("Tags")? else { return Ok(None) };
    length(None, "Tags", given.len(), 1..=TAGS_MAX)?;
    let mut tags = Tags::new();
    for tag in given {
        let key = tag.text("Key")?.ok_or_else(|| missing("tags.member.key"))?;
        tags.insert(key.into_owned(), tag.text("Value")?.unwrap_or_default().into_owned());
    }
    check_tags(&tags).map(|()| Some(tags))
}

pub(super) fn tag_keys(fields: Fields<'_, '_>) -> Result<Vec<String>, Error> {
    let keys = fields.texts(Names::of("TagKeys"))?;
    length(None, "TagKeys", keys.len(), 1..=TAGS_MAX)?;
    keys.iter().try_for_each(|key| check_tag(key, "tagKeys.member", true))?;
    Ok(keys.into_iter().map(String::from).collect())
}
