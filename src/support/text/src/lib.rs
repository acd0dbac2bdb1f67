//! Reads the text files and secrets that users write.
//!
//! Text is UTF-8, unless a byte order mark says that it is UTF-16. Malformed text is an error that
//! names the line, and never quotes it. Callers add the name of the file. Line ends stay as they
//! are, because the parsers accept CRLF.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

// The Encoding Standard reads Latin-1 as Windows-1252, which has all of its printable characters.
pub use encoding_rs::{Encoding, UTF_8, WINDOWS_1252 as LATIN_1};

const SECRET_MIB_MAX: u64 = 1;

/// The text in a file.
///
/// # Errors
/// If it cannot be read, or is malformed.
pub fn read_text(path: &Path) -> io::Result<String> {
    Ok(decode(&fs::read(path)?)?.into_owned())
}

/// The password or token in a file, without the final line breaks that editors add.
///
/// # Errors
/// If it cannot be read, is malformed, or is too large for a secret.
pub fn read_secret(path: &Path) -> io::Result<String> {
    let mut text = read_from(&mut File::open(path)?, SECRET_MIB_MAX)?;
    text.truncate(text.trim_end_matches(['\r', '\n']).len());
    Ok(text)
}

/// A PEM file, for a PEM parser. Its sections are ASCII. The text around them may be in any
/// encoding, so it is read as Latin-1, which accepts every byte.
///
/// # Errors
/// If it cannot be read, or does not match its byte order mark.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = fs::read(path)?;
    let mut text = decode_as(&bytes, LATIN_1)?.into_owned();
    // A parser would skip a section in another encoding, and it may revoke a client.
    let is_utf16 = matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let has_ascii = bytes.array_windows().any(|part| part == b"-----BEGIN ");
    if has_ascii && (is_utf16 || text.contains("-\0B\0E\0G\0I\0N\0")) {
        let advice = "it joins UTF-16 and UTF-8 files; save each as UTF-8, and join them again";
        return Err(io::Error::new(io::ErrorKind::InvalidData, advice));
    }
    // Bundles are joined files. A parser skips a section unless it begins a line.
    for before in ["\u{feff}", "ï»¿", "-----"] {
        text = text.replace(&format!("{before}-----BEGIN "), &format!("{before}\n-----BEGIN "));
    }
    Ok(text.into_bytes())
}

/// The text in a source that may be endless, such as standard input.
///
/// # Errors
/// If it cannot be read, is malformed, or has more than `mib_max` MiB.
pub fn read_from(source: &mut dyn Read, mib_max: u64) -> io::Result<String> {
    let (mut bytes, bytes_max) = (Vec::new(), mib_max << 20);
    if source.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(io::Error::other(format!("larger than {mib_max} MiB")));
    }
    Ok(decode(&bytes)?.into_owned())
}

/// The text in a file that is already in memory, such as an upload.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if it is malformed or contains NUL, as UTF-16 without a byte
/// order mark does.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let text = decode_as(bytes, UTF_8)?;
    match text.split_once('\0') {
        Some((before, _)) => Err(malformed(before, "a NUL character")),
        None => Ok(text),
    }
}

/// Any characters in the encoding that a format specifies. A byte order mark overrides it.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if it is malformed.
pub fn decode_as<'b>(bytes: &'b [u8], encoding: &'static Encoding) -> io::Result<Cow<'b, str>> {
    let (text, used, is_malformed) = encoding.decode(bytes);
    if !is_malformed {
        return Ok(text);
    }
    let before = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
    Err(malformed(before, &format!("bytes that are not {}", used.name())))
}

fn malformed(before: &str, what: &str) -> io::Error {
    let line = 1 + before.matches('\n').count();
    let message = format!("line {line} contains {what}; save the file as UTF-8");
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;

    fn saved(bytes: &[u8]) -> NamedTempFile {
        let file = NamedTempFile::new().expect("a file");
        fs::write(file.path(), bytes).expect("written");
        file
    }

    /// UTF-8 without and with a byte order mark, and UTF-16 in both byte orders.
    fn forms(text: &str) -> [NamedTempFile; 4] {
        let marked = format!("\u{feff}{text}");
        let [little, big] = [u16::to_le_bytes, u16::to_be_bytes]
            .map(|unit| Vec::from_iter(marked.encode_utf16().flat_map(unit)));
        [text.as_bytes(), marked.as_bytes(), &little, &big].map(saved)
    }

    #[test]
    fn every_form_gives_the_same_text() {
        for text in ["", "café 🚢\r\nnext\n"] {
            for file in forms(text) {
                assert_eq!(read_text(file.path()).expect("read"), text);
            }
        }
    }

    /// Keys are derived from `cluster.token`, so any other change would lock stored data.
    #[test]
    fn a_secret_loses_only_its_mark_and_final_line_breaks() {
        for end in ["", "\n", "\r\n", "\r\n\r\n"] {
            for file in forms(&format!(" sé\r\ncret\t {end}")) {
                assert_eq!(read_secret(file.path()).expect("read"), " sé\r\ncret\t ");
            }
        }
    }

    #[test]
    fn malformed_text_is_refused_without_its_content() {
        for (bytes, line, name) in [
            (&b"hush\r\nhush\xe9"[..], 2, "UTF-8"),
            (b"\xef\xbb\xbfhush\xe9\n", 1, "UTF-8"),
            (b"\xff\xfeh\0\n\0u", 2, "UTF-16LE"),
            (b"\xfe\xff\xd8\0\0h", 1, "UTF-16BE"),
        ] {
            let expected =
                format!("line {line} contains bytes that are not {name}; save the file as UTF-8");
            for read in [read_text, read_secret] {
                assert_eq!(read(saved(bytes).path()).expect_err("refused").to_string(), expected);
            }
        }
    }

    #[test]
    fn utf_16_without_a_mark_is_refused() {
        let error = read_secret(saved(b"h\0u\0").path()).expect_err("refused");
        assert_eq!(error.to_string(), "line 1 contains a NUL character; save the file as UTF-8");
    }

    #[test]
    fn each_section_of_joined_pem_files_begins_a_line() {
        for end in ["", "\r\n"] {
            let files = forms(&format!("-----BEGIN X-----\r\nAA==\r\n-----END X-----{end}"));
            let files = files.map(|file| fs::read(file.path()).expect("read"));
            for (first, second) in [(0, 0), (0, 1), (1, 0), (1, 1), (2, 2), (3, 3)] {
                let joined = saved(&[&files[first][..], &files[second]].concat());
                let pem = read_pem(joined.path()).expect("read");
                let lines = pem.split(|byte| *byte == b'\n');
                let sections = lines.filter(|line| line.starts_with(b"-----BEGIN X")).count();
                assert_eq!(sections, 2, "{first} and {second} with {end:?}");
            }
        }
    }

    #[test]
    fn an_endless_secret_is_refused() {
        let error = read_secret(Path::new("/dev/zero")).expect_err("refused");
        assert_eq!(error.to_string(), "larger than 1 MiB");
    }

    #[test]
    fn pem_may_have_any_bytes_around_its_sections() {
        const SECTION: &str = "-----BEGIN X-----\r\nAA==\r\n-----END X-----\r\n";
        for file in forms(SECTION) {
            assert_eq!(read_pem(file.path()).expect("read"), SECTION.as_bytes());
        }
        let file = saved(&[&b"friendlyName: caf\xe9\n"[..], SECTION.as_bytes()].concat());
        assert!(read_pem(file.path()).expect("read").ends_with(SECTION.as_bytes()));
    }

    #[test]
    fn pem_in_two_encodings_is_refused() {
        let section = "-----BEGIN X509 CRL-----\r\nAAAA\r\n-----END X509 CRL-----\r\n";
        let utf16 =
            Vec::from_iter(format!("\u{feff}{section}").encode_utf16().flat_map(u16::to_le_bytes));
        let read = |parts: &[&[u8]]| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            fs::write(&file, parts.concat()).expect("written");
            read_pem(file.path())
        };
        assert_eq!(read(&[&utf16]).expect("one encoding"), section.as_bytes());
        read(&[&utf16, section.as_bytes()]).expect_err("UTF-16 first");
        read(&[section.as_bytes(), &utf16]).expect_err("UTF-8 first");
    }
}
