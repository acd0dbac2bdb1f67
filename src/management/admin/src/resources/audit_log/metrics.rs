//! The audit log in `/metrics`.

use crate::api::Api;
use crate::metrics::Page;

impl Api {
    pub(crate) fn write_audit_log(&self, page: &mut Page) {
        let status = self.audit_log.last.lock().history.status();
        let help = "Size of the audit log, on the leader";
        page.gauge("isthmus_audit_log_bytes", help, status.bytes);
        let help = "Audit log entries that are waiting to be stored";
        page.gauge("isthmus_audit_log_pending", help, status.pending);
        let help = "Stored audit log entries that the size limit has removed";
        page.counter("isthmus_audit_log_evicted_total", help, status.evicted);
        let help = "Audit log entries that were discarded before they were known to be stored";
        page.counter("isthmus_audit_log_dropped_total", help, status.dropped);
    }
}
