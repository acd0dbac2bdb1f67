//! Starting without `[cluster]` on the data directory of a member.

use isthmus_broker::LogOwner;
use isthmus_broker::cluster::peer::Identity;
use isthmus_broker::cluster::raft::RaftLogOptions;
use isthmus_broker::storage::SharedStorage;

use super::ClusterError;
use super::forming::new_id;
use super::identity::{self, Kind, Known};
use crate::broker::log_options;
use crate::config::{Config, VolumeSizes};

/// Checks that a standalone broker may use the data directory, or converts it for
/// `--force-standalone`. Blocks.
///
/// # Errors
/// If other nodes share its log: the broker would serve stale data, and add entries that they lack.
pub(crate) fn prepare_standalone(
    config: &Config,
    storage: &SharedStorage,
) -> Result<(), ClusterError> {
    let Some(Known { identity, kind }) = identity::load(&**storage)? else { return Ok(()) };
    match kind {
        Kind::Replica => return Err(ClusterError::ReplicasData),
        _ if config.force_standalone => return detach(config, storage, identity),
        Kind::Promoting | Kind::Recovering => return Err(ClusterError::Converting),
        Kind::OneOfSeveral | Kind::Alone | Kind::Promoted => {}
    }
    let Identity { cluster, member, node } = identity;
    match LogOwner::read(SharedStorage::clone(storage), member)? {
        LogOwner::Cluster => return Err(ClusterError::MembersData { node, cluster }),
        LogOwner::OnlyMember => tracing::warn!(
            node,
            %cluster,
            "[cluster] is not configured; the cluster's only member runs as a standalone broker"
        ),
        // Earlier releases allowed this, so it may be a working deployment.
        LogOwner::Standalone => tracing::warn!(
            node,
            %cluster,
            "this cluster member has already run as a standalone broker, and cannot rejoin with its \
             data. To keep it standalone, start it once with --force-standalone"
        ),
    }
    Ok(())
}

fn detach(config: &Config, storage: &SharedStorage, old: Identity) -> Result<(), ClusterError> {
    isthmus_broker::check_complete(storage)?;
    // First, so that the old cluster refuses this node even after a crash.
    let identity = Identity { cluster: new_id(), ..old };
    identity::save(&**storage, &Known { identity, kind: Kind::Promoting })?;
    let log = RaftLogOptions { log: log_options(VolumeSizes::of(config)), ..Default::default() };
    let detached = isthmus_broker::detach(storage, log, old.member)?;
    identity::remove(&**storage)?;
    tracing::warn!(
        node = old.node,
        cluster = %old.cluster,
        last_entry = detached.index,
        last_entry_unix_ms = detached.time_ms,
        "--force-standalone: this node has left its cluster permanently"
    );
    Ok(())
}
