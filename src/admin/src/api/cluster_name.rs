//! The name of the cluster. As in RabbitMQ, a name that an operator has set is the global parameter
//! `cluster_name`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use isthmus_definitions::objects::parameter::{CLUSTER_NAME, VALUE, check_global, table};
use isthmus_model::{SettingKey, SettingKind};
use serde::Deserialize;
use serde_json::{Value, json};

use super::body::Body;
use super::{Api, ApiError, ApiState};

/// The name while none is set. It is stored, because host names and members change.
const DEFAULT: &str = "default_cluster_name";

impl Api {
    pub(super) fn cluster_name(&self) -> String {
        self.stored_name(SettingKind::GlobalParameter, CLUSTER_NAME)
            .or_else(|| self.stored_name(SettingKind::Parameter, DEFAULT))
            .unwrap_or_else(|| self.first_node_name())
    }

    fn stored_name(&self, kind: SettingKind, name: &str) -> Option<String> {
        let settings = self.broker().ok()?.settings();
        let settings = settings.borrow();
        Some(settings.get(&SettingKey::global(kind, name))?.get(VALUE)?.as_str()?.to_owned())
    }

    /// Stores the default name of the cluster, unless an earlier leader has.
    ///
    /// # Errors
    /// If the broker is stopping or does not lead.
    pub async fn keep_cluster_name(&self) -> Result<(), ApiError> {
        let key = SettingKey::global(SettingKind::Parameter, DEFAULT);
        if self.settings().await?.get(&key).is_some() {
            return Ok(());
        }
        self.set(key, Some(table(self.first_node_name().into()))).await
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Named {
    name: Value,
}

pub(super) async fn get(State(api): ApiState) -> Json<Value> {
    Json(json!({ "name": api.cluster_name() }))
}

pub(super) async fn put(State(api): ApiState, body: Body<Named>) -> Result<StatusCode, ApiError> {
    let Named { name } = body.0?;
    check_global(CLUSTER_NAME, &name)?;
    let key = SettingKey::global(SettingKind::GlobalParameter, CLUSTER_NAME);
    api.set(key, Some(table(name))).await?;
    Ok(StatusCode::NO_CONTENT)
}
