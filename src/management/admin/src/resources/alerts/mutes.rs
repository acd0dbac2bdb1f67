//! Muted findings. They stay listed, but cause no alert.

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::alerts::{FindingMute, MuteFinding};
use isthmus_api::previews::ValueChange;
use isthmus_broker::Settings;
use isthmus_model::{CommandError, now_ms};
use serde::Deserialize;

use crate::api::body::{Body, NoBody};
use crate::api::caller::Caller;
use crate::api::findings::finding::{Finding, Kind};
use crate::api::findings::list::parts;
use crate::api::stats::time_text;
use crate::api::{Api, ApiError, ApiState, stored};
use crate::resources::audit_log::{Action, Changed};

const STATE: &str = "findings.mutes";
const AUDITED: &str = "finding";

const MUTES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 512;
const SECONDS_MAX: u64 = 90 * 86_400;

pub(crate) fn active(settings: &Settings) -> Vec<FindingMute> {
    let (mut all, now) =
        (stored::state::<Vec<FindingMute>>(settings, STATE).unwrap_or_default(), now_ms());
    all.retain(|mute| mute.until > now);
    all
}

pub(crate) fn covers(mute: &FindingMute, finding: &Finding) -> bool {
    let (_, vhost, name) = parts(&finding.about);
    let is = |wanted: Option<&str>, value| wanted.is_none() || wanted == value;
    mute.kind == finding.kind.name()
        && is(mute.vhost.as_deref(), vhost)
        && is(mute.name.as_deref(), name)
}

#[derive(Deserialize)]
pub(super) struct Object {
    vhost: Option<String>,
    name: Option<String>,
}

pub(super) async fn list(State(api): ApiState) -> Result<Json<Vec<FindingMute>>, ApiError> {
    Ok(Json(active(&api.settings().await?)))
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(kind): Path<String>,
    body: Body<MuteFinding>,
) -> Result<Json<FindingMute>, ApiError> {
    let MuteFinding { vhost, name, duration_seconds, reason } = body.0?;
    let invalid = |why: String| Err(ApiError::Invalid(why));
    if Kind::ALL.iter().all(|known| known.name() != kind) {
        return invalid(format!(
            "'{kind}' is not a kind of finding; `isthmus findings list` shows the current ones"
        ));
    }
    if !(1..=SECONDS_MAX).contains(&duration_seconds) {
        return invalid("the duration must be between 1 second and 90 days".to_owned());
    }
    if [&vhost, &name, &reason].into_iter().flatten().any(|text| text.len() > TEXT_BYTES_MAX) {
        return invalid(format!("vhost, name and reason may have at most {TEXT_BYTES_MAX} bytes"));
    }
    let object = Object { vhost: vhost.clone(), name: name.clone() };
    let (until, user) = (now_ms() + duration_seconds * 1000, caller.user.name().to_string());
    let mute = FindingMute { kind: kind.clone(), vhost, name, until, user, reason };
    replace(&api, &kind, &object, Some(mute.clone())).await?;
    Ok(Json(mute))
}

pub(super) async fn delete(
    State(api): ApiState,
    Path(kind): Path<String>,
    Query(object): Query<Object>,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    replace(&api, &kind, &object, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn replace(
    api: &Api,
    kind: &str,
    object: &Object,
    new: Option<FindingMute>,
) -> Result<(), ApiError> {
    let guard = api.changing.lock().await;
    let mut all = active(&api.settings().await?);
    let before = all.len();
    all.retain(|it| it.kind != kind || it.vhost != object.vhost || it.name != object.name);
    if new.is_none() && all.len() == before {
        let why = format!("there is no such mute of '{kind}'; see `isthmus findings list --mutes`");
        return Err(CommandError::NotFound(why).into());
    }
    if all.len() >= MUTES_MAX {
        let why =
            format!("there are already {MUTES_MAX} mutes; mute a kind without a name instead");
        return Err(CommandError::Limit(why).into());
    }
    let vhost = object.vhost.as_deref().unwrap_or_default();
    let name =
        object.name.as_ref().map_or_else(|| kind.to_owned(), |name| format!("{kind} of {name}"));
    let mut change = Changed::new(Action::Changed, AUDITED, vhost, &name);
    change.operation = Some(if new.is_some() { "muted" } else { "unmuted" });
    let values = new
        .iter()
        .flat_map(|it| [("until", Some(time_text(it.until))), ("reason", it.reason.clone())]);
    change.values.extend(values.filter_map(|(field, value)| {
        Some(ValueChange { field: field.to_owned(), old: None, new: Some(value?.into()) })
    }));
    all.extend(new);
    api.audit_intent(AUDITED, vhost, &name).await?;
    api.set_state(STATE, all).await?;
    api.audit_change(change);
    drop(guard);
    api.findings.reset().await;
    Ok(())
}
