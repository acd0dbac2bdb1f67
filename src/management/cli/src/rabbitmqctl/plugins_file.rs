//! RabbitMQ's `enabled_plugins`, which selects the listeners of a container's next start.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;

use isthmus_migrate::rabbitmq::{describe_plugin, listed_plugins};
use isthmus_migrate::{Outcome, SourceFile};

use super::failure::{Code, Failure};

/// Adds `enabled`, after removing the plugins that `is_removed` selects. Returns whether the file
/// has changed.
pub(super) fn update(
    path: &Path,
    enabled: &[String],
    is_removed: &dyn Fn(&String) -> bool,
) -> Result<bool, Failure> {
    for plugin in enabled {
        let (outcome, detail) = describe_plugin(plugin);
        if outcome > Outcome::Changed || !plugin.starts_with("rabbitmq_") {
            return Err(Code::Software.with(format!("{plugin} is not available: {detail}")));
        }
    }
    let failed = |error| Code::Software.with(format!("{}: {error}", path.display()));
    let (before, exists) = match isthmus_text::read_text(path) {
        Ok(text) => {
            let listed = listed_plugins(&SourceFile::new(path.to_owned(), &text));
            (BTreeSet::from_iter(listed.map_err(|error| Code::Software.with(error))?), true)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => (BTreeSet::new(), false),
        Err(error) => return Err(failed(error)),
    };
    let kept = before.iter().filter(|plugin| !is_removed(plugin));
    let after: BTreeSet<String> = kept.chain(enabled).cloned().collect();
    if after == before {
        return Ok(false);
    }
    // In place, because the file itself may be a mount.
    let file = File::options().write(true).truncate(true).create(!exists).open(path);
    let text = format!("[{}].\n", Vec::from_iter(after).join(","));
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(failed)?;
    Ok(true)
}
