//! Imports definitions at a node's start: those of `definitions.file`, and those planned from another
//! broker's configuration. Each is imported once, so a later change of leader reverts nothing.

pub(crate) mod aws;
mod standby;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Instant;

use bytes::Bytes;
use isthmus_admin::{Api, DefinitionsFile, FileOptions, FileOutcome, FileRole};
use isthmus_cli::complain;
use isthmus_definitions::{Document, LeftOut, paused_kind, preview};

pub(crate) use self::standby::with_route;
use crate::config::Config;
use crate::data_dir::has_started;
use crate::source::{Start, new_items_error};

/// How many definitions that were left out are logged one by one.
const LOGGED_MAX: usize = 100;

/// How many of them the summary names.
const NAMED_MAX: usize = 5;

/// What this node has read at its start, in the order of the import.
pub(crate) struct Definitions(Vec<File>);

struct File {
    /// Its path.
    file: String,
    json: Bytes,
    options: FileOptions,
    read_at: Instant,
    data_dir: PathBuf,
    /// Set once a leader has handled it, with the reason if it has refused it.
    objection: OnceLock<Option<String>>,
}

/// The definitions cannot be imported.
#[derive(Debug, thiserror::Error)]
#[error("cannot import {key} {file}: {why}")]
pub(crate) struct DefinitionsError {
    key: &'static str,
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
        let start = config.start.iter().filter(|start| start.objection.is_none());
        let mut files: Vec<File> = start.map(|start| File::planned(config, start)).collect();
        let path = &config.definitions.file;
        if path.as_os_str().is_empty() {
            return Ok(Definitions(files));
        }
        let read = fs::read(path).map_err(|error| error.to_string());
        let checked = read.and_then(|json| match Document::parse(&json) {
            Ok(_) => Ok(json),
            Err(error) => Err(error.to_string()),
        });
        let file = path.display().to_string();
        match checked {
            Ok(json) => files.push(File::new(config, path, json.into(), FileRole::File)),
            Err(why) if has_started(config.data_dir()) => tracing::error!(
                file,
                error = why,
                "definitions not imported: cannot read the file; starting with the existing ones"
            ),
            Err(why) => return Err(DefinitionsError { key: "definitions.file", file, why }),
        }
        Ok(Definitions(files))
    }

    /// Only those of a source that was planned again.
    pub(crate) fn reloaded(config: &Config, start: &Start) -> Definitions {
        Definitions(vec![File::planned(config, start)])
    }

    /// Logs what a new broker would skip, and prints what it would convert.
    pub(crate) fn log_preview(&self, config: &Config) {
        // A plan has its own report.
        let files = self.0.iter().filter(|file| file.options.role == FileRole::File);
        files.for_each(|file| file.log_preview(config));
    }

    /// Imports what no leader has imported since this node's start, and logs what was left out.
    ///
    /// # Errors
    /// If the broker is stopping or does not lead.
    pub(crate) async fn import(&self, api: &Api) -> Result<(), DefinitionsError> {
        for file in self.0.iter().filter(|file| !file.is_done()) {
            let key = if file.options.role == FileRole::File {
                "definitions.file"
            } else {
                "source.path"
            };
            let failed = |why| DefinitionsError { key, file: file.file.clone(), why };
            let imported = api.import_file(&file.request()).await;
            file.finish(&imported.map_err(|error| failed(error.to_string()))?);
            file.report(api);
        }
        Ok(())
    }

    /// Why the leader has refused those of the source.
    pub(crate) fn objection(&self) -> Option<&str> {
        self.0.iter().find_map(File::objection)
    }
}

impl File {
    fn new(config: &Config, path: &Path, json: Bytes, role: FileRole) -> File {
        let options = FileOptions {
            role,
            starts_bridges: config.definitions.start_bridges,
            node: u16::try_from(config.cluster.node).unwrap_or(u16::MAX),
            age_ms: 0,
            open_items: None,
            accepts_new_items: false,
        };
        File {
            file: path.display().to_string(),
            json,
            options,
            read_at: Instant::now(),
            data_dir: config.data_dir().to_owned(),
            objection: OnceLock::new(),
        }
    }

    fn planned(config: &Config, start: &Start) -> File {
        let mut file = File::new(config, &start.record.path, start.definitions.clone(), start.role);
        file.options.open_items = Some(start.accepted.items.clone());
        file.options.accepts_new_items = start.accepts_new_items;
        file
    }

    fn request(&self) -> DefinitionsFile {
        let age_ms = self.read_at.elapsed().as_millis() as u64;
        DefinitionsFile {
            json: self.json.clone(),
            options: FileOptions { age_ms, ..self.options.clone() },
        }
    }

    fn is_done(&self) -> bool {
        self.objection.get().is_some()
    }

    fn objection(&self) -> Option<&str> {
        self.objection.get()?.as_deref()
    }

    fn finish(&self, outcome: &FileOutcome) {
        let mut objection = None;
        match outcome {
            FileOutcome::Imported(left_out) if left_out.is_empty() => {
                tracing::info!(file = self.file, "definitions imported");
            }
            FileOutcome::Imported(left_out) => self.log(left_out),
            FileOutcome::Skipped => {
                tracing::info!(file = self.file, "no new definitions to import")
            }
            FileOutcome::HasNewItems => {
                let error =
                    new_items_error("the cluster's last import did not have them", &self.data_dir);
                tracing::error!(
                    file = self.file,
                    error,
                    "definitions not imported; keeping the existing ones"
                );
                objection = Some(error);
            }
        }
        self.objection.get_or_init(|| objection);
    }

    /// Raises the finding for a refusal.
    fn report(&self, api: &Api) {
        if let Some(objection) = self.objection() {
            api.set_source_error(Some(objection));
        }
    }

    fn log_preview(&self, config: &Config) {
        // It was read before: there is nothing wrong with the file itself.
        let Ok(document) = Document::parse(&self.json) else { return };
        // Not logged: `check --strict` would then fail for a file that is imported correctly.
        for notice in document.conversions() {
            complain(&format_args!("note: {} is from an earlier release: {notice}", self.file));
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
    let queues = aws::preview_queues(&document);
    let mut left_out = preview(document, &config.amqp.default_vhost, &check_aws)?;
    left_out.extend(queues);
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
