//! The names of scheduled backups, and which of them retention deletes.

use std::collections::BTreeSet;

use isthmus_model::utc;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Like `20270104T020000Z-1a2b3c4d`, where a 0 stands for a digit, and an x for one of the term's tag.
const SHAPE: &str = "00000000T000000Z-xxxxxxxx";

/// The backups of older terms are no longer deleted.
const TERMS_MAX: usize = 1000;

/// The terms that have made backups, oldest first: each one's random tag, and its latest name.
///
/// A copy of the data directory has the same cluster ID, but not what the original adds to this.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Terms(Vec<(String, String)>);

/// The names of one cluster's backups. Clusters can share a destination, and so can copies of one.
#[derive(Clone)]
pub(super) struct Names {
    pub(super) prefix: String,
    pub(super) terms: Terms,
}

impl Names {
    pub(super) fn of(cluster_id: &str, terms: Terms) -> Names {
        let hash = Sha256::digest(cluster_id);
        let id = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
        Names { prefix: format!("isthmus-{id:08x}-"), terms }
    }

    /// A name for a new backup. Store [`Names::terms`] before it is used.
    pub(super) fn add(&mut self, ms: u64, term_tag: u32) -> String {
        let (time, tag) = (utc(ms).strftime("%Y%m%dT%H%M%SZ"), format!("{term_tag:08x}"));
        let name = format!("{}{time}-{tag}", self.prefix);
        let terms = &mut self.terms.0;
        let before = terms.pop_if(|(last, _)| *last == tag).map(|(_, latest)| latest);
        terms.push((tag, before.unwrap_or_default().max(name.clone())));
        terms.drain(..terms.len().saturating_sub(TERMS_MAX));
        name
    }

    /// The own backup's name with which `text` begins, and the rest.
    pub(super) fn split<'t>(&self, text: &'t str) -> Option<(&'t str, &'t str)> {
        let variable = text.strip_prefix(&self.prefix)?.get(..SHAPE.len())?;
        let fits = |(byte, shape): (u8, u8)| match shape {
            b'0' => byte.is_ascii_digit(),
            b'x' => byte.is_ascii_hexdigit(),
            _ => byte == shape,
        };
        let (name, rest) = text.split_at(self.prefix.len() + SHAPE.len());
        let made =
            |(tag, latest): &(String, String)| name.ends_with(tag) && name <= latest.as_str();
        (variable.bytes().zip(SHAPE.bytes()).all(fits) && self.terms.0.iter().any(made))
            .then_some((name, rest))
    }
}

/// The newest `keep` of the complete backups. `latest` is always among them, even if the clock was set back.
pub(super) fn kept<'n>(
    complete: &'n BTreeSet<String>,
    latest: &'n str,
    keep: u32,
) -> BTreeSet<&'n str> {
    let others = complete.iter().rev().map(String::as_str).filter(|name| *name != latest);
    std::iter::once(latest).chain(others).take(keep as usize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_names_are_recognized() {
        let mut names = Names::of("a", Terms::default());
        let name = names.add(86_400_000 + 3_723_004, 1);
        assert_eq!(name, "isthmus-ca978112-19700102T010203Z-00000001");
        assert_eq!(names.split(&format!("{name}.partial")), Some((&*name, ".partial")));
        let foreign = Names::of("b", Terms::default()).add(0, 1);
        for other in
            [&*foreign, "isthmus-ca978112-before-the-upgrade-00000001", "isthmus-ca978112-1"]
        {
            assert_eq!(names.split(other), None, "{other}");
        }
    }

    #[test]
    fn a_copy_and_its_original_share_only_earlier_backups() {
        let mut original = Names::of("a", Terms::default());
        let shared = original.add(1000, 1);
        let mut copy = original.clone();
        let names = [shared, original.add(2000, 1), original.add(3000, 2), copy.add(3000, 3)];
        let owned = |by: &Names| names.each_ref().map(|name| by.split(name).is_some());
        assert_eq!(owned(&original), [true, true, true, false]);
        assert_eq!(owned(&copy), [true, false, false, true]);
    }

    #[test]
    fn the_latest_backup_is_kept_whatever_its_name() {
        let complete = ["1", "2", "3", "4"].map(String::from).into();
        assert_eq!(kept(&complete, "4", 2), ["3", "4"].into());
        assert_eq!(kept(&complete, "1", 2), ["1", "4"].into());
    }
}
