//! Finds and reads the files of a RabbitMQ node.

use std::collections::HashSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::definitions::{self, Object};
use super::keys::KEYS;
use super::{advanced, file, installed};
use crate::conf::{Entry, last};
use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

const INCLUDE_DEPTH_MAX: usize = 10;

/// The keys that name definitions.
const DEFINITIONS: [&str; 3] =
    ["load_definitions", "management.load_definitions", "definitions.local.path"];

/// In the order in which they are read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    Conf,
    Erlang,
    Plugins,
    Definitions,
}

pub(super) fn format(file: &SourceFile) -> Option<Format> {
    let lines = file.text.lines().map(str::trim);
    let mut lines =
        lines.filter(|line| !line.is_empty() && !line.starts_with(['#', '%'])).peekable();
    let (name, first) = (file.name(), lines.peek().copied().unwrap_or_default());
    let has = |words: &[&str]| words.iter().any(|word| file.text.contains(word));
    if name.starts_with("enabled_plugins") {
        return Some(Format::Plugins);
    }
    if name == "advanced.config"
        || name == "rabbitmq.config"
        || first.starts_with('[') && has(&["{rabbit", "{ rabbit"])
    {
        return Some(Format::Erlang);
    }
    if name == "definitions.json" {
        return Some(Format::Definitions);
    }
    let is_json = first.starts_with('{') && !first.starts_with("{{") && !first.starts_with("{%");
    if is_json {
        let words =
            ["\"rabbit_version\"", "\"vhosts\"", "\"vhost\"", "\"exchanges\"", "\"password_hash\""];
        return (has(&words) || name.starts_with("definitions")).then_some(Format::Definitions);
    }
    let keys: Vec<&str> =
        lines.take(50).map(|line| line.split_once('=').map_or("", |(key, _)| key.trim())).collect();
    let known = keys.iter().filter(|key| KEYS.group(key).is_some()).count();
    (name.starts_with("rabbitmq.conf") || known * 2 > keys.len()).then_some(Format::Conf)
}

/// All that is known of a broker.
pub(super) struct Source {
    /// The first file, or the URL.
    pub(super) origin: Origin,
    pub(super) entries: Vec<Entry>,
    /// The enabled plugins, if they are known.
    pub(super) plugins: Option<Vec<(Origin, String)>>,
    pub(super) objects: Vec<Object>,
    /// Whether all settings that decide who may log in are known.
    pub(super) is_complete: bool,
    /// Whether it is read through the management API, which does not show the configuration.
    pub(super) is_running: bool,
    /// Whether definitions take the place of the default user.
    pub(super) has_definitions: bool,
    /// Whether a broker starts from the plan.
    pub(super) is_live: bool,
    seen: HashSet<PathBuf>,
}

impl Source {
    pub(super) fn new(origin: Origin) -> Source {
        Source {
            origin,
            entries: Vec::new(),
            plugins: None,
            objects: Vec::new(),
            is_complete: true,
            is_running: false,
            has_definitions: false,
            is_live: false,
            seen: HashSet::new(),
        }
    }

    /// The entry that counts for `key`.
    pub(super) fn get(&self, key: &str) -> Option<&Entry> {
        last(&self.entries, key)
    }

    /// The value of `key`, if it is set and known.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.text()
    }

    /// The entries that count for the keys `PARENT.NAME`, with their names.
    pub(super) fn below(&self, parent: &str) -> Vec<(&str, &Entry)> {
        let mut seen = HashSet::new();
        let mut found = Vec::new();
        for entry in self.entries.iter().rev() {
            let Some(name) = entry.key.strip_prefix(parent).and_then(|rest| rest.strip_prefix('.'))
            else {
                continue;
            };
            match seen.insert(name) {
                true => found.push((name, entry)),
                false => entry.say(Outcome::Same, "is overridden by a later line"),
            }
        }
        found.reverse();
        found
    }

    /// The virtual host of clients that name none.
    pub(super) fn default_vhost(&self) -> &str {
        self.text("default_vhost").filter(|name| is_name(name)).unwrap_or("/")
    }

    /// Retires the entries for `keys` and their parts, which `by` sets again.
    pub(super) fn replace(&mut self, keys: &[String], by: &SourceFile) {
        let keys: HashSet<&str> = keys.iter().map(String::as_str).collect();
        for entry in &mut self.entries {
            let ends = entry.key.match_indices('.').map(|(at, _)| at).chain([entry.key.len()]);
            if ends.into_iter().any(|end| keys.contains(&entry.key[..end])) {
                entry.say(Outcome::Same, format!("is overridden by {}", by.name()));
                entry.key.clear();
            }
        }
    }

    pub(super) fn read(
        found: &[SourceFile],
        files: &Files<'_>,
        plan: &mut Plan,
    ) -> Result<Source, Error> {
        let mut all: Vec<_> =
            found.iter().map(|file| (format(file).unwrap_or(Format::Conf), file.clone())).collect();
        let is_main = |file: &SourceFile| file.name().starts_with("rabbitmq.conf");
        let main = found.iter().find(|file| is_main(file));
        // Files of another environment, or `rabbitmq.conf.bak`, must not add their users or listeners.
        all.retain(|(format, file)| {
            let is_copy_of = |other: &SourceFile| {
                file.name()
                    .strip_prefix(other.name())
                    .is_some_and(|rest| rest.starts_with(['.', '~', '-']))
            };
            let is_usual = is_main(file)
                || file.name().starts_with("advanced.config")
                || *format > Format::Erlang;
            (is_usual || main.is_none()) && !found.iter().any(is_copy_of)
        });
        all.extend(main.map(|main| companions(main, files)).transpose()?.into_iter().flatten());
        all.sort_by_key(|(format, file)| (*format, !is_main(file)));
        let is_complete = main.is_some() || all.iter().any(|(format, _)| *format == Format::Conf);
        let source = Source::read_all(&all, is_complete, files, plan)?;
        for file in found.iter().filter(|file| !source.seen.contains(&file.path)) {
            let detail = "is not planned, because RabbitMQ does not read it; plan it separately if you need it";
            plan.advise(file.origin(), file.name(), detail);
        }
        Ok(source)
    }

    /// Reads files that are sorted by their format, and the definitions that they name.
    pub(super) fn read_all(
        all: &[(Format, SourceFile)],
        is_complete: bool,
        files: &Files<'_>,
        plan: &mut Plan,
    ) -> Result<Source, Error> {
        let (_, first) =
            all.first().ok_or_else(|| Error::new(Origin::whole("rabbitmq.conf"), "not found"))?;
        let is_live = files.disk.is_live();
        let mut source = Source { is_complete, is_live, ..Source::new(first.origin()) };
        let (settings, exports) =
            all.split_at(all.partition_point(|(format, _)| *format < Format::Definitions));
        for (format, file) in settings {
            source.read_file(*format, file, files, plan, 0)?;
        }
        if is_live {
            installed::follow_variables(&mut source, files, plan)?;
        }
        let mut paths = Vec::new();
        for entry in DEFINITIONS.into_iter().filter_map(|key| source.get(key)) {
            paths.push(named_definitions(entry, first, files, !exports.is_empty()));
        }
        let urls = ["definitions.https.url", "definitions.url"];
        source.has_definitions =
            !paths.is_empty() || urls.iter().any(|key| source.get(key).is_some());
        let mut paths = paths.concat();
        if paths.is_empty() {
            paths.extend(exports.iter().map(|(_, file)| file.path.clone()));
        }
        for path in paths {
            source.read_file(Format::Definitions, &files.read(&path)?, files, plan, 0)?;
        }
        Ok(source)
    }

    pub(super) fn has_read(&self, path: &Path) -> bool {
        self.seen.contains(path)
    }

    fn read_file(
        &mut self,
        format: Format,
        file: &SourceFile,
        files: &Files<'_>,
        plan: &mut Plan,
        depth: usize,
    ) -> Result<(), Error> {
        if !self.seen.insert(file.path.clone()) {
            return Ok(());
        }
        match format {
            Format::Erlang => advanced::read(file, files, self, plan)?,
            Format::Definitions => {
                self.has_definitions = true;
                self.objects.extend(definitions::read(file, files, plan)?);
            }
            Format::Plugins => {
                let file = advanced::filled(file, files);
                let plugins = self.plugins.get_or_insert_default();
                for term in advanced::members(&file)? {
                    let origin = file.at(term.offset(&file.text));
                    let name = term
                        .text()
                        .ok_or_else(|| Error::new(origin.clone(), "expected a plugin's name"))?;
                    plugins.push((origin, name.to_owned()));
                }
            }
            Format::Conf => {
                for entry in file::read(file, files)? {
                    let paths = if entry.key == "include" {
                        self.included(&entry, file, files, depth)
                    } else {
                        Vec::new()
                    };
                    self.entries.push(entry);
                    for path in paths {
                        self.read_file(format, &files.read(&path)?, files, plan, depth + 1)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// The files of `include FILE` or `include DIRECTORY/*SUFFIX`.
    fn included(
        &mut self,
        entry: &Entry,
        from: &SourceFile,
        files: &Files<'_>,
        depth: usize,
    ) -> Vec<PathBuf> {
        let paths =
            entry.text().filter(|_| depth < INCLUDE_DEPTH_MAX).and_then(|named| {
                match named.rsplit_once("/*") {
                    Some((directory, suffix)) => {
                        Some(listed(&files.find_directory(directory, from)?, suffix, files))
                    }
                    None => Some(vec![files.find(named, from)?]),
                }
            });
        match &paths {
            Some(_) => entry.say(Outcome::Same, "is planned; no file is read twice"),
            None => {
                self.is_complete = false;
                if entry.text().is_some() {
                    let detail = "was not found, or is nested too deeply; copy it next to this file and plan again";
                    entry.say(Outcome::Manual, detail);
                }
            }
        }
        paths.unwrap_or_default()
    }
}

/// The file that `entry` names, or the files of that directory.
fn named_definitions(
    entry: &Entry,
    from: &SourceFile,
    files: &Files<'_>,
    has_exports: bool,
) -> Vec<PathBuf> {
    let paths = entry.text().and_then(|named| match files.find(named, from) {
        Some(path) => Some(vec![path]),
        None => Some(listed(&files.find_directory(named, from)?, ".json", files)),
    });
    let (outcome, detail) = match paths {
        Some(_) => (Outcome::Same, "its objects are planned"),
        None if has_exports => {
            (Outcome::Changed, "was not found; the definitions in this folder are planned instead")
        }
        None => (
            Outcome::Manual,
            "was not found, so users and queues are missing; copy it next to this file and plan again",
        ),
    };
    entry.say(outcome, detail);
    paths.unwrap_or_default()
}

/// Whether a virtual host or an exchange can have this name.
pub(super) fn is_name(name: &str) -> bool {
    (1..=255).contains(&name.len()) && !name.contains(char::is_control)
}

pub(super) fn listed(directory: &Path, suffix: &str, files: &Files<'_>) -> Vec<PathBuf> {
    let mut paths = files.list_files(directory).unwrap_or_default();
    paths.retain(|path| path.to_string_lossy().ends_with(suffix));
    paths
}

/// An empty `rabbitmq.conf` for a folder that has `conf.d` and no main file. RabbitMQ reads the same
/// files with and without it.
pub(crate) fn implied_main_file(found: &[SourceFile], files: &Files<'_>) -> Option<SourceFile> {
    let folder = found.first()?.path.parent()?;
    let (folder, has_main) = match folder.ends_with("conf.d") {
        true => (folder.parent()?, false),
        false => {
            let is_main = |file: &SourceFile| {
                file.name().starts_with("rabbitmq.conf") || format(file) == Some(Format::Conf)
            };
            (folder, found.iter().any(is_main))
        }
    };
    let has_fragments = match files.disk.list(&folder.join("conf.d")) {
        Ok(paths) => paths.iter().any(|path| path.extension().is_some_and(|it| it == "conf")),
        // The plan then reports it.
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    };
    let path = folder.join("rabbitmq.conf");
    (has_fragments && !has_main && !files.disk.is_file(&path)).then(|| SourceFile::new(path, ""))
}

/// The files that RabbitMQ reads together with its main file.
fn companions(main: &SourceFile, files: &Files<'_>) -> Result<Vec<(Format, SourceFile)>, Error> {
    let beside = |name| main.path.with_file_name(name);
    if let Err(error) = files.disk.list(&beside("conf.d"))
        && error.kind() == ErrorKind::PermissionDenied
    {
        return Err(Error::new(Origin::whole(beside("conf.d").display()), error.to_string()));
    }
    let fragments =
        listed(&beside("conf.d"), ".conf", files).into_iter().map(|path| (Format::Conf, path));
    let others =
        [(Format::Erlang, beside("advanced.config")), (Format::Plugins, beside("enabled_plugins"))];
    let present = listed(&beside(""), "", files);
    let exists = |path: &PathBuf| files.disk.is_file(path) || present.contains(path);
    let all = fragments.chain(others.into_iter().filter(|(_, path)| exists(path)));
    all.map(|(format, path)| Ok((format, files.read(&path)?))).collect()
}
