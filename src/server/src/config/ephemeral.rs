//! The defaults of `serve --ephemeral`.

use std::path::Path;

use super::sources::{Entry, Origin};
use super::volume::AutoSize;
use super::{ByteSize, Config, Problem, Sources};

impl Config {
    /// Applied before the sources, which can override these settings.
    pub(super) fn set_ephemeral_defaults(&mut self) {
        self.is_ephemeral = true;
        self.listeners.use_free_ports();
        // Temporary directories are often in memory, and shared by parallel tests.
        self.storage.reserve_bytes = AutoSize(Some(ByteSize(0)));
        self.alarms.disk_free = AutoSize(Some(ByteSize::mib(64)));
        self.shutdown.drain_s = 1;
    }

    /// Moves the data to `directory`, and reports the settings that expect it to last.
    pub(super) fn use_temporary_data(
        &mut self,
        directory: &Path,
        sources: &Sources,
        entries: &[Entry],
    ) -> Vec<Problem> {
        directory.clone_into(&mut self.data_dir);
        let is_image_default = |entry: &Entry| matches!(&entry.origin, Origin::File(path, _) if Some(&**path) == sources.defaults_file());
        let conflicts = entries.iter().filter(|entry| match entry.key.as_str() {
            "data_dir" => !is_image_default(entry),
            "storage.require_data" => self.storage.require_data,
            key => key.starts_with("cluster.") && self.cluster.is_on(),
        });
        let message = "conflicts with --ephemeral, which runs one node with temporary data; remove \
                       one of them";
        conflicts.take(1).map(|entry| entry.problem(message.to_owned())).collect()
    }
}
