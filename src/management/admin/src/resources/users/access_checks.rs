//! Tells callers which permissions they have, so that the console can disable actions. It asks the
//! same backends as the actions do.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use isthmus_api::aws::MobileGrant;
use isthmus_api::users::{AccessCheck, AccessChecks, AccessKind, AccessResult};
use isthmus_auth::{Question, Rule};
use isthmus_broker::topology::is_service_queue;
use isthmus_broker::{Access, decide};
use isthmus_model::internal::permission_name;
use isthmus_model::{Action, CommandError, Resource};

use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, ApiState};
use crate::resources::federation::upstreams;

const CHECKS_MAX: usize = 100;

/// A check of all virtual hosts passes if there are more, because each may be a remote request.
const VHOSTS_MAX: usize = 100;

pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    body: Body<AccessChecks>,
) -> Result<Json<Vec<AccessResult>>, ApiError> {
    let checks = body.0?.checks;
    if checks.len() > CHECKS_MAX {
        return Err(ApiError::Invalid(format!("checks: send at most {CHECKS_MAX} per request")));
    }
    let needs_all = checks.iter().any(|check| check.vhost.is_none());
    let all = if needs_all { caller.vhosts(&api, None).await? } else { Vec::new() };
    let mut results = Vec::new();
    for check in &checks {
        let reason = match &check.vhost {
            Some(vhost) => denial(run(&api, &caller, &vhost.as_str().into(), check).await)?,
            None if all.len() > VHOSTS_MAX => None,
            None => denial_in_all(&api, &caller, &all, check).await?,
        };
        results.push(AccessResult { allowed: reason.is_none(), reason });
    }
    Ok(Json(results))
}

/// An outage of a backend is an error, not a denial.
fn denial(result: Result<(), ApiError>) -> Result<Option<String>, ApiError> {
    match result {
        Ok(()) => Ok(None),
        Err(ApiError::Forbidden(why) | ApiError::Broker(CommandError::Refused(why))) => {
            Ok(Some(why))
        }
        Err(ApiError::NotFound) => Ok(Some("the virtual host does not exist".to_owned())),
        Err(ApiError::Broker(error)) if !error.is_temporary() => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

async fn denial_in_all(
    api: &Api,
    caller: &Caller,
    vhosts: &[Arc<str>],
    check: &AccessCheck,
) -> Result<Option<String>, ApiError> {
    for vhost in vhosts {
        if denial(run(api, caller, vhost, check).await)?.is_none() {
            return Ok(None);
        }
    }
    Ok(Some("denied in every virtual host".to_owned()))
}

async fn run(
    api: &Api,
    caller: &Caller,
    vhost: &Arc<str>,
    check: &AccessCheck,
) -> Result<(), ApiError> {
    let (name, mut key) = (check.name.as_deref().unwrap_or_default(), check.routing_key.clone());
    let (queue, exchange) = (Resource::Queue(name), Resource::Exchange(name));
    let mobile = |grant| async move {
        let caller = caller.for_sns(api, vhost).await?;
        let operations = api.sns()?.mobile(caller);
        operations.check_grant(grant).await.map_err(ApiError::from)
    };
    let mqtt;
    let (action, resource) = match check.access {
        AccessKind::ManageVhost => return caller.must_manage(api, vhost).await,
        AccessKind::ChangeBridge => {
            caller.must_manage(api, vhost).await?;
            return Ok(api.bridges()?.check_change(&*caller.user, (vhost, name))?);
        }
        AccessKind::ChangeUpstream | AccessKind::ChangeUpstreamSet => {
            let is_set = check.access == AccessKind::ChangeUpstreamSet;
            return upstreams::check_change(api, caller, (vhost, name), is_set).await;
        }
        AccessKind::DefineUpstreamSet => {
            caller.must_manage(api, vhost).await?;
            return Ok(api.definitions()?.check_upstream_set_author(&*caller.user, vhost)?);
        }
        AccessKind::Sms => return mobile(MobileGrant::Sms).await,
        AccessKind::Push => return mobile(MobileGrant::Push).await,
        AccessKind::CapturedMessages => return mobile(MobileGrant::Captured).await,
        AccessKind::ConfigureQueue => (Action::Configure, queue),
        AccessKind::WriteQueue | AccessKind::SendToQueue => (Action::Write, queue),
        AccessKind::ReadQueue => (Action::Read, queue),
        AccessKind::ConfigureExchange => (Action::Configure, exchange),
        AccessKind::WriteExchange => (Action::Write, exchange),
        AccessKind::ReadExchange => (Action::Read, exchange),
        AccessKind::WriteMqttTopic => {
            mqtt = api.mqtt()?;
            key = Some((mqtt.swap)(name));
            (Action::Write, Resource::Exchange(mqtt.exchange_of(name)))
        }
    };
    let mut access = caller.user.enter(vhost).await?;
    if check.name.is_none() {
        let has_filters = matches!(resource, Resource::Exchange(_))
            && (api.directory.load().permission(caller.user.name(), vhost))
                .is_some_and(|permission| permission.has_filters(action));
        if has_filters {
            return Ok(());
        }
        return check_any_name(api, caller, vhost, &mut *access, action).await;
    }
    let resource = match resource {
        Resource::Queue(name) => Resource::Queue(permission_name(name, action)),
        other => other,
    };
    if matches!(resource, Resource::Queue(name) if is_service_queue(name)) {
        return Err(ApiError::Forbidden(format!("queue '{name}' belongs to the broker")));
    }
    let permits = |access: &mut dyn Access| {
        access.check(action, resource)?;
        match (resource, &key) {
            (Resource::Exchange(exchange), Some(key)) => access.check_topic(action, exchange, key),
            _ if check.access == AccessKind::SendToQueue => access.check_direct_send(name),
            _ => Ok(()),
        }
    };
    Ok(decide(&mut *access, permits).await?)
}

/// Denies only if no name can match, which is known only for the patterns of internal users.
async fn check_any_name(
    api: &Api,
    caller: &Caller,
    vhost: &Arc<str>,
    access: &mut dyn Access,
    action: Action,
) -> Result<(), ApiError> {
    let resource = Resource::Queue("any");
    let question = Question { action, resource, key: None, client: None };
    let rule = api.directory.load_full().may(caller.user.name(), vhost, &question).rule;
    let is_empty =
        matches!(&rule, Rule::Permission(pattern) if pattern.is_empty() || pattern == "^$");
    // Another backend may authorize this user.
    if is_empty
        && caller.user.is_internal()
        && decide(access, |access| access.check(action, resource)).await.is_err()
    {
        return Err(ApiError::Forbidden(format!(
            "no {} permission in vhost '{vhost}'",
            action.name()
        )));
    }
    Ok(())
}
