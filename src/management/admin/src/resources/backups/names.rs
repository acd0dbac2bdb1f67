//! The names of scheduled backups, and which of them retention deletes.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use crate::api::stats::time_text;

/// Like `20270104T020000Z`, where a 0 stands for a digit.
const TIME_SHAPE: &str = "00000000T000000Z";

/// The names of one cluster. Clusters can share a destination, and never delete each other's backups.
#[derive(Clone)]
pub(super) struct Names {
    pub(super) prefix: String,
}

impl Names {
    pub(super) fn of(cluster_id: &str) -> Names {
        let hash = Sha256::digest(cluster_id);
        Names {
            prefix: format!(
                "isthmus-{:08x}-",
                u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
            ),
        }
    }

    pub(super) fn at(&self, ms: u64) -> String {
        let time = time_text(ms).replace(['-', ':'], "");
        format!("{}{}Z", self.prefix, time.split('.').next().unwrap_or_default())
    }

    /// The backup's name with which `text` begins, and the rest.
    pub(super) fn split<'t>(&self, text: &'t str) -> Option<(&'t str, &'t str)> {
        let time = text.strip_prefix(&self.prefix)?.get(..TIME_SHAPE.len())?;
        let fits = |(byte, shape): (u8, u8)| {
            if shape == b'0' { byte.is_ascii_digit() } else { byte == shape }
        };
        time.bytes()
            .zip(TIME_SHAPE.bytes())
            .all(fits)
            .then(|| text.split_at(self.prefix.len() + TIME_SHAPE.len()))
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
        let names = Names::of("a");
        let name = names.at(86_400_000 + 3_723_004);
        assert_eq!(name, "isthmus-ca978112-19700102T010203Z");
        assert_eq!(names.split(&format!("{name}.partial")), Some((&*name, ".partial")));
        for other in
            [&*Names::of("b").at(0), "isthmus-ca978112-before-the-upgrade", "isthmus-ca978112-1"]
        {
            assert_eq!(names.split(other), None, "{other}");
        }
    }

    #[test]
    fn the_latest_backup_is_kept_whatever_its_name() {
        let complete = ["1", "2", "3", "4"].map(String::from).into();
        assert_eq!(kept(&complete, "4", 2), ["3", "4"].into());
        assert_eq!(kept(&complete, "1", 2), ["1", "4"].into());
    }
}
