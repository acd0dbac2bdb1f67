//! `isthmus definitions`.

use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use isthmus_api::definitions::{BYTES_MAX, ImportReport, LeftOut, LeftOutCode};
use isthmus_api::field;
use isthmus_api::policies::Parameter;
use isthmus_api::previews::{
    ConversionAction, Difference, DifferenceKind, ImportConversion, ImportPreview,
};
use isthmus_definitions::{Document, paused_kind};
use serde::de::IgnoredAny;

use super::access::failed;
use super::objects::list_path;
use super::previews::{Review, Summary};
use super::table::{cell, printable};
use super::{Broker, ManageError, Target, complain, say};
use crate::api_client::Reply;
use crate::confirm::counted;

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
        /// Include the passwords and keys of bridges and upstreams, which another broker needs
        #[arg(long)]
        with_secrets: bool,
    },
    /// Import a file that Isthmus or RabbitMQ has exported
    Import {
        /// The file; "-" for standard input
        file: PathBuf,
        /// Refuse a file with unknown fields. If an object is left out, import the rest and exit with 1
        #[arg(long)]
        strict: bool,
        #[command(flatten)]
        review: Review,
    },
    /// Show how the broker differs from a file; exits with 1 if it does
    Diff {
        /// The file; "-" for standard input
        file: PathBuf,
    },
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
    match &args.command {
        DefinitionsCommand::Export { file, with_secrets } => {
            export(broker, vhost, file.as_deref(), *with_secrets)?
        }
        DefinitionsCommand::Diff { file } => {
            let content = read(file).map_err(|error| failed(file, &error))?;
            parse(file, &content)?;
            let preview = preview(broker, vhost, content)?;
            let is_section =
                |it: &&LeftOut| it.object.is_empty() && it.code == LeftOutCode::Invalid;
            if let Some(section) = preview.left_out.iter().find(is_section) {
                let what = printable(&format!("{}: {}", section.described(), section.reason));
                return Err(ManageError::File { path: file.display().to_string(), what });
            }
            let lines =
                Vec::from_iter(preview.differences.iter().map(|it| printable(&describe(it))));
            let text =
                if lines.is_empty() { "no differences".to_owned() } else { lines.join("\n") };
            broker.show(&preview, &text);
            preview.conversions.iter().for_each(|one| complain(&converted(one)));
            preview.unknown_fields.iter().for_each(|one| complain(&ignored(one)));
            if let Some(note) = unchecked_passwords(&preview) {
                complain(&note);
            }
            if !lines.is_empty() {
                return Err(ManageError::Drift(file.display().to_string()));
            }
        }
        DefinitionsCommand::Import { file, strict, review } => {
            let content = read(file).map_err(|error| failed(file, &error))?;
            let refuse = |what: &str| {
                let what = format!("{what}, and --strict is set");
                Err(ManageError::File { path: file.display().to_string(), what })
            };
            let document = parse(file, &content)?;
            let unknown = document.unknown_fields();
            unknown.iter().for_each(|one| complain(&ignored(one)));
            if *strict && !unknown.is_empty() {
                return refuse("nothing was imported, because the file has unknown fields");
            }
            let preview = preview(broker, vhost, content.clone());
            let is_incomplete = preview.as_ref().is_ok_and(|it| is_incomplete(it));
            let Some(seen) = review.decide(broker, preview, summarize)? else {
                return match *strict && is_incomplete {
                    true => refuse("not all definitions would be imported"),
                    false => Ok(()),
                };
            };
            let path = list_path("/api/definitions", vhost);
            let left_out = review
                .send(broker, &path, seen, |path| import_at(broker, path, content.clone()))?;
            if !broker.json {
                say(&match left_out {
                    0 => "all definitions are imported".to_owned(),
                    1 => "the other definitions are imported; 1 was left out".to_owned(),
                    count => format!("the other definitions are imported; {count} were left out"),
                });
            }
            if *strict && left_out > 0 {
                return refuse("not all definitions were imported");
            }
        }
    }
    Ok(())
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
    content: Vec<u8>,
) -> Result<Reply<ImportPreview>, ManageError> {
    let path = list_path("/api/definitions-preview", vhost);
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
    let names =
        Vec::from_iter(object.iter().map(|(name, value)| format!("{name} '{}'", cell(value))));
    let values = String::from_iter(values.iter().map(|value| format!("; {}", value.describe())));
    format!("{kind}: {section} {}{values}", names.join(", "))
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
    let removed = &preview.removed_passwords;
    if !removed.is_empty() {
        let users = counted(removed.len() as u64, "user");
        let names = removed[..removed.len().min(NAMED_MAX)].join(", ");
        let more = if removed.len() > NAMED_MAX { ", ..." } else { "" };
        summary
            .lines
            .push(format!("warning: the file has an empty password for {users}: {names}{more}"));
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
    with_secrets: bool,
) -> Result<(), ManageError> {
    let path =
        list_path("/api/definitions", vhost) + if with_secrets { "?secrets=true" } else { "" };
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
        && let Ok(preview) = preview(broker, None, content.to_vec())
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
