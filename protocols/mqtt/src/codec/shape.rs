//! Properties that differ from earlier ones only in values of the same length.

use isthmus_contract::Stencil;

use super::property::{CORRELATION_DATA, Properties, USER_PROPERTY};

/// The form of some valid properties. Others of that form are valid too, and need not be read.
#[derive(Debug)]
pub struct Shape {
    stencil: Stencil,
    has_hop_by_hop: bool,
}

impl Shape {
    /// The form of `example`; `None` if there are no properties.
    pub fn of(example: Properties<'_>) -> Option<Shape> {
        if example.is_empty() {
            return None;
        }
        let (mut stencil, mut at) = (Stencil::of(example.as_bytes()), 0);
        for (_, property) in example.raw() {
            let end = at + property.len();
            // Each has an identifier of one byte, and each text or data a length of two.
            match *property {
                [USER_PROPERTY, high, low, ..] => {
                    let name_len = usize::from(u16::from_be_bytes([high, low]));
                    stencil.open(at + 3 + name_len + 2..end, Stencil::PRINTABLE);
                }
                [CORRELATION_DATA, ..] => stencil.open(at + 3..end, 0..=u8::MAX),
                _ => {}
            }
            at = end;
        }
        Some(Shape { stencil, has_hop_by_hop: example.has_hop_by_hop() })
    }

    /// The properties that `bytes` are, if they have this form.
    #[inline]
    pub(crate) fn read<'a>(&self, bytes: &'a [u8]) -> Option<Properties<'a>> {
        self.stencil.fits(bytes).then(|| Properties::checked(bytes, self.has_hop_by_hop))
    }
}
