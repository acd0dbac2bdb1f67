//! Imports that make the broker match a document (ADR 74).

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_api::definitions::{LeftOut, LeftOutCode};
use isthmus_api::previews::{Difference, DifferenceKind, ImportPreview};
use isthmus_api::pruning::{ImportParameters, PrunedObject, Pruning};
use isthmus_definitions::objects::parameter::BRIDGE_COMPONENT;
use isthmus_definitions::{Deletion, Document, ImportOptions, Prepared, Target, paused_kind};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::deleting::Deleter;
use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::pace;
use crate::resources::bridges;
use crate::resources::trash::{Held, Permanence};

/// Obstacles that are listed.
const OBSTACLES_MAX: usize = 20;

/// The bytes of the digest that a preview's ID has.
const ID_BYTES: usize = 8;

const PERMANENT: &str =
    "to delete them for good, add permanent=true, or --permanent to the command";

fn is_skipped(entry: &LeftOut) -> bool {
    paused_kind(entry).is_none()
}

/// What would leave the broker different from the document, or delete what it meant to name.
fn mistakes(preview: &ImportPreview) -> impl Iterator<Item = String> {
    let skipped =
        preview.left_out.iter().chain(&preview.unknown_fields).filter(|it| is_skipped(it));
    let conflicts = preview.differences.iter().filter(|it| it.kind == DifferenceKind::Conflict);
    let lockout = preview.removes_last_administrator.then_some("no administrator would be left");
    let all = skipped.cloned().chain(conflicts.map(unresolved));
    all.map(|it| format!("{}: {}; {}", it.described(), it.reason, it.action))
        .chain(lockout.map(str::to_owned))
}

/// The entry for the report about a difference that an import does not remove.
fn unresolved(Difference { kind, section, object, values }: &Difference) -> LeftOut {
    let values = Vec::from_iter(values.iter().map(|value| value.describe())).join(", ");
    let again = "preview the import again, and repeat it";
    let (reason, action) = match kind {
        DifferenceKind::Conflict => (
            format!("it cannot be changed ({values})"),
            "use a policy or another name, or delete it first",
        ),
        DifferenceKind::Changed => (format!("it still differs ({values})"), again),
        DifferenceKind::Missing => ("it is still missing".to_owned(), again),
        DifferenceKind::Extra => ("it is still only in the broker".to_owned(), again),
    };
    LeftOut::new(section, &object.clone().into(), LeftOutCode::Exists, reason, action)
}

/// Adds [`ImportPreview::pruning`].
pub(super) async fn complete_preview(
    api: &Api,
    caller: &Caller,
    preview: &mut ImportPreview,
    deletions: &[Deletion],
    is_permanent: bool,
) -> Result<Held, ApiError> {
    let held = api.held_by(deletions).await?;
    let format =
        api.inspect(|leader| leader.ledger().formats().check_newest("who created an object"));
    let mut obstacles = Vec::from_iter(format.await?.err().map(|error| error.to_string()));
    if is_permanent {
        preview.effects.discarded += held.messages.iter().flatten().sum::<u64>();
    } else {
        let lost = held.obstacle.iter();
        obstacles.extend(lost.map(|why| format!("messages would be lost: {why}; {PERMANENT}")));
        for deletion in deletions {
            if let Target::Setting(key) = &deletion.target
                && let Some((BRIDGE_COMPONENT, name)) = key.component_and_name()
                && let Some(why) = bridges::why_not_removable(api, (&key.vhost, name)).await?
            {
                obstacles.push(format!("bridge '{name}' in vhost '{}': {why}", key.vhost));
            }
        }
    }
    obstacles.extend(mistakes(preview).take(OBSTACLES_MAX));
    let mut in_trash = api.trashed_queues(caller).await?;
    if !in_trash.is_empty() {
        let is_new =
            |it: &&Difference| it.kind == DifferenceKind::Missing && it.section == "queues";
        let new: HashSet<_> =
            HashSet::from_iter(preview.differences.iter().filter(is_new).map(|it| {
                ["vhost", "name"].map(|field| it.object.get(field).and_then(|it| it.as_str()))
            }));
        in_trash.retain(|it| new.contains(&[Some(&*it.vhost), Some(&*it.queue)]));
    }
    let deleted = deletions.iter().zip(&held.messages).map(|(it, messages)| PrunedObject {
        section: it.section.to_owned(),
        object: it.object.clone(),
        messages: messages.unwrap_or(0),
    });
    let deleted = Vec::from_iter(deleted);
    let (id, deleted) = spawn_blocking(move || (id_of(&deleted), deleted)).await?;
    preview.pruning = Some(Pruning { id, deleted, obstacles, in_trash });
    Ok(held)
}

/// The messages are no part of it, because they come and go.
fn id_of(deleted: &[PrunedObject]) -> String {
    let mut digest = Sha256::new();
    for PrunedObject { section, object, .. } in pace::each(deleted) {
        digest.update(json!([section, object]).to_string());
    }
    hex::encode(&digest.finalize()[..ID_BYTES])
}

/// Refuses an import that has obstacles, or other deletions than were reviewed.
fn admit(pruning: &Pruning, reviewed: Option<&str>) -> Result<(), ApiError> {
    let why = if !pruning.obstacles.is_empty() {
        pruning.obstacles.join(". ")
    } else if reviewed.is_some_and(|id| id != pruning.id) {
        "the import would delete other objects than its preview has shown; preview it again"
            .to_owned()
    } else if reviewed.is_none() && !pruning.deleted.is_empty() {
        "an import that deletes objects needs the `pruning.id` of its preview as `preview-id`"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(ApiError::Precondition(format!("nothing was changed: {why}")))
}

/// Returns all that keeps the broker from matching `document`, and the bridges that are paused.
pub(super) async fn import(
    api: &Arc<Api>,
    caller: &Caller,
    document: Document,
    (options, parameters): (&ImportOptions, &ImportParameters),
    permanence: Permanence,
) -> Result<Vec<LeftOut>, ApiError> {
    let (definitions, document) = (api.definitions()?, Arc::new(document));
    let copy = || {
        let shared = Arc::clone(&document);
        spawn_blocking(move || Document::clone(&shared))
    };
    let Prepared { mut preview, plan, deletions } =
        definitions.prepare_import(copy().await?, options).await?;
    let held =
        complete_preview(api, caller, &mut preview, &deletions, permanence.is_permanent()).await?;
    preview.pruning.iter().try_for_each(|it| admit(it, parameters.preview_id.as_deref()))?;
    let mut left_out = definitions.apply(plan).await?;
    // The deletions may make room for what has met a limit. Any other refused object may be the
    // successor of one that they would delete.
    let is_at_limit = |it: &LeftOut| it.code == LeftOutCode::Limit;
    let needs_room = left_out.iter().any(is_at_limit) && !deletions.is_empty();
    let is_consequence = |it: &LeftOut| is_at_limit(it) || it.code == LeftOutCode::NotFound;
    if left_out.iter().any(|it| is_skipped(it) && !(needs_room && is_consequence(it))) {
        left_out.extend(deletions.iter().map(|it| it.left_out("another object was left out")));
        return Ok(left_out);
    }
    let refused = Deleter { api, caller, permanence }.delete(deletions, held).await?;
    if needs_room && refused.is_empty() {
        left_out.retain(|it| !is_skipped(it));
        let again = definitions.prepare_import(copy().await?, options).await?;
        left_out.extend(definitions.apply(again.plan).await?);
    }
    left_out.extend(refused);
    let (after, _) = definitions.preview_import(copy().await?, options).await?;
    let name = |it: &LeftOut| json!([it.section, it.object]).to_string();
    let reported: HashSet<_> = left_out.iter().filter(|it| is_skipped(it)).map(name).collect();
    let remaining = after.differences.iter().map(unresolved);
    left_out.extend(remaining.filter(|it| !reported.contains(&name(it))));
    Ok(left_out)
}
