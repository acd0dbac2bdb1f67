//! Reading values in place (1.2).

use super::{code, descriptor};

/// How deep lists, maps, arrays and described values may be nested.
pub const DEPTH_MAX: usize = 64;

/// How many elements an array may have if they take no bytes. Otherwise ten bytes could stand for
/// four billion values.
const ZERO_WIDTH_MAX: u32 = 32;

/// Why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {problem}")]
pub struct Malformed {
    /// The field or section.
    pub place: &'static str,
    /// What is wrong there.
    pub problem: &'static str,
}

impl Malformed {
    const NO_PLACE: &str = "encoding";
    const TRUNCATED: Malformed = Malformed::new("a size or count exceeds the bytes that follow");
    const UNKNOWN_CODE: Malformed = Malformed::new("unknown format code");
    pub(super) const NOT_UTF8: Malformed = Malformed::new("a string is not valid UTF-8");

    pub(crate) const fn new(problem: &'static str) -> Malformed {
        Malformed { place: Self::NO_PLACE, problem }
    }

    /// Names the place, unless a more exact one is known.
    #[cold]
    pub(crate) fn at(self, place: &'static str) -> Malformed {
        if self.place == Self::NO_PLACE { Malformed { place, ..self } } else { self }
    }
}

/// A value of any type, still encoded. Its extent is known; its content is read on demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item<'a> {
    /// Its format code.
    pub code: u8,
    /// The bytes after format code and size. For a described value: descriptor and value.
    pub data: &'a [u8],
}

impl Default for Item<'_> {
    fn default() -> Self {
        Item::NULL
    }
}

#[inline(always)]
fn take_u8(bytes: &mut &[u8]) -> Result<u8, Malformed> {
    bytes.split_off_first().copied().ok_or(Malformed::TRUNCATED)
}

#[inline(always)]
fn take_u32(bytes: &mut &[u8]) -> Result<u32, Malformed> {
    let (number, rest) = bytes.split_first_chunk().ok_or(Malformed::TRUNCATED)?;
    *bytes = rest;
    Ok(u32::from_be_bytes(*number))
}

/// Takes what follows the format code of a value that is not described.
#[inline(always)]
fn take_data<'a>(code: u8, bytes: &mut &'a [u8]) -> Result<Item<'a>, Malformed> {
    let len = match code >> 4 {
        width @ 4..=9 => (1 << (width - 4)) >> 1,
        0xa | 0xc | 0xe => usize::from(take_u8(bytes)?),
        0xb | 0xd | 0xf => take_u32(bytes)? as usize,
        _ => return Err(Malformed::UNKNOWN_CODE),
    };
    let (data, rest) = bytes.split_at_checked(len).ok_or(Malformed::TRUNCATED)?;
    *bytes = rest;
    Ok(Item { code, data })
}

/// Takes a descriptor and its value. Both may be described in turn; a counter replaces recursion.
fn take_described<'a>(bytes: &mut &'a [u8]) -> Result<Item<'a>, Malformed> {
    let (all, mut missing) = (*bytes, 2usize);
    while missing > 0 {
        match take_u8(bytes)? {
            code::DESCRIBED => missing += 1,
            code => {
                take_data(code, bytes)?;
                missing -= 1;
            }
        }
    }
    Ok(Item { code: code::DESCRIBED, data: &all[..all.len() - bytes.len()] })
}

/// Takes the start of a described value, and returns the number of its descriptor.
#[inline(always)]
pub(super) fn take_descriptor(bytes: &mut &[u8]) -> Result<u64, Malformed> {
    match *bytes {
        [code::DESCRIBED, code::SMALL_ULONG, number, rest @ ..] => {
            *bytes = rest;
            Ok(u64::from(*number))
        }
        [code::DESCRIBED, rest @ ..] => {
            *bytes = rest;
            Item::take(bytes).map(Item::as_descriptor)
        }
        _ => Err(Malformed::new("a descriptor is missing")),
    }
}

impl<'a> Item<'a> {
    /// No value.
    pub const NULL: Item<'static> = Item { code: code::NULL, data: &[] };
    /// A list without elements.
    pub const EMPTY_LIST: Item<'static> = Item { code: code::LIST0, data: &[] };

    /// Takes one value off the front of `bytes`.
    ///
    /// # Errors
    /// If it is incomplete, or its width is unknown.
    #[inline(always)]
    pub fn take(bytes: &mut &'a [u8]) -> Result<Item<'a>, Malformed> {
        match take_u8(bytes)? {
            code::DESCRIBED => take_described(bytes),
            code => take_data(code, bytes),
        }
    }

    /// Whether it is null, as absent fields are.
    #[inline]
    pub fn is_null(self) -> bool {
        self.code == code::NULL
    }

    /// Whether it is a map.
    #[inline]
    pub fn is_map(self) -> bool {
        matches!(self.code, code::MAP8 | code::MAP32)
    }

    /// Whether it is a list.
    #[inline]
    pub fn is_list(self) -> bool {
        matches!(self.code, code::LIST0 | code::LIST8 | code::LIST32)
    }

    /// Its value, if it is a boolean.
    #[inline]
    pub fn as_bool(self) -> Option<bool> {
        match (self.code, self.data) {
            (code::TRUE, _) | (code::BOOLEAN, [1]) => Some(true),
            (code::FALSE, _) | (code::BOOLEAN, [0]) => Some(false),
            _ => None,
        }
    }

    /// Its value, if it is an unsigned integer of any width.
    #[inline]
    pub fn as_u64(self) -> Option<u64> {
        Some(match self.code {
            code::UINT0 | code::ULONG0 => 0,
            code::UBYTE | code::SMALL_UINT | code::SMALL_ULONG => (*self.data.first()?).into(),
            code::USHORT => u16::from_be_bytes(self.fixed()?).into(),
            code::UINT => u32::from_be_bytes(self.fixed()?).into(),
            code::ULONG => u64::from_be_bytes(self.fixed()?),
            _ => return None,
        })
    }

    /// Its value, if it is a timestamp or an integer that fits.
    pub fn as_i64(self) -> Option<i64> {
        Some(match self.code {
            code::BYTE | code::SMALL_INT | code::SMALL_LONG => {
                i8::from_be_bytes(self.fixed()?).into()
            }
            code::SHORT => i16::from_be_bytes(self.fixed()?).into(),
            code::INT => i32::from_be_bytes(self.fixed()?).into(),
            code::LONG | code::TIMESTAMP => i64::from_be_bytes(self.fixed()?),
            _ => self.as_u64()?.try_into().ok()?,
        })
    }

    /// Its bytes, if there are exactly `N`.
    #[inline]
    pub fn fixed<const N: usize>(self) -> Option<[u8; N]> {
        self.data.try_into().ok()
    }

    #[inline]
    fn is_text(self) -> bool {
        matches!(self.code, code::STRING8 | code::STRING32 | code::SYMBOL8 | code::SYMBOL32)
    }

    /// Its text, if it is a string or a symbol.
    #[inline]
    pub fn as_str(self) -> Option<&'a str> {
        self.is_text().then(|| str::from_utf8(self.data).ok())?
    }

    /// Whether it is the string or symbol `text`.
    #[inline]
    pub fn is(self, text: &str) -> bool {
        self.is_text() && self.data == text.as_bytes()
    }

    /// Its bytes, if it is binary.
    #[inline]
    pub fn as_binary(self) -> Option<&'a [u8]> {
        matches!(self.code, code::BINARY8 | code::BINARY32).then_some(self.data)
    }

    fn as_descriptor(self) -> u64 {
        let by_name = || self.as_str().map_or(descriptor::UNKNOWN, descriptor::by_name);
        self.as_u64().unwrap_or_else(by_name)
    }

    /// The name of its descriptor, if it is described by a name.
    pub(crate) fn descriptor_name(self) -> Option<&'a str> {
        let mut rest = (self.code == code::DESCRIBED).then_some(self.data)?;
        Item::take(&mut rest).ok()?.as_str()
    }

    /// The number of its descriptor and its value, if it is described.
    #[inline]
    pub fn described(self) -> Option<(u64, Item<'a>)> {
        let mut rest = (self.code == code::DESCRIBED).then_some(self.data)?;
        Some((Item::take(&mut rest).ok()?.as_descriptor(), Item::take(&mut rest).ok()?))
    }

    /// The elements of a list or an array, or the keys and values of a map in turn.
    ///
    /// # Errors
    /// If it is none of these, or its count is impossible.
    #[inline(always)]
    pub fn items(self) -> Result<Items<'a>, Malformed> {
        let mut rest = self.data;
        let left = match self.code {
            code::LIST0 => 0,
            code::LIST8 | code::MAP8 | code::ARRAY8 => take_u8(&mut rest)?.into(),
            code::LIST32 | code::MAP32 | code::ARRAY32 => take_u32(&mut rest)?,
            _ => return Err(Malformed::new("expected a list, a map or an array")),
        };
        let items = Items { rest, left, shared_code: None };
        if self.code >= code::ARRAY8 { items.of_array() } else { Ok(items) }
    }

    /// The entries of a map, as far as they can be read; none if it is not a map.
    #[inline]
    pub fn entries(self) -> impl Iterator<Item = (Item<'a>, Item<'a>)> {
        let mut items = if self.is_map() { self.items().ok() } else { None };
        std::iter::from_fn(move || {
            let items = items.as_mut()?;
            Some((items.next()?.ok()?, items.next()?.ok()?))
        })
    }

    /// The value under `key`, if it is a map that has one; otherwise null.
    #[inline]
    pub fn get(self, key: &str) -> Item<'a> {
        self.entries().find(|(name, _)| name.is(key)).map_or(Item::NULL, |(_, value)| value)
    }

    /// Whether a field that takes one symbol or several (1.4) has `symbol`.
    pub fn contains(self, symbol: &str) -> bool {
        self.is(symbol) || self.items().is_ok_and(|all| all.flatten().any(|one| one.is(symbol)))
    }

    /// Checks everything in it, in time proportional to its bytes.
    ///
    /// # Errors
    /// If any part is malformed, or nested deeper than [`DEPTH_MAX`].
    pub fn check(self) -> Result<(), Malformed> {
        // It takes many zero-width arrays to have more values than this.
        self.check_within(DEPTH_MAX, &mut (2 * self.data.len() + ZERO_WIDTH_MAX as usize))
    }

    #[inline]
    fn check_within(self, depth: usize, values_left: &mut usize) -> Result<(), Malformed> {
        match self.code {
            code::DESCRIBED | code::LIST8.. => self.check_parts(depth, values_left),
            _ if self.is_text() && !self.data.is_ascii() => {
                self.as_str().map(drop).ok_or(Malformed::NOT_UTF8)
            }
            code if code::is_defined(code) => Ok(()),
            _ => Err(Malformed::UNKNOWN_CODE),
        }
    }

    fn check_parts(self, depth: usize, values_left: &mut usize) -> Result<(), Malformed> {
        let too_deep = Malformed::new("values are nested more than 64 levels deep");
        let depth = depth.checked_sub(1).ok_or(too_deep)?;
        let mut parts = match self.code {
            code::DESCRIBED => Items { rest: self.data, left: 2, shared_code: None },
            _ => self.items()?,
        };
        if self.is_map() && parts.left % 2 == 1 {
            return Err(Malformed::new("a map has a key without a value"));
        }
        *values_left = values_left.checked_sub(parts.left as usize).ok_or(Malformed::TRUNCATED)?;
        parts.try_for_each(|part| part?.check_within(depth, values_left))?;
        if parts.rest.is_empty() {
            return Ok(());
        }
        Err(Malformed::new("bytes follow the last element of a list, a map or an array"))
    }
}

/// The elements of a list, a map or an array. They end after the first error.
#[derive(Clone, Debug)]
pub struct Items<'a> {
    rest: &'a [u8],
    left: u32,
    /// The format code that the elements of an array share.
    shared_code: Option<u8>,
}

impl Items<'_> {
    /// Reads the constructor that precedes the elements of an array. Descriptors are skipped.
    fn of_array(mut self) -> Result<Self, Malformed> {
        // Some clients write no constructor for an empty array.
        if self.left == 0 && self.rest.is_empty() {
            return Ok(self);
        }
        let mut code = take_u8(&mut self.rest)?;
        while code == code::DESCRIBED {
            take_data(take_u8(&mut self.rest)?, &mut self.rest)?;
            code = take_u8(&mut self.rest)?;
        }
        if code >> 4 == 4 && self.left > ZERO_WIDTH_MAX {
            return Err(Malformed::new("an array has more than 32 elements of zero width"));
        }
        Ok(Items { shared_code: Some(code), ..self })
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Result<Item<'a>, Malformed>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let item = match self.shared_code {
            None => Item::take(&mut self.rest),
            Some(code) => take_data(code, &mut self.rest),
        };
        if item.is_err() {
            self.left = 0;
        }
        Some(item)
    }
}
