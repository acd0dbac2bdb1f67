//! A new data directory that gets its name only once it is complete.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

/// `DIR.partial`, which becomes `DIR`. It is removed if it is dropped before that.
#[derive(Debug)]
pub struct StagedDirectory {
    directory: PathBuf,
    partial: PathBuf,
    parent: PathBuf,
}

impl StagedDirectory {
    /// Stages `directory`, which must be an absolute path that is new or empty.
    ///
    /// # Errors
    /// `InvalidInput` if the path cannot be used, and errors of the operating system.
    pub fn create(directory: &Path) -> io::Result<StagedDirectory> {
        let shown = directory.display();
        let invalid = |what: String| Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        let (Some(name), Some(parent), true) =
            (directory.file_name(), directory.parent(), directory.is_absolute())
        else {
            return invalid(format!("directory must be an absolute path, not {shown}"));
        };
        if !parent.is_dir() {
            let parent = parent.display();
            return invalid(format!(
                "directory {shown}: {parent} is not a directory; create it first"
            ));
        }
        match fs::read_dir(directory).map(|mut entries| entries.next()) {
            Ok(Some(_)) => {
                return invalid(format!("directory {shown} is not empty; choose another"));
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return invalid(format!("directory {shown}: {error}"));
            }
            _ => {}
        }
        let mut partial = name.to_owned();
        partial.push(".partial");
        let (partial, parent) = (parent.join(partial), parent.to_owned());
        match fs::DirBuilder::new().mode(0o700).create(&partial) {
            Ok(()) => Ok(StagedDirectory { directory: directory.to_owned(), partial, parent }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => invalid(format!(
                "{} exists: another backup or salvage is running or was interrupted; if none is \
                 running, remove it",
                partial.display()
            )),
            Err(error) => Err(io::Error::other(format!("directory {shown}: {error}"))),
        }
    }

    /// Where to write the files.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.partial
    }

    /// Gives the directory its name, durably.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn complete(self) -> io::Result<()> {
        fs::rename(&self.partial, &self.directory)?;
        fs::File::open(&self.parent)?.sync_all()
    }
}

impl Drop for StagedDirectory {
    fn drop(&mut self) {
        // If that fails, the next attempt reports the directory.
        fs::remove_dir_all(&self.partial).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(directory: &Path) -> String {
        StagedDirectory::create(directory).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn only_a_new_or_empty_directory_is_staged() {
        let dir = std::env::temp_dir().join(format!("isthmus-backup-{}", std::process::id()));
        fs::create_dir_all(dir.join("empty")).expect("made");
        fs::create_dir_all(dir.join("full/file")).expect("made");
        fs::create_dir_all(dir.join("begun.partial")).expect("made");
        fs::write(dir.join("file"), "").expect("written");
        assert_eq!(refused(&dir.join("empty")), "");
        assert_eq!(refused(&dir.join("new")), "");
        assert!(refused(Path::new("relative/path")).contains("absolute path"));
        assert!(refused(Path::new("/")).contains("absolute path"));
        assert!(refused(&dir.join("full")).contains("is not empty"));
        assert!(refused(&dir.join("none/new")).contains("create it first"));
        assert!(refused(&dir.join("begun")).contains("was interrupted"));
        assert!(refused(&dir.join("file")).contains("file: "));
        fs::remove_dir_all(&dir).expect("removed");
    }
}
