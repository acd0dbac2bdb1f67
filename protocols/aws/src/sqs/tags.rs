//! Tags of queues. Each is an attribute of its own: whoever sets one leaves the others alone.

use isthmus_iam::TagChange;
use isthmus_model::{Table, Value};

use super::lookup::Named;
use super::manage::set;
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::queue::TAG_PREFIX;
use crate::common::value::Fields;

/// Tags of a queue at the most.
const TAGS_MAX: usize = 50;

/// Reads tags that are to be set.
pub(crate) fn read(fields: Fields<'_, '_>, names: Names) -> Result<TagChange, Error> {
    let given = fields.text_map(names, ("Key", "Value"))?;
    check_count(given.len())?;
    let mut change = TagChange::default();
    for (key, value) in given {
        check_key(&key)?;
        if value.chars().count() > 256 {
            return Err(invalid("Tag values must be between 0 and 256 characters in length."));
        }
        change.set.insert(key.into_owned(), value.into_owned());
    }
    Ok(change)
}

fn invalid(text: &'static str) -> Error {
    Error::new(Code::InvalidParameterValue, text)
}

fn check_key(key: &str) -> Result<(), Error> {
    if (1..=128).contains(&key.chars().count()) {
        return Ok(());
    }
    Err(invalid("Tag keys must be between 1 and 128 characters in length."))
}

fn check_count(count: usize) -> Result<(), Error> {
    if count <= TAGS_MAX {
        return Ok(());
    }
    let text = format!("Too many tags: a queue has {TAGS_MAX} at the most.");
    Err(Error::new(Code::InvalidParameterValue, text))
}

/// The changes of attributes that set and remove these tags.
pub(crate) fn as_attributes(change: &TagChange) -> impl Iterator<Item = (String, Value)> {
    let set = change.set.iter().map(|(key, value)| (key, Value::String(value.clone())));
    let removed = change.removed.iter().map(|key| (key, Value::Null));
    set.chain(removed).map(|(key, value)| (format!("{TAG_PREFIX}{key}"), value))
}

/// TagQueue
pub(crate) async fn tag(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let change = read(fields, Names("Tags", "Tag"))?;
    if change.set.is_empty() {
        return Err(Error::missing("Tags"));
    }
    apply(call, fields, &change).await
}

/// UntagQueue
pub(crate) async fn untag(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let keys = fields.texts(Names("TagKeys", "TagKey"))?;
    if keys.is_empty() {
        return Err(Error::missing("TagKeys"));
    }
    check_count(keys.len())?;
    keys.iter().try_for_each(|key| check_key(key))?;
    let removed = keys.into_iter().map(Into::into).collect();
    apply(call, fields, &TagChange { removed, ..TagChange::default() }).await
}

async fn apply(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    change: &TagChange,
) -> Result<Answer, Error> {
    let queues = &call.connection.shared.queues;
    let Named { account, queue } = call.queue_for_tags(fields, change).await?;
    let _editing = queues.edit(&queue).await;
    if !change.set.is_empty() {
        let queue = queues.look(&account.client, &account.vhost, &queue.name).await?;
        let kept = queue.tags.keys().filter(|key| !change.set.contains_key(*key));
        check_count(change.set.len() + kept.count())?;
    }
    let result = set(call, &account, &queue.name, Table(as_attributes(change).collect())).await;
    queues.tag_changes.send_replace(());
    result.map(|()| call.answer(0))
}

/// ListQueueTags
pub(crate) async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue_now(fields).await?;
    call.check_sees(&account, &queue.name).await?;
    let mut answer = call.answer(256);
    answer.map(Names("Tags", "Tag"), ("Key", "Value"), &queue.tags, |answer, name, value| {
        answer.text(name, value);
    });
    Ok(answer)
}
