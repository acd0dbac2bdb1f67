//! Names that SQS and SNS accept.

use std::collections::HashMap;

const FIFO: &str = ".fifo";
pub(super) const QUEUE_MAX: usize = 80;
pub(super) const TOPIC_MAX: usize = 256;

/// An object that needs a name.
pub(super) struct Wanted<'a> {
    /// Distinguishes objects with the same name.
    pub(super) kind: &'static str,
    pub(super) name: &'a str,
    pub(super) is_fifo: bool,
}

pub(super) fn is_fifo(name: &str) -> bool {
    name.ends_with(FIFO)
}

impl Wanted<'_> {
    fn parts(&self, prefix: &str) -> (String, &'static str) {
        let suffix = if self.is_fifo { FIFO } else { "" };
        let stem = format!("{prefix}{}", self.name.strip_suffix(suffix).unwrap_or(self.name));
        (stem.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-"), suffix)
    }

    /// With `label` and an FNV-1a hash, which must stay the same in all releases.
    pub(super) fn hashed(&self, prefix: &str, label: &str, max: usize) -> String {
        let bytes = self.kind.bytes().chain(self.name.bytes());
        let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        let (mut stem, suffix) = self.parts(prefix);
        let tail = format!("{label}-{:012x}{suffix}", hash & 0xffff_ffff_ffff);
        stem.truncate(max - tail.len());
        stem + &tail
    }
}

/// A name for each object. All that collide get a hash, so that in a later plan a new object cannot
/// take over the resource of an existing one.
pub(super) fn assign(wanted: &[Wanted<'_>], prefix: &str, max: usize) -> Vec<String> {
    let mut uses = HashMap::<_, usize>::new();
    for each in wanted {
        *uses.entry(each.parts(prefix)).or_default() += 1;
    }
    let name = |each: &Wanted<'_>| {
        let parts = each.parts(prefix);
        let is_usable = uses[&parts] == 1 && (1..=max - parts.1.len()).contains(&parts.0.len());
        if is_usable { parts.0 + parts.1 } else { each.hashed(prefix, "", max) }
    };
    wanted.iter().map(name).collect()
}
