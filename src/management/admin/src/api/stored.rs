//! Typed access to the settings in which the API's own services keep JSON.

use isthmus_broker::Settings;
use isthmus_definitions::objects::parameter::{table, value_of};
use isthmus_model::{SettingKey, SettingKind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{Api, ApiError};

fn read<T: DeserializeOwned>(settings: &Settings, kind: SettingKind, name: &str) -> Option<T> {
    serde_json::from_value(value_of(settings.get(&SettingKey::global(kind, name))?)).ok()
}

/// A global parameter, which is a part of the definitions.
pub(crate) fn parameter<T: DeserializeOwned>(settings: &Settings, name: &str) -> Option<T> {
    read(settings, SettingKind::GlobalParameter, name)
}

/// Replicated state that no export has and no client can reach.
pub(crate) fn state<T: DeserializeOwned>(settings: &Settings, name: &str) -> Option<T> {
    read(settings, SettingKind::Parameter, name)
}

impl Api {
    pub(crate) async fn set_parameter(
        &self,
        name: &str,
        value: Option<impl Serialize>,
    ) -> Result<(), ApiError> {
        let value = value.map(|value| table(json!(value)));
        self.set(SettingKey::global(SettingKind::GlobalParameter, name), value).await
    }

    /// The audit log does not record this.
    pub(crate) async fn set_state(
        &self,
        name: &str,
        value: impl Serialize,
    ) -> Result<(), ApiError> {
        let (key, value) = (SettingKey::global(SettingKind::Parameter, name), table(json!(value)));
        Ok(self.broker()?.operator().await?.set(key, Some(value)).await?)
    }

    /// The settings as this node last heard of them, without waiting for the engine.
    pub(crate) fn recent_settings(&self) -> Result<Settings, ApiError> {
        Ok(self.broker()?.settings().borrow().clone())
    }
}
