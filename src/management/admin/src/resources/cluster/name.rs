//! The name of the cluster. As in RabbitMQ, a name that an operator has set is the global parameter
//! `cluster_name`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use isthmus_api::cluster::{ClusterName, SetClusterName};
use isthmus_definitions::objects::parameter::{
    CLUSTER_NAME, DEFAULT_CLUSTER_NAME, VALUE, check_global, cluster_name, table,
};
use isthmus_model::{SettingKey, SettingKind, Value};

use crate::api::body::Body;
use crate::api::{Api, ApiError, ApiState};

/// The field of the default name's setting that has the cluster's ID.
const ID: &str = "id";

impl Api {
    /// Survives a rename. A cluster that an earlier release created is identified by its default name.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        let key = SettingKey::global(SettingKind::Parameter, DEFAULT_CLUSTER_NAME);
        let stored = self.broker().ok()?.settings().borrow().get(&key).cloned()?;
        let id = stored.get(ID).or_else(|| stored.get(VALUE))?.as_str()?;
        Some(format!("rabbitmq-cluster-id-{id}"))
    }

    pub(crate) fn cluster_name(&self) -> String {
        let stored = || Some(cluster_name(&self.broker().ok()?.settings().borrow())?.to_owned());
        let of_mesh = self.mesh().map(|mesh| mesh.name.clone());
        of_mesh.or_else(stored).unwrap_or_else(|| self.first_node_name())
    }

    /// Refuses a name other than the one that `[mesh]` sets.
    pub(crate) fn check_rename(&self, name: Option<&str>) -> Result<(), ApiError> {
        match self.mesh() {
            Some(mesh) if name != Some(mesh.name.as_str()) => Err(ApiError::Invalid(format!(
                "the cluster name '{}' is set by mesh.name; change it in the configuration of \
                 every member",
                mesh.name
            ))),
            _ => Ok(()),
        }
    }

    /// Stores the ID and default name of the cluster, unless an earlier leader has.
    ///
    /// # Errors
    /// If the broker is stopping or does not lead.
    pub async fn keep_cluster_name(&self) -> Result<(), ApiError> {
        let key = SettingKey::global(SettingKind::Parameter, DEFAULT_CLUSTER_NAME);
        if self.settings().await?.get(&key).is_some() {
            return Ok(());
        }
        let mut stored = table(self.first_node_name().into());
        let id = u128::from_le_bytes(self.broker()?.environment().random());
        stored.0.push((ID.to_owned(), Value::String(format!("{id:032x}"))));
        self.set(key, Some(stored)).await
    }
}

pub(super) async fn get(State(api): ApiState) -> Json<ClusterName> {
    Json(ClusterName { name: api.cluster_name() })
}

pub(super) async fn put(
    State(api): ApiState,
    body: Body<SetClusterName>,
) -> Result<StatusCode, ApiError> {
    let SetClusterName { name } = body.0?;
    check_global(CLUSTER_NAME, &name)?;
    api.check_rename(name.as_str())?;
    let key = SettingKey::global(SettingKind::GlobalParameter, CLUSTER_NAME);
    api.set(key, Some(table(name))).await?;
    Ok(StatusCode::NO_CONTENT)
}
