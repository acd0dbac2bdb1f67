//! Decompression of sub-entry batches, in the formats that RabbitMQ's Java client writes.

use std::io::Read;

use ruzstd::decoding::StreamingDecoder;

use super::{Fault, SubEntry};

/// The decoder holds back up to a window of output. Only zstd's ultra levels use larger ones.
const ZSTD_WINDOW_BYTES_MAX: u64 = 16 << 20;

impl SubEntry {
    pub(crate) fn is_compressed(&self) -> bool {
        self.compression != 0
    }

    /// Decompresses `data`, and stops once the output exceeds the declared length.
    pub(crate) fn decompress(&self, data: &[u8]) -> Result<Vec<u8>, Fault> {
        let limit = self.decompressed_len + 1;
        let (name, output) = match self.compression {
            1 => ("gzip", gunzip(data, limit)),
            2 => ("Snappy", read(snap::read::FrameDecoder::new(data), limit)),
            3 => ("LZ4", read(lz4_flex::frame::FrameDecoder::new(data), limit)),
            4 => {
                let decoder =
                    StreamingDecoder::new_with_max_window_size(data, ZSTD_WINDOW_BYTES_MAX);
                ("zstd", decoder.ok().and_then(|decoder| read(decoder, limit)))
            }
            other => return Err(Fault::malformed(format!("unknown compression type {other}"))),
        };
        output.filter(|output| output.len() < limit).ok_or_else(|| {
            let len = self.decompressed_len;
            Fault::malformed(format!(
                "a sub-entry batch is not valid {name}, or exceeds the {len} bytes that it declares"
            ))
        })
    }
}

fn read(decoder: impl Read, limit: usize) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    decoder.take(limit as u64).read_to_end(&mut output).ok()?;
    Some(output)
}

/// Decompresses one gzip member (RFC 1952).
fn gunzip(data: &[u8], limit: usize) -> Option<Vec<u8>> {
    const HEADER_CRC: u8 = 2;
    const EXTRA: u8 = 4;
    const NAME: u8 = 8;
    const COMMENT: u8 = 16;
    let (&[0x1f, 0x8b, 8, flags, ..], rest) = data.split_first_chunk::<10>()? else { return None };
    let (mut rest, trailer) = rest.split_last_chunk::<8>()?;
    if flags & EXTRA != 0 {
        rest = rest.get(2 + usize::from(u16::from_le_bytes(*rest.first_chunk()?))..)?;
    }
    for _ in 0..(flags & (NAME | COMMENT)).count_ones() {
        rest = rest.splitn(2, |byte| *byte == 0).nth(1)?;
    }
    if flags & HEADER_CRC != 0 {
        rest = rest.get(2..)?;
    }
    let output = miniz_oxide::inflate::decompress_to_vec_with_limit(rest, limit).ok()?;
    trailer.starts_with(&crc32fast::hash(&output).to_le_bytes()).then_some(output)
}
