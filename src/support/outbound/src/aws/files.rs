//! AWS's shared `config` and `credentials` files, read as botocore reads them.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use crate::{Network, isolation};

/// The keys of a section. A nested key is written `PARENT.KEY`.
pub(super) type Section = BTreeMap<String, String>;

/// Both files.
#[derive(Default)]
pub(super) struct Files {
    /// By their headers, such as `profile prod`.
    config: BTreeMap<String, Section>,
    credentials: BTreeMap<String, Section>,
    /// The paths, and why a file was not read; for errors.
    pub(super) places: String,
}

impl Files {
    /// A file that cannot be opened counts as empty.
    pub(super) fn read(network: &Network) -> Result<Files, String> {
        if isolation::is_enabled() {
            return Ok(Files::default());
        }
        let mut places = Vec::new();
        let mut read = |variable: &str, default: &str| {
            let path = expand_home(network, network.variable(variable).unwrap_or(default));
            let text = isthmus_text::read_text(&path);
            places.push(match &text {
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    return Err(format!("{}, {error}", path.display()));
                }
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    format!("{} ({error})", path.display())
                }
                _ => path.display().to_string(),
            });
            let sections = parse(&text.unwrap_or_default());
            sections.map_err(|problem| format!("{}, {problem}", path.display()))
        };
        let config = read("AWS_CONFIG_FILE", "~/.aws/config")?;
        let credentials = read("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")?;
        Ok(Files { config, credentials, places: places.join(" or ") })
    }

    /// The section `[KIND NAME]` of the `config` file.
    pub(super) fn section(&self, kind: &str, name: &str) -> Option<&Section> {
        self.config.iter().find_map(|(header, section)| {
            let rest = header.strip_prefix(kind)?.strip_prefix(char::is_whitespace)?;
            (rest.trim().trim_matches(['"', '\'']) == name).then_some(section)
        })
    }

    /// What the `config` file and the `credentials` file say about a profile.
    pub(super) fn parts(&self, name: &str) -> [Option<&Section>; 2] {
        let default = || self.config.get(name).filter(|_| name == "default");
        [self.section("profile", name).or_else(default), self.credentials.get(name)]
    }

    /// A profile's keys from both files. Those of the `credentials` file win.
    pub(super) fn profile(&self, name: &str) -> Option<Section> {
        let parts = self.parts(name);
        let keys = parts.iter().flatten().flat_map(|part| Section::clone(part));
        parts.iter().any(Option::is_some).then(|| keys.collect())
    }

    pub(super) fn existing_profile(&self, name: &str) -> Result<Section, String> {
        let profile = self.profile(name);
        profile.ok_or_else(|| format!("profile '{name}' does not exist in {}", self.places))
    }
}

/// The profile that the environment selects, if any.
pub(super) fn selected_profile(network: &Network) -> Option<&str> {
    network.variable("AWS_DEFAULT_PROFILE").or_else(|| network.variable("AWS_PROFILE"))
}

pub(super) fn expand_home(network: &Network, path: &str) -> PathBuf {
    let home = || network.variable("HOME").map(PathBuf::from).or_else(std::env::home_dir);
    let expanded = path.strip_prefix("~/").and_then(|rest| Some(home()?.join(rest)));
    expanded.unwrap_or_else(|| path.into())
}

/// Python's `configparser`, except that repeated sections are accepted. Errors do not quote the
/// line, which may hold a key.
pub fn parse(text: &str) -> Result<BTreeMap<String, Section>, String> {
    let mut sections = BTreeMap::<String, Section>::new();
    // The current header, and the last key with its indentation.
    let (mut header, mut last) = (None, None::<(String, usize)>);
    for (index, raw) in text.lines().enumerate() {
        let (line, indent) = (raw.trim(), raw.len() - raw.trim_start().len());
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        let invalid = |expected: &str| format!("line {}: expected {expected}", index + 1);
        let parent = last.as_ref().filter(|(_, outer)| indent > *outer).map(|(key, _)| key);
        let name = line.strip_prefix('[').and_then(|rest| rest.rsplit_once(']'));
        if let (None, Some((name, _))) = (parent, name) {
            sections.entry(name.to_owned()).or_default();
            (header, last) = (Some(name), None);
            continue;
        }
        let section = header.and_then(|name| sections.get_mut(name));
        let section = section.ok_or_else(|| invalid("a section, such as [default]"))?;
        if let Some(value) = parent.and_then(|key| section.get_mut(key)).filter(|v| !v.is_empty()) {
            value.extend(["\n", line]);
            continue;
        }
        let (key, value) = line.split_once(['=', ':']).ok_or_else(|| invalid("KEY = VALUE"))?;
        let (key, value) = (key.trim().to_ascii_lowercase(), value.trim().to_owned());
        match parent {
            Some(parent) => section.insert(format!("{parent}.{key}"), value),
            None => {
                last = Some((key.clone(), indent));
                section.insert(key, value)
            }
        };
    }
    Ok(sections)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_windows_editors_save_and_nested_keys() {
        let text = "[a b] ; note\r\n  Key: x = #y\r\n# comment\r\n  sts =\r\n    url = u\r\n[c]";
        let sections = parse(text).expect("valid");
        let keys: Vec<_> = sections["a b"].iter().map(|(k, v)| format!("{k}={v}")).collect();
        assert_eq!(keys, ["key=x = #y", "sts=", "sts.url=u"]);
        assert!(sections["c"].is_empty());
    }

    #[test]
    fn errors_name_the_line_and_do_not_quote_it() {
        assert_eq!(parse("[a]\nsecret").expect_err("no value"), "line 2: expected KEY = VALUE");
        assert!(parse("key = secret").expect_err("no section").starts_with("line 1: expected a"));
    }
}
