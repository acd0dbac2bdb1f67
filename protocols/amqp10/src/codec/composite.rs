//! Composite types (1.4): described lists whose elements are the fields of a struct.

use super::{Binary, Item, Malformed, Symbol, Timestamp};

/// A type that a field can have.
pub trait Decode<'a>: Sized {
    /// Reads it from `item`, which is null if the field is absent.
    ///
    /// # Errors
    /// If `item` has another type.
    fn decode(item: Item<'a>) -> Result<Self, Malformed>;
}

macro_rules! decode {
    ($($type:ty, $expected:literal, |$item:ident| $read:expr;)*) => {
        $(impl<'a> Decode<'a> for $type {
            #[inline(always)]
            fn decode($item: Item<'a>) -> Result<Self, Malformed> {
                $read.ok_or(Malformed::new(concat!("expected ", $expected)))
            }
        })*
    };
}

decode! {
    bool, "a boolean", |item| if item.is_null() { Some(false) } else { item.as_bool() };
    u8, "a ubyte", |item| item.as_u64().and_then(|n| n.try_into().ok());
    u16, "a ushort", |item| item.as_u64().and_then(|n| n.try_into().ok());
    u32, "a uint", |item| item.as_u64().and_then(|n| n.try_into().ok());
    u64, "a ulong", |item| item.as_u64();
    &'a str, "a string", |item| item.as_str();
    Symbol<'a>, "a symbol", |item| item.as_str().map(Symbol);
    Binary<'a>, "a binary", |item| item.as_binary().map(Binary);
    Timestamp, "a timestamp", |item| item.as_i64().map(Timestamp);
}

impl<'a> Decode<'a> for Item<'a> {
    #[inline(always)]
    fn decode(item: Item<'a>) -> Result<Self, Malformed> {
        Ok(item)
    }
}

impl<'a, T: Decode<'a>> Decode<'a> for Option<T> {
    #[inline(always)]
    fn decode(item: Item<'a>) -> Result<Self, Malformed> {
        if item.is_null() { Ok(None) } else { T::decode(item).map(Some) }
    }
}

/// Defines structs with their decoding and encoding. Fields after the listed ones are ignored.
macro_rules! composites {
    ($($(#[$doc:meta])* $name:ident $(<$life:lifetime>)? = $descriptor:ident {
        $($field:ident: $type:ty),* $(,)?
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name $(<$life>)? {
            $(#[doc = concat!("The specification's field `", stringify!($field), "`.")]
            pub $field: $type,)*
        }

        impl $(<$life>)? $name $(<$life>)? {
            /// Reads it from the list that follows its descriptor.
            ///
            /// # Errors
            /// If a mandatory field is absent, or a field has the wrong type.
            #[inline]
            pub fn from_list(list: Item $(<$life>)?) -> Result<Self, Malformed> {
                if !list.is_list() {
                    return Err(Malformed::new("expected a list").at(stringify!($name)));
                }
                let mut items = list.items()?;
                Ok($name {
                    $($field: match items.next() {
                        None => Decode::decode(Item::NULL),
                        Some(item) => item.and_then(Decode::decode),
                    }
                    .map_err(|e| e.at(concat!(stringify!($name), ".", stringify!($field))))?,)*
                })
            }
        }

        impl<'a> Decode<'a> for $name $(<$life>)? {
            fn decode(item: Item<'a>) -> Result<Self, Malformed> {
                match item.described() {
                    Some((descriptor::$descriptor, list)) => Self::from_list(list),
                    _ => Err(Malformed::new(concat!("expected the type ", stringify!($name)))),
                }
            }
        }

        impl $(<$life>)? Encode for $name $(<$life>)? {
            fn encode(&self, out: &mut Vec<u8>) {
                Described(descriptor::$descriptor, ()).encode(out);
                Compound::fields(out, &[$(&self.$field),*]);
            }
        }
    )*};
}

pub(super) use composites;
