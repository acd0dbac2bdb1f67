//! Export and import of definitions.

/// The size limit of a document, in bytes.
pub const BYTES_MAX: usize = 32 << 20;
