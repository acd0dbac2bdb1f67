//! The key ring: the keys with which all nodes encrypt what clients keep ([`isthmus_auth::KeyRing`]).

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use isthmus_api::users::{KeyRingKey, KeyRingState, KeyRingStatus, RotateKeyRing};
use isthmus_auth::{KeyRing, RingError, RingState};
use isthmus_broker::Client;
use isthmus_definitions::objects::parameter::is_federation;
use isthmus_model::{SettingKey, SettingKind};
use tokio::time::Instant;

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::{Api, ApiError, ApiState, request, set_with};

/// How often a node looks whether its ring is as it should be.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often the leader looks for secrets to encrypt, such as those restored from the trash.
const RENEW_EVERY: Duration = Duration::from_secs(60);

pub(crate) fn refused(error: RingError) -> ApiError {
    match error {
        RingError::Random(_) => ApiError::Failed(error.to_string()),
        _ => ApiError::Precondition(error.to_string()),
    }
}

/// Stores the first ring, or the present one encrypted with another secret, if that is due. The caller
/// holds [`crate::api::Shared::changing`].
pub(crate) async fn repair(api: &Api) -> Result<(), ApiError> {
    if api.key_ring().repaired().map_err(refused)?.is_none() {
        return Ok(());
    }
    // The ring that is stored is told at the end of a turn. A node that has just begun to lead may not
    // have heard of it, and would replace it: all access keys would be lost. The operator may be answered
    // in that very turn; when the next one answers, it is over.
    let mut operator = api.operator().await?;
    api.inspect(|_| ()).await?;
    if let Some(table) = api.key_ring().repaired().map_err(refused)? {
        set_with(&mut operator, KeyRing::setting(), Some(table)).await?;
    }
    Ok(())
}

impl Api {
    pub(crate) fn key_ring(&self) -> &KeyRing {
        self.access_keys.ring()
    }

    /// Creates the key ring, and encrypts it again when the node has another secret.
    /// Says what is wrong with it. Encrypts the secrets that were stored before the format switch.
    pub async fn keep_key_ring(&self) -> ! {
        let mut ticks = tokio::time::interval(LOOK_EVERY);
        let mut said = None;
        let mut renewed: Option<(RingState, Instant)> = None;
        loop {
            ticks.tick().await;
            let Some(broker) = self.broker.get() else { continue };
            let repaired = self.key_ring().repaired();
            let problem = repaired.as_ref().err().copied();
            if problem != said {
                match &problem {
                    Some(error @ RingError::NoSecret) => tracing::info!(
                        "console sessions will end when the leader changes, and access keys are \
                         unavailable: {error}"
                    ),
                    Some(error) => tracing::error!("access keys do not work: {error}"),
                    None => tracing::info!("the key ring can be used again"),
                }
                said = problem;
            }
            if matches!(repaired, Ok(Some(_))) && *broker.leads().borrow() {
                let _guard = self.changing.lock().await;
                if let Err(error) = repair(self).await {
                    tracing::debug!(%error, "the key ring is not stored yet");
                }
            }
            let state = self.key_ring().state();
            if !*broker.leads().borrow() || broker.check_newest_format("").is_err() {
                renewed = None;
            } else if renewed
                .as_ref()
                .is_none_or(|it| it.0 != state || it.1.elapsed() > RENEW_EVERY)
            {
                let _guard = self.changing.lock().await;
                match renew_link_secrets(self).await {
                    Ok(()) => renewed = Some((state, Instant::now())),
                    Err(error) => tracing::debug!(%error, "secrets are not encrypted yet"),
                }
            }
        }
    }
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<KeyRingStatus>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let (state, keys) = match api.key_ring().state() {
        RingState::Missing => (KeyRingState::Missing, Vec::new()),
        RingState::Locked => (KeyRingState::Locked, Vec::new()),
        RingState::Open(keys) => (KeyRingState::Open, keys),
    };
    let keys = keys.into_iter().map(|(number, created_at)| KeyRingKey { number, created_at });
    let reason = api.key_ring().repaired().err().map(|error| error.to_string());
    Ok(Json(KeyRingStatus { state, reason, keys: keys.collect() }))
}

/// Gives the ring a new key. What the one before has encrypted can still be read; what is older cannot.
pub(super) async fn rotate(
    State(api): ApiState,
    caller: Caller,
    body: Body<RotateKeyRing>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let RotateKeyRing { discard } = body.0?;
    // In a task of its own, so that it completes even if the client disconnects.
    let rotating = request::spawn(async move {
        let _guard = api.changing.lock().await;
        let mut operator = api.operator().await?;
        // An interrupted rotation may have left some under the key that goes now.
        renew_secrets(&api, &mut operator).await?;
        let table = api.key_ring().rotated(discard).map_err(refused)?;
        set_with(&mut operator, KeyRing::setting(), Some(table)).await?;
        renew_secrets(&api, &mut operator).await
    });
    rotating.await.map_err(|_| ApiError::Unavailable)??;
    Ok(StatusCode::NO_CONTENT)
}

/// Encrypts the secrets of bridges, upstreams and migrations with the newest key. The caller holds
/// [`crate::api::Shared::changing`].
async fn renew_link_secrets(api: &Api) -> Result<(), ApiError> {
    // A node that has just begun to lead hears of the settings at the end of a turn.
    api.inspect(|_| ()).await?;
    if let Some(bridges) = api.bridges.get() {
        bridges.renew_secrets().await?;
    }
    if let Some(migration) = api.migration.get() {
        migration.renew_secrets().await?;
    }
    let is_upstream =
        |key: &SettingKey| key.component_and_name().is_some_and(|it| is_federation(it.0));
    Ok(api.broker()?.renew_secrets(is_upstream).await?)
}

/// Encrypts all access keys and stored credentials with the newest key.
async fn renew_secrets(api: &Api, operator: &mut Client) -> Result<(), ApiError> {
    let settings = api.settings().await?;
    for (key, table) in settings.of_kind(SettingKind::AccessKey) {
        let renewed = api.access_keys.renewed(&key.name, table).map_err(refused)?;
        if renewed.is_some() {
            set_with(operator, key.clone(), renewed).await?;
        }
    }
    if let Some(topics) = api.topics.get() {
        topics.renew_secrets().await?;
    }
    renew_link_secrets(api).await
}
