//! Which configuration a start plans: the named one, or the one that the image finds.

use std::path::{Path, PathBuf};

use isthmus_migrate::{Files, rabbitmq};

use super::record::Record;
use crate::config::{Config, Sources};
use crate::data_dir::has_started;

/// The value of `source.path` that makes a data directory forget its source.
pub(super) const NONE: &str = "none";

/// Below the image's root.
pub(super) const RABBITMQ: &str = "etc/rabbitmq";
const MOSQUITTO: [&str; 2] = ["mosquitto/config/mosquitto.conf", "etc/mosquitto/mosquitto.conf"];

/// The source of this start, if it has one.
///
/// # Errors
/// If the data directory's source is missing: its users could then reach listeners that the source
/// keeps closed or restricted.
pub(super) fn choose(
    config: &Config,
    sources: &Sources,
    files: &Files<'_>,
) -> Result<Option<Record>, String> {
    let named = &config.source.path;
    if named == Path::new(NONE) {
        return Ok(None);
    }
    if super::is_named(config) {
        let path = std::path::absolute(named).map_err(|error| format!("source.path: {error}"))?;
        return Ok(Some(Record { path, is_automatic: false }));
    }
    let mounted = sources.image_root().map(|root| mounted(root, files)).unwrap_or_default();
    if has_started(config.data_dir()) {
        return match Record::read(config.data_dir())? {
            Some(last) if !(last.is_automatic && mounted.contains(&last.path)) => Err(format!(
                "the data directory {} was last started from {}. Provide that configuration again \
                 (--from PATH), or start without it and its restrictions: --from none, or \
                 ISTHMUS__SOURCE__PATH=none",
                config.data_dir().display(),
                last.path.display(),
            )),
            last => Ok(last),
        };
    }
    match &mounted[..] {
        _ if sources.own_file().is_some() => Ok(None),
        [] => Ok(None),
        [path] => Ok(Some(Record { path: path.clone(), is_automatic: true })),
        [one, other, ..] => Err(format!(
            "both {} and {} configure a broker; select one with ISTHMUS__SOURCE__PATH",
            one.display(),
            other.display()
        )),
    }
}

/// The configurations at the usual paths of other images.
pub(super) fn mounted(root: &Path, files: &Files<'_>) -> Vec<PathBuf> {
    // One that cannot be read counts, so that the start reports it.
    let mosquitto = MOSQUITTO.iter().map(|path| root.join(path));
    let mosquitto = mosquitto.filter(|path| path.try_exists().unwrap_or(true));
    let rabbitmq = Some(root.join(RABBITMQ)).filter(|it| rabbitmq::is_customised(it, files));
    rabbitmq.into_iter().chain(mosquitto).collect()
}
