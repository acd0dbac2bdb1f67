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
/// A restored or copied broker has the same cluster ID, and begins without them.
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
        let (time, tag) = (utc(ms).strftime("%Y%m%dT%H%M%SZ"), tag(term_tag));
        let name = format!("{}{time}-{tag}", self.prefix);
        let terms = &mut self.terms.0;
        let before = terms.pop_if(|(last, _)| *last == tag).map(|(_, latest)| latest);
        terms.push((tag, before.unwrap_or_default().max(name.clone())));
        terms.drain(..terms.len().saturating_sub(TERMS_MAX));
        name
    }

    /// The name of a backup with this cluster's ID with which `text` begins, and the rest.
    fn split<'t>(&self, text: &'t str) -> Option<(&'t str, &'t str)> {
        let variable = text.strip_prefix(&self.prefix)?.get(..SHAPE.len())?;
        let fits = |(byte, shape): (u8, u8)| match shape {
            b'0' => byte.is_ascii_digit(),
            b'x' => byte.is_ascii_hexdigit(),
            _ => byte == shape,
        };
        let is_name = variable.bytes().zip(SHAPE.bytes()).all(fits);
        is_name.then(|| text.split_at(self.prefix.len() + SHAPE.len()))
    }

    /// The position of the term that has made the backup `name`.
    fn term_of(&self, name: &str) -> Option<usize> {
        self.terms
            .0
            .iter()
            .rposition(|(tag, latest)| name.ends_with(tag) && name <= latest.as_str())
    }

    /// Those of a destination's entries that this cluster may delete, split into a backup's name and
    /// the rest.
    ///
    /// A broker on a snapshot of a volume remembers the original's terms, and cannot know that it is a
    /// copy. A newer backup that it has not made shows that another broker continues from those
    /// terms, so their backups are left alone.
    pub(super) fn own<'t>(
        &self,
        entries: impl IntoIterator<Item = &'t String>,
    ) -> Vec<(&'t str, &'t str)> {
        let mut found = Vec::from_iter(entries.into_iter().filter_map(|entry| self.split(entry)));
        let names = found.iter().map(|(name, _)| *name);
        let newest_foreign = names.filter(|name| self.term_of(name).is_none()).max();
        let terms = &self.terms.0;
        // The last term is the current one, which no other broker shares.
        let is_own = |at: usize| at + 1 == terms.len() || Some(&*terms[at].1) > newest_foreign;
        found.retain(|(name, _)| self.term_of(name).is_some_and(is_own));
        found
    }
}

fn tag(term_tag: u32) -> String {
    format!("{term_tag:08x}")
}

/// Which of the complete backups stay.
#[derive(Clone)]
pub(super) struct Retention {
    /// The last one that this term has completed at the destination. Without it, all stay.
    latest: Option<String>,
    keep: u32,
}

impl Retention {
    /// Before a backup. `last` is the location of the previous one.
    pub(super) fn new(last: Option<&str>, term_tag: u32, keep: u32) -> Retention {
        let name = last.and_then(|location| location.rsplit('/').next());
        let latest = name.filter(|name| name.ends_with(&tag(term_tag))).map(str::to_owned);
        Retention { latest, keep }
    }

    /// After the backup `name`. A term's first backup replaces none: if this broker runs on a
    /// snapshot, the original then has time to make the backup that [`Names::own`] looks for.
    pub(super) fn after(self, name: String) -> Retention {
        Retention { keep: self.keep + u32::from(self.latest.is_none()), latest: Some(name) }
    }

    /// The newest of `complete`. The latest is always among them, even if the clock was set back.
    pub(super) fn kept<'n>(&self, complete: &'n BTreeSet<String>) -> BTreeSet<&'n str> {
        let newest_first = complete.iter().rev().map(String::as_str);
        let Some(latest) = self.latest.as_ref().and_then(|name| complete.get(name)) else {
            return newest_first.collect();
        };
        let others = newest_first.filter(|name| *name != latest.as_str());
        std::iter::once(latest.as_str()).chain(others).take(self.keep as usize).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(names: &Names, entries: &[String]) -> Vec<String> {
        names.own(entries).into_iter().map(|(name, _)| name.to_owned()).collect()
    }

    #[test]
    fn only_own_names_are_recognized() {
        let mut names = Names::of("a", Terms::default());
        let name = names.add(86_400_000 + 3_723_004, 1);
        assert_eq!(name, "isthmus-ca978112-19700102T010203Z-00000001");
        let entries = [
            format!("{name}.partial"),
            Names::of("b", Terms::default()).add(0, 1),
            "isthmus-ca978112-before-the-upgrade-00000001".to_owned(),
            "isthmus-ca978112-1".to_owned(),
        ];
        assert_eq!(names.own(&entries), [(&*name, ".partial")]);
    }

    #[test]
    fn a_snapshot_leaves_the_backups_that_it_shares_with_its_original() {
        let mut original = Names::of("a", Terms::default());
        let shared = original.add(1000, 1);
        let mut copy = original.clone();
        let all = [shared, original.add(2000, 1), copy.add(3000, 2)];
        assert_eq!(own(&original, &all), all[..2]);
        assert_eq!(own(&copy, &all), all[2..]);
        // Without a newer backup of another broker, it is an ordinary restart.
        let restarted = [all[0].clone(), all[2].clone()];
        assert_eq!(own(&copy, &restarted), restarted);
    }

    #[test]
    fn only_a_complete_backup_of_this_term_replaces_others() {
        let names = ["1-00000001", "2-00000001", "3-00000002", "4-00000002"];
        let complete = names.map(String::from).into();
        let kept = |retention: Retention| Vec::from_iter(retention.kept(&complete));
        let before = |last: &str| Retention::new(Some(&format!("/backups/{last}")), 2, 2);
        assert_eq!(kept(before(names[1])), names);
        assert_eq!(kept(before(names[1]).after(names[3].to_owned())), names[1..]);
        assert_eq!(kept(before(names[2]).after(names[3].to_owned())), names[2..]);
        assert_eq!(kept(before(names[3])), names[2..]);
        assert_eq!(kept(before("5-00000002")), names, "it has been deleted");
        let after_clock_change = before(names[3]).after(names[0].to_owned());
        assert_eq!(kept(after_clock_change), [names[0], names[3]]);
    }
}
