//! Tags of queues. Each is an attribute of its own: whoever sets one leaves the others alone.

use isthmus_model::{Table, Value};

use super::lookup::Named;
use super::manage::set;
use super::queue::Queue;
use crate::answer::Answer;
use crate::call::Call;
use crate::error::{Code, Error};
use crate::protocol::Names;
use crate::value::Fields;

/// What the name of a tag's attribute begins with.
const PREFIX: &str = "Tag.";

/// Tags of a queue at the most.
const TAGS_MAX: usize = 50;

/// Reads tags that are to be set, as attributes.
pub(crate) fn read(fields: Fields<'_, '_>, names: Names) -> Result<Vec<(String, Value)>, Error> {
    let given = fields.text_map(names, ("Key", "Value"))?;
    check_count(given.len())?;
    let mut tags: Vec<(String, Value)> = Vec::with_capacity(given.len());
    for (key, value) in given {
        if key.is_empty() || key.chars().count() > 128 || value.chars().count() > 256 {
            let text = format!(
                "Tag key {key} or its value is invalid: a key has 1 to 128 characters, and a value \
                 256 at the most."
            );
            return Err(Error::new(Code::InvalidParameterValue, text));
        }
        let name = attribute(&key);
        tags.retain(|(known, _)| *known != name);
        tags.push((name, Value::String(value.into_owned())));
    }
    Ok(tags)
}

fn attribute(key: &str) -> String {
    format!("{PREFIX}{key}")
}

fn check_count(count: usize) -> Result<(), Error> {
    if count <= TAGS_MAX {
        return Ok(());
    }
    let text = format!("Too many tags: a queue has {TAGS_MAX} at the most.");
    Err(Error::new(Code::InvalidParameterValue, text))
}

/// The key and the value of a tag; `None` for other attributes.
fn tag_of((name, value): &(String, Value)) -> Option<(&str, &str)> {
    Some((name.strip_prefix(PREFIX)?, value.as_str()?))
}

/// The tags of a queue.
fn tags_of(queue: &Queue) -> impl Iterator<Item = (&str, &str)> {
    queue.attributes().0.iter().filter_map(tag_of)
}

/// TagQueue
pub(crate) async fn tag(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let new = read(fields, Names("Tags", "Tag"))?;
    if new.is_empty() {
        return Err(Error::missing("Tags"));
    }
    let _editing = call.connection.shared.queues.edit(&call.queue(fields).await?.queue).await;
    let Named { account, queue } = call.queue_now(fields).await?;
    let stays = |key: &str| new.iter().all(|(name, _)| name.strip_prefix(PREFIX) != Some(key));
    check_count(new.len() + tags_of(&queue).filter(|(key, _)| stays(key)).count())?;
    set(call, &account, &queue.name, Table(new)).await?;
    Ok(call.answer(0))
}

/// UntagQueue
pub(crate) async fn untag(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let keys = fields.texts(Names("TagKeys", "TagKey"))?;
    let Named { account, queue } = call.queue_now(fields).await?;
    let goes = |key: &str| keys.iter().any(|other| **other == *key);
    let gone = tags_of(&queue).filter(|(key, _)| goes(key));
    let gone = gone.map(|(key, _)| (attribute(key), Value::Null)).collect();
    set(call, &account, &queue.name, Table(gone)).await?;
    Ok(call.answer(0))
}

/// ListQueueTags
pub(crate) async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue_now(fields).await?;
    call.check_sees(&account, &queue.name).await?;
    let mut answer = call.answer(256);
    answer.map(Names("Tags", "Tag"), ("Key", "Value"), tags_of(&queue), |answer, name, value| {
        answer.text(name, value);
    });
    Ok(answer)
}
