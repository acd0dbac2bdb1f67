//! Starting from another broker's configuration (ADR 53). It is planned in memory at every start: its
//! settings become a layer of the configuration, and its definitions are imported like a file.

mod accepted;
mod choice;
mod record;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use bytes::Bytes;
use isthmus_admin::FileRole;
use isthmus_cli::{complain, plan_report};
use isthmus_migrate::{
    self as migrate, Files, Item, Kind, LiveDisk, LocalDisk, Outcome, Plan, rabbitmq,
};

use self::accepted::Accepted;
pub(crate) use self::accepted::FILE as ITEMS_FILE;
pub(crate) use self::record::FILE as RECORD_FILE;
use self::record::Record;
use crate::config::image::SUBDIRECTORY;
use crate::config::{Config, Origin, Problem, Sources};
use crate::data_dir::has_started;
use crate::{default_user, plan_check};

/// How many open items a refusal names, and how many a start logs.
const NAMED_MAX: usize = 5;
const LOGGED_MAX: usize = 100;

/// What a start takes from the plan, beside its settings.
#[derive(Clone, PartialEq)]
pub(crate) struct Start {
    pub(crate) record: Record,
    pub(crate) kind: Option<Kind>,
    /// As TOML, to tell whether a reload changes them.
    pub(crate) settings: String,
    /// As JSON.
    pub(crate) definitions: Bytes,
    pub(crate) role: FileRole,
    pub(crate) default_user: Option<migrate::DefaultUser>,
    /// What differs from the source and needs attention.
    open_items: Vec<Item>,
    /// Those of the previous plan if there is an `objection`.
    pub(crate) accepted: Accepted,
    /// Whether the operator has accepted the current items on a node that has started before.
    pub(crate) accepts_new_items: bool,
    /// Why the definitions must not be imported.
    pub(crate) objection: Option<String>,
}

impl fmt::Debug for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Start").field("record", &self.record).finish_non_exhaustive()
    }
}

/// Whether the data directory was last started from a source.
pub(crate) fn is_remembered(data_dir: &Path) -> bool {
    data_dir.join(RECORD_FILE).exists()
}

/// Whether `source.path` names a source.
pub(crate) fn is_named(config: &Config) -> bool {
    !["", choice::NONE].map(Path::new).contains(&&*config.source.path)
}

/// Loads the configuration for a start. Prints the plan's report if the start is refused.
///
/// # Errors
/// The problems of the configuration, or why the source cannot be run.
pub(crate) fn load(sources: &Sources) -> Result<Config, Vec<Problem>> {
    let refused = |message| vec![Problem { origin: Origin::Source, key: String::new(), message }];
    let own = Config::load_partial(sources)?;
    own.check_volume().map_err(|message| {
        vec![Problem { origin: Origin::Default, key: "data_dir".to_owned(), message }]
    })?;
    let files = Files { disk: &LiveDisk(LocalDisk), variables: variables(sources) };
    let Some(record) = choice::choose(&own, sources, &files).map_err(refused)? else {
        return Config::load_whole(sources);
    };
    let mut plan = plan(&record, &own, sources, &files).map_err(refused)?;
    check(&plan, &record, &own).map_err(refused)?;
    let default_user = plan.prepare_start();
    plan.settings.remove("data_dir");
    // The image takes the old broker's place, so nothing else runs its bridges.
    if record.is_automatic {
        plan.set("definitions.start_bridges", true);
    }
    let settings = plan.settings.to_string();
    let now = Accepted::of(&plan.items, &settings, own.source.accept_manual_items);
    let has_started = has_started(own.data_dir());
    let last = now.previous(own.data_dir()).filter(|_| has_started);
    let accepts_new_items = has_started && last.is_none();
    let objection =
        check_new_items(&plan, (&now, last.as_ref()), own.data_dir()).map_err(refused)?;
    let accepted = last.filter(|_| objection.is_some()).unwrap_or(now);
    let layer = Some((record.path.clone(), settings.clone()));
    let config = Config::load_whole(&Sources { plan: layer, ..sources.clone() })?;
    let is_mirrored = plan.kind.is_some_and(Kind::mirrors_files);
    // A test's configuration is seldom reviewed with `migrate plan`, so all differences are logged.
    let is_logged = |item: &Item| {
        config.aws.test_mode && item.outcome == Outcome::Changed && !item.vendor_default
    };
    plan.items.retain(|item| item.is_open() || item.widens_access() || is_logged(item));
    let start = Start {
        record,
        kind: plan.kind,
        settings,
        definitions: serde_json::Value::from(plan.definitions).to_string().into(),
        role: if is_mirrored { FileRole::MirroredSource } else { FileRole::Source },
        default_user,
        open_items: plan.items,
        accepted,
        accepts_new_items,
        objection,
    };
    Ok(Config { start: Some(start), ..config })
}

/// Plans the source of a running broker again.
///
/// # Errors
/// If it could not start from it, if it has new manual items, or if its settings have changed: new
/// users and permissions may rely on new restrictions of the listeners.
pub(crate) fn reload(running: &Start, sources: &Sources) -> Result<Start, String> {
    let config = load(sources).map_err(|problems| {
        problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    })?;
    let start = config.start.filter(|new| new.record == running.record);
    let start = start
        .filter(|new| new.settings == running.settings)
        .ok_or("its listeners or other settings have changed, which needs a restart")?;
    start.objection.clone().map_or(Ok(start), Err)
}

/// RabbitMQ's `enabled_plugins` in the image, if the next start follows a change of it.
pub(crate) fn plugins_file(config: &Config, sources: &Sources) -> Option<PathBuf> {
    let folder = sources.image_root()?.join(choice::RABBITMQ);
    let files = Files { disk: &LocalDisk, variables: variables(sources) };
    let is_read = match choice::choose(config, sources, &files).ok()? {
        Some(record) => record.path == folder,
        None => {
            config.source.path.as_os_str().is_empty()
                && sources.own_file().is_none()
                && !has_started(config.data_dir())
        }
    };
    rabbitmq::plugins_file(&folder, &files).filter(|_| is_read)
}

/// The environment, with the values of the default user's `_FILE` variables.
fn variables(sources: &Sources) -> BTreeMap<String, String> {
    let text = sources
        .environment
        .iter()
        .filter_map(|(name, value)| Some((name.to_str()?.to_owned(), value.to_str()?.to_owned())));
    text.chain(default_user::rabbitmq_variables(&sources.environment)).collect()
}

fn plan(
    Record { path, .. }: &Record,
    config: &Config,
    sources: &Sources,
    files: &Files<'_>,
) -> Result<Plan, String> {
    let is_installed =
        sources.image_root().is_some_and(|root| root.join(choice::RABBITMQ) == *path);
    let plan = match is_installed {
        true => rabbitmq::plan_installed(path, files),
        false => migrate::plan_path(path, config.source.kind.parse().ok(), files),
    };
    let mut plan = plan.map_err(|error| error.to_string().replace(char::is_control, " "))?;
    if config.aws.test_mode {
        plan.use_test_mode();
    }
    plan_check::verify(&mut plan, &path.display().to_string()).map_err(|it| it.to_string())?;
    Ok(plan)
}

/// The first few `items`, if there are any.
fn named(items: impl Iterator<Item = String>) -> Option<String> {
    let all = Vec::from_iter(items.take(NAMED_MAX + 1));
    let more = if all.len() > NAMED_MAX { " and more" } else { "" };
    (!all.is_empty()).then(|| all[..all.len().min(NAMED_MAX)].join(", ") + more)
}

/// Returns why the previous definitions must stay, if the plan has items that were not accepted.
///
/// # Errors
/// If the settings have changed too: the previous definitions may rely on the previous ones.
fn check_new_items(
    plan: &Plan,
    (now, last): (&Accepted, Option<&Accepted>),
    data_dir: &Path,
) -> Result<Option<String>, String> {
    let Some(last) = last else { return Ok(None) };
    let new = plan.items.iter().filter(|item| now.adds(last, item));
    let Some(items) = named(new.map(|it| format!("{:?} ({})", it.subject, it.origin))) else {
        return Ok(None);
    };
    let why = new_items_error(&items, data_dir);
    if now.has_settings_of(last) { Ok(Some(why)) } else { Err(why) }
}

/// `which` describes the items.
pub(crate) fn new_items_error(which: &str, data_dir: &Path) -> String {
    format!(
        "the source has new manual or unsupported items: {which}. `isthmus migrate plan` explains \
         them. Fix them, or delete {} to accept them",
        data_dir.join(ITEMS_FILE).display()
    )
}

/// Refuses a plan that would allow more than the source, or handle messages differently.
fn check(plan: &Plan, record: &Record, config: &Config) -> Result<(), String> {
    let subjects = |is_it: &dyn Fn(&Item) -> bool| {
        named(plan.items.iter().filter(|it| is_it(it)).map(|it| format!("{:?}", it.subject)))
    };
    let wider = subjects(&|item| item.widens_access() && !config.source.accept_wider_access);
    let manual =
        subjects(&|item| item.is_open() && !item.is_advisory && !config.source.accept_manual_items);
    let reasons = [
        wider.map(|subjects| {
            format!(
                "Access would be wider than at the source: {subjects}. Change the source, or set \
                 ISTHMUS__SOURCE__ACCEPT_WIDER_ACCESS=true."
            )
        }),
        manual.map(|subjects| {
            format!(
                "These items may affect messages: {subjects}. Fix them as the report says \
                 (placeholders are read from the environment), or set \
                 ISTHMUS__SOURCE__ACCEPT_MANUAL_ITEMS=true."
            )
        }),
    ];
    let reasons: Vec<String> = reasons.into_iter().flatten().collect();
    if reasons.is_empty() {
        return Ok(());
    }
    let path = record.path.display().to_string();
    complain(&plan_report(plan, &path));
    Err(format!("cannot start from {path}. {}", reasons.join(" ")))
}

/// Logs what an operator must know about the source, and about one that is not used.
pub(crate) fn log(config: &Config, sources: &Sources) {
    if let Some(Start { record, open_items, objection, .. }) = &config.start {
        let source = record.path.display();
        tracing::info!(%source, "starting from another broker's configuration; to list all differences, run `isthmus migrate plan` on it");
        if let Some(error) = objection {
            tracing::error!(%source, error, "definitions not imported; starting with the existing ones");
        }
        // The variable has settled this one.
        let is_settled =
            |item: &&Item| config.auth.remote_guest && item.subject == rabbitmq::REMOTE_GUEST;
        for item in open_items.iter().filter(|item| !is_settled(item)).take(LOGGED_MAX) {
            let (subject, origin) = (item.subject.escape_debug(), &item.origin);
            tracing::warn!(%origin, "differs from the source broker: {subject}: {}", item.detail);
        }
    } else if let Some(root) = sources.image_root()
        && config.source.path != Path::new(choice::NONE)
    {
        let files = Files { disk: &LocalDisk, variables: BTreeMap::new() };
        for path in choice::mounted(root, &files) {
            tracing::warn!(
                path = %path.display(),
                "this configuration is not used, because the broker has its own configuration file \
                 or data; to use it, set ISTHMUS__SOURCE__PATH"
            );
        }
    }
    if let Some(volume) = &config.unused_volume {
        tracing::warn!(
            volume = %volume.display(),
            user = rustix::process::geteuid().as_raw(),
            "the data is not on this volume, and is lost when the container is removed; make the \
             volume writable for this user and recreate the container, or mount a volume at {}",
            config.data_dir().display()
        );
    }
    log_rabbitmq_data(config, sources);
}

fn log_rabbitmq_data(config: &Config, sources: &Sources) {
    let is_rabbitmq = config.start.as_ref().is_some_and(|it| it.kind == Some(Kind::RabbitMq));
    let Some(root) = sources.image_root().or(is_rabbitmq.then_some(Path::new("/"))) else { return };
    let variables = variables(sources);
    let named = ["RABBITMQ_MNESIA_DIR", "RABBITMQ_MNESIA_BASE"].map(|name| variables.get(name));
    let usual = root.join("var/lib/rabbitmq/mnesia");
    let path = named.into_iter().flatten().next().map_or(&*usual, Path::new);
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    if entries.any(|entry| ![SUBDIRECTORY, "lost+found"].iter().any(|it| entry.file_name() == *it))
    {
        tracing::warn!(
            path = %path.display(),
            "RabbitMQ's data is not read, and its messages need a move: start RabbitMQ on it, and \
             use `isthmus migrate move`; see docs/guides/moving-messages.md"
        );
    }
}

/// Makes the data directory remember the source of this start, or that there is none.
///
/// # Errors
/// If it cannot be written.
pub(crate) fn remember(config: &Config) -> io::Result<()> {
    remember_items(config.start.as_ref(), config.data_dir());
    Record::store(config.start.as_ref().map(|start| &start.record), config.data_dir())
}

/// Records the open items of a plan that is applied. A failure must not prevent a start on a full disk.
pub(crate) fn remember_items(start: Option<&Start>, data_dir: &Path) {
    if let Err(error) = Accepted::store(start.map(|it| &it.accepted), data_dir) {
        tracing::warn!(
            %error,
            "cannot record the source's manual items, so new ones may be accepted unnoticed; check \
             that the data directory has free space"
        );
    }
}
