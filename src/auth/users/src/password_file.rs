//! The password files of other brokers.

use std::collections::HashMap;
use std::str::Chars;

use crate::PasswordHash;

/// The syntax of a password file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordFile {
    /// `NAME:HASH`, as `mosquitto_passwd` writes it.
    Mosquitto,
    /// Java properties: Artemis's `artemis-users.properties`, ActiveMQ's `users.properties`.
    Properties,
}

/// A password as a file has it.
#[derive(Clone, PartialEq, Eq)]
pub enum FilePassword {
    /// Hashed.
    Hash(PasswordHash),
    /// In plain text.
    Plain(String),
}

/// A line that cannot be imported. It never quotes the password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct LineError {
    /// Counted from 1.
    pub line: usize,
    /// What is wrong.
    pub what: String,
}

/// The blanks of Java properties.
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

impl PasswordFile {
    /// The syntax that the hashes in `content` show; `None` if it has none.
    pub fn detect(content: &str) -> Option<PasswordFile> {
        let text = plain_lines(content);
        text.lines().filter(|line| !line.trim_start().starts_with('#')).find_map(|line| {
            if has_mosquitto_hash(line) {
                return Some(PasswordFile::Mosquitto);
            }
            line.contains("ENC(").then_some(PasswordFile::Properties)
        })
    }

    /// The users in `content`, in its order.
    ///
    /// # Errors
    /// Every line that cannot be imported.
    pub fn read(self, content: &str) -> Result<Vec<(String, FilePassword)>, Vec<LineError>> {
        let (mut users, mut errors, mut seen) = (Vec::new(), Vec::new(), HashMap::new());
        for (line, text) in self.entries(&plain_lines(content)) {
            let user = match self {
                PasswordFile::Mosquitto => mosquitto_user(&text),
                PasswordFile::Properties => properties_user(&text),
            };
            let user = user.and_then(|(name, password)| {
                if name.is_empty() || name.trim() != name || name.contains(char::is_control) {
                    return Err("the user name is empty or has invisible characters".to_owned());
                }
                match seen.insert(name.clone(), line) {
                    Some(first) => {
                        Err(format!("user '{name}' is also in line {first}; remove one"))
                    }
                    None => Ok((name, password)),
                }
            });
            match user {
                Ok(user) => users.push(user),
                Err(what) => errors.push(LineError { line, what }),
            }
        }
        if errors.is_empty() { Ok(users) } else { Err(errors) }
    }

    /// The lines that define users, with their numbers. Continued lines are joined.
    fn entries(self, text: &str) -> Vec<(usize, String)> {
        let is_properties = self == PasswordFile::Properties;
        let mut lines = text.lines().map(|line| line.trim_start_matches(BLANKS)).zip(1..);
        let mut entries = Vec::new();
        while let Some((mut line, number)) = lines.next() {
            let is_comment = line.starts_with('#') || is_properties && line.starts_with('!');
            if is_comment || line.trim().is_empty() {
                continue;
            }
            let mut entry = String::new();
            while is_properties && (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
                entry.push_str(&line[..line.len() - 1]);
                line = lines.next().map_or("", |(next, _)| next);
            }
            entries.push((number, entry + line));
        }
        entries
    }
}

/// The text with LF line ends.
fn plain_lines(text: &str) -> String {
    // Concatenated files have a byte order mark in the middle, and DOS ends files with Ctrl-Z.
    let text = text.trim_end_matches('\x1a').replace('\u{feff}', "");
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn has_mosquitto_hash(text: &str) -> bool {
    ["$6$", "$7$", "$argon2id$"].iter().any(|prefix| text.contains(prefix))
}

fn hashed(text: &str) -> Result<FilePassword, String> {
    let hash = PasswordHash::read(text, None).map_err(|what| format!("the hash {what}"))?;
    Ok(FilePassword::Hash(hash))
}

fn mosquitto_user(line: &str) -> Result<(String, FilePassword), String> {
    let (name, hash) = line.split_once(':').ok_or("expected NAME:HASH")?;
    let hash = hash.trim();
    if !hash.starts_with('$') {
        return Err("the password is not hashed; run `mosquitto_passwd -U` on the file".to_owned());
    }
    Ok((name.trim().to_owned(), hashed(hash)?))
}

fn properties_user(line: &str) -> Result<(String, FilePassword), String> {
    let mut chars = line.chars();
    let (name, end) = unescape(&mut chars, |c| matches!(c, '=' | ':') || BLANKS.contains(&c))?;
    let mut rest = chars.as_str().trim_start_matches(BLANKS);
    if end.is_some_and(|end| BLANKS.contains(&end)) {
        rest = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS);
    }
    // As in Java, blanks at the end belong to the value.
    let (value, _) = unescape(&mut rest.chars(), |_| false)?;
    let password = if value.starts_with("ENC(") {
        hashed(value.trim_end())?
    } else if value.contains("ENC(") || has_mosquitto_hash(&value) {
        // Otherwise the hash would become the password.
        return Err(
            "expected NAME = ENC(…); remove quotes and other characters around it".to_owned()
        );
    } else if value.is_empty() {
        return Err("the password is missing".to_owned());
    } else if value.split(',').any(|part| part.trim_start().starts_with("CN=")) {
        // Certificate logins use the same syntax, and a subject is no secret.
        let why = "this is a certificate's subject, not a password; use `isthmus users create \
                   --certificate`";
        return Err(why.to_owned());
    } else {
        FilePassword::Plain(value)
    };
    Ok((name, password))
}

/// Reads up to the first unescaped character for which `is_end` holds, and returns that too.
fn unescape(
    chars: &mut Chars<'_>,
    is_end: impl Fn(char) -> bool,
) -> Result<(String, Option<char>), String> {
    let malformed = || "malformed \\uXXXX escape".to_owned();
    // UTF-16, because Java escapes the halves of a surrogate pair separately.
    let mut units = Vec::new();
    let end = loop {
        let next = match chars.next() {
            Some('\\') => match chars.next() {
                Some('u') => {
                    let digit = |unit, _| Some(unit * 16 + chars.next()?.to_digit(16)? as u16);
                    units.push((0..4).try_fold(0_u16, digit).ok_or_else(malformed)?);
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some(other) => other,
                None => break None,
            },
            Some(next) if !is_end(next) => next,
            end => break end,
        };
        units.extend_from_slice(next.encode_utf16(&mut [0; 2]));
    };
    Ok((String::from_utf16(&units).map_err(|_| malformed())?, end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::password::imported::tests::HASHES;

    fn read(file: PasswordFile, content: &str) -> Vec<String> {
        let shown = |(name, password)| match password {
            FilePassword::Hash(hash) => format!("{name}|{}", hash.text()),
            FilePassword::Plain(password) => format!("{name}|{password}"),
        };
        match file.read(content) {
            Ok(users) => users.into_iter().map(shown).collect(),
            Err(errors) => errors.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn mosquitto_files_are_read_with_any_line_ends() {
        let [(_, seven), (_, six), _] = HASHES;
        let text = format!("# ENC(devices)\n\nsensor 1:{seven}\n  CN=zoë : {six} ");
        for end in ["\n", "\r\n", "\r"] {
            let content = text.replace('\n', end);
            assert_eq!(PasswordFile::detect(&content), Some(PasswordFile::Mosquitto));
            let expected = [format!("sensor 1|{seven}"), format!("CN=zoë|{six}")];
            assert_eq!(read(PasswordFile::Mosquitto, &content), expected);
        }
    }

    #[test]
    fn properties_are_read_as_java_reads_them() {
        let artemis = HASHES[2].1;
        let escaped = artemis.replace(':', "\\:");
        let text = format!(
            "! comment\\\na = {artemis} \nb:{escaped}\nc d=e \nf\\ g==\\u00e4\\\n   h\\\\\ni=#j"
        );
        assert_eq!(PasswordFile::detect(&text), Some(PasswordFile::Properties));
        let hashed = |name| format!("{name}|{artemis}");
        let expected = [&*hashed("a"), &*hashed("b"), "c|d=e ", "f g|=äh\\", "i|#j"];
        assert_eq!(read(PasswordFile::Properties, &text), expected);
    }

    #[test]
    fn every_bad_line_is_reported_without_its_password() {
        let six = HASHES[1].1;
        let mosquitto = format!("hush\nb:hush\nc:$7$hush\nd:{six}\nd:{six}\n:{six}");
        let properties =
            "a=ENC(hush)\nb\nc=\\uhush\nd=O=hush, CN=hush\ne=\"ENC(hush)\"\nf\u{a0}=hush";
        for (file, text, expected) in [
            (
                PasswordFile::Mosquitto,
                &*mosquitto,
                &["1: expected", "2: the password", "3: the hash", "5: user 'd'", "6: the user"][..],
            ),
            (
                PasswordFile::Properties,
                properties,
                &[
                    "1: the hash",
                    "2: the password",
                    "3: malformed",
                    "4: this is a certificate",
                    "5: expected",
                    "6: the user name",
                ],
            ),
        ] {
            let errors = read(file, text);
            assert_eq!(errors.len(), expected.len(), "{errors:?}");
            for (error, part) in errors.iter().zip(expected) {
                assert!(error.contains(part) && !error.contains("hush"), "{error}");
            }
        }
    }
}
