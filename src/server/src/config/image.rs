//! The data directory of a container whose own configuration file replaces the image's.

use std::path::Path;

use super::Config;
use super::sources::{Entry, Origin, Problem, Sources};
use crate::data_dir::{has_lock_file, has_started};

impl Config {
    /// Earlier images had no defaults file, so a configuration without `data_dir` used `./data`.
    /// Such a deployment keeps that directory; otherwise it would start empty after the upgrade.
    pub(super) fn keep_earlier_data_dir(&mut self, sources: &Sources, entries: &[Entry]) {
        let mut set = entries.iter().filter(|entry| entry.key == "data_dir");
        let (Some(only), None) = (set.next(), set.next()) else { return };
        let earlier = Config::default().data_dir;
        if matches!(&only.origin, Origin::File(path, _) if Some(&**path) == sources.defaults_file())
            && (is_used(&earlier) || (is_new_volume(&earlier) && !is_used(self.data_dir())))
        {
            self.data_dir = earlier;
        }
    }

    /// A relative directory is usually not on the image's volume.
    pub(super) fn data_dir_warning(&self, sources: &Sources) -> Option<Problem> {
        let defaults = sources.defaults_file().filter(|_| self.data_dir().is_relative())?;
        let path = std::path::absolute(self.data_dir()).ok()?;
        Some(Problem {
            origin: Origin::File(defaults.to_owned(), None),
            key: "data_dir".to_owned(),
            message: format!(
                "the broker uses {} instead, which is lost with the container unless it is on a \
                 volume. Move the data to a volume, and set data_dir to its absolute path",
                path.display()
            ),
        })
    }
}

fn is_used(path: &Path) -> bool {
    has_lock_file(path) || has_started(path)
}

/// An unreadable directory counts too, so that the start reports it.
fn is_new_volume(path: &Path) -> bool {
    let mut files = path.read_dir().into_iter().flatten().flatten();
    path.is_dir() && files.all(|file| file.file_name() == "lost+found")
}
