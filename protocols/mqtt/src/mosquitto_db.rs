//! Reads `mosquitto.db`, in the formats of Mosquitto 1.6 (5) and 2.0 (6).
//!
//! After its header, the file is a list of chunks: type, length, a C struct, and strings. Numbers
//! of 64 bits are in the writer's byte order, and the others are big-endian.

use std::collections::{BTreeMap, HashMap};

use isthmus_contract::SubscriptionDescription;

use crate::codec::Qos;

const MAGIC: &[u8] = b"\x00\xB5\x00mosquitto db";

const CONFIGURATION: u32 = 1;
const MESSAGE: u32 = 2;
const CLIENT_MESSAGE: u32 = 3;
const RETAINED: u32 = 4;
const SUBSCRIPTION: u32 = 5;
const CLIENT: u32 = 6;

const WAIT_FOR_PUBREC: u8 = 5;
const RESEND_PUBREL: u8 = 6;
const WAIT_FOR_PUBCOMP: u8 = 9;

/// Why a file cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It lacks the signature.
    #[error("it is not a Mosquitto database; see persistence_location in mosquitto.conf")]
    NotADatabase,
    /// It has this format version.
    #[error(
        "it has format {0}, and only 5 (Mosquitto 1.6) and 6 (Mosquitto 2.0) are supported; \
         start and stop Mosquitto 2.0 on a copy to convert an older file"
    )]
    Format(u32),
    /// It ends within the record at this offset.
    #[error("it is truncated in the record at byte {0}; let Mosquitto save it, and copy it again")]
    Truncated(usize),
    /// The record at this offset is invalid.
    #[error("the record at byte {0} is damaged ({1}); let Mosquitto save it, and copy it again")]
    Damaged(usize, &'static str),
}

/// The contents of a file.
#[derive(Debug, Default)]
pub struct Database<'a> {
    /// The persistent sessions, by client ID.
    pub sessions: BTreeMap<&'a str, Session<'a>>,
    /// The retained messages.
    pub retained: Vec<Message<'a>>,
    /// Records whose session or message is not in the file. It has no end marker, so they are the
    /// only sign of a truncation between two records.
    pub orphans: usize,
}

/// The user that a session's client logged in as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner<'a> {
    /// This user.
    User(&'a str),
    /// It sent no user name.
    Anonymous,
    /// The file does not say.
    Unknown,
}

/// A persistent session.
#[derive(Debug)]
pub struct Session<'a> {
    /// Its user.
    pub owner: Owner<'a>,
    /// The Session Expiry Interval; `u32::MAX` for never.
    pub expiry_interval_s: u32,
    /// In Unix time; `None` if its client was connected.
    pub expires_at_s: Option<u64>,
    /// Mosquitto does not save shared subscriptions.
    pub subscriptions: Vec<SubscriptionDescription>,
    /// Its messages in both directions, in order.
    pub messages: Vec<(Stage, Message<'a>)>,
}

/// The state of a session's message. With QoS 2, the client remembers the packet identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// To be delivered, with any packet identifier.
    Queued,
    /// Sent with QoS 2, and not acknowledged.
    Sent(u16),
    /// Delivered with QoS 2; only the PUBCOMP is missing.
    Released(u16),
    /// Published by the client with QoS 2. Mosquitto routes it only after the PUBREL.
    Received(u16),
}

/// A message. In a session, it has the QoS and the retain flag of that delivery.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// Its topic.
    pub topic: &'a str,
    /// Its payload.
    pub payload: &'a [u8],
    /// Encoded as in a PUBLISH, with their length, or empty. They are not validated.
    pub properties: &'a [u8],
    /// Its QoS.
    pub qos: Qos,
    /// Its retain flag.
    pub retain: bool,
    /// In Unix time.
    pub expires_at_s: Option<u64>,
}

type Parsed<T> = Result<T, &'static str>;

const TOO_SHORT: &str = "a field exceeds the record";

struct Fields<'a>(&'a [u8]);

fn text(bytes: &[u8]) -> Parsed<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or("invalid text")
}

fn qos(bits: u8) -> Parsed<Qos> {
    Qos::from_bits(bits).ok_or("invalid QoS")
}

impl<'a> Fields<'a> {
    fn take(&mut self, len: usize) -> Parsed<&'a [u8]> {
        self.0.split_off(..len).ok_or(TOO_SHORT)
    }

    /// The padding before the strings depends on the writer's CPU, so they are found from the end.
    fn take_last(&mut self, len: u16) -> Parsed<&'a [u8]> {
        let start = self.0.len().checked_sub(len.into()).ok_or(TOO_SHORT)?;
        self.0.split_off(start..).ok_or(TOO_SHORT)
    }

    fn array<const N: usize>(&mut self) -> Parsed<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| TOO_SHORT)
    }

    fn u16(&mut self) -> Parsed<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Parsed<u32> {
        self.array().map(u32::from_be_bytes)
    }

    /// In the wrong byte order, a time is far larger.
    fn time(&mut self) -> Parsed<Option<u64>> {
        let bytes = self.array()?;
        Ok(Some(u64::from_le_bytes(bytes).min(u64::from_be_bytes(bytes))).filter(|s| *s > 0))
    }

    fn chunk(&mut self) -> Parsed<(u32, Fields<'a>)> {
        let (kind, len) = (self.u32()?, self.u32()?);
        Ok((kind, Fields(self.take(len as usize)?)))
    }
}

#[derive(Default)]
struct Reader<'a> {
    database: Database<'a>,
    has_user_names: bool,
    /// By their IDs, with whether a record refers to them.
    messages: HashMap<[u8; 8], (Message<'a>, bool)>,
    /// The user name that has leaked into the previous client's record.
    leaked_name: Option<&'a [u8]>,
}

impl<'a> Database<'a> {
    /// Reads a whole file.
    ///
    /// # Errors
    /// [`Error`]
    pub fn read(file: &'a [u8]) -> Result<Database<'a>, Error> {
        if !file.starts_with(MAGIC) && !MAGIC.starts_with(file) {
            return Err(Error::NotADatabase);
        }
        let mut rest = Fields(file);
        // The checksum before the version is always 0.
        let format = rest.take(MAGIC.len() + 4).and_then(|_| rest.u32());
        let mut reader = match format.map_err(|_| Error::Truncated(0))? {
            format @ (5 | 6) => Reader { has_user_names: format == 6, ..Reader::default() },
            other => return Err(Error::Format(other)),
        };
        loop {
            let at = file.len() - rest.0.len();
            let (kind, mut fields) = rest.chunk().map_err(|_| Error::Truncated(at))?;
            reader.chunk(kind, &mut fields).map_err(|why| Error::Damaged(at, why))?;
            if rest.0.is_empty() {
                break;
            }
        }
        let unused = reader.messages.values().filter(|(_, is_used)| !is_used);
        reader.database.orphans += unused.filter(|(it, _)| !it.topic.starts_with("$SYS")).count();
        Ok(reader.database)
    }
}

impl<'a> Reader<'a> {
    fn chunk(&mut self, kind: u32, fields: &mut Fields<'a>) -> Parsed<()> {
        match kind {
            CONFIGURATION => match fields.array::<10>()? {
                [.., 8] => Ok(()),
                _ => Err("message IDs do not have 8 bytes"),
            },
            MESSAGE => self.message(fields),
            CLIENT => self.client(fields),
            CLIENT_MESSAGE => self.client_message(fields),
            SUBSCRIPTION => self.subscription(fields),
            RETAINED => {
                let message = self.referenced(fields.array()?);
                self.database.retained.extend(message.map(|it| Message { retain: true, ..it }));
                Ok(())
            }
            _ => Err("unknown type"),
        }
    }

    fn referenced(&mut self, id: [u8; 8]) -> Option<Message<'a>> {
        let found = self.messages.get_mut(&id);
        self.database.orphans += usize::from(found.is_none());
        let (message, is_used) = found?;
        *is_used = true;
        Some(*message)
    }

    fn session(&mut self, client: &str) -> Option<&mut Session<'a>> {
        let found = self.database.sessions.get_mut(client);
        self.database.orphans += usize::from(found.is_none());
        found
    }

    fn message(&mut self, fields: &mut Fields<'a>) -> Parsed<()> {
        let (id, expires_at_s, payload_len) = (fields.array()?, fields.time()?, fields.u32()?);
        let (_packet_id, client_len, user_len) = (fields.u16()?, fields.u16()?, fields.u16()?);
        let (topic_len, _port, [bits, retain]) = (fields.u16()?, fields.u16()?, fields.array()?);
        fields.take(usize::from(client_len) + usize::from(user_len))?;
        let message = Message {
            topic: text(fields.take(topic_len.into())?)?,
            payload: fields.take(payload_len as usize)?,
            properties: fields.0,
            qos: qos(bits)?,
            retain: retain != 0,
            expires_at_s,
        };
        self.messages.insert(id, (message, false));
        Ok(())
    }

    fn client(&mut self, fields: &mut Fields<'a>) -> Parsed<()> {
        let (expires_at_s, expiry_interval_s) = (fields.time()?, fields.u32()?);
        let (_last_packet_id, id_len) = (fields.u16()?, fields.u16()?);
        let mut owner = Owner::Unknown;
        if self.has_user_names {
            let (_port, user_len) = (fields.u16()?, fields.u16()?);
            owner = self.owner(fields.take_last(user_len)?)?;
        }
        let (subscriptions, messages) = (Vec::new(), Vec::new());
        let session = Session { owner, expiry_interval_s, expires_at_s, subscriptions, messages };
        match self.database.sessions.insert(text(fields.take_last(id_len)?)?, session) {
            Some(_) => Err("duplicate client ID"),
            None => Ok(()),
        }
    }

    /// Mosquitto 2.0.11 saves an anonymous client with the previous client's user name, and swaps
    /// the bytes of its length each time. So the first such name runs past its NUL, and the second
    /// cannot be distinguished from a real one.
    fn owner(&mut self, name: &'a [u8]) -> Parsed<Owner<'a>> {
        let leaked = name.iter().position(|byte| *byte == 0).map(|end| &name[..end]);
        let previous = std::mem::replace(&mut self.leaked_name, leaked);
        Ok(if name.is_empty() || leaked.is_some() {
            Owner::Anonymous
        } else if previous == Some(name) {
            Owner::Unknown
        } else {
            Owner::User(text(name)?)
        })
    }

    fn client_message(&mut self, fields: &mut Fields<'a>) -> Parsed<()> {
        let (id, packet_id, client_len) = (fields.array()?, fields.u16()?, fields.u16()?);
        let [bits, state, retain_and_dup, direction] = fields.array()?;
        // A Subscription Identifier may follow, which the subscription has too.
        let (client, qos) = (text(fields.take(client_len.into())?)?, qos(bits)?);
        let was_sent = state == WAIT_FOR_PUBREC || retain_and_dup & 0x0F != 0;
        let stage = match (direction, qos, state) {
            (0, Qos::ExactlyOnce, _) => Stage::Received(packet_id),
            (1, Qos::ExactlyOnce, RESEND_PUBREL | WAIT_FOR_PUBCOMP) => Stage::Released(packet_id),
            (1, Qos::ExactlyOnce, _) if was_sent => Stage::Sent(packet_id),
            (1, ..) => Stage::Queued,
            _ => return Err("invalid direction"),
        };
        if let Some(message) = self.referenced(id)
            && let Some(session) = self.session(client)
        {
            let retain = retain_and_dup >> 4 != 0;
            session.messages.push((stage, Message { qos, retain, ..message }));
        }
        Ok(())
    }

    fn subscription(&mut self, fields: &mut Fields<'a>) -> Parsed<()> {
        let (id, client_len, filter_len) = (fields.u32()?, fields.u16()?, fields.u16()?);
        let [bits, options] = fields.array()?;
        let subscription = SubscriptionDescription {
            filter: text(fields.take_last(filter_len)?)?.into(),
            qos: qos(bits)?.bits(),
            no_local: options & 0x04 != 0,
            retain_as_published: options & 0x08 != 0,
            retain_handling: 0,
            id: (id > 0).then_some(id),
        };
        if let Some(session) = self.session(text(fields.take_last(client_len)?)?) {
            session.subscriptions.push(subscription);
        }
        Ok(())
    }
}
