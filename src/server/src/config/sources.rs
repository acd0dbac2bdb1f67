//! The sources of settings, and problems with them.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use toml::de::{DeTable, DeValue};

use super::keys::Keys;
use super::secret_file;
use super::value::Value;

/// The prefix of environment variables that set keys.
const ENVIRONMENT_PREFIX: &str = "ISTHMUS__";

/// Names a file with the defaults of an image. The configuration file overrides them key by key.
const DEFAULTS_VARIABLE: &str = "ISTHMUS_CONFIG_DEFAULTS";

/// Everything a configuration is loaded from, beside the defaults.
#[derive(Clone, Default)]
pub(crate) struct Sources {
    /// Another broker's configuration, and the settings that are planned from it.
    pub(crate) plan: Option<(PathBuf, String)>,
    /// The configuration file, if one was named.
    pub(crate) file: Option<PathBuf>,
    /// The environment.
    pub(crate) environment: Vec<(OsString, OsString)>,
    /// `--data-dir`
    pub(crate) data_dir: Option<PathBuf>,
    /// The temporary data directory of `--ephemeral`.
    pub(crate) ephemeral_dir: Option<PathBuf>,
    /// Each `--set KEY=VALUE`.
    pub(crate) set: Vec<String>,
}

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Nobody set it.
    Default,
    /// A file, and the line in it if the problem has one.
    File(PathBuf, Option<usize>),
    /// An environment variable.
    Environment(String),
    /// An option of the command line.
    Option(&'static str),
    /// Another broker's configuration as a whole.
    Source,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path, Some(line)) => write!(f, "{}:{line}", path.display()),
            Self::File(path, None) => write!(f, "{}", path.display()),
            Self::Environment(name) => f.write_str(name),
            Self::Option(name) => f.write_str(name),
            Self::Source => f.write_str("source"),
        }
    }
}

/// A problem with the configuration: where it is, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) struct Problem {
    /// Where the value came from.
    pub(crate) origin: Origin,
    /// The key; empty if the source cannot be read at all.
    pub(crate) key: String,
    /// What is wrong.
    pub(crate) message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.key.is_empty() {
            write!(f, "{}: {}", self.origin, self.message)
        } else {
            write!(f, "{}: {}: {}", self.origin, self.key, self.message)
        }
    }
}

/// A key with a value from one source.
#[derive(Debug)]
pub(super) struct Entry {
    /// The key's path; not necessarily a known one.
    pub(super) key: String,
    /// Its value.
    pub(super) value: Value,
    /// Where it came from.
    pub(super) origin: Origin,
}

impl Entry {
    /// A problem with this entry.
    pub(super) fn problem(&self, message: String) -> Problem {
        Problem { origin: self.origin.clone(), key: self.key.clone(), message }
    }
}

impl Sources {
    /// The file with the defaults of an image, if there is one.
    pub(super) fn defaults_file(&self) -> Option<&Path> {
        self.path_in(DEFAULTS_VARIABLE)
    }

    /// The value of a variable, unless it is empty.
    pub(super) fn path_in(&self, variable: &str) -> Option<&Path> {
        let (_, path) = self.environment.iter().find(|(name, _)| name == variable)?;
        (!path.is_empty()).then(|| Path::new(path))
    }

    /// Reads every source: the entries in the order in which later ones win, and what could not
    /// be read.
    pub(super) fn read(&self, keys: &Keys) -> (Vec<Entry>, Vec<Problem>) {
        let mut entries = Vec::new();
        let mut problems = Vec::new();
        let mut read = |path: &Path, text| read_file(path, text, keys, &mut entries, &mut problems);
        if let Some(path) = self.defaults_file() {
            read(path, None);
        }
        let files = match &self.plan {
            // The image's listeners would open what the source keeps closed.
            Some((path, settings)) => {
                read(path, Some(settings));
                [self.own_file().map(Path::to_owned), None]
            }
            None => [self.file.clone(), self.image_listeners()],
        };
        files.iter().flatten().for_each(|path| read(path, None));
        self.read_environment(keys, &mut entries, &mut problems);
        self.read_options(&mut entries, &mut problems);
        (entries, problems)
    }

    /// Variables with one underscore where two are needed. They are no error: other programs may
    /// set them for themselves.
    pub(super) fn ignored(&self, keys: &Keys) -> Vec<Problem> {
        let prefix = ENVIRONMENT_PREFIX.trim_end_matches('_');
        let names = self.environment.iter().filter_map(|(name, _)| name.to_str());
        let ignored = names.filter_map(|name| {
            let rest = name.strip_prefix(prefix)?.strip_prefix('_')?;
            if rest.starts_with('_') {
                return None;
            }
            let meant = rest.to_ascii_lowercase();
            let plain = |path: &str| path.replace('.', "_");
            let key = keys.paths().find(|path| plain(path) == plain(&meant.replace("__", "_")))?;
            let right = key.to_ascii_uppercase().replace('.', "__");
            Some(Problem {
                origin: Origin::Environment(name.to_owned()),
                key: String::new(),
                message: format!("has no effect; write {ENVIRONMENT_PREFIX}{right}"),
            })
        });
        ignored.collect()
    }

    fn read_environment(&self, keys: &Keys, entries: &mut Vec<Entry>, problems: &mut Vec<Problem>) {
        let mut ours: Vec<_> = self
            .environment
            .iter()
            .filter_map(|(name, value)| Some((name.to_str()?, value)))
            .filter(|(name, _)| name.starts_with(ENVIRONMENT_PREFIX))
            .collect();
        // The environment has no order of its own; problems should come in the same one each time.
        ours.sort_unstable();
        let key_of =
            |name: &str| name[ENVIRONMENT_PREFIX.len()..].to_ascii_lowercase().replace("__", ".");
        for &(name, value) in &ours {
            // Keys that end in `_file` themselves, such as `auth.secret_file`, take the path.
            let twin = name.strip_suffix(secret_file::SUFFIX).filter(|twin| {
                twin.starts_with(ENVIRONMENT_PREFIX)
                    && !keys.is_key(&key_of(name))
                    && keys.is_key(&key_of(twin))
            });
            let text = match twin {
                Some(twin) if ours.iter().any(|(other, _)| *other == twin) => {
                    Err(format!("{twin} is set too; set only one of them"))
                }
                Some(_) => secret_file::read(Path::new(value)),
                None => value.to_str().map(str::to_owned).ok_or_else(|| "must be UTF-8".to_owned()),
            };
            let (key, origin) =
                (key_of(twin.unwrap_or(name)), Origin::Environment(name.to_owned()));
            match text {
                Ok(text) => entries.push(Entry { key, value: Value::Given(text), origin }),
                Err(message) => problems.push(Problem { origin, key, message }),
            }
        }
    }

    fn read_options(&self, entries: &mut Vec<Entry>, problems: &mut Vec<Problem>) {
        if let Some(path) = &self.data_dir {
            let origin = Origin::Option("--data-dir");
            let key = "data_dir".to_owned();
            match path.to_str() {
                Some(text) => {
                    entries.push(Entry { key, value: Value::Given(text.to_owned()), origin })
                }
                None => problems.push(Problem { origin, key, message: "must be UTF-8".to_owned() }),
            }
        }
        for pair in &self.set {
            let origin = Origin::Option("--set");
            match pair.split_once('=') {
                Some((key, text)) => entries.push(Entry {
                    key: key.trim().to_owned(),
                    value: Value::Given(text.trim().to_owned()),
                    origin,
                }),
                None => problems.push(Problem {
                    origin,
                    key: pair.clone(),
                    message: "has no value; write KEY=VALUE".to_owned(),
                }),
            }
        }
    }
}

/// `planned` stands for the content of a file that is not TOML.
fn read_file(
    path: &Path,
    planned: Option<&String>,
    keys: &Keys,
    entries: &mut Vec<Entry>,
    problems: &mut Vec<Problem>,
) {
    let mut fail = |line, message| {
        let origin = Origin::File(path.to_owned(), line);
        problems.push(Problem { origin, key: String::new(), message });
    };
    let text = match planned.cloned().map_or_else(|| isthmus_text::read_text(path), Ok) {
        Ok(text) => text,
        Err(error) => return fail(None, format!("cannot be read: {error}")),
    };
    match DeTable::parse(&text) {
        Ok(table) => {
            let mut walk =
                Walk { path, text: &text, has_lines: planned.is_none(), keys, entries, problems };
            walk.table(table.get_ref(), "");
        }
        Err(error) => {
            let line = error.span().map(|span| line_of(&text, span.start));
            // Only the message: the error's own display would quote the line.
            let message = || error.message().replace('\n', "; ");
            let unquoted = line.and_then(|line| unquoted(text.lines().nth(line - 1)?));
            fail(line, unquoted.unwrap_or_else(message));
        }
    }
}

/// Flattens the tables of a file into entries with key paths.
struct Walk<'a> {
    path: &'a Path,
    text: &'a str,
    /// Whether the lines of `text` are those of `path`.
    has_lines: bool,
    keys: &'a Keys,
    entries: &'a mut Vec<Entry>,
    problems: &'a mut Vec<Problem>,
}

impl Walk<'_> {
    /// Flattens `table`, which stands at `prefix`: empty, or a section followed by a dot.
    /// Recursion is bounded: only known sections are entered.
    fn table(&mut self, table: &DeTable<'_>, prefix: &str) {
        // The parser's map is sorted by name; problems read better in the order of the file.
        let mut items: Vec<_> = table.iter().collect();
        items.sort_by_key(|(name, _)| name.span().start);
        for (name, value) in items {
            let key = format!("{prefix}{}", name.get_ref());
            let line = line_of(self.text, name.span().start);
            let origin = Origin::File(self.path.to_owned(), self.has_lines.then_some(line));
            match value.get_ref() {
                DeValue::Table(inner) if self.keys.is_section(&key) => {
                    self.table(inner, &format!("{key}."));
                }
                DeValue::Table(inner)
                    if !inner.is_empty() && super::elsewhere::has_hints_in(&key) =>
                {
                    self.table(inner, &format!("{key}."));
                }
                DeValue::Table(_) if !self.keys.is_key(&key) => {
                    let message = self.keys.unknown_section(&key);
                    self.problems.push(Problem { origin, key, message });
                }
                _ if self.keys.is_section(&key) => {
                    let message = format!("is a section; write [{key}] with its keys below");
                    self.problems.push(Problem { origin, key, message });
                }
                value => self.entries.push(Entry { key, value: Value::from_toml(value), origin }),
            }
        }
    }
}

/// Help for a line that TOML cannot read because its text has no quotes, like `amqp = [::1]:5672`.
/// The value is not repeated: it may be a secret.
fn unquoted(line: &str) -> Option<String> {
    // Such as one whose key was given before: it is right by itself.
    if DeTable::parse(line).is_ok() {
        return None;
    }
    let (key, value) = line.split_once('=')?;
    let (key, value) = (key.trim(), value.trim());
    let is_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    if key.is_empty() || !key.chars().all(is_key) || value.starts_with(['"', '\'', '{']) {
        return None;
    }
    let word = value.split(['#', ' ']).next().unwrap_or_default();
    if ["true", "false"].contains(&&*word.to_ascii_lowercase()) {
        return Some(format!("{key}: write true or false in lowercase"));
    }
    // A list that goes on in the next line, or whose members lack quotes.
    let is_list = value.starts_with('[') && !value.contains("]:");
    Some(match is_list {
        true => format!("{key}: the texts in a list need quotes, and commas between them"),
        false => format!("{key}: the value needs quotes, like {key} = \"…\""),
    })
}

/// The line, counted from 1, of the byte at `offset`.
fn line_of(text: &str, offset: usize) -> usize {
    let before = &text.as_bytes()[..offset.min(text.len())];
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}
