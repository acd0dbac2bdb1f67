//! `isthmus definitions import --prune`.

use isthmus_api::previews::ImportPreview;
use isthmus_api::pruning::{ImportParameters, PrunedObject, Pruning, TrashedMessages};

use super::{ImportArgs, import_at, mistake, named, parse, preview, summarize};
use crate::conditions::with_query;
use crate::confirm::counted;
use crate::definition_files::DefinitionFiles;
use crate::objects::list_path;
use crate::table::printable;
use crate::{Broker, ManageError, complain, say};

pub(super) fn preview_id(text: &str) -> Result<String, &'static str> {
    match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("it is the hexadecimal number that --dry-run prints"),
    }
}

/// A leader with release 0.5 ignores the parameter.
pub(super) fn of(preview: &ImportPreview) -> Result<&Pruning, ManageError> {
    let why = "--prune needs release 0.6 on every node of the broker";
    preview.pruning.as_ref().ok_or_else(|| ManageError::Usage(why.to_owned()))
}

pub(super) fn deletions(pruning: &Pruning, is_permanent: bool) -> impl Iterator<Item = String> {
    pruning.deleted.iter().map(move |PrunedObject { section, object, messages }| {
        let fate = match (*messages, is_permanent) {
            (0, _) => String::new(),
            (count, true) => format!("; {} deleted for good", counted(count, "message")),
            (1, false) => "; 1 message goes to the trash".to_owned(),
            (count, false) => format!("; {count} messages go to the trash"),
        };
        format!("to delete: {}{fate}", named(section, object))
    })
}

pub(super) fn kept(preview: &ImportPreview) -> impl Iterator<Item = String> {
    preview.kept.iter().map(|it| format!("kept: {}; {}", named(&it.section, &it.object), it.reason))
}

pub(super) fn check_obstacles(
    files: &DefinitionFiles,
    pruning: &Pruning,
) -> Result<(), ManageError> {
    if pruning.obstacles.is_empty() {
        return Ok(());
    }
    pruning.obstacles.iter().for_each(|why| complain(&printable(why)));
    Err(mistake(files, "the broker cannot be made to match it, so nothing was changed".to_owned()))
}

fn in_trash(TrashedMessages { item, vhost, queue, messages }: &TrashedMessages) -> String {
    format!(
        "queue '{queue}' in vhost '{vhost}' starts empty; the trash has {} from before its deletion: \
         isthmus trash restore --id {item}",
        counted(*messages, "message")
    )
}

pub(super) fn import(
    broker: &Broker,
    vhost: Option<&str>,
    args: &ImportArgs,
) -> Result<(), ManageError> {
    let ImportArgs { files, review, all_vhosts, preview_id, .. } = args;
    let content = files.read()?;
    parse(files.path(), &content)?;
    let parameters = ImportParameters {
        prune: true,
        all_vhosts: *all_vhosts,
        preview_id: None,
        permanent: review.is_permanent(),
    };
    let preview = preview(broker, vhost, &parameters, content.clone())?;
    let pruning = of(&preview)?;
    check_obstacles(files, pruning)?;
    let (id, count) = (pruning.id.clone(), pruning.deleted.len() as u64);
    let mut summary = summarize(&preview);
    summary.lines.splice(..0, deletions(pruning, parameters.permanent));
    summary.lines.extend(pruning.in_trash.iter().map(in_trash));
    summary.details.extend(kept(&preview));
    summary.harms.splice(..0, (count > 0).then(|| format!("delete {}", counted(count, "object"))));
    let refusal = match preview_id {
        Some(reviewed) if *reviewed != id => Some("the deletions are not those of that preview"),
        None if count > 0 && !review.dry_run && !review.is_confirmed() => {
            Some("the import deletes objects; add --yes, or the --preview-id of a dry run")
        }
        _ => None,
    };
    if let Some(why) = refusal {
        summary.lines.iter().for_each(|line| complain(&printable(line)));
        return Err(mistake(files, format!("nothing was changed, because {why}")));
    }
    if review.dry_run {
        summary.lines.push(format!("preview ID: {id}"));
    }
    let kept = preview.kept.len() as u64;
    let Some(seen) = review.decide(broker, Ok(preview), |_| summary)? else { return Ok(()) };
    // The review adds `permanent`.
    let confirmed = ImportParameters { preview_id: Some(id), permanent: false, ..parameters };
    let path = with_query(&list_path("/api/definitions", vhost), confirmed.parameters());
    if review.send(broker, &path, seen, |path| import_at(broker, path, content.clone()))? > 0 {
        return Err(mistake(
            files,
            "the import is incomplete, and the broker differs from it".to_owned(),
        ));
    }
    if !broker.json {
        let verb = if count == 1 { "was" } else { "were" };
        let mut text =
            format!("the broker matches the files; {} {verb} deleted", counted(count, "object"));
        if kept > 0 {
            text += &format!(", and {kept} kept, which `diff` lists");
        }
        say(&text);
    }
    Ok(())
}
