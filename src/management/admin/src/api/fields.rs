//! Sort and filter keys that are checked against the response types.

/// Matches a sort or filter key against fields of a response type, which may be nested; `None` for
/// any other key. Like [`isthmus_api::field!`], it stops compiling when a field is renamed.
macro_rules! match_field {
    ($key:expr, $type:ty { $($field:ident $(.$nested:ident)* => $value:expr,)+ }) => {{
        $(let _ = ::core::mem::offset_of!($type, $field $(.$nested)*);)+
        match $key {
            $(concat!(stringify!($field) $(, ".", stringify!($nested))*) => Some($value),)+
            _ => None,
        }
    }};
}
pub(crate) use match_field;
