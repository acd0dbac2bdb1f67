//! The values of `CompressionFormat`.

use std::io::{self, BufWriter, Cursor, Write};

use flate2::write::GzEncoder;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, DateTime, ZipWriter};

/// The header of snappy-java's stream format: a magic number and two versions.
const SNAPPY_JAVA_HEADER: &[u8] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";

/// snappy-java's default, and well below the buffer of Hadoop's decompressor.
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Zip,
    Snappy,
    HadoopSnappy,
}

impl Compression {
    pub(crate) fn named(name: &str) -> Compression {
        match name {
            "GZIP" => Compression::Gzip,
            "ZIP" => Compression::Zip,
            "Snappy" => Compression::Snappy,
            "HADOOP_SNAPPY" => Compression::HadoopSnappy,
            _ => Compression::None,
        }
    }

    pub(crate) fn extension(self) -> &'static str {
        match self {
            Compression::None => "",
            Compression::Gzip => ".gz",
            Compression::Zip => ".zip",
            Compression::Snappy | Compression::HadoopSnappy => ".snappy",
        }
    }

    /// The `Content-Encoding` that AWS gives its objects.
    pub(crate) fn content_encoding(self) -> Option<&'static str> {
        Some(match self {
            Compression::None => return None,
            Compression::Gzip => "gzip",
            Compression::Zip => "zip",
            Compression::Snappy => "snappy-java",
            Compression::HadoopSnappy => "hadoop-snappy",
        })
    }

    /// Joins and compresses `pieces`. `name` is that of the entry in a ZIP file. No format gets a
    /// time, so the result is repeatable.
    pub(crate) fn compress<'d>(
        self,
        name: &str,
        pieces: impl Iterator<Item = &'d [u8]> + Clone,
    ) -> Vec<u8> {
        self.try_compress(name, pieces).expect("writing to memory does not fail")
    }

    fn try_compress<'d>(
        self,
        name: &str,
        pieces: impl Iterator<Item = &'d [u8]> + Clone,
    ) -> io::Result<Vec<u8>> {
        match self {
            Compression::None => {
                let mut joined = Vec::with_capacity(pieces.clone().map(<[u8]>::len).sum());
                pieces.for_each(|piece| joined.extend_from_slice(piece));
                Ok(joined)
            }
            Compression::Gzip => {
                write_all(GzEncoder::new(Vec::new(), flate2::Compression::default()), pieces)?
                    .finish()
            }
            Compression::Zip => {
                let options = SimpleFileOptions::default()
                    .compression_method(CompressionMethod::Deflated)
                    .last_modified_time(DateTime::DEFAULT);
                let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
                zip.start_file(name, options)?;
                Ok(write_all(zip, pieces)?.finish()?.into_inner())
            }
            Compression::Snappy | Compression::HadoopSnappy => {
                let is_hadoop = self == Compression::HadoopSnappy;
                let output = if is_hadoop { Vec::new() } else { SNAPPY_JAVA_HEADER.to_vec() };
                let blocks = SnappyBlocks { output, is_hadoop, encoder: snap::raw::Encoder::new() };
                Ok(write_all(blocks, pieces)?.output)
            }
        }
    }
}

/// The compressors are slow with many small writes.
fn write_all<'d, W: Write>(writer: W, mut pieces: impl Iterator<Item = &'d [u8]>) -> io::Result<W> {
    let mut buffered = BufWriter::with_capacity(SNAPPY_BLOCK_BYTES, writer);
    pieces.try_for_each(|piece| buffered.write_all(piece))?;
    buffered.into_inner().map_err(io::IntoInnerError::into_error)
}

/// Writes each block after its compressed length. Hadoop puts the original length before that.
struct SnappyBlocks {
    output: Vec<u8>,
    is_hadoop: bool,
    encoder: snap::raw::Encoder,
}

impl Write for SnappyBlocks {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let block = &data[..data.len().min(SNAPPY_BLOCK_BYTES)];
        let compressed = self.encoder.compress_vec(block)?;
        if self.is_hadoop {
            self.output.extend((block.len() as u32).to_be_bytes());
        }
        self.output.extend((compressed.len() as u32).to_be_bytes());
        self.output.extend(compressed);
        Ok(block.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
