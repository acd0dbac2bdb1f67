//! The wire format. Decoded values refer to the bytes that they were read from, so decoding
//! allocates nothing.

mod composite;
pub mod descriptor;
pub mod frame;
mod message;
mod read;
mod types;
mod write;

pub use composite::Decode;
pub use message::{Body, Sections};
pub use read::{DEPTH_MAX, Item, Items, Malformed};
pub use types::*;
pub use write::{
    Binary, Compound, Described, Encode, Encoded, Map, Strings, Symbol, Symbols, Timestamp,
    write_size,
};

/// Format codes (1.6). The upper four bits give the width of a value.
pub mod code {
    macro_rules! codes {
        ($($name:ident = $code:literal),* $(,)?) => {
            $(#[doc = concat!("Format code ", stringify!($code), ".")]
            pub const $name: u8 = $code;)*

            /// Whether the specification defines `code`.
            pub(super) fn is_defined(code: u8) -> bool {
                matches!(code, $($name)|*)
            }
        };
    }

    codes! {
        DESCRIBED = 0x00,
        NULL = 0x40, TRUE = 0x41, FALSE = 0x42, UINT0 = 0x43, ULONG0 = 0x44, LIST0 = 0x45,
        UBYTE = 0x50, BYTE = 0x51, SMALL_UINT = 0x52, SMALL_ULONG = 0x53, SMALL_INT = 0x54,
        SMALL_LONG = 0x55, BOOLEAN = 0x56,
        USHORT = 0x60, SHORT = 0x61,
        UINT = 0x70, INT = 0x71, FLOAT = 0x72, CHAR = 0x73, DECIMAL32 = 0x74,
        ULONG = 0x80, LONG = 0x81, DOUBLE = 0x82, TIMESTAMP = 0x83, DECIMAL64 = 0x84,
        DECIMAL128 = 0x94, UUID = 0x98,
        BINARY8 = 0xa0, STRING8 = 0xa1, SYMBOL8 = 0xa3,
        BINARY32 = 0xb0, STRING32 = 0xb1, SYMBOL32 = 0xb3,
        LIST8 = 0xc0, MAP8 = 0xc1, LIST32 = 0xd0, MAP32 = 0xd1, ARRAY8 = 0xe0, ARRAY32 = 0xf0,
    }
}
