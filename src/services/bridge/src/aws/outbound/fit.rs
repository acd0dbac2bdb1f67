//! Fits attributes into the limits of SQS and SNS. The bridge's marks take only the room that is left.

use std::collections::BTreeSet;

use isthmus_aws_mapping::{
    ATTRIBUTES_MAX, Attribute, BYTES_BODY, ENCODING, is_name, is_sns_name, pack, unpack_in,
};

use crate::aws::{EMPTY_BODY, JMS_TYPE, PAYLOAD_SIZE};
use crate::definition::{Overflow, Sending, Service};
use crate::message::matches_any;
use crate::transform::{PATH, TOPIC};

/// Attributes that are needed to read the body, to know its sender or to end loops.
const ESSENTIAL: [&str; 6] = [ENCODING, EMPTY_BODY, JMS_TYPE, PAYLOAD_SIZE, TOPIC, PATH];

const REPLY_TO: &str = "JMS_SQSReplyToQueueName";
const CORRELATION_ID: &str = "JMS_SQSCorrelationID";
const MESSAGE_ID: &str = "Isthmus.MessageId";

/// The attributes that the receiver of a request needs for its reply. A caller that sets no
/// correlation ID expects its message ID back.
fn needed_to_reply(attributes: &[Attribute<'_>]) -> &'static [&'static str] {
    let has = |name: &str| attributes.iter().any(|each| each.name == name);
    match (has(REPLY_TO), has(CORRELATION_ID)) {
        (false, _) => &[],
        (true, true) => &[REPLY_TO, CORRELATION_ID],
        (true, false) => &[REPLY_TO, MESSAGE_ID],
    }
}

/// The attributes that a message would have without limits.
pub(super) struct Candidates<'m> {
    required: Vec<Attribute<'m>>,
    /// The most important first.
    optional: Vec<Attribute<'m>>,
    /// Whether to use `Isthmus.More` even if the required attributes fit without it.
    pub(super) is_packed: bool,
    /// Whether an SNS client has published more than ten attributes, which SNS allows.
    pub(super) has_many: bool,
}

pub(super) struct Room<'a> {
    pub(super) service: &'a Service,
    pub(super) how: &'a Sending,
    /// What the body leaves of the size limit.
    pub(super) bytes: usize,
    /// Whether the mark for loop detection is required.
    pub(super) needs_path: bool,
}

pub(super) struct Fitted<'m> {
    pub(super) attributes: Vec<Attribute<'m>>,
    /// Whether required attributes were left out.
    pub(super) is_trimmed: bool,
    /// Whether the mark for loop detection was left out.
    pub(super) lacks_path: bool,
}

impl Room<'_> {
    fn allows(&self, attribute: &Attribute<'_>) -> bool {
        let is_number = |text: &str| text.trim().parse().is_ok_and(f64::is_finite);
        let name = &attribute.name;
        (if self.service.is_sns { is_sns_name(name) } else { is_name(name) })
            && attribute.has_legal_value()
            && (!attribute.kind.starts_with("Number") || attribute.text().is_some_and(is_number))
    }

    fn is_listed(&self, name: &str) -> bool {
        self.how.attributes.as_ref().is_some_and(|listed| matches_any(listed, name))
    }

    /// Lower ranks get an attribute of their own first.
    fn rank(&self, name: &str, for_reply: &[&str]) -> u8 {
        match name {
            PATH if self.how.overflow == Overflow::Pack => 4,
            _ if ESSENTIAL.contains(&name) => 0,
            _ if name == CORRELATION_ID || for_reply.contains(&name) => 1,
            _ if self.is_listed(name) => 2,
            _ => 3,
        }
    }
}

impl<'m> Candidates<'m> {
    pub(super) fn new(
        required: Vec<Attribute<'m>>,
        mut marks: Vec<Attribute<'m>>,
        implied: Vec<Attribute<'m>>,
    ) -> Candidates<'m> {
        marks.sort_by_key(|mark| mark.name != PATH);
        marks.dedup_by(|one, other| one.name == other.name);
        marks.extend(implied);
        Candidates { required, optional: marks, is_packed: false, has_many: false }
    }

    /// Adds a required attribute, or replaces it.
    pub(super) fn set(&mut self, attribute: Attribute<'m>) {
        self.required.retain(|other| other.name != attribute.name);
        self.required.insert(0, attribute);
    }

    /// The type of the body is the sender's, so it is worth packing for, but not a dead letter.
    pub(super) fn declare_bytes(&mut self, attribute: Attribute<'m>) {
        self.required.retain(|other| other.name != attribute.name);
        self.is_packed |= self.required.len() >= ATTRIBUTES_MAX;
        self.optional.insert(0, attribute);
    }

    /// The attributes to send, or why the message is dead-lettered. They exceed `room.bytes` only if
    /// the required ones do.
    pub(super) fn fit(self, room: &Room<'_>) -> Result<Fitted<'m>, String> {
        let Candidates { mut required, mut optional, is_packed, has_many } = self;
        let how = room.how;
        if room.needs_path {
            required.extend(optional.extract_if(.., |each| each.name == PATH));
        }
        let is_path = |each: &Attribute<'_>| each.name == PATH;
        let (had_path, mut is_trimmed) = (optional.iter().any(is_path), false);
        optional.retain(|each| how.adds_marks || each.name == BYTES_BODY);
        if how.overflow == Overflow::Drop && how.attributes.is_some() {
            unpack_in(&mut required);
            let for_reply = needed_to_reply(&required);
            let is_wanted = |each: &Attribute<'_>| {
                let name = &*each.name;
                ESSENTIAL.contains(&name) || for_reply.contains(&name) || room.is_listed(name)
            };
            is_trimmed = !required.iter().all(is_wanted);
            required.retain(is_wanted);
            optional.retain(is_wanted);
        }
        let is_unlimited = has_many && room.service.is_sns && !how.is_overflow_set;
        let fits = (is_unlimited || required.len() <= ATTRIBUTES_MAX) && {
            let mut names = BTreeSet::new();
            required.iter().all(|each| room.allows(each) && names.insert(&each.name))
        };
        let packs = how.overflow == Overflow::Pack && (is_packed || !fits);
        if packs || !fits {
            unpack_in(&mut required);
            let for_reply = needed_to_reply(&required);
            required.sort_by_key(|each| room.rank(&each.name, for_reply));
        }
        if !packs {
            if !fits && how.overflow == Overflow::Refuse {
                return Err("its headers and properties do not fit into ten attributes".to_owned());
            } else if !fits {
                let mut names = BTreeSet::new();
                required.retain(|each| room.allows(each) && names.insert(each.name.clone()));
                required.truncate(ATTRIBUTES_MAX);
                is_trimmed = true;
            }
            optional.retain(|each| room.allows(each));
            optional.truncate(ATTRIBUTES_MAX.saturating_sub(required.len()));
        }
        loop {
            let mut attributes = [&required[..], &optional].concat();
            if packs {
                attributes = pack(attributes, |each| room.allows(each));
            }
            let bytes: usize = attributes.iter().map(Attribute::bytes).sum();
            if bytes <= room.bytes || optional.pop().is_none() {
                let lacks_path = had_path && !optional.iter().any(is_path);
                return Ok(Fitted { attributes, is_trimmed, lacks_path });
            }
        }
    }
}
