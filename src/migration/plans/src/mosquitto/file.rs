//! Reads `mosquitto.conf` and its `include_dir`.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use super::keys::KEYS;
use crate::conf::Entry;
use crate::conf::placeholders::{Blocks, RENDER, Syntax};
use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

/// The entries of all files, in the order in which Mosquitto reads them.
pub(super) struct Config {
    pub(super) entries: Vec<Entry>,
    /// The main file. Paths are looked up beside it.
    pub(super) main: SourceFile,
    /// Whether a part could not be read. It might restrict clients.
    pub(super) is_incomplete: bool,
}

impl Config {
    /// The file that `entry` names. A copy's only `acl` cannot stand for both `/a/acl` and `/b/acl`.
    pub(super) fn find(&self, entry: &Entry, files: &Files<'_>) -> Option<PathBuf> {
        let named = entry.text()?;
        let found = files.find(named, &self.main)?;
        let is_other_file = |other: &str| {
            Path::new(other) != Path::new(named)
                && files.find(other, &self.main).as_ref() == Some(&found)
        };
        let keys = [entry.key.as_str(), "acl_file", "password_file"];
        let alike = self.entries.iter().filter(|other| keys.contains(&other.key.as_str()));
        let is_ambiguous = alike.filter_map(Entry::text).any(is_other_file);
        (!is_ambiguous).then_some(found)
    }
}

struct Reader<'a> {
    config: Config,
    files: &'a Files<'a>,
    plan: &'a mut Plan,
    seen: HashSet<PathBuf>,
}

/// Without a main file, `found` is the content of an `include_dir`.
pub(super) fn read(
    found: &[SourceFile],
    files: &Files<'_>,
    plan: &mut Plan,
) -> Result<Config, Error> {
    let named = found.iter().find(|file| file.name().starts_with("mosquitto.conf"));
    let main = named.or(found.first());
    let main = main.ok_or_else(|| Error::new(Origin::whole("mosquitto.conf"), "not found"))?;
    let config = Config { entries: Vec::new(), main: main.clone(), is_incomplete: false };
    let mut reader = Reader { config, files, plan, seen: HashSet::new() };
    reader.read(main, true)?;
    for file in found {
        if named.is_none() && file.name().ends_with(".conf") {
            reader.read(file, true)?;
        } else if !reader.seen.contains(&file.path) {
            let detail = format!("is not planned, because {} does not include it", main.name());
            reader.plan.advise(file.origin(), file.name(), detail);
        }
    }
    Ok(reader.config)
}

/// Mosquitto reads only the first word of a number or a boolean, but the whole line of a name.
fn without_comment<'v>(key: &str, value: &'v str) -> &'v str {
    let is_name =
        ["password", "username", "clientid", "topic"].iter().any(|end| key.ends_with(end));
    match value.split_once(char::is_whitespace) {
        Some((word, rest))
            if rest.trim_start().starts_with('#')
                && (word.parse::<bool>().is_ok() || !is_name && word.parse::<i64>().is_ok()) =>
        {
            word
        }
        _ => value,
    }
}

impl Reader<'_> {
    fn read(&mut self, file: &SourceFile, may_include: bool) -> Result<(), Error> {
        if !self.seen.insert(file.path.clone()) {
            return Ok(());
        }
        let mut blocks = Blocks::default();
        for (line, number) in file.text.lines().zip(1..) {
            let line = Syntax::Shell.fill(line, self.files, str::to_owned);
            let (line, origin) = (line.trim(), file.line(number));
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if line.contains('\0') {
                return Err(Error::new(origin, "not a text file"));
            }
            if blocks.is_directive(line) {
                self.config.is_incomplete = true;
                self.plan.note(Outcome::Manual, origin, "template", RENDER);
                continue;
            }
            let (key, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            let mut entry =
                Entry::new(key, without_comment(key, value.trim()), origin, Syntax::Shell);
            entry.problem = blocks.problem().or(entry.problem);
            if let Some(prefix) = ["plugin_opt", "auth_opt"].iter().find(|p| key.starts_with(**p)) {
                entry.key = (*prefix).to_owned();
            }
            KEYS.check(&mut entry);
            // As in Mosquitto, included files cannot include others, so there are no cycles.
            let included = match entry.key == "include_dir" && may_include {
                true => self.included(&entry, file),
                false => Vec::new(),
            };
            self.config.entries.push(entry);
            for path in included {
                self.read(&self.files.read(&path)?, false)?;
            }
        }
        Ok(())
    }

    fn included(&mut self, entry: &Entry, from: &SourceFile) -> Vec<PathBuf> {
        let directory = entry.text().and_then(|named| self.files.find_directory(named, from));
        let Some(mut paths) = directory.and_then(|path| self.files.list_files(&path).ok()) else {
            self.config.is_incomplete = true;
            let detail = "no client gets permissions, because the directory was not found and may \
                          restrict them; copy it next to this file";
            entry.say(Outcome::Manual, detail);
            return Vec::new();
        };
        // A template such as `mosquitto.conf.tpl` includes templates.
        let own = from.name().find(".conf").map_or(".conf", |at| &from.name()[at..]);
        paths.retain(|path| {
            let name = path.to_string_lossy();
            name.ends_with(".conf") || name.ends_with(own)
        });
        paths.sort_by_cached_key(|path| path.to_string_lossy().to_lowercase());
        entry.say(Outcome::Same, format!("its files are planned: {}", paths.len()));
        paths
    }
}
