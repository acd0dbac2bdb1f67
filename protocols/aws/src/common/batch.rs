//! Requests with several entries, each of which succeeds or fails by itself.

use std::borrow::Cow;

use crate::common::answer::Answer;
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::value::Fields;

/// Entries at the most.
const ENTRIES_MAX: usize = 10;

const ID_BYTES_MAX: usize = 80;

/// An entry's id, and the rest of it.
pub(crate) type Entry<'v, 'a> = (Cow<'v, str>, Fields<'v, 'a>);

/// What came of each entry, by its id.
pub(crate) type Results<'v, T> = Vec<(Cow<'v, str>, Result<T, Error>)>;

/// Reads the entries of a request, whose name in a form is `name`.
///
/// # Errors
/// If there are none, or too many, or their ids are wrong: then the whole request fails.
pub(crate) fn entries<'v, 'a>(
    fields: Fields<'v, 'a>,
    name: &'static str,
) -> Result<Vec<Entry<'v, 'a>>, Error> {
    identified(fields.objects(Names("Entries", name))?).map_err(|mistake| mistake.of_sqs(name))
}

/// As [`entries`], for SNS.
pub(crate) fn published<'v, 'a>(fields: Fields<'v, 'a>) -> Result<Vec<Entry<'v, 'a>>, Error> {
    let entries = fields.within("PublishBatchRequestEntries").objects(Names::MEMBERS)?;
    identified(entries).map_err(Mistake::of_sns)
}

/// Why a whole batch is refused.
enum Mistake<'v> {
    Empty,
    TooMany(usize),
    InvalidId(Cow<'v, str>),
    RepeatedId(Cow<'v, str>),
    Malformed(Error),
}

impl Mistake<'_> {
    fn of_sqs(self, entry: &str) -> Error {
        match self {
            Mistake::Empty => {
                let text = format!("There should be at least one {entry} in the request.");
                Error::new(Code::EmptyBatchRequest, text)
            }
            Mistake::TooMany(count) => Error::new(
                Code::TooManyEntriesInBatchRequest,
                format!("Maximum number of entries per request are 10. You have sent {count}."),
            ),
            Mistake::InvalidId(_) => Error::new(
                Code::InvalidBatchEntryId,
                "A batch entry id can only contain alphanumeric characters, hyphens and \
                 underscores. It can be at most 80 letters long.",
            ),
            Mistake::RepeatedId(id) => {
                Error::new(Code::BatchEntryIdsNotDistinct, format!("Id {id} repeated."))
            }
            Mistake::Malformed(error) => error,
        }
    }

    fn of_sns(self) -> Error {
        match self {
            Mistake::Empty => Error::new(
                Code::EmptyBatchRequest,
                "The batch request doesn't contain any entries.",
            ),
            Mistake::TooMany(_) => Error::new(
                Code::TooManyEntriesInBatchRequest,
                "The batch request contains more entries than permissible.",
            ),
            Mistake::InvalidId(id) => {
                let why = match id.len() > ID_BYTES_MAX {
                    true => "is too long",
                    false => "contains an impermissible character",
                };
                let text = format!("The Id of a batch entry in the batch request {why}: {id}");
                Error::new(Code::InvalidBatchEntryId, text)
            }
            Mistake::RepeatedId(_) => Error::new(
                Code::BatchEntryIdsNotDistinct,
                "Two or more batch entries in the request have the same Id.",
            ),
            Mistake::Malformed(error) => error,
        }
    }
}

fn identified<'v, 'a>(entries: Vec<Fields<'v, 'a>>) -> Result<Vec<Entry<'v, 'a>>, Mistake<'v>> {
    if entries.is_empty() {
        return Err(Mistake::Empty);
    }
    if entries.len() > ENTRIES_MAX {
        return Err(Mistake::TooMany(entries.len()));
    }
    let mut read: Vec<Entry<'v, 'a>> = Vec::with_capacity(entries.len());
    for entry in entries {
        let id = entry.text("Id").map_err(Mistake::Malformed)?.unwrap_or_default();
        if !is_id(&id) {
            return Err(Mistake::InvalidId(id));
        }
        // Ids are mostly numbered, so their last bytes differ.
        let last = id.as_bytes().last();
        if read.iter().any(|(known, _)| known.as_bytes().last() == last && *known == id) {
            return Err(Mistake::RepeatedId(id));
        }
        read.push((id, entry));
    }
    Ok(read)
}

/// Whether `text` can be the id of an entry, or the label of a permission.
#[inline]
pub(crate) fn is_id(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (1..=ID_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain)
}

/// Writes what came of each entry. `name` is the element of a successful one in XML.
pub(crate) fn write<T>(
    answer: &mut Answer,
    name: &'static str,
    results: &[(Cow<'_, str>, Result<T, Error>)],
    mut each: impl FnMut(&mut Answer, &T),
) {
    let successful = results.iter().filter_map(|(id, result)| Some((id, result.as_ref().ok()?)));
    answer.objects(Names("Successful", name), successful, |answer, (id, result)| {
        // `identified` has checked its characters.
        answer.plain("Id", id.as_bytes());
        each(answer, result);
    });
    let failed = results.iter().filter_map(|(id, result)| Some((id, result.as_ref().err()?)));
    let element = if name == Names::MEMBERS.1 { name } else { "BatchResultErrorEntry" };
    answer.objects(Names("Failed", element), failed, |answer, (id, error)| {
        answer.text("Id", id);
        answer.flag("SenderFault", error.is_of_sender());
        answer.text("Code", error.code.row().query);
        answer.text("Message", &error.message);
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::protocol::Protocol;
    use isthmus_aws_mapping::json::Value;

    #[test]
    fn wrong_ids_fail_the_whole_request() {
        let read = |ids: &[&str]| {
            let entries: Vec<String> = ids.iter().map(|id| format!(r#"{{"Id":"{id}"}}"#)).collect();
            let text = format!(r#"{{"Entries":[{}]}}"#, entries.join(","));
            let value: Value<'_> = serde_json::from_str(&text).expect("JSON");
            entries_of(&value)
        };
        let many: Vec<String> = (0..20).map(|n| n.to_string()).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        let long = "a".repeat(81);
        assert_eq!(read(&["a", "b-_9"]), Ok(2));
        for (ids, code) in [
            (&[][..], Code::EmptyBatchRequest),
            (&many, Code::TooManyEntriesInBatchRequest),
            (&["a", "a"], Code::BatchEntryIdsNotDistinct),
            (&[""], Code::InvalidBatchEntryId),
            (&["a:b"], Code::InvalidBatchEntryId),
            (&[&long], Code::InvalidBatchEntryId),
        ] {
            assert_eq!(read(ids).expect_err("refused").code, code, "{ids:?}");
        }
    }

    fn entries_of(value: &Value<'_>) -> Result<usize, Error> {
        entries(Fields::of(value, Protocol::Json), "Entry").map(|entries| entries.len())
    }
}
