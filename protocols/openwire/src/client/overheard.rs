//! Reads a login that a client has sent to another broker, in the encoding that those two agreed on.

use super::{Commands, greet};
use crate::codec::{MAGIC, Malformed, Reader, Text, VERSION_MAX, types, values};

/// The options of a `WireFormatInfo` that clients need. Each encoding applies if both sides offer it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WireFormat {
    is_tight: bool,
    has_cache: bool,
    frame_bytes_max: Option<u64>,
}

impl WireFormat {
    /// The offer in a `WireFormatInfo`, which is a frame without its length.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn offered(frame: &[u8]) -> Result<WireFormat, Malformed> {
        let (r, mut offer) = (&mut Reader(frame), WireFormat::default());
        let kind = r.u8()?;
        if kind != types::WIRE_FORMAT_INFO || r.array()? != *MAGIC {
            return Err(Malformed::Type(kind));
        }
        let (_version, mut checks_size) = (r.i32()?, true);
        values::visit_map::<Malformed>(r.bytes()?.unwrap_or_default(), |name, value| {
            match name.0 {
                b"TightEncodingEnabled" => offer.is_tight = value.is_true(),
                b"CacheEnabled" => offer.has_cache = value.is_true(),
                b"MaxFrameSize" => {
                    offer.frame_bytes_max =
                        value.long().filter(|max| *max > 0).map(i64::cast_unsigned);
                }
                b"MaxFrameSizeEnabled" => checks_size = value.is_true(),
                _ => {}
            }
            Ok(())
        })?;
        offer.frame_bytes_max.take_if(|_| !checks_size);
        Ok(offer)
    }

    /// The largest frame that is accepted, without its length prefix.
    pub fn frame_bytes_max(self) -> Option<u64> {
        self.frame_bytes_max
    }

    /// What both have offered.
    #[must_use]
    pub fn agreed_with(self, other: WireFormat) -> WireFormat {
        WireFormat {
            is_tight: self.is_tight && other.is_tight,
            has_cache: self.has_cache && other.has_cache,
            frame_bytes_max: self.frame_bytes_max.into_iter().chain(other.frame_bytes_max).min(),
        }
    }

    /// What the client would have sent to this broker in place of `frame`, its first
    /// `ConnectionInfo` without the length: a greeting, and the same login.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn rewrite_login(self, frame: &[u8]) -> Result<Vec<u8>, Malformed> {
        let mut fields = Fields::of(frame, self.is_tight)?;
        let (_command_id, _waits) = (fields.rest.i32()?, fields.flag()?);
        if self.has_cache {
            // The cache is still empty, so the value follows its index.
            let (_is_new, _index) = (fields.flag()?, fields.rest.u16()?);
        }
        if !fields.flag()? || fields.rest.u8()? != types::CONNECTION_ID {
            return Err(Malformed::Null);
        }
        let mut text = || Ok::<_, Malformed>(fields.text()?.unwrap_or_default().decode());
        let (id, client_id, password, user) = (text()?, text()?, text()?, text()?);
        let mut out = Vec::new();
        greet(&mut out, 0);
        Commands::new(VERSION_MAX, &id).connect(&mut out, &client_id, Some(&user), Some(&password));
        Ok(out)
    }
}

/// The tight encoding gathers a command's booleans in bits that precede its other fields.
struct Fields<'a> {
    bits: Option<&'a [u8]>,
    bits_read: usize,
    rest: Reader<'a>,
}

impl<'a> Fields<'a> {
    fn of(frame: &'a [u8], is_tight: bool) -> Result<Fields<'a>, Malformed> {
        let mut rest = Reader(frame);
        let _kind = rest.u8()?;
        let bits = is_tight.then(|| {
            let len = match rest.u8()? {
                0xc0 => rest.u8()?.into(),
                0x80 => rest.u16()?.into(),
                len => len.into(),
            };
            rest.take(len)
        });
        Ok(Fields { bits: bits.transpose()?, bits_read: 0, rest })
    }

    fn flag(&mut self) -> Result<bool, Malformed> {
        let Some(bits) = self.bits else { return self.rest.bool() };
        let byte = bits.get(self.bits_read / 8).ok_or(Malformed::Truncated)?;
        let is_set = (byte >> (self.bits_read % 8)) & 1 == 1;
        self.bits_read += 1;
        Ok(is_set)
    }

    fn text(&mut self) -> Result<Option<Text<'a>>, Malformed> {
        if !self.flag()? {
            return Ok(None);
        }
        if self.bits.is_some() {
            let _is_ascii = self.flag()?;
        }
        self.rest.utf().map(Some)
    }
}
