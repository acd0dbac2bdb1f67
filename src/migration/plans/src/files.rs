//! Finds and reads the files of a source.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use encoding_rs::{Encoding, UTF_8};
use isthmus_text::{LATIN_1, decode_as};
use regex::bytes::Regex;

use crate::{Error, Origin};

/// Larger files are refused: a broker would not import their definitions.
const BYTES_MAX: u64 = 256 << 20;

/// Where packages and images keep a broker's configuration. Any other folder may be a copy.
const INSTALLED: [&str; 6] = [
    "/etc/activemq",
    "/etc/mosquitto",
    "/etc/rabbitmq",
    "/mosquitto/config",
    "/opt/activemq",
    "/opt/apache-activemq",
];

/// The encoding in an XML declaration. Templates often leave blank lines before it.
static XML_ENCODING: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?-u)\A\s*<\?xml[^>]*\sencoding\s*=\s*["']([\w.:-]+)"#).expect("it is valid")
});

/// Where files come from.
pub trait Disk {
    /// The content of a regular file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Whether `path` is a regular file.
    fn is_file(&self, path: &Path) -> bool;
    /// The entries of a directory, sorted.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;
    /// Whether the plan replaces the broker of these files, instead of planning a copy of them.
    fn is_live(&self) -> bool {
        false
    }
}

/// The disk of a broker that starts from the plan.
pub struct LiveDisk<D>(pub D);

impl<D: Disk> Disk for LiveDisk<D> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.read(path)
    }

    fn is_file(&self, path: &Path) -> bool {
        self.0.is_file(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(directory)
    }

    fn is_live(&self) -> bool {
        true
    }
}

/// This machine's file system.
pub struct LocalDisk;

impl Disk for LocalDisk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let metadata = std::fs::metadata(path)?;
        if !metadata.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        if metadata.len() > BYTES_MAX {
            return Err(io::Error::other(format!("larger than {} MiB", BYTES_MAX >> 20)));
        }
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn is_file(&self, path: &Path) -> bool {
        path.is_file()
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
        let mut paths = entries.collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }
}

/// Files in memory, for tests and fuzzing.
#[derive(Default)]
pub struct MemoryDisk(pub BTreeMap<PathBuf, Vec<u8>>);

impl Disk for MemoryDisk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn is_file(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let below = self.0.keys().filter_map(|path| path.strip_prefix(directory).ok());
        let mut paths: Vec<_> =
            below.filter_map(|rest| Some(directory.join(rest.components().next()?))).collect();
        paths.dedup();
        if paths.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(paths) }
    }
}

/// A decoded file, without a byte order mark and with LF line ends.
#[derive(Clone, Debug)]
pub struct SourceFile {
    /// As it was opened.
    pub path: PathBuf,
    /// The content.
    pub text: String,
    /// The offset of each line.
    line_starts: Vec<usize>,
}

impl SourceFile {
    /// Decodes a file. Its encoding is UTF-8, unless a byte order mark or an XML declaration names
    /// another.
    pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<SourceFile, Error> {
        let declared = XML_ENCODING.captures(bytes).and_then(|it| Encoding::for_label(&it[1]));
        // A declaration that is readable as ASCII is wrong if it says UTF-16.
        let text = decode_as(bytes, declared.map_or(UTF_8, Encoding::output_encoding));
        Ok(SourceFile::new(path.to_owned(), &text.map_err(|error| unreadable(path, &error))?))
    }

    /// A file with this text.
    pub fn new(path: PathBuf, text: &str) -> SourceFile {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let later = text.match_indices('\n').map(|(offset, _)| offset + 1);
        SourceFile { path, line_starts: [0].into_iter().chain(later).collect(), text }
    }

    /// The file's name without its directory.
    pub fn name(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    /// The whole file.
    pub fn origin(&self) -> Origin {
        Origin::whole(self.path.display())
    }

    /// A line, counted from 1.
    pub fn line(&self, line: usize) -> Origin {
        Origin { line: Some(line), ..self.origin() }
    }

    /// The line of a byte offset in `text`.
    pub fn at(&self, offset: usize) -> Origin {
        self.line(self.line_starts.partition_point(|start| *start <= offset))
    }
}

/// The files and variables of a source.
pub struct Files<'a> {
    /// Where the files are.
    pub disk: &'a dyn Disk,
    /// Values for placeholders: those of `--var`, or the environment of a broker that starts.
    pub variables: BTreeMap<String, String>,
}

impl Files<'_> {
    /// Reads and decodes a file.
    pub fn read(&self, path: &Path) -> Result<SourceFile, Error> {
        SourceFile::decode(path, &self.bytes(path)?)
    }

    /// Reads Java properties, which Java reads as Latin-1.
    pub(crate) fn read_properties(&self, path: &Path) -> Result<SourceFile, Error> {
        let bytes = self.bytes(path)?;
        let text = decode_as(&bytes, LATIN_1).map_err(|error| unreadable(path, &error))?;
        Ok(SourceFile::new(path.to_owned(), &text))
    }

    pub(crate) fn bytes(&self, path: &Path) -> Result<Vec<u8>, Error> {
        self.disk.read(path).map_err(|error| unreadable(path, &error))
    }

    /// The entries of a directory, without its subdirectories. Broken links are included, so that
    /// reading them fails: their targets may restrict clients.
    pub(crate) fn list_files(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let mut paths = self.disk.list(directory)?;
        paths.retain(|path| self.disk.list(path).is_err());
        Ok(paths)
    }

    /// Finds a file that `from` names.
    pub fn find(&self, named: &str, from: &SourceFile) -> Option<PathBuf> {
        candidates(named, from, self.disk).find(|path| self.disk.is_file(path))
    }

    /// Finds a directory that `from` names.
    pub fn find_directory(&self, named: &str, from: &SourceFile) -> Option<PathBuf> {
        candidates(named, from, self.disk).find(|path| self.disk.list(path).is_ok())
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error::new(Origin::whole(path.display()), error.to_string())
}

fn is_installed(file: &Path) -> bool {
    std::path::absolute(file).is_ok_and(|path| {
        INSTALLED.iter().any(|folder| path.starts_with(folder))
            && !path.components().any(|part| part == Component::ParentDir)
    })
}

/// Each tail of the path, beside `from`. The path itself counts only for an installed configuration:
/// in a copy, it would name the files of the planning machine's own broker.
fn candidates(named: &str, from: &SourceFile, disk: &dyn Disk) -> impl Iterator<Item = PathBuf> {
    let directory = from.path.parent().unwrap_or(Path::new("")).to_owned();
    let parts: Vec<&str> = named.split(['/', '\\']).filter(|part| !part.is_empty()).collect();
    let tails = (0..parts.len()).map(move |start| directory.join(parts[start..].join("/")));
    let is_exact = Path::new(named).is_absolute() && (disk.is_live() || is_installed(&from.path));
    is_exact.then(|| PathBuf::from(named)).into_iter().chain(tails)
}
