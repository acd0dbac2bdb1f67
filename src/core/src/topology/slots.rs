//! Bindings of exchanges that pick one by a number: modulus hash and random exchanges.

use std::sync::{Arc, OnceLock};

use isthmus_model::{BindingDef, Destination};

use super::TopologyError;
use super::bindings::Binding;
use super::targets::{Reached, Target};
use super::tree::Tree;

/// Whether the destination is a queue, and the binding. This is RabbitMQ's order since 4.3:
/// exchanges before queues, each by name.
type Slot = (bool, Arc<Binding>);

fn slot(binding: &Arc<Binding>) -> Slot {
    (matches!(binding.def.destination, Destination::Queue(_)), Arc::clone(binding))
}

/// One slot for each binding, so a destination that is bound twice gets twice as much.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    sorted: Tree<Slot, Target>,
    /// Built by the first message after a change, so that binding stays logarithmic.
    indexed: Arc<OnceLock<Vec<Target>>>,
}

impl Slots {
    pub(super) fn add(&mut self, binding: &Arc<Binding>, target: &Target) {
        self.sorted.insert(slot(binding), target.clone());
        self.indexed = Arc::default();
    }

    pub(super) fn remove(&mut self, binding: &Arc<Binding>) {
        let slot = slot(binding);
        self.sorted.remove(|each| each.cmp(&slot));
        self.indexed = Arc::default();
    }

    fn targets(&self) -> &[Target] {
        self.indexed.get_or_init(|| self.sorted.iter().map(|(_, target)| target.clone()).collect())
    }

    /// Adds the target in slot `number`, modulo the number of slots.
    pub(super) fn reach<'t>(&'t self, number: u64, reached: &mut Reached<'t, '_>) {
        let targets = self.targets();
        if let Some(at) = number.checked_rem(targets.len() as u64) {
            reached.add(&targets[at as usize]);
        }
    }
}

/// Refuses the bindings that RabbitMQ refuses at a local random exchange.
pub(super) fn check_local(def: &BindingDef) -> Result<(), TopologyError> {
    let why = match &def.destination {
        _ if !def.routing_key.is_empty() => {
            format!("Non empty binding '{}' key not permitted", def.routing_key)
        }
        Destination::Exchange(_) => "only queues can be bound to x-local-random".to_owned(),
        Destination::Queue(_) => return Ok(()),
    };
    Err(TopologyError::InvalidArgument { why: why.into() })
}

const GOLDEN_RATIO: u32 = 0x9e37_79b9;

/// Erlang's `phash2(Keys, 1 bsl 27)` of a list of binaries, which RabbitMQ's modulus hash exchange
/// uses. It must never change: queues would get other messages than before.
pub(super) fn phash2(keys: &[&str]) -> u32 {
    let hash = keys.iter().fold(0, |hash: u32, key| {
        let start = hash.wrapping_add(GOLDEN_RATIO.wrapping_mul(13));
        if key.is_empty() { start } else { lookup2(key.as_bytes(), start) }
    });
    // The end of the list.
    let end = GOLDEN_RATIO.wrapping_mul(2);
    mix([end + 2, end, hash])[2] % (1 << 27)
}

/// Bob Jenkins' hash of 1996.
fn lookup2(bytes: &[u8], start: u32) -> u32 {
    let word = |bytes: &[u8]| bytes.iter().rfold(0, |word, byte| word << 8 | u32::from(*byte));
    let add = |state: [u32; 3], words: [u32; 3]| {
        mix(std::array::from_fn(|at| state[at].wrapping_add(words[at])))
    };
    let words = |block: &[u8; 12]| [word(&block[..4]), word(&block[4..8]), word(&block[8..])];
    let (blocks, rest) = bytes.as_chunks::<12>();
    let state = blocks.iter().map(words).fold([GOLDEN_RATIO, GOLDEN_RATIO, start], add);
    let mut last = [0; 12];
    last[..rest.len()].copy_from_slice(rest);
    let [a, b, c] = words(&last);
    add(state, [a, b, (c << 8).wrapping_add(bytes.len() as u32)])[2]
}

fn mix([mut a, mut b, mut c]: [u32; 3]) -> [u32; 3] {
    for (first, second, third) in [(13, 8, 13), (12, 16, 5), (3, 10, 15)] {
        a = a.wrapping_sub(b).wrapping_sub(c) ^ (c >> first);
        b = b.wrapping_sub(c).wrapping_sub(a) ^ (a << second);
        c = c.wrapping_sub(a).wrapping_sub(b) ^ (b >> third);
    }
    [a, b, c]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_is_that_of_erlang() {
        for (keys, hash) in [
            (&[""][..], 38_220_213),
            (&["a"], 53_691_870),
            (&["grüße"], 92_641_390),
            (&["12345678901"], 15_814_609),
            (&["123456789012"], 19_581_925),
            (&["orders.eu.2026"], 55_921_095),
            (&["a", "b"], 3_094_894),
        ] {
            assert_eq!(phash2(keys), hash, "{keys:?}");
        }
    }
}
