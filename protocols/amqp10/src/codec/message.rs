//! The sections of a message (3.2).

use super::read::take_descriptor;
use super::{Header, Item, Malformed, Properties, code, descriptor};

/// The sections of a message; null where it has none.
///
/// Those before the body are accepted in any order, the footer among them, because some clients
/// send them so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sections<'a> {
    /// The header, or its defaults.
    pub header: Header,
    /// Whether the header has a value for `durable`.
    pub has_durable: bool,
    /// Annotations for the next hop only.
    pub delivery_annotations: Item<'a>,
    /// Annotations for every hop.
    pub annotations: Item<'a>,
    /// The list of [`Properties`].
    pub properties: Item<'a>,
    /// The application's own properties.
    pub application: Item<'a>,
    /// A footer that came before the body.
    pub early_footer: Item<'a>,
    /// Everything from the first section of the body on.
    pub body: Body<'a>,
}

impl<'a> Sections<'a> {
    /// Finds the sections before the body. It reads no further than the body's descriptor.
    ///
    /// # Errors
    /// If a section is unknown, repeated, incomplete or of the wrong type.
    #[inline]
    pub fn read(mut bytes: &'a [u8]) -> Result<Sections<'a>, Malformed> {
        let (mut sections, mut header) = (Sections::default(), Item::NULL);
        // RabbitMQ's Python client writes a null body over the header of a message that has no body.
        if let [0, 0x53, 0x77, code::NULL, 0, 0x53, 0x71..=0x74, ..] = bytes {
            bytes = &bytes[4..];
        }
        while !bytes.is_empty() {
            let rest = bytes;
            let (section, is_map) = match take_descriptor(&mut bytes)? {
                descriptor::DATA..=descriptor::AMQP_VALUE => {
                    sections.body = Body(rest);
                    break;
                }
                descriptor::HEADER => (&mut header, false),
                descriptor::DELIVERY_ANNOTATIONS => (&mut sections.delivery_annotations, true),
                descriptor::MESSAGE_ANNOTATIONS => (&mut sections.annotations, true),
                descriptor::PROPERTIES => (&mut sections.properties, false),
                descriptor::APPLICATION_PROPERTIES => (&mut sections.application, true),
                descriptor::FOOTER => (&mut sections.early_footer, true),
                _ => return Err(Malformed::new("unknown section")),
            };
            if !section.is_null() {
                return Err(Malformed::new("a section occurs twice"));
            }
            *section = Item::take(&mut bytes)?;
            if is_map && !section.is_map() && !section.is_null() {
                return Err(Malformed::new("annotations and application-properties must be maps"));
            }
        }
        if !header.is_null() {
            sections.header = Header::from_list(header)?;
            sections.has_durable = sections.header.durable
                || header.items()?.next().is_some_and(|first| first.is_ok_and(|it| !it.is_null()));
        }
        Ok(sections)
    }

    /// Whether a JMS client has sent it.
    pub fn is_jms(&self) -> bool {
        self.annotations.entries().any(|(key, _)| key.data.starts_with(b"x-opt-jms-"))
    }

    /// Whether it is durable, if its publisher has chosen that. A JMS producer always has a delivery
    /// mode, though Qpid JMS omits the field for `NON_PERSISTENT`.
    #[inline]
    pub fn stated_durability(&self) -> Option<bool> {
        (self.has_durable || self.is_jms()).then_some(self.header.durable)
    }

    /// Checks the content of the sections before the body.
    ///
    /// # Errors
    /// As [`Item::check`].
    #[inline]
    pub fn check(&self) -> Result<(), Malformed> {
        let check = |section: Item<'_>, name| match section.is_null() {
            true => Ok(()),
            false => section.check().map_err(|error| error.at(name)),
        };
        check(self.delivery_annotations, "delivery-annotations")?;
        check(self.annotations, "message-annotations")?;
        check(self.properties, "properties")?;
        check(self.application, "application-properties")?;
        check(self.early_footer, "footer")
    }

    /// Decodes the standard properties.
    ///
    /// # Errors
    /// If one has the wrong type.
    #[inline]
    pub fn properties(&self) -> Result<Properties<'a>, Malformed> {
        match self.properties.is_null() {
            true => Ok(Properties::default()),
            false => Properties::from_list(self.properties),
        }
    }
}

/// The encoded sections of a body, and the footer after them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Body<'a>(pub &'a [u8]);

impl<'a> Body<'a> {
    /// The descriptor and the format code of its first section, even if that is incomplete.
    pub fn kind(self) -> Option<(u64, u8)> {
        let mut rest = self.0;
        Some((take_descriptor(&mut rest).ok()?, *rest.first()?))
    }

    /// Takes its first section: descriptor and value.
    ///
    /// # Errors
    /// If there is no complete one.
    #[inline]
    pub fn take(&mut self) -> Result<(u64, Item<'a>), Malformed> {
        Ok((take_descriptor(&mut self.0)?, Item::take(&mut self.0)?))
    }

    /// Its content, if it is nothing, or one section of bytes or valid text and no more.
    #[inline]
    pub fn plain(mut self) -> Option<&'a [u8]> {
        if self.0.is_empty() {
            return Some(&[]);
        }
        let (descriptor, value) = self.take().ok().filter(|_| self.0.is_empty())?;
        match (descriptor, value.code) {
            (descriptor::AMQP_SEQUENCE, _) => None,
            (_, code::BINARY8 | code::BINARY32 | code::NULL) => Some(value.data),
            (descriptor::AMQP_VALUE, _) => value.as_str().map(str::as_bytes),
            _ => None,
        }
    }

    /// Whether it is one section of bytes or text that lacks only its content, which is `content`.
    pub(crate) fn is_completed_by(self, content: &[u8]) -> bool {
        let mut rest = self.0;
        let Ok(section) = take_descriptor(&mut rest) else { return false };
        let (code, len) = match *rest {
            [code @ (code::BINARY8 | code::STRING8 | code::SYMBOL8), len] => (code, len.into()),
            [code @ (code::BINARY32 | code::STRING32 | code::SYMBOL32), a, b, c, d] => {
                (code, u32::from_be_bytes([a, b, c, d]))
            }
            _ => return false,
        };
        let value = Item { code, data: content };
        content.len() == len as usize
            && match section {
                descriptor::DATA => value.as_binary().is_some(),
                descriptor::AMQP_VALUE => value.as_binary().is_some() || value.as_str().is_some(),
                _ => false,
            }
    }

    /// Checks its sections and calls `each` with the value of all but the footer.
    ///
    /// # Errors
    /// If they are malformed, of different kinds, or followed by anything but one footer.
    pub fn for_each(mut self, mut each: impl FnMut(Item<'a>)) -> Result<(), Malformed> {
        let mut before = None;
        while !self.0.is_empty() {
            let (descriptor, value) = self.take()?;
            value.check()?;
            let continues = before.is_none_or(|before| before == descriptor);
            match descriptor {
                descriptor::FOOTER if self.0.is_empty() && (value.is_map() || value.is_null()) => {}
                descriptor::DATA if continues && value.as_binary().is_some() => each(value),
                descriptor::AMQP_SEQUENCE if continues && value.is_list() => each(value),
                descriptor::AMQP_VALUE if before.is_none() => each(value),
                _ => {
                    return Err(Malformed::new(
                        "expected data sections, amqp-sequence sections or one amqp-value, and \
                         then at most a footer",
                    ));
                }
            }
            before = Some(descriptor);
        }
        Ok(())
    }
}
