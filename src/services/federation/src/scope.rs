//! Stores what `[mesh]` covers, because a new leader applies policies before its links start.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_api::federation::LinkKind;
use isthmus_model::federation::MeshScope;
use isthmus_model::{CommandError, SettingKey, SettingKind, Table};

use crate::link::{mesh_name, reply_buffer_name};
use crate::service::Shared;
use crate::supervisor::View;

/// The scope in a virtual host of the mesh, if that exists.
fn scope_of(view: View<'_>, vhost: &str, queues: Option<String>) -> Option<MeshScope> {
    let exchanges = view.topology.exchanges(vhost).ok()?;
    let members = || view.rules.members(vhost).iter().map(|member| &*member.name);
    let mut scope = MeshScope { queues, buffers: members().map(reply_buffer_name).collect() };
    for def in exchanges.into_iter().filter(|def| view.rules.is_mesh_exchange(vhost, def)) {
        let buffers = members().map(|member| mesh_name(LinkKind::Exchange, &def.name, member));
        scope.buffers.extend(buffers);
    }
    Some(scope)
}

/// Writes the scopes that have changed, and removes those of virtual hosts that have left the mesh.
pub(crate) async fn store(shared: &Shared, view: View<'_>) -> Result<(), CommandError> {
    let broker = &shared.options.broker;
    let stored = broker.settings().borrow().clone();
    let mut wanted: BTreeMap<SettingKey, Option<Table>> = stored
        .of_kind(SettingKind::Progress)
        .filter(|(key, _)| MeshScope::is_key(key))
        .map(|(key, _)| (key.clone(), None))
        .collect();
    if let Some(mesh) = &shared.options.mesh {
        for vhost in &mesh.vhosts {
            let scope = scope_of(view, vhost, mesh.queues.clone());
            wanted.insert(MeshScope::key(vhost), scope.map(|scope| scope.to_table()));
        }
    }
    for (key, table) in wanted {
        if stored.get(&key).map(Arc::as_ref) != table.as_ref() {
            broker.operator().await?.set(key, table).await?;
        }
    }
    Ok(())
}
