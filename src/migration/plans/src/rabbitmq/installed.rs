//! A RabbitMQ node whose place a broker takes: its environment variables, and the files that they
//! select in a container.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::source::{Format, Source, listed};
use super::{advanced, translate};
use crate::conf::Entry;
use crate::{Error, Files, Kind, Origin, Outcome, Plan, SourceFile};

const CONFIG_FILE: &str = "RABBITMQ_CONFIG_FILE";
const CONFIG_FILES: &str = "RABBITMQ_CONFIG_FILES";
const ADVANCED_FILE: &str = "RABBITMQ_ADVANCED_CONFIG_FILE";
const PLUGINS_FILE: &str = "RABBITMQ_ENABLED_PLUGINS_FILE";
const PLUGINS: &str = "RABBITMQ_ENABLED_PLUGINS";
const PORT: &str = "RABBITMQ_NODE_PORT";
const ADDRESS: &str = "RABBITMQ_NODE_IP_ADDRESS";
const ERLANG_ARGUMENTS: &str = "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS";

/// The variables of the default user, with the keys that they override.
const DEFAULT_USER: [(&str, &str); 3] = [
    ("RABBITMQ_DEFAULT_USER", "default_user"),
    ("RABBITMQ_DEFAULT_PASS", "default_pass"),
    ("RABBITMQ_DEFAULT_VHOST", "default_vhost"),
];

/// The other variables that a plan follows. Only [`plan_installed`] follows those that name files.
pub const VARIABLES: [&str; 8] = [
    CONFIG_FILE,
    CONFIG_FILES,
    ADVANCED_FILE,
    PLUGINS_FILE,
    PLUGINS,
    PORT,
    ADDRESS,
    ERLANG_ARGUMENTS,
];

/// In the first line of the files that stand for the official image's defaults.
const IMAGE_DEFAULT: &str = "A default of the Isthmus image";

fn variable<'f>(files: &'f Files<'_>, name: &str) -> Option<&'f str> {
    files.variables.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// Whether `folder` or the variables configure anything beyond the default user.
pub fn is_customised(folder: &Path, files: &Files<'_>) -> bool {
    let is_default = |path: &PathBuf| {
        let file = files.read(path);
        file.is_ok_and(|file| file.text.lines().next().is_some_and(|it| it.contains(IMAGE_DEFAULT)))
    };
    let is_custom = |folder: &Path| match files.disk.list(folder) {
        Ok(paths) => !paths.iter().all(|path| path.ends_with("conf.d") || is_default(path)),
        // The plan then reports it.
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    };
    let is_set = |name: &&str| {
        variable(files, name).is_some_and(|it| *name != ERLANG_ARGUMENTS || it.contains("-rabbit"))
    };
    is_custom(folder) || is_custom(&folder.join("conf.d")) || VARIABLES.iter().any(is_set)
}

/// Plans exactly the files that RabbitMQ would read, with `folder` as `/etc/rabbitmq`.
///
/// # Errors
/// If one of them cannot be read or parsed.
pub fn plan_installed(folder: &Path, files: &Files<'_>) -> Result<Plan, Error> {
    let mut plan =
        Plan { product: "RabbitMQ".to_owned(), kind: Some(Kind::RabbitMq), ..Plan::default() };
    let source = Source::read_all(&select(folder, files)?, true, files, &mut plan)?;
    for path in listed(folder, ".json", files).iter().filter(|path| !source.has_read(path)) {
        let detail = "is not imported, because no setting names it, and RabbitMQ would not import it \
                      either; to import it, set ISTHMUS__DEFINITIONS__FILE";
        plan.advise(Origin::whole(path.display()), "definitions", detail);
    }
    let script = folder.join("rabbitmq-env.conf");
    if let Ok(bytes) = files.disk.read(&script) {
        note_script(&SourceFile::decode(&script, &bytes)?, &mut plan);
    }
    let origin = source.origin.clone();
    translate(source, &mut plan)?;
    plan.note_console_websockets(&origin);
    Ok(plan)
}

/// The file with the enabled plugins, unless a variable lists them.
pub fn plugins_file(folder: &Path, files: &Files<'_>) -> Option<PathBuf> {
    let path = variable(files, PLUGINS_FILE).map(PathBuf::from);
    variable(files, PLUGINS).is_none().then(|| path.unwrap_or(folder.join("enabled_plugins")))
}

/// The names in such a file.
///
/// # Errors
/// If it is not a list.
pub fn listed_plugins(file: &SourceFile) -> Result<Vec<String>, Error> {
    Ok(advanced::members(file)?.iter().filter_map(|term| term.text().map(str::to_owned)).collect())
}

fn select(folder: &Path, files: &Files<'_>) -> Result<Vec<(Format, SourceFile)>, Error> {
    let path =
        |name, usual| variable(files, name).map_or_else(|| folder.join(usual), PathBuf::from);
    // A missing file is no error, unless a variable names it. A broken link is one, and so is the
    // directory that Docker mounts for a missing host file.
    let read = |name, path: &Path| {
        let siblings = path.parent().and_then(|parent| files.list_files(parent).ok());
        let is_absent = !siblings.is_some_and(|all| all.iter().any(|other| other == path));
        let is_missing = files.disk.read(path).is_err_and(|it| it.kind() == ErrorKind::NotFound);
        let is_optional = variable(files, name).is_none() && is_absent && is_missing;
        (!is_optional).then(|| files.read(path)).transpose()
    };
    // Relative paths in the settings are looked up beside the first file.
    let mut all = vec![(Format::Conf, SourceFile::new(folder.to_owned().join("."), ""))];
    let stem = path(CONFIG_FILE, "rabbitmq");
    let is_erlang = |path: &Path| path.extension().is_some_and(|it| it == "config");
    let mut mains = [stem.clone(), stem.with_added_extension("config")].into_iter();
    let main = mains
        .find(|path| files.disk.is_file(path) || is_erlang(path) && files.disk.list(path).is_ok());
    let main = read(CONFIG_FILE, &main.unwrap_or_else(|| stem.with_added_extension("conf")))?;
    let (erlang, conf): (Vec<_>, Vec<_>) = main.into_iter().partition(|file| is_erlang(&file.path));
    if let Some(main) = conf.into_iter().next() {
        all[0].1 = main;
    }
    let fragments = path(CONFIG_FILES, "conf.d");
    let pattern = fragments.to_str().and_then(|text| text.rsplit_once("/*"));
    let (directory, suffix) =
        pattern.map_or((&*fragments, ".conf"), |(it, end)| (Path::new(it), end));
    if let Err(error) = files.disk.list(directory)
        && (variable(files, CONFIG_FILES).is_some() || error.kind() == ErrorKind::PermissionDenied)
    {
        return Err(Error::new(Origin::whole(directory.display()), error.to_string()));
    }
    let fragments = files.disk.list(directory).unwrap_or_default().into_iter();
    for fragment in fragments.filter(|path| path.to_string_lossy().ends_with(suffix)) {
        all.push((Format::Conf, files.read(&fragment)?));
    }
    // A main file in Erlang's format takes the place of the advanced one.
    let advanced = match erlang.into_iter().next() {
        Some(main) => Some(main),
        None => read(ADVANCED_FILE, &path(ADVANCED_FILE, "advanced.config"))?,
    };
    all.extend(advanced.map(|file| (Format::Erlang, file)));
    let plugins = read(PLUGINS_FILE, &path(PLUGINS_FILE, "enabled_plugins"))?;
    all.push((
        Format::Plugins,
        plugins.unwrap_or_else(|| SourceFile::new(PLUGINS_FILE.into(), "[].")),
    ));
    Ok(all)
}

/// `rabbitmq-env.conf` is a shell script, which is not run.
fn note_script(script: &SourceFile, plan: &mut Plan) {
    let followed = || VARIABLES.into_iter().chain(DEFAULT_USER.map(|(name, _)| name));
    for (line, number) in script.text.lines().zip(1..) {
        let Some((name, _)) = line.trim().trim_start_matches("export ").split_once('=') else {
            continue;
        };
        if let Some(full) = followed().find(|it| *it == name || it["RABBITMQ_".len()..] == *name) {
            let detail = format!("is not read from this file; remove it, and set {full} instead");
            plan.note(Outcome::Manual, script.line(number), name, detail);
        }
    }
}

/// Applies the variables that override the files.
pub(super) fn follow_variables(
    source: &mut Source,
    files: &Files<'_>,
    plan: &mut Plan,
) -> Result<(), Error> {
    if let Some(arguments) = variable(files, ERLANG_ARGUMENTS) {
        let file = SourceFile::new(ERLANG_ARGUMENTS.into(), &as_terms(arguments));
        advanced::read(&file, files, source, plan)?;
    }
    let mut set = |name: &str, replaced: &str, key: &str, value: &str| {
        source.replace(&[replaced.to_owned()], &SourceFile::new(name.into(), ""));
        source.entries.push(Entry::literal(key, value, Origin::whole(name)));
    };
    for (name, key) in DEFAULT_USER {
        if let Some(value) = files.variables.get(name).filter(|value| !value.is_empty()) {
            set(name, key, key, value);
        }
    }
    let (address, port) = (variable(files, ADDRESS), variable(files, PORT));
    if address.or(port).is_some() {
        let host =
            address.filter(|it| *it != "auto").map(|it| format!("{it}:")).unwrap_or_default();
        let (name, value) = (port.map_or(ADDRESS, |_| PORT), host + port.unwrap_or("5672"));
        set(name, "listeners.tcp", "listeners.tcp.default", &value);
    }
    if let Some(names) = variable(files, PLUGINS) {
        let plugin = |name: &str| (Origin::whole(PLUGINS), name.trim().to_owned());
        source.plugins = Some(names.split(',').map(plugin).collect());
    }
    Ok(())
}

/// The options `-APPLICATION KEY VALUE…` as `advanced.config` has them. Others tune Erlang.
fn as_terms(arguments: &str) -> String {
    let words: Vec<&str> = arguments.split_whitespace().collect();
    let options = words.chunk_by(|_, next| !next.starts_with(['-', '+']));
    let applications = options.filter(|words| words[0].starts_with("-rabbit")).map(|words| {
        let pairs = words[1..].chunks(2).map(|pair| format!("{{{}}}", pair.join(",")));
        format!("{{{},[{}]}}", &words[0][1..], pairs.collect::<Vec<_>>().join(","))
    });
    format!("[{}].", applications.collect::<Vec<_>>().join(","))
}
