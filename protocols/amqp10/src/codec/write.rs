//! Writing values (1.2).

use super::{Item, code};

/// A value that can be written.
pub trait Encode {
    /// Appends its constructor and its bytes.
    fn encode(&self, out: &mut Vec<u8>);
}

/// A symbol: ASCII text from a known set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Symbol<'a>(pub &'a str);

/// Bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Binary<'a>(pub &'a [u8]);

/// Milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timestamp(pub i64);

/// An array of symbols; null if there are none.
#[derive(Clone, Copy, Debug)]
pub struct Symbols<'a>(pub &'a [&'a str]);

/// An array of strings; null if there are none.
#[derive(Clone, Copy, Debug)]
pub struct Strings<'a>(pub &'a [&'a str]);

/// A map.
#[derive(Clone, Copy)]
pub struct Map<'a, K>(pub &'a [(K, &'a dyn Encode)]);

/// A value with the number of its descriptor.
#[derive(Clone, Copy, Debug)]
pub struct Described<T>(pub u64, pub T);

/// An encoded value that owns its bytes. The default is null.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Encoded(pub Vec<u8>);

impl Encoded {
    /// Encodes `value`.
    pub fn of(value: &dyn Encode) -> Encoded {
        let mut out = Vec::new();
        value.encode(&mut out);
        Encoded(out)
    }

    /// The value, for a field of any type.
    pub fn item(&self) -> Item<'_> {
        Item::take(&mut &self.0[..]).unwrap_or_default()
    }
}

/// Writes the format code and size of `len` bytes. `short` is the code with a size of one byte.
#[inline]
pub fn write_size(out: &mut Vec<u8>, short: u8, len: usize) {
    match u8::try_from(len) {
        Ok(len) => out.extend_from_slice(&[short, len]),
        Err(_) => write_fixed(out, short + 0x10, (len as u32).to_be_bytes()),
    }
}

#[inline]
fn write_fixed<const N: usize>(out: &mut Vec<u8>, code: u8, bytes: [u8; N]) {
    out.push(code);
    out.extend_from_slice(&bytes);
}

#[inline]
fn write_variable(out: &mut Vec<u8>, short: u8, bytes: &[u8]) {
    write_size(out, short, bytes.len());
    out.extend_from_slice(bytes);
}

/// A list, a map or an array that is being written. [`Compound::end`] fills in size and count.
#[derive(Debug)]
#[must_use]
pub struct Compound<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
    count: u32,
}

impl<'o> Compound<'o> {
    #[inline]
    fn begin(out: &'o mut Vec<u8>, short: u8) -> Compound<'o> {
        let start = out.len();
        out.extend_from_slice(&[short, 0, 0]);
        Compound { out, start, count: 0 }
    }

    /// Begins a list.
    #[inline]
    pub fn list(out: &'o mut Vec<u8>) -> Compound<'o> {
        Compound::begin(out, code::LIST8)
    }

    /// Begins a map.
    #[inline]
    pub fn map(out: &'o mut Vec<u8>) -> Compound<'o> {
        Compound::begin(out, code::MAP8)
    }

    /// Adds an element to a list.
    #[inline]
    pub fn push(&mut self, value: &(impl Encode + ?Sized)) {
        value.encode(self.out);
        self.count += 1;
    }

    /// Adds an entry to a map.
    #[inline]
    pub fn insert(&mut self, key: &(impl Encode + ?Sized), value: &(impl Encode + ?Sized)) {
        self.push(key);
        self.push(value);
    }

    /// Writes an array of values that all have the format code `long`, with a size of four bytes.
    pub fn array<'e>(out: &'o mut Vec<u8>, long: u8, elements: impl Iterator<Item = &'e [u8]>) {
        let mut array = Compound::begin(out, code::ARRAY8);
        array.out.push(long);
        for element in elements {
            array.out.extend_from_slice(&(element.len() as u32).to_be_bytes());
            array.out.extend_from_slice(element);
            array.count += 1;
        }
        array.end();
    }

    /// Writes the fields of a composite type, without the nulls at their end (1.4).
    pub(super) fn fields(out: &'o mut Vec<u8>, fields: &[&dyn Encode]) {
        let mut list = Compound::list(out);
        let mut kept = (list.out.len(), 0);
        for field in fields {
            let at = list.out.len();
            list.push(field);
            if list.out[at] != code::NULL {
                kept = (list.out.len(), list.count);
            }
        }
        list.out.truncate(kept.0);
        list.count = kept.1;
        list.end();
    }

    /// Completes it.
    #[inline]
    pub fn end(self) {
        let Compound { out, start, count } = self;
        let content = out.len() - start - 3;
        if let Ok(size) = u8::try_from(content + 1) {
            // Every element has at least one byte, so the count fits too.
            (out[start + 1], out[start + 2]) = (size, count as u8);
        } else {
            out[start] += 0x10;
            let size_and_count = (content as u64 + 4) << 32 | u64::from(count);
            out.splice(start + 1..start + 3, size_and_count.to_be_bytes());
        }
    }
}

macro_rules! encode {
    ($(|$value:ident: $type:ty, $out:ident| $body:expr;)*) => {
        $(impl Encode for $type {
            #[inline]
            fn encode(&self, $out: &mut Vec<u8>) {
                let $value = self;
                $body
            }
        })*
    };
}

encode! {
    |value: bool, out| out.push(if *value { code::TRUE } else { code::FALSE });
    |value: u8, out| write_fixed(out, code::UBYTE, [*value]);
    |value: i8, out| write_fixed(out, code::BYTE, value.to_be_bytes());
    |value: u16, out| write_fixed(out, code::USHORT, value.to_be_bytes());
    |value: u32, out| match u8::try_from(*value) {
        Ok(0) => out.push(code::UINT0),
        Ok(small) => write_fixed(out, code::SMALL_UINT, [small]),
        Err(_) => write_fixed(out, code::UINT, value.to_be_bytes()),
    };
    |value: u64, out| match u8::try_from(*value) {
        Ok(0) => out.push(code::ULONG0),
        Ok(small) => write_fixed(out, code::SMALL_ULONG, [small]),
        Err(_) => write_fixed(out, code::ULONG, value.to_be_bytes()),
    };
    |value: i32, out| write_fixed(out, code::INT, value.to_be_bytes());
    |value: i64, out| write_fixed(out, code::LONG, value.to_be_bytes());
    |value: f32, out| write_fixed(out, code::FLOAT, value.to_be_bytes());
    |value: f64, out| write_fixed(out, code::DOUBLE, value.to_be_bytes());
    |value: Timestamp, out| write_fixed(out, code::TIMESTAMP, value.0.to_be_bytes());
    |value: str, out| write_variable(out, code::STRING8, value.as_bytes());
    |value: Symbol<'_>, out| write_variable(out, code::SYMBOL8, value.0.as_bytes());
    |value: Binary<'_>, out| write_variable(out, code::BINARY8, value.0);
    |value: Symbols<'_>, out| write_texts(out, code::SYMBOL32, value.0);
    |value: Strings<'_>, out| write_texts(out, code::STRING32, value.0);
    |value: Encoded, out| value.item().encode(out);
    |value: Item<'_>, out| {
        out.push(value.code);
        match value.code >> 4 {
            0xa | 0xc | 0xe => out.push(value.data.len() as u8),
            0xb | 0xd | 0xf => out.extend_from_slice(&(value.data.len() as u32).to_be_bytes()),
            _ => {}
        }
        out.extend_from_slice(value.data);
    };
}

fn write_texts(out: &mut Vec<u8>, long: u8, texts: &[&str]) {
    if texts.is_empty() {
        return out.push(code::NULL);
    }
    Compound::array(out, long, texts.iter().map(|text| text.as_bytes()));
}

/// Writes nothing: `Described(number, ())` is a descriptor whose value the caller writes next.
impl Encode for () {
    #[inline]
    fn encode(&self, _: &mut Vec<u8>) {}
}

impl<T: Encode + ?Sized> Encode for &T {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        (**self).encode(out);
    }
}

impl<T: Encode> Encode for Option<T> {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Some(value) => value.encode(out),
            None => out.push(code::NULL),
        }
    }
}

impl<T: Encode> Encode for Described<T> {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(code::DESCRIBED);
        self.0.encode(out);
        self.1.encode(out);
    }
}

impl<K: Encode> Encode for Map<'_, K> {
    fn encode(&self, out: &mut Vec<u8>) {
        let mut map = Compound::map(out);
        self.0.iter().for_each(|(key, value)| map.insert(key, value));
        map.end();
    }
}
