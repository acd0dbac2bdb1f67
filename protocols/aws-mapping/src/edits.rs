//! Applies a bridge's changes to a message of SQS or SNS.
//!
//! A bridge works on neutral properties, which blur types: `Number` 19.90 is a string there. So its
//! result is compared with what it started from, and unchanged attributes are taken from the head.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_model::Properties;

use crate::attribute::{Attribute, is_name, is_sns_name};
use crate::head::{
    Field, Head, TRACE_HEADER, write_attribute, write_bridged, write_field, write_variant,
};
use crate::properties::{MORE, all_attributes, unpack, unpack_in, within_limit};

/// The attributes of a message after a bridge's changes.
#[derive(Debug, Default)]
pub struct Edited<'a> {
    /// The sender's own, exactly as they were sent.
    pub kept: Vec<Attribute<'a>>,
    /// What the bridge has set.
    pub added: Vec<Attribute<'a>>,
    /// What only other protocols see of the message, such as its id and the time of sending.
    pub implied: Vec<Attribute<'a>>,
    /// Whether [`MORE`] was unpacked, because something in it has changed.
    pub is_unpacked: bool,
}

fn by_name<'l, 'a>(all: &'l [Attribute<'a>]) -> BTreeMap<&'l str, Vec<&'l Attribute<'a>>> {
    let mut named = BTreeMap::<_, Vec<_>>::new();
    all.iter().for_each(|each| named.entry(&*each.name).or_default().push(each));
    named
}

impl<'a> Edited<'a> {
    /// Compares `properties` with those of `head`. Headers named in `ignored` count as unchanged.
    pub fn new(head: Head<'a>, properties: &'a Properties, ignored: &[&str]) -> Edited<'a> {
        let original = head.properties();
        let (before, after) = (all_attributes(&original, false), all_attributes(properties, false));
        let (old, new) = (by_name(&before), by_name(&after));
        let is_changed = |name: &str| !ignored.contains(&name) && old.get(name) != new.get(name);
        let (mut edited, mut sent) = (Edited::default(), BTreeSet::new());
        for attribute in head.attributes() {
            sent.insert(attribute.name.clone());
            if attribute.name == MORE {
                let packed = unpack(&attribute);
                sent.extend(packed.iter().map(|each| each.name.clone()));
                if packed.iter().any(|each| is_changed(&each.name)) {
                    edited.kept.extend(packed.into_iter().filter(|each| !is_changed(&each.name)));
                    edited.is_unpacked = true;
                    continue;
                }
            }
            if !is_changed(&attribute.name) {
                edited.kept.push(attribute);
            }
        }
        let changed: BTreeSet<&str> = new.keys().copied().filter(|name| is_changed(name)).collect();
        for attribute in &after {
            if changed.contains(&*attribute.name) {
                edited.added.push(attribute.clone());
            } else if !sent.contains(&attribute.name) {
                edited.implied.push(attribute.clone());
            }
        }
        edited
    }
}

/// The trace header of `head`, unless the bridge has removed it from `properties`.
pub fn trace_header<'h>(head: Head<'h>, properties: &Properties) -> Option<&'h str> {
    head.text(Field::TraceHeader).filter(|_| properties.headers.get(TRACE_HEADER).is_some())
}

/// The head that a bridge stores. Other protocols get `properties`. SQS and SNS receivers get the
/// attributes of `head` with the bridge's changes, but without its `marks`.
pub fn rewrite(head: Head<'_>, properties: &Properties, marks: &[&str]) -> Vec<u8> {
    let Edited { kept: mut all, added, is_unpacked, .. } = Edited::new(head, properties, marks);
    let is_allowed = |each: &Attribute<'_>| {
        (is_name(&each.name) || is_sns_name(&each.name)) && each.has_legal_value()
    };
    if is_unpacked || !added.is_empty() || !all.iter().all(is_allowed) {
        unpack_in(&mut all);
        all.extend(added);
        all = within_limit(all);
    }
    let mut out = Vec::with_capacity(512);
    head.fixed.write(&mut out);
    write_bridged(&mut out, properties);
    // The signature and the fields of a FIFO topic are left out: they hold only for the original.
    for (field, text) in [
        (Field::DeduplicationId, head.text(Field::DeduplicationId)),
        (Field::Sender, head.text(Field::Sender)),
        (Field::TraceHeader, trace_header(head, properties)),
    ] {
        if let Some(text) = text {
            write_field(&mut out, field, text.as_bytes());
        }
    }
    head.variants().for_each(|(protocol, text)| write_variant(&mut out, protocol, text));
    all.iter().for_each(|attribute| write_attribute(&mut out, attribute));
    out
}

#[cfg(test)]
mod tests {
    use isthmus_model::Value;

    use super::*;
    use crate::head::Fixed;

    fn head_of(attributes: &[Attribute<'_>]) -> Vec<u8> {
        let mut head = Vec::new();
        Fixed { is_base64: false, message_id: [1; 16], body_md5: [2; 16], sent_ms: 3 }
            .write(&mut head);
        write_field(&mut head, Field::Topic, b"topic");
        attributes.iter().for_each(|attribute| write_attribute(&mut head, attribute));
        head
    }

    fn set(properties: &mut Properties, name: &str) {
        properties.headers.0.retain(|(other, _)| other != name);
        properties.headers.0.push((name.to_owned(), Value::String("new".to_owned())));
    }

    #[test]
    fn only_what_the_bridge_changes_loses_its_exact_form() {
        let price = |name| Attribute::of_text(name, "Number", "19.90");
        let stored = head_of(&["kept", "removed", "replaced"].map(price));
        let head = Head::read(&stored).expect("a head");
        let mut properties = head.properties();
        properties.headers.0.retain(|(name, _)| name != "removed");
        ["replaced", "mark"].into_iter().for_each(|name| set(&mut properties, name));

        let rewritten = rewrite(head, &properties, &["mark"]);
        let head = Head::read(&rewritten).expect("a head");
        let expected = [price("kept"), Attribute::of_text("replaced", "String", "new")];
        assert_eq!(head.attributes().collect::<Vec<_>>(), expected);
        assert_eq!(head.properties(), properties);
        assert_eq!(head.field(Field::Topic), None);
    }

    #[test]
    fn packed_attributes_are_unpacked_only_if_one_of_them_changes() {
        let all = (0..12).map(|n| Attribute::of_text(format!("a{n}"), "Number", "1.0"));
        let sent = within_limit(all.collect());
        let stored = head_of(&sent);
        let head = Head::read(&stored).expect("a head");
        let mut properties = head.properties();
        assert_eq!(Edited::new(head, &properties, &[]).kept, sent);

        set(&mut properties, "a11");
        let edited = Edited::new(head, &properties, &[]);
        assert_eq!((edited.kept.len(), edited.added.len(), edited.is_unpacked), (11, 1, true));
        assert!(edited.kept.iter().all(|each| each.text() == Some("1.0")));
    }
}
