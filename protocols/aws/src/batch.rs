//! Requests with several entries, each of which succeeds or fails by itself.

use std::borrow::Cow;

use crate::answer::Answer;
use crate::error::{Code, Error};
use crate::protocol::Names;
use crate::value::Fields;

/// Entries at the most.
const ENTRIES_MAX: usize = 10;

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
    identified(fields.objects(Names("Entries", name))?, name)
}

/// As [`entries`], for entries that were found already.
pub(crate) fn identified<'v, 'a>(
    entries: Vec<Fields<'v, 'a>>,
    name: &str,
) -> Result<Vec<Entry<'v, 'a>>, Error> {
    if entries.is_empty() {
        let text = format!("There should be at least one {name} in the request.");
        return Err(Error::new(Code::EmptyBatchRequest, text));
    }
    if entries.len() > ENTRIES_MAX {
        let count = entries.len();
        let text = format!("Maximum number of entries per request are 10. You have sent {count}.");
        return Err(Error::new(Code::TooManyEntriesInBatchRequest, text));
    }
    let mut read: Vec<Entry<'v, 'a>> = Vec::with_capacity(entries.len());
    for entry in entries {
        let id = entry.text("Id")?.unwrap_or_default();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if id.is_empty() || id.len() > 80 || !id.bytes().all(is_plain) {
            return Err(Error::new(
                Code::InvalidBatchEntryId,
                "A batch entry id can only contain alphanumeric characters, hyphens and \
                 underscores. It can be at most 80 letters long.",
            ));
        }
        // Ids are mostly numbered, so their last bytes differ.
        let last = id.as_bytes().last();
        if read.iter().any(|(known, _)| known.as_bytes().last() == last && *known == id) {
            return Err(Error::new(Code::BatchEntryIdsNotDistinct, format!("Id {id} repeated.")));
        }
        read.push((id, entry));
    }
    Ok(read)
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
    use crate::protocol::Protocol;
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
