//! Groups: messages of a queue that belong together and stay in order.

use isthmus_model::{Batch, Encoding, Encodings, Record, Table, Value};

use crate::dedup::DedupKey;

pub use isthmus_model::attributes::GROUPS;

/// The property that names a message's group.
pub(crate) const GROUP_PROPERTY: &str = "group_id";

/// How a queue treats messages of the same group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Groups {
    /// As all others.
    #[default]
    None,
    /// They go to one consumer for as long as that stays.
    Sticky,
    /// Nobody gets one while an earlier one of its group is not visible.
    Strict,
}

impl Groups {
    /// What the attributes of a queue say.
    pub fn of(attributes: &Table) -> Groups {
        match attributes.get(GROUPS).and_then(Value::as_str) {
            Some("sticky") => Groups::Sticky,
            Some("strict") => Groups::Strict,
            _ => Groups::None,
        }
    }
}

/// A number for a group, which is kept beside messages that are not in memory; never 0, which stands for
/// no group. Two groups may share one: then they are treated as one group, which breaks no order.
pub(crate) fn number_of(group: &str) -> u32 {
    let [a, b, c, d, ..] = DedupKey::of_bytes(group.as_bytes()).0;
    u32::from_le_bytes([a, b, c, d]).max(1)
}

/// The header that names a message's group where its protocol has no property for it.
const GROUP_HEADER: &str = "JMSXGroupID";

/// The number of a message's group; 0 if it has none.
pub(crate) fn group_of(encodings: Encodings, batch: &Batch, record: &Record) -> u32 {
    let Some(encoding) = encodings.get(batch.encoding) else { return 0 };
    let head = batch.head(record);
    if !encoding.may_have_group(head) {
        return 0;
    }
    match encoding.property(head, GROUP_PROPERTY) {
        Some(group) => number_of(&group),
        None => membership(encoding, head).map_or(0, |member| member.group),
    }
}

/// The header with a message's number in its group. A negative one closes a sticky group.
const SEQUENCE_HEADER: &str = "JMSXGroupSeq";

/// A message's part in its group.
pub(crate) struct Member {
    /// The number of the group.
    pub(crate) group: u32,
    /// Whether it is the group's last message.
    pub(crate) closes: bool,
}

/// `None` if the message with this head is in no group.
pub(crate) fn membership(encoding: &dyn Encoding, head: &[u8]) -> Option<Member> {
    let properties = encoding.may_have_group(head).then(|| encoding.properties(head))?;
    let by_header = || properties.headers.get(GROUP_HEADER).and_then(Value::as_str);
    let group = number_of(properties.group_id.as_deref().or_else(by_header)?);
    let number = |value: &Value| value.as_i64().or_else(|| value.as_str()?.parse().ok());
    let sequence = properties.headers.get(SEQUENCE_HEADER).and_then(number);
    Some(Member { group, closes: sequence.is_some_and(|sequence| sequence < 0) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_groups_stay_the_same() {
        // They are stored.
        assert_eq!((number_of(""), number_of("a")), (1_863_144_804, 2_610_842_501));
    }

    #[test]
    fn unknown_ways_to_treat_groups_are_none() {
        let attributes =
            |way: &str| Table(vec![(GROUPS.to_owned(), Value::String(way.to_owned()))]);
        assert_eq!(Groups::of(&attributes("strict")), Groups::Strict);
        assert_eq!(Groups::of(&attributes("sticky")), Groups::Sticky);
        assert_eq!(Groups::of(&attributes("other")), Groups::None);
        assert_eq!(Groups::of(&Table::default()), Groups::None);
    }
}
