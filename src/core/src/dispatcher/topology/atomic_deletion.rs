//! Makes the deletion of an exchange or a virtual host atomic, although it takes several entries.
//!
//! The first entry says that the deletion has begun. A new leader finishes it before it serves
//! clients.

use std::sync::Arc;

use super::TopologyEditor;
use crate::Fact;

/// About how many bytes [`Fact::Deleting`] has.
const FACT_BYTES: u64 = 64;

impl TopologyEditor<'_> {
    /// Logs that an exchange or a virtual host is partly deleted, unless it is gone or transient.
    pub(crate) fn log_deleting(&mut self, vhost: &Arc<str>, exchange: Option<Arc<str>>) {
        let is_logged = match &exchange {
            Some(name) => self.catalog.topology.is_stored(vhost, name),
            None => self.catalog.has_vhost(vhost),
        };
        if is_logged {
            self.turn
                .proposals
                .add(Fact::Deleting { vhost: Arc::clone(vhost), exchange }, FACT_BYTES);
        }
    }
}
