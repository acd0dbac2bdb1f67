//! Makes the deletion of an exchange or a virtual host atomic, although it takes several entries.
//!
//! The first entry says that the deletion has begun. A new leader finishes it before it serves
//! clients. Before format 4 the log cannot say so, and the whole deletion is one entry.

use std::sync::Arc;

use super::Dispatcher;
use crate::{FORMAT_4, Fact, Ledger};

/// About how many bytes [`Fact::Deleting`] has.
const FACT_BYTES: u64 = 64;

/// Whether a deletion may be spread over several entries.
pub(super) fn may_be_sliced(ledger: &Ledger) -> bool {
    ledger.format() >= FORMAT_4
}

impl Dispatcher {
    /// Logs that an exchange or a virtual host is partly deleted, unless it is gone or transient.
    pub(super) fn log_deleting(&mut self, vhost: &Arc<str>, exchange: Option<Arc<str>>) {
        let is_logged = match &exchange {
            Some(name) => self.topology.exchange(vhost, name).is_ok_and(|def| def.durable),
            None => self.has_vhost(vhost),
        };
        if is_logged {
            self.proposals.add(Fact::Deleting { vhost: Arc::clone(vhost), exchange }, FACT_BYTES);
        }
    }

    /// Finishes the deletions that an earlier leader began.
    pub(super) fn finish_deletions(&mut self, ledger: &Ledger) {
        for (vhost, exchange) in ledger.deleting() {
            let Some(name) = exchange else {
                self.remove_vhost(&vhost);
                continue;
            };
            // It may have gone with an earlier deletion in this loop.
            if let Ok(removed) = self.topology.delete_exchange(&vhost, &name, false) {
                self.log_removed(&vhost, &removed, None);
            }
        }
    }
}
