//! The key file: one master key per line, in hex. The first is the current one.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_broker::storage::encryption::{KEY_BYTES, LocalMasterKey, Randomness, Secret};
use isthmus_text::{UTF_8, decode_as};

const BYTES_MAX: u64 = 64 << 10;

/// The keys in a key file.
pub(super) struct KeyFile {
    current: Secret,
    previous: Vec<Secret>,
}

impl KeyFile {
    /// # Errors
    /// What is wrong with the file. The message never has its content.
    pub(super) fn read(path: &Path) -> Result<KeyFile, String> {
        parse(&read_text_file(path)?).map_err(|what| format!("{}: {what}", path.display()))
    }

    /// The names of the keys, the current one first.
    pub(super) fn names(&self) -> Vec<String> {
        [&self.current].into_iter().chain(&self.previous).map(LocalMasterKey::name_of).collect()
    }

    pub(super) fn into_master_key(self) -> LocalMasterKey {
        LocalMasterKey::new(self.current, self.previous, Randomness::system())
    }
}

/// All keys in a file of this format.
///
/// # Errors
/// As [`KeyFile::read`].
pub(crate) fn read_keys(path: &Path) -> Result<Vec<Secret>, String> {
    KeyFile::read(path).map(|file| [vec![file.current], file.previous].concat())
}

/// Warns if all users of the machine can read the file. Access by a group is usual in containers.
pub(super) fn warn_if_public(setting: &str, path: &Path) {
    let mode = path.metadata().map_or(0, |metadata| metadata.permissions().mode() & 0o777);
    if mode & 0o004 != 0 {
        let path = path.display();
        tracing::warn!("{setting}: {path} can be read by other users (mode {mode:o}); use 0600");
    }
}

/// The bytes of a small regular file.
///
/// # Errors
/// Why it cannot be read.
pub(super) fn read_text_file(path: &Path) -> Result<Vec<u8>, String> {
    let name = path.display();
    let unreadable = |error| format!("cannot read {name}: {error}");
    // A pipe could block, and cannot be read twice.
    if !path.metadata().map_err(unreadable)?.is_file() {
        return Err(format!("{name} is not a regular file"));
    }
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    file.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(format!("{name} is larger than {} KiB", BYTES_MAX >> 10));
    }
    Ok(bytes)
}

fn parse(bytes: &[u8]) -> Result<KeyFile, String> {
    if bytes.len() == KEY_BYTES && !bytes.is_ascii() {
        let what = "the file has 32 raw bytes, but a key is 64 hex digits; convert it with \
                    `xxd -p -c 32`";
        return Err(what.to_owned());
    }
    let text = decode_as(bytes, UTF_8).map_err(|error| error.to_string())?;
    // Pasting keys and joining files leave invisible characters, which must not lock the data.
    let text = text.replace(['\0', '\u{feff}', '\u{200b}', '\u{1a}'], "").replace("\r\n", "\n");
    let mut keys = Vec::new();
    for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
        let line = line.split('#').next().unwrap_or_default();
        // The `echo` of Windows keeps quotes.
        let line = line.trim().trim_matches(['"', '\'']);
        match of_hex(line) {
            Some(key) => keys.push(key),
            None if line.is_empty() => {}
            None => return Err(format!("line {number} {}", fault(line))),
        }
    }
    let mut keys = keys.into_iter();
    let current = keys.next().ok_or("the file contains no key")?;
    Ok(KeyFile { current, previous: keys.collect() })
}

/// The names of the keys in a file with this content, for the fuzz target.
///
/// # Errors
/// What is wrong with it.
pub fn key_names(bytes: &[u8]) -> Result<Vec<String>, String> {
    parse(bytes).map(|file| file.names())
}

fn of_hex(line: &str) -> Option<Secret> {
    Secret::from_bytes(&hex::decode(line).ok()?)
}

/// Why a line is not a key.
fn fault(line: &str) -> String {
    match line.chars().position(|c| !c.is_ascii_hexdigit()) {
        None => format!("has {} hex digits, but a key has 64", line.len()),
        Some(_) if STANDARD.decode(line).is_ok_and(|bytes| bytes.len() == KEY_BYTES) => {
            "is in base64, but a key is 64 hex digits".to_owned()
        }
        Some(at) => format!("is not a key of 64 hex digits: character {} is not a digit", at + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        key_names(bytes.as_ref())
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        let (a, b) = ("0a".repeat(32), "f1".repeat(32));
        let name = |byte| LocalMasterKey::name_of(&Secret::from_bytes(&[byte; 32]).expect("32"));
        let expected = Ok(vec![name(0x0a), name(0xf1)]);
        for text in [
            format!("{a}\n{b}"),
            format!("{a}\r{b}\r"),
            format!("\u{feff}{a}\r\n\u{feff}{b}\r\n"),
            format!("# clé\n\n  {}\t# new\n\"{b}\" \n\n", a.to_uppercase()),
        ] {
            assert_eq!(names(&text), expected, "{text:?}");
            for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                let units = [0xfeff].into_iter().chain(text.encode_utf16());
                assert_eq!(names(units.flat_map(unit).collect::<Vec<u8>>()), expected, "{text:?}");
            }
        }
    }

    #[test]
    fn errors_name_the_line_and_not_the_content() {
        let key = "5c".repeat(32);
        for (content, expected) in [
            (b"# none\n".to_vec(), "the file contains no key"),
            (format!("{key}\r\n\r\n{}", &key[1..]).into_bytes(), "line 3 has 63 hex digits"),
            (format!("{key}{key}").into_bytes(), "line 1 has 128 hex digits"),
            (format!("0x{key}").into_bytes(), "character 2 is not a digit"),
            (STANDARD.encode([0x5c; 32]).into_bytes(), "line 1 is in base64"),
            (vec![0x9c; 32], "32 raw bytes"),
        ] {
            let error = names(content).expect_err(expected);
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("5c5c") && !error.contains("XFxc"), "{error}");
        }
    }
}
