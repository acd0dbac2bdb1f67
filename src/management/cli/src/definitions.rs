//! `isthmus definitions`.

mod pruning;

use std::collections::HashSet;
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use isthmus_api::common::Object;
use isthmus_api::definitions::{BYTES_MAX, ImportReport, LeftOut, LeftOutCode};
use isthmus_api::field;
use isthmus_api::policies::Parameter;
use isthmus_api::previews::{
    ConversionAction, Difference, DifferenceKind, ImportConversion, ImportPreview, ValueChange,
};
use isthmus_api::pruning::ImportParameters;
use isthmus_definitions::{Document, paused_kind};
use serde::de::IgnoredAny;

use super::access::failed;
use super::objects::list_path;
use super::previews::{Review, Summary};
use super::table::{cell, printable};
use super::{Broker, ManageError, Target, complain, say};
use crate::api_client::{ApiError, Reply};
use crate::conditions::with_query;
use crate::confirm::counted;
use crate::definition_files::DefinitionFiles;

/// Users that a warning names.
const NAMED_MAX: usize = 10;

#[derive(Debug, Args)]
pub struct DefinitionsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Only this virtual host
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: DefinitionsCommand,
}

#[derive(Debug, Subcommand)]
enum DefinitionsCommand {
    /// Write all definitions to a file, or to standard output
    Export {
        /// The file
        file: Option<PathBuf>,
        #[command(flatten)]
        contents: Contents,
    },
    /// Import a file that Isthmus or RabbitMQ has exported, or a directory of files
    Import(ImportArgs),
    /// Show how the broker differs from a file or directory; exits with 1 if it does
    Diff(DiffArgs),
}

#[derive(Debug, Default, Args)]
pub(super) struct Contents {
    /// Include the passwords and keys of bridges and upstreams, which another broker needs
    #[arg(long)]
    with_secrets: bool,
    /// Leave out password hashes and the secrets of webhooks, which an import then keeps
    #[arg(long, conflicts_with = "with_secrets")]
    without_secrets: bool,
    /// Include the queues and bindings of MQTT sessions, and of STOMP and JMS subscriptions
    #[arg(long)]
    with_sessions: bool,
}

#[derive(Debug, Args)]
struct ImportArgs {
    #[command(flatten)]
    files: DefinitionFiles,
    /// Refuse a file with unknown fields. If an object is left out, import the rest and exit with 1
    #[arg(long)]
    strict: bool,
    /// Also delete what the files omit, in the sections and virtual hosts that they name
    #[arg(long)]
    prune: bool,
    /// Prune all virtual hosts, and delete those that the section "vhosts" omits
    #[arg(long, requires = "prune")]
    all_vhosts: bool,
    /// Delete only if the objects are those of the dry run that printed this ID
    #[arg(long, value_name = "ID", requires = "prune", value_parser = pruning::preview_id)]
    preview_id: Option<String>,
    #[command(flatten)]
    review: Review,
}

#[derive(Debug, Args)]
struct DiffArgs {
    #[command(flatten)]
    files: DefinitionFiles,
    /// Show what an import with --prune would do, which also resets omitted fields
    #[arg(long)]
    prune: bool,
    /// Also compare the virtual hosts that the files do not name
    #[arg(long)]
    all_vhosts: bool,
}

fn unchecked_passwords(preview: &ImportPreview) -> Option<String> {
    let count = preview.unchecked_passwords.len() as u64;
    (count > 0).then(|| {
        let users = counted(count, "user");
        format!("note: the passwords of {users} are not compared, because the broker has rehashed them; an import sets them")
    })
}

pub(super) fn run(broker: &Broker, args: &DefinitionsArgs) -> Result<(), ManageError> {
    let vhost = args.vhost.as_deref();
    let done = match &args.command {
        DefinitionsCommand::Export { file, contents } => {
            export(broker, vhost, file.as_deref(), contents)
        }
        DefinitionsCommand::Diff(args) => diff(broker, vhost, args),
        DefinitionsCommand::Import(args) if args.prune => pruning::import(broker, vhost, args),
        DefinitionsCommand::Import(args) => import_files(broker, vhost, args),
    };
    if vhost.is_none()
        && let Err(ManageError::Api(ApiError::Refused { reason, .. })) = &done
        && reason.contains("Not an administrator")
    {
        complain(
            &"note: a policymaker can use these commands for its own virtual host, with --vhost",
        );
    }
    done
}

fn mistake(files: &DefinitionFiles, what: String) -> ManageError {
    ManageError::File { path: files.path().display().to_string(), what }
}

fn diff(broker: &Broker, vhost: Option<&str>, args: &DiffArgs) -> Result<(), ManageError> {
    let DiffArgs { ref files, prune, all_vhosts } = *args;
    let content = files.read()?;
    parse(files.path(), &content)?;
    let parameters = ImportParameters { prune, all_vhosts, ..ImportParameters::default() };
    let preview = preview(broker, vhost, &parameters, content)?;
    let is_section = |it: &&LeftOut| it.object.is_empty() && it.code == LeftOutCode::Invalid;
    if let Some(section) = preview.left_out.iter().find(is_section) {
        let what = format!("{}: {}", section.described(), section.reason);
        return Err(mistake(files, printable(&what)));
    }
    let pruned = prune.then(|| pruning::of(&preview)).transpose()?;
    let is_listed = |it: &&Difference| !prune || it.kind != DifferenceKind::Extra;
    let mut lines = Vec::from_iter(preview.differences.iter().filter(is_listed).map(describe));
    lines.extend(pruned.iter().flat_map(|it| pruning::deletions(it, false)));
    if lines.is_empty() {
        lines.push("no differences".to_owned());
    }
    lines.extend(pruning::kept(&preview));
    broker.show(&preview, &Vec::from_iter(lines.iter().map(|it| printable(it))).join("\n"));
    preview.conversions.iter().for_each(|one| complain(&converted(one)));
    preview.unknown_fields.iter().for_each(|one| complain(&ignored(one)));
    unchecked_passwords(&preview).iter().for_each(|note| complain(note));
    if let Some(pruned) = pruned {
        pruning::check_obstacles(files, pruned)?;
    }
    match preview.differences.is_empty() {
        true => Ok(()),
        false => Err(ManageError::Drift(files.path().display().to_string())),
    }
}

fn import_files(
    broker: &Broker,
    vhost: Option<&str>,
    args: &ImportArgs,
) -> Result<(), ManageError> {
    let ImportArgs { files, strict, review, .. } = args;
    let content = files.read()?;
    let refuse = |what: &str| Err(mistake(files, format!("{what}, and --strict is set")));
    let unknown = parse(files.path(), &content)?.unknown_fields();
    unknown.iter().for_each(|one| complain(&ignored(one)));
    if *strict && !unknown.is_empty() {
        return refuse("nothing was imported, because the file has unknown fields");
    }
    let preview = preview(broker, vhost, &ImportParameters::default(), content.clone());
    let is_incomplete = preview.as_ref().is_ok_and(|it| is_incomplete(it));
    let differences = preview.iter().flat_map(|it| &it.differences);
    let extra = differences.filter(|it| it.kind == DifferenceKind::Extra).count() as u64;
    let decided = review.decide(broker, preview, summarize)?;
    let mut left_out = 0;
    if let Some(seen) = decided {
        let path = list_path("/api/definitions", vhost);
        left_out =
            review.send(broker, &path, seen, |path| import_at(broker, path, content.clone()))?;
        if !broker.json {
            say(&match left_out {
                0 => "all definitions are imported".to_owned(),
                1 => "the other definitions are imported; 1 was left out".to_owned(),
                count => format!("the other definitions are imported; {count} were left out"),
            });
        }
    }
    if extra > 0 {
        let extra = counted(extra, "object");
        complain(&format!(
            "note: the broker has {extra} that the files omit; --prune deletes such objects"
        ));
    }
    match decided {
        None if *strict && is_incomplete => refuse("not all definitions would be imported"),
        Some(_) if *strict && left_out > 0 => refuse("not all definitions were imported"),
        _ => Ok(()),
    }
}

fn parse(file: &Path, content: &[u8]) -> Result<Document, ManageError> {
    Document::parse(content).map_err(|error| ManageError::File {
        path: file.display().to_string(),
        what: error.to_string(),
    })
}

fn preview(
    broker: &Broker,
    vhost: Option<&str>,
    parameters: &ImportParameters,
    content: Vec<u8>,
) -> Result<Reply<ImportPreview>, ManageError> {
    let path = with_query(&list_path("/api/definitions-preview", vhost), parameters.parameters());
    Ok(Reply::decode(&path, broker.api.send("import", "POST", &path, Some(content))?)?)
}

fn ignored(field: &LeftOut) -> String {
    printable(&format!("warning: {}: {}", field.described(), field.reason))
}

fn converted(ImportConversion { action, object, detail }: &ImportConversion) -> String {
    let label = match action {
        ConversionAction::Pause => "converted and paused",
        ConversionAction::Convert => "converted",
        ConversionAction::Review => "to review",
    };
    printable(&format!("{label}: {object}: {detail}"))
}

fn is_incomplete(preview: &ImportPreview) -> bool {
    preview.left_out.iter().any(|one| paused_kind(one).is_none())
        || preview.differences.iter().any(|it| it.kind == DifferenceKind::Conflict)
}

fn describe(Difference { kind, section, object, values }: &Difference) -> String {
    let kind = match kind {
        DifferenceKind::Missing => "only in the file",
        DifferenceKind::Changed => "differs",
        DifferenceKind::Conflict => "differs, and cannot be changed",
        DifferenceKind::Extra => "only in the broker",
    };
    let values = String::from_iter(values.iter().map(|value| format!("; {}", value.describe())));
    format!("{kind}: {}{values}", named(section, object))
}

fn named(section: &str, object: &Object) -> String {
    let names = object.iter().map(|(name, value)| format!("{name} '{}'", cell(value)));
    format!("{section} {}", Vec::from_iter(names).join(", "))
}

/// The first few users, for a warning.
fn some_of(users: &[String]) -> String {
    let more = if users.len() > NAMED_MAX { ", ..." } else { "" };
    let names = users[..users.len().min(NAMED_MAX)].join(", ");
    format!("{}: {names}{more}", counted(users.len() as u64, "user"))
}

/// The users who get another password. An old file would revive one that was changed since.
fn replaced_passwords(preview: &ImportPreview) -> Vec<String> {
    let is_password = |it: &ValueChange| matches!(&*it.field, "password" | "password_hash");
    let users = preview.differences.iter().filter(|it| it.section == "users");
    let names = users.filter(|it| it.values.iter().any(is_password));
    let names = names.filter_map(|it| Some(it.object.get("name")?.as_str()?.to_owned()));
    let removed: HashSet<_> = preview.removed_passwords.iter().collect();
    names.filter(|name| !removed.contains(name)).collect()
}

fn summarize(preview: &ImportPreview) -> Summary {
    let mut summary = Summary::of(&preview.effects);
    let imported = preview.differences.iter().filter(|it| it.kind != DifferenceKind::Extra);
    let left_out = preview.left_out.iter().map(|one| match paused_kind(one) {
        Some(_) => format!("{}: {}", one.described(), one.reason),
        None => format!("left out: {}: {}; {}", one.described(), one.reason, one.action),
    });
    summary.details.splice(..0, imported.map(describe).chain(left_out));
    summary.lines.extend(preview.conversions.iter().map(converted));
    summary.lines.extend(unchecked_passwords(preview));
    let (replaced, removed) = (replaced_passwords(preview), &preview.removed_passwords);
    if !replaced.is_empty() {
        summary
            .lines
            .push(format!("warning: the import replaces the password of {}", some_of(&replaced)));
    }
    if !removed.is_empty() {
        let users = counted(removed.len() as u64, "user");
        summary
            .lines
            .push(format!("warning: the file has an empty password for {}", some_of(removed)));
        summary.harms.push(format!("remove the password of {users}"));
    }
    if preview.removes_last_administrator {
        summary.lines.push(
            "warning: the import removes the last administrator, and only the local credential on a \
             node's machine can create another"
                .to_owned(),
        );
        summary.harms.push("remove the last administrator".to_owned());
    }
    summary
}

pub(super) fn export(
    broker: &Broker,
    vhost: Option<&str>,
    file: Option<&Path>,
    contents: &Contents,
) -> Result<(), ManageError> {
    let parameters = [
        contents.with_secrets.then_some("secrets=true"),
        contents.without_secrets.then_some("secrets=false"),
        contents.with_sessions.then_some("sessions=true"),
    ];
    let path = with_query(&list_path("/api/definitions", vhost), parameters.into_iter().flatten());
    let text = format!("{:#}\n", broker.get::<IgnoredAny>(&path)?.json);
    match file {
        // It contains password hashes.
        Some(file) => write_private(file, &text).map_err(|error| failed(file, &error))?,
        None => say(text.trim_end()),
    }
    Ok(())
}

/// Prints the definitions that are left out, and returns their number.
pub(super) fn import(
    broker: &Broker,
    vhost: Option<&str>,
    content: Vec<u8>,
) -> Result<usize, ManageError> {
    import_at(broker, &list_path("/api/definitions", vhost), content)
}

fn import_at(broker: &Broker, path: &str, content: Vec<u8>) -> Result<usize, ManageError> {
    let response = broker.api.send("import", "POST", path, Some(content))?;
    let response = Reply::<Option<ImportReport>>::decode(path, response)?;
    let listed = response.iter().flat_map(|report| &report.left_out);
    let (paused, left_out): (Vec<_>, Vec<_>) = listed.partition(|one| paused_kind(one).is_some());
    if broker.json {
        say(&format!("{:#}", response.json));
    } else {
        report(&paused, &left_out);
    }
    Ok(left_out.len())
}

/// Prints what an import of `content` converts. The import's response cannot list that, because
/// clients rely on 204 for a complete import.
pub(super) fn report_conversions(broker: &Broker, content: &[u8]) {
    // A preview compares all definitions, so it is requested only for a file that needs it. The
    // import reports errors.
    if Document::parse(content).is_ok_and(|document| !document.conversions().is_empty())
        && let Ok(preview) = preview(broker, None, &ImportParameters::default(), content.to_vec())
    {
        preview.conversions.iter().for_each(|one| complain(&converted(one)));
    }
}

pub(super) fn read(file: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = match file.as_os_str() == "-" {
        true => Box::new(io::stdin().lock()),
        false => Box::new(std::fs::File::open(file)?),
    };
    let mut content = Vec::new();
    source.take(BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > BYTES_MAX {
        return Err(io::Error::other(format!(
            "larger than the limit of {} MiB; split it, for example by virtual host",
            BYTES_MAX >> 20
        )));
    }
    Ok(content)
}

/// Prints a line for each entry of an import's `left_out`.
pub(super) fn report(paused: &[&LeftOut], left_out: &[&LeftOut]) {
    for one in paused {
        let [vhost, name] = [field!(Parameter, vhost), field!(Parameter, name)]
            .map(|part| cell(&one.object.get(part)));
        let (kind, action) = (paused_kind(one).unwrap_or_default(), cell(&one.action));
        say(&format!("{kind} '{name}' in virtual host '{vhost}' is imported and paused; {action}"));
    }
    for one in left_out {
        // If only a field is left out, the rest of the object is imported.
        let field =
            one.field.as_ref().map(|field| format!("{} of ", cell(field))).unwrap_or_default();
        let names = one.object.iter().map(|(name, value)| format!(" {name} '{}'", cell(value)));
        let object = names.collect::<Vec<_>>().join(",");
        let [section, reason, action] = [&one.section, &one.reason, &one.action].map(cell);
        say(&format!("left out: {field}{section}{object}: {reason}; {action}"));
    }
}

pub(super) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(path)?;
    // An existing file keeps its mode. A pipe or a terminal must keep it.
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.permissions().mode() & 0o077 != 0 {
        file.set_permissions(std::fs::Permissions::from_mode(0o600))?;
    }
    file.write_all(text.as_bytes())
}
