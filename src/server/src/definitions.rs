//! Imports the definitions file that the configuration names.

pub(crate) mod aws;

use std::fs;
use std::path::Path;

use isthmus_admin::{Api, ApiError};
use isthmus_cli::complain;
use isthmus_definitions::{Document, LeftOut, paused_kind, preview};

use crate::config::Config;
use crate::data_dir::has_started;

/// How many definitions that were left out are logged one by one.
const LOGGED_MAX: usize = 100;

/// How many of them the summary names.
const NAMED_MAX: usize = 5;

/// The content of `definitions.file`. It is read at the start: a node that takes over later must
/// not find out only then that the file cannot be read.
pub(crate) struct Definitions {
    file: String,
    /// `None` if no file is configured, or it is ignored.
    json: Option<Vec<u8>>,
}

/// The definitions cannot be imported.
#[derive(Debug, thiserror::Error)]
#[error("definitions.file {file}: {why}")]
pub(crate) struct DefinitionsError {
    file: String,
    why: String,
}

impl Definitions {
    /// Reads `definitions.file`, if it is set.
    ///
    /// # Errors
    /// If it cannot be read or is not JSON, at the first start. A mistake in the file, or a file that has
    /// gone, must not keep a node with data from starting again.
    pub(crate) fn read(config: &Config) -> Result<Definitions, DefinitionsError> {
        let path = &config.definitions.file;
        let file = path.display().to_string();
        if path.as_os_str().is_empty() {
            return Ok(Definitions { file, json: None });
        }
        let read = fs::read(path).map_err(|error| error.to_string());
        let checked = read.and_then(|json| match Document::parse(&json) {
            Ok(_) => Ok(json),
            Err(error) => Err(error.to_string()),
        });
        match checked {
            Ok(json) => Ok(Definitions { file, json: Some(json) }),
            Err(why) if has_started(config.data_dir()) => {
                tracing::error!(
                    file,
                    error = why,
                    "definitions not imported: cannot read the file; starting with the existing ones"
                );
                Ok(Definitions { file, json: None })
            }
            Err(why) => Err(DefinitionsError { file, why }),
        }
    }

    /// Logs what a new broker would skip, and prints the flags that it would disable.
    pub(crate) fn log_preview(&self, config: &Config) {
        let Some(json) = &self.json else { return };
        // It was read before: there is nothing wrong with the file itself.
        let Ok(document) = Document::parse(json) else { return };
        // Not logged: `check --strict` would then fail for the export of any upgraded broker.
        for flag in document.disabled_behaviours() {
            let (file, name) = (&self.file, flag.name());
            complain(&format_args!("warning: {file} would disable the behaviour flag {name}"));
        }
        let left_out = left_out(document, config).unwrap_or_default();
        for one in left_out.iter().take(LOGGED_MAX) {
            let (object, reason, action) = (one.described(), &one.reason, &one.action);
            tracing::warn!(file = self.file, object, reason, action, "definition would be skipped");
        }
        if left_out.len() > LOGGED_MAX {
            let not_logged = left_out.len() - LOGGED_MAX;
            tracing::warn!(file = self.file, not_logged, "more definitions would be skipped");
        }
    }

    /// Imports the definitions, unless the same file was imported last time, and logs what was left
    /// out.
    ///
    /// # Errors
    /// If the broker is stopping or does not lead.
    pub(crate) async fn import(&self, api: &Api) -> Result<(), DefinitionsError> {
        let Some(json) = &self.json else { return Ok(()) };
        let importing = async { Ok(api.definitions()?.import_once(json).await?) };
        let imported = importing.await.map_err(|error: ApiError| DefinitionsError {
            file: self.file.clone(),
            why: error.to_string(),
        })?;
        match imported {
            Some(left_out) if left_out.is_empty() => {
                tracing::info!(file = self.file, "definitions imported");
            }
            Some(left_out) => self.log(&left_out),
            None => {}
        }
        Ok(())
    }

    fn log(&self, left_out: &[LeftOut]) {
        let mut objects: Vec<String> =
            left_out.iter().take(NAMED_MAX).map(LeftOut::described).collect();
        if left_out.len() > NAMED_MAX {
            objects.push("and others".to_owned());
        }
        tracing::warn!(
            file = self.file,
            left_out = left_out.len(),
            objects = objects.join("; "),
            "not all definitions were imported"
        );
        for one in left_out.iter().take(LOGGED_MAX) {
            let (object, reason, action) = (one.described(), &one.reason, &one.action);
            tracing::warn!(object, reason, action, "definition skipped");
        }
        if left_out.len() > LOGGED_MAX {
            let file = &self.file;
            tracing::warn!(
                file,
                not_logged = left_out.len() - LOGGED_MAX,
                "more definitions were skipped; import the file with POST /api/definitions to \
                 list all"
            );
        }
    }
}

/// What a new broker with `config` would leave out of `document`. Bridges and upstreams are imported,
/// although paused.
pub(crate) fn left_out(
    document: Document,
    config: &Config,
) -> Result<Vec<LeftOut>, isthmus_definitions::Error> {
    let check_aws = |sections: &_| aws::preview(config, sections);
    let mut left_out = preview(document, &config.amqp.default_vhost, &check_aws)?;
    left_out.retain(|one| paused_kind(one).is_none());
    Ok(left_out)
}

/// The administrator whom the file brings at the first start, if it does.
pub(crate) fn administrator(file: &Path) -> Option<String> {
    if file.as_os_str().is_empty() {
        return None;
    }
    Document::parse(&fs::read(file).ok()?).ok()?.administrator()
}
