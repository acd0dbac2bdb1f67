//! Detects the kind of a file or folder, and reports the files that the plan does not cover.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use crate::{Disk, Error, Files, Origin, Outcome, Plan, SourceFile};
use crate::{activemq, artemis, elasticmq, mosquitto, rabbitmq};

/// Where installations keep their configuration, in the order of the search.
const SUBFOLDERS: [&str; 7] =
    ["conf", "etc", "config", "etc/rabbitmq", "etc/mosquitto", "conf.d", "etc/rabbitmq/conf.d"];

/// How the names begin of the files that vendors ship for their JVM, log and web console.
const VENDOR_FILES: [&str; 15] = [
    "artemis-utility.profile",
    "artemis.profile",
    "bootstrap.xml",
    "broker-localhost.cert",
    "client.ks",
    "client.ts",
    "java.security",
    "jetty",
    "jmx.",
    "jolokia-access.xml",
    "log4j",
    "logback",
    "logging.properties",
    "management.xml",
    "README",
];

/// A broker whose files can be planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// ActiveMQ Classic, also on Amazon MQ.
    ActiveMq,
    /// ActiveMQ Artemis.
    Artemis,
    /// RabbitMQ.
    RabbitMq,
    /// ElasticMQ.
    ElasticMq,
    /// Mosquitto.
    Mosquitto,
}

impl Kind {
    /// In the order of detection.
    pub const ALL: [Kind; 5] =
        [Kind::Artemis, Kind::ActiveMq, Kind::RabbitMq, Kind::ElasticMq, Kind::Mosquitto];

    /// The value of `--kind`.
    pub fn name(self) -> &'static str {
        match self {
            Kind::ActiveMq => "activemq",
            Kind::Artemis => "artemis",
            Kind::RabbitMq => "rabbitmq",
            Kind::ElasticMq => "elasticmq",
            Kind::Mosquitto => "mosquitto",
        }
    }

    /// By its content, or else by its name, so that a broken file gets its reader's error.
    fn of(file: &SourceFile) -> Option<Kind> {
        let by_content = Kind::ALL.into_iter().find(|kind| kind.detects(file));
        by_content.or_else(|| Kind::of_name(&file.path))
    }

    fn of_name(path: &Path) -> Option<Kind> {
        Some(match &*path.file_name()?.to_str()?.to_ascii_lowercase() {
            "activemq.xml" => Kind::ActiveMq,
            "broker.xml" => Kind::Artemis,
            "rabbitmq.conf" | "rabbitmq.config" | "advanced.config" | "definitions.json" => {
                Kind::RabbitMq
            }
            "elasticmq.conf" => Kind::ElasticMq,
            "mosquitto.conf" => Kind::Mosquitto,
            _ => return None,
        })
    }

    fn detects(self, file: &SourceFile) -> bool {
        match self {
            Kind::ActiveMq => activemq::detects(file),
            Kind::Artemis => artemis::detects(file),
            Kind::RabbitMq => rabbitmq::detects(file),
            Kind::ElasticMq => elasticmq::detects(file),
            Kind::Mosquitto => mosquitto::detects(file),
        }
    }

    /// `found` has the given file, or those of the given folder that are of this kind. It is never
    /// empty.
    fn plan(self, found: &[SourceFile], files: &Files<'_>) -> Result<Plan, Error> {
        let mut plan = match self {
            Kind::ActiveMq => activemq::plan(found, files),
            Kind::Artemis => artemis::plan(found, files),
            Kind::RabbitMq => rabbitmq::plan(found, files),
            Kind::ElasticMq => elasticmq::plan(found, files),
            Kind::Mosquitto => mosquitto::plan(found, files),
        }?;
        plan.kind = Some(self);
        plan.note_console_websockets(&found[0].origin());
        for file in found
            .iter()
            .filter(|file| file.text.trim().is_empty() && files.disk.is_file(&file.path))
        {
            let detail = "is empty; check that it was copied completely";
            plan.note(Outcome::Changed, file.origin(), format!("file {}", file.name()), detail);
        }
        Ok(plan)
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> Result<Kind, String> {
        let kind = Kind::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(text));
        kind.ok_or_else(|| format!("use one of {}", kind_names()))
    }
}

fn kind_names() -> String {
    Kind::ALL.map(Kind::name).join(", ")
}

/// Plans a file or a folder. Without `kind` it is detected.
pub fn plan_path(path: &Path, kind: Option<Kind>, files: &Files<'_>) -> Result<Plan, Error> {
    let failed = |what: String| Error::new(Origin::whole(path.display()), what);
    if files.disk.is_file(path) {
        let file = files.read(path)?;
        let kind = kind.or_else(|| Kind::of(&file)).ok_or_else(|| {
            failed(format!("not a known broker's configuration; set --kind ({})", kind_names()))
        })?;
        return kind.plan(&[file], files);
    }
    files.disk.list(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotADirectory => failed("not a regular file; save it as one".to_owned()),
        _ => failed(error.to_string()),
    })?;
    let paths = [path.to_owned()].into_iter().chain(SUBFOLDERS.map(|name| path.join(name)));
    let mut folders: Vec<_> = paths.map(|folder| entries(&folder, files)).collect();
    let chosen = |(index, entries): (usize, &Vec<Entry>)| Some((index, choose(entries, kind)?));
    if let Some((index, kind)) = folders.iter().enumerate().find_map(chosen) {
        let (own, mut others): (Vec<_>, Vec<_>) =
            folders.remove(index).into_iter().partition(|entry| entry.kind == Some(kind));
        others.extend(folders.into_iter().flatten().filter(|entry| entry.kind.is_some()));
        return plan_folder(kind, own, &others, files);
    }
    let unreadable = folders.into_iter().flatten().find_map(|entry| entry.file.err());
    Err(unreadable.unwrap_or_else(|| {
        failed(format!(
            "found no configuration of {} here, in conf/ or in etc/; name the file, with --kind",
            kind.map_or("a known broker", Kind::name)
        ))
    }))
}

/// A file of a folder.
struct Entry {
    path: PathBuf,
    kind: Option<Kind>,
    /// Kept only if it has a kind: a folder may also hold large data files.
    file: Result<Option<SourceFile>, Error>,
}

fn entries(folder: &Path, files: &Files<'_>) -> Vec<Entry> {
    let paths = files.disk.list(folder).unwrap_or_default().into_iter();
    let entry = |path: PathBuf| match files.bytes(&path) {
        Ok(bytes) => {
            let file = SourceFile::decode(&path, &bytes);
            // Malformed text is an error only in a configuration, not in a key store or a database.
            let kind = match &file {
                Ok(file) => Kind::of(file),
                Err(_) => {
                    Kind::of(&SourceFile::new(path.clone(), &String::from_utf8_lossy(&bytes)))
                }
            };
            Entry { path, kind, file: kind.map(|_| file).transpose() }
        }
        Err(error) => Entry { kind: Kind::of_name(&path), path, file: Err(error) },
    };
    paths.filter(|path| files.disk.list(path).is_err()).map(entry).collect()
}

/// The kind to plan, if the folder has a file of it. A file with its usual name decides first.
fn choose(entries: &[Entry], wanted: Option<Kind>) -> Option<Kind> {
    let kinds = || Kind::ALL.into_iter().filter(|kind| wanted.is_none_or(|only| only == *kind));
    let of = |kind| entries.iter().filter(move |entry| entry.kind == Some(kind));
    kinds()
        .find(|kind| of(*kind).any(|entry| Kind::of_name(&entry.path).is_some()))
        .or_else(|| kinds().find(|kind| of(*kind).next().is_some()))
}

fn plan_folder(
    kind: Kind,
    own: Vec<Entry>,
    others: &[Entry],
    files: &Files<'_>,
) -> Result<Plan, Error> {
    let mut found: Vec<_> =
        own.into_iter().filter_map(|entry| entry.file.transpose()).collect::<Result<_, _>>()?;
    if kind == Kind::RabbitMq {
        found.extend(rabbitmq::implied_main_file(&found, files));
    }
    let disk = Recording { disk: files.disk, read: RefCell::default() };
    let mut plan = kind.plan(&found, &Files { disk: &disk, variables: files.variables.clone() })?;
    let read = disk.read.into_inner();
    for entry in others.iter().filter(|entry| !read.contains(&entry.path)) {
        note_unread(&mut plan, entry);
    }
    Ok(plan)
}

fn note_unread(plan: &mut Plan, entry: &Entry) {
    let origin = Origin::whole(entry.path.display());
    let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
    // A reader has already said what becomes of it.
    if plan.items.iter().any(|item| item.origin.file == origin.file) {
        return;
    }
    let is_vendors = VENDOR_FILES.iter().any(|start| name.starts_with(start));
    let (outcome, detail) = match (&entry.file, entry.kind) {
        (Err(error), _) => (
            Outcome::Manual,
            format!("cannot be read ({}); if the broker uses it, fix that and plan again", error.what),
        ),
        (_, Some(kind)) => (
            Outcome::Manual,
            format!("not part of this plan; plan it separately, with --kind {}", kind.name()),
        ),
        _ if is_vendors => {
            (Outcome::Changed, "not needed: Isthmus has its own log and web console".to_owned())
        }
        _ => (
            Outcome::Changed,
            "not read, because no planned setting refers to it; check that the broker does not use it"
                .to_owned(),
        ),
    };
    let item = plan.note(outcome, origin, format!("file {name}"), detail);
    // Nothing that was planned refers to it.
    (item.is_advisory, item.vendor_default) = (true, is_vendors && outcome == Outcome::Changed);
}

/// Remembers which files were read.
struct Recording<'a> {
    disk: &'a dyn Disk,
    read: RefCell<BTreeSet<PathBuf>>,
}

impl Disk for Recording<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let bytes = self.disk.read(path)?;
        self.read.borrow_mut().insert(path.to_owned());
        Ok(bytes)
    }

    fn is_file(&self, path: &Path) -> bool {
        self.disk.is_file(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(directory)
    }

    fn is_live(&self) -> bool {
        self.disk.is_live()
    }
}
