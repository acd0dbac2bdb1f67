//! The container image: its own files, and the choice of its data directory.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use super::Config;
use super::sources::{Entry, Origin, Problem, Sources};
use crate::data_dir::{has_lock_file, has_started};

/// Set by the image, to `/`.
const ROOT_VARIABLE: &str = "ISTHMUS_IMAGE_ROOT";

/// Overrides the configuration file, so that published ports work with any.
const LISTENERS_FILE: &str = "usr/share/isthmus/listeners.toml";

/// Where services mount the data volumes of the images that this one replaces.
const OLD_VOLUMES: [&str; 4] =
    ["var/lib/rabbitmq/mnesia", "var/lib/rabbitmq", "mosquitto/data", "mosquitto"];

/// The data directory in such a volume.
pub(crate) const SUBDIRECTORY: &str = "isthmus";

impl Sources {
    /// The root of the image's file system, in a container.
    pub(crate) fn image_root(&self) -> Option<&Path> {
        self.path_in(ROOT_VARIABLE)
    }

    pub(super) fn image_listeners(&self) -> Option<PathBuf> {
        Some(self.image_root()?.join(LISTENERS_FILE))
    }

    /// The configuration file, unless it is the image's copy of its defaults.
    pub(crate) fn own_file(&self) -> Option<&Path> {
        let (file, defaults) = (self.file.as_deref()?, self.defaults_file().map(fs::read));
        let is_copy = matches!((fs::read(file), defaults), (Ok(a), Some(Ok(b))) if a == b);
        (!is_copy).then_some(file)
    }
}

impl Config {
    /// Replaces the image's default where the data would not be found or kept there.
    pub(super) fn choose_image_data_dir(&mut self, sources: &Sources, entries: &[Entry]) {
        let is_in = |entry: &Entry, file: Option<&Path>| matches!(&entry.origin, Origin::File(path, _) if Some(&**path) == file);
        let set: Vec<&Entry> = entries.iter().filter(|entry| entry.key == "data_dir").collect();
        let (Some(first), Some(last)) = (set.first(), set.last()) else { return };
        if !is_in(first, sources.defaults_file()) || sources.ephemeral_dir.is_some() {
            return;
        }
        let has_own_file = sources.own_file().is_some();
        if set.len() > 1 && (has_own_file || !is_in(last, sources.file.as_deref())) {
            return;
        }
        // Earlier images had no defaults file, so a configuration without `data_dir` used `./data`.
        // Such a deployment keeps that directory; otherwise it would start empty after the upgrade.
        let earlier = Config::default().data_dir;
        if set.len() == 1
            && (has_own_file || sources.file.is_none())
            && (is_used(&earlier) || (is_new_volume(&earlier) && !is_used(self.data_dir())))
        {
            self.data_dir = earlier;
        } else if let Some(root) = sources.image_root() {
            self.use_old_volume(root);
        }
    }

    /// Refuses to create data that would be lost with the container, although a volume is mounted
    /// for it. Existing data still starts, with a finding.
    pub(crate) fn check_volume(&self) -> Result<(), String> {
        let Some(volume) = self.unused_volume.as_ref().filter(|_| !is_used(self.data_dir())) else {
            return Ok(());
        };
        let user = rustix::process::geteuid().as_raw();
        Err(format!(
            "user {user} cannot write to the volume at {}, so messages would be lost when the \
             container is removed. Run `chown {user}` on its host directory and mount it \
             read-write, or mount a volume at {data}. For disposable data, set \
             ISTHMUS__DATA_DIR={data}",
            volume.display(),
            data = self.data_dir().display(),
        ))
    }

    /// A service that has changed only its image keeps no volume but the old broker's.
    fn use_old_volume(&mut self, root: &Path) {
        let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).unwrap_or_default();
        let mut volumes = OLD_VOLUMES.iter().map(|path| root.join(path));
        let existing = volumes.clone().find(|volume| is_used(&volume.join(SUBDIRECTORY)));
        let is_default_kept = is_kept(&mounts, self.data_dir());
        let mounted = volumes.find(|volume| !is_default_kept && is_kept(&mounts, volume));
        let Some(volume) = existing.or(mounted) else { return };
        let directory = volume.join(SUBDIRECTORY);
        let is_usable = directory.exists() || access(&volume, Access::WRITE_OK).is_ok();
        if is_usable && !is_used(self.data_dir()) {
            self.data_dir = directory;
        } else if !is_default_kept {
            self.unused_volume = Some(volume);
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

/// Whether a volume that outlives the container is mounted at `path`.
fn is_kept(mountinfo: &str, path: &Path) -> bool {
    let source = mountinfo.lines().rev().find_map(|line| {
        let mut fields = line.split(' ').skip(3);
        fields.next().filter(|_| fields.next().map(Path::new) == Some(path))
    });
    // Container engines name anonymous volumes with 64 hexadecimal digits.
    let is_anonymous = |source: &str| {
        let name = source.trim_end_matches("/_data").rsplit('/').next().unwrap_or_default();
        name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    source.is_some_and(|source| !is_anonymous(source))
}

fn is_used(path: &Path) -> bool {
    has_lock_file(path) || has_started(path)
}

/// An unreadable directory counts too, so that the start reports it.
fn is_new_volume(path: &Path) -> bool {
    let mut files = path.read_dir().into_iter().flatten().flatten();
    path.is_dir() && files.all(|file| file.file_name() == "lost+found")
}
