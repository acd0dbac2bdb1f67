//! Decodes gzip, CBOR, MessagePack and KPL bodies for display and search.
//!
//! Publishers choose the input, so the decompressed size, the output and the nesting are limited.

mod cbor;
mod json;
mod message_pack;

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use isthmus_api::messages::BodyFormat;
use isthmus_outbound::aws::kpl::{self, UserRecord};

use self::json::{ReadItem, Writer};
use crate::pace;

/// Limits the output, the total that is decompressed, and the input of gzip, CBOR and MessagePack.
pub const BYTES_MAX: usize = 1 << 20;

/// The largest Kinesis record.
const AGGREGATE_BYTES_MAX: usize = 10 << 20;

/// Formats within each other, such as CBOR in gzip in a KPL aggregate.
const LAYERS_MAX: u8 = 4;

const GZIP_MAGIC: [u8; 3] = [0x1f, 0x8b, 8];

/// A decoded body.
#[derive(Debug)]
pub struct Decoded {
    /// Outermost first.
    pub formats: Vec<BodyFormat>,
    /// JSON, unless the only format is gzip.
    pub body: Bytes,
    /// Whether [`BYTES_MAX`] was reached.
    pub is_partial: bool,
}

/// `None` if the body is not valid in any of the formats. May block.
pub fn decode(body: &Bytes, content_type: Option<&str>) -> Option<Decoded> {
    let content_type = content_type.unwrap_or_default().to_ascii_lowercase();
    let names = [
        ("cbor", BodyFormat::Cbor),
        ("msgpack", BodyFormat::MessagePack),
        ("messagepack", BodyFormat::MessagePack),
    ];
    let declared = names.iter().find(|(name, _)| content_type.contains(name)).map(|(_, it)| *it);
    let mut decoder =
        Decoder { declared, formats: Vec::new(), bytes_left: BYTES_MAX, is_partial: false };
    let body = decoder.layer(body, LAYERS_MAX)?;
    Some(Decoded { formats: decoder.formats, body, is_partial: decoder.is_partial })
}

/// The records of a KPL aggregate.
pub(crate) fn user_records(body: &Bytes) -> Option<Vec<UserRecord>> {
    if body.len() > AGGREGATE_BYTES_MAX { None } else { kpl::deaggregate(body) }
}

struct Decoder {
    /// The format that the content type names.
    declared: Option<BodyFormat>,
    formats: Vec<BodyFormat>,
    /// How much more may be decompressed.
    bytes_left: usize,
    is_partial: bool,
}

impl Decoder {
    fn layer(&mut self, body: &Bytes, layers: u8) -> Option<Bytes> {
        let layers = layers.checked_sub(1)?;
        if body.starts_with(&GZIP_MAGIC) {
            let inner = self.decompress(body)?;
            self.found(BodyFormat::Gzip);
            return Some(self.layer(&inner, layers).unwrap_or(inner));
        }
        let json = match user_records(body) {
            Some(records) => self.aggregate(&records, layers),
            None => self.document(body)?,
        };
        self.is_partial |= json.is_full();
        Some(json.into_bytes())
    }

    fn found(&mut self, format: BodyFormat) {
        if !self.formats.contains(&format) {
            self.formats.push(format);
        }
    }

    fn decompress(&mut self, body: &[u8]) -> Option<Bytes> {
        let mut input = &body[..body.len().min(BYTES_MAX)];
        let (limit, mut out) = (self.bytes_left, Vec::new());
        let result = MultiGzDecoder::new(&mut input).take(limit as u64 + 1).read_to_end(&mut out);
        // Damaged data counts too, or an aggregate could repeat it without limit.
        self.bytes_left = limit.saturating_sub(out.len());
        let is_cut = out.len() > limit || body.len() > BYTES_MAX && input.is_empty();
        self.is_partial |= is_cut;
        out.truncate(limit);
        (result.is_ok() || is_cut).then(|| out.into())
    }

    fn aggregate(&mut self, records: &[UserRecord], layers: u8) -> Writer {
        self.found(BodyFormat::Kpl);
        let mut json = Writer::default();
        json.raw("[");
        for (index, record) in pace::each(records).enumerate() {
            if json.is_full() || self.is_partial {
                break;
            }
            json.raw(if index == 0 { "{" } else { ",{" });
            json.raw("\"partition_key\":");
            json.text_or_binary(&record.partition_key);
            if let Some(key) = &record.explicit_hash_key {
                json.raw(",\"explicit_hash_key\":");
                json.text_or_binary(key);
            }
            json.raw(",\"data\":");
            json.embed(self.layer(&record.data, layers).as_ref().unwrap_or(&record.data));
            json.raw("}");
        }
        json.raw("]");
        json
    }

    /// These formats have no magic number, and many short bodies are valid scalars. So without a
    /// content type, only a map or an array that spans the whole body counts.
    fn document(&mut self, body: &[u8]) -> Option<Writer> {
        let readers: [(BodyFormat, ReadItem); 2] =
            [(BodyFormat::MessagePack, message_pack::item), (BodyFormat::Cbor, cbor::item)];
        if body.len() > BYTES_MAX {
            return None;
        }
        let (format, json) = readers.into_iter().find_map(|(format, read)| {
            let is_likely = match self.declared {
                Some(declared) => declared == format,
                None => body.len() > 2 && read(&mut &*body)?.is_collection(),
            };
            if is_likely { Some((format, json::convert(body, read)?)) } else { None }
        })?;
        self.found(format);
        Some(json)
    }
}
