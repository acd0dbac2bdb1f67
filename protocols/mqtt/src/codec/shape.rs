//! Properties that differ from earlier ones only in values of the same length.

use isthmus_contract::{Stencil, Stencils};

use super::property::{CORRELATION_DATA, Properties, USER_PROPERTY};

/// The forms of some valid properties. Others of these forms are valid too, and need not be read.
#[derive(Debug, Default)]
pub struct Shapes {
    /// Each with whether its properties have one that is hop by hop.
    stencils: Stencils<bool>,
}

impl Shapes {
    /// The properties that `bytes` are, if they have a known form.
    #[inline]
    pub(crate) fn read<'a>(&self, bytes: &'a [u8]) -> Option<Properties<'a>> {
        let has_hop_by_hop = self.stencils.find(bytes)?;
        Some(Properties::checked(bytes, *has_hop_by_hop))
    }

    /// Notes that `properties` had to be read.
    #[inline]
    pub(crate) fn missed(&mut self, properties: Properties<'_>) {
        if !properties.is_empty() {
            self.stencils.missed(|| Some((stencil(properties), properties.has_hop_by_hop())));
        }
    }
}

fn stencil(example: Properties<'_>) -> Stencil {
    let (mut stencil, mut at) = (Stencil::of(example.as_bytes()), 0);
    for (_, property) in example.raw() {
        let end = at + property.len();
        // Each has an identifier of one byte, and each text or data a length of two.
        match *property {
            [USER_PROPERTY, high, low, ..] => {
                let name_len = usize::from(u16::from_be_bytes([high, low]));
                stencil.open(at + 3 + name_len + 2..end, Stencil::PRINTABLE);
            }
            [CORRELATION_DATA, ..] => stencil.open(at + 3..end, Stencil::ANY),
            _ => {}
        }
        at = end;
    }
    stencil
}
