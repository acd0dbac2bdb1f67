//! Tags of streams and consumers.

use isthmus_iam::{TagChange, Tags};

use super::arn::Address;
use super::edit::Edit;
use super::errors::invalid;
use super::lookup;
use super::permissions::Need;
use super::validate::{self, required};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::Error;
use crate::common::protocol::Names;
use crate::common::value::Fields;

/// The most tags of a resource.
const TAGS_MAX: usize = 50;

/// The most tags in a request, by the model.
const GIVEN_MAX: usize = 200;

/// Checks the tags of one resource.
pub(super) fn check(tags: &Tags) -> Result<(), Error> {
    let is_allowed = |c: char| c.is_alphanumeric() || c.is_whitespace() || "_.:/=+-@%".contains(c);
    for (key, value) in tags {
        validate::length(Some(key), "tags.key", key.chars().count(), 1..=128)?;
        validate::length(Some(value), "tags.value", value.chars().count(), 0..=256)?;
        if key.starts_with("aws:") {
            return Err(invalid(format!("Tag {key}: keys that begin with aws: are reserved.")));
        }
        if !key.chars().chain(value.chars()).all(is_allowed) {
            return Err(invalid(format!(
                "Tag {key} contains invalid characters. Valid characters: Unicode letters, digits, \
                 white space, _ . : / = + - % @."
            )));
        }
    }
    if tags.len() > TAGS_MAX {
        return Err(invalid(format!(
            "A stream or consumer cannot have more than {TAGS_MAX} tags."
        )));
    }
    Ok(())
}

/// The tags in a request, if it has the member.
pub(super) fn read(fields: Fields<'_, '_>, member: &'static str) -> Result<Option<Tags>, Error> {
    let given = fields.text_map(Names::of(member), ("", ""))?;
    validate::length(None, member, given.len(), 0..=GIVEN_MAX)?;
    let tags = given.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    check(&tags).map(|()| fields.has(member).then_some(tags))
}

/// The older operations name a stream, and the newer ones any resource.
fn address<'v>(call: &Call<'_>, fields: Fields<'v, '_>) -> Result<Address<'v>, Error> {
    match call.operation.ends_with("Stream") {
        true => lookup::stream_address(fields),
        false => required(validate::resource_arn, fields, "ResourceARN"),
    }
}

/// AddTagsToStream and TagResource
pub(super) async fn add(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let set = read(fields, "Tags")?.ok_or_else(|| validate::missing("Tags"))?;
    validate::length(None, "Tags", set.len(), 1..=GIVEN_MAX)?;
    apply(call, address(call, fields)?, TagChange { set, removed: Vec::new() }).await
}

/// RemoveTagsFromStream and UntagResource
pub(super) async fn remove(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let keys = validate::texts(fields, "TagKeys", 1..=TAGS_MAX)?;
    for key in &keys {
        validate::length(Some(key), "tagKeys.member", key.chars().count(), 1..=128)?;
    }
    let removed = keys.into_iter().map(Into::into).collect();
    apply(call, address(call, fields)?, TagChange { removed, set: Tags::new() }).await
}

async fn apply(call: &Call<'_>, address: Address<'_>, change: TagChange) -> Result<Answer, Error> {
    let edit = Edit::at(call, address, Need::Configure, Some(&change)).await?;
    let mut attributes = edit.attributes();
    let (tags, _) = attributes.tags_and_policy(address);
    tags.retain(|key, _| !change.removed.contains(key));
    tags.extend(change.set);
    check(tags)?;
    edit.store(&attributes).await
}

/// ListTagsForStream and ListTagsForResource
pub(super) async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let after = validate::text(fields, "ExclusiveStartTagKey", 1..=128)?.unwrap_or_default();
    let limit = validate::number(fields, "Limit", 1..=TAGS_MAX as u32)?;
    let address = address(call, fields)?;
    let named = lookup::shown(call, address).await?;
    let of_consumer = lookup::consumer_at(&named.stream, address).map(|one| &one.tags);
    let tags = of_consumer.unwrap_or(&named.stream.attributes.tags);
    let mut rest = tags.iter().filter(|(key, _)| key.as_str() > after);
    let page = rest.by_ref().take(limit.map_or(TAGS_MAX, |limit| limit as usize));
    let mut out = call.answer(256);
    out.objects(Names::of("Tags"), page, |out, (key, value)| {
        out.text("Key", key);
        out.text("Value", value);
    });
    if call.operation == "ListTagsForStream" {
        out.flag("HasMoreTags", rest.next().is_some());
    }
    Ok(out)
}
