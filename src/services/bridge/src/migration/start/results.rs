//! What a request to start, prepare or preview moves reports.

use isthmus_api::migrations::StartMoveResult;

use super::Starting;
use crate::migration::names;

const TEMPORARY: &str = "it is exclusive or auto-delete, and receives only what is published at the \
                         old broker; let its consumer empty it, and move it with its publishers";

const INTERNAL: &str = "it is an internal queue, such as the buffer of a federation link";

impl Starting<'_> {
    /// A result with what the old broker reports about `name`.
    pub(super) fn result(&self, name: &str) -> StartMoveResult {
        let messages = self.survey.and_then(|survey| match name.strip_prefix(names::CLIENT) {
            Some(client_id) => Some(survey.backlog_of_client(client_id)),
            None if name == names::SCHEDULER => survey.scheduled,
            None => survey.queues.get(name)?.messages,
        });
        let clients = self.survey.map(|survey| survey.clients.get(name).map_or(0, Vec::len));
        StartMoveResult { name: name.to_owned(), messages, clients, ..StartMoveResult::default() }
    }

    pub(super) fn skipped(&self, name: &str, reason: &str) -> StartMoveResult {
        StartMoveResult { skipped: Some(reason.to_owned()), ..self.result(name) }
    }

    /// The queues that a request for everything leaves out.
    pub(super) fn omitted_queues(&self) -> Vec<StartMoveResult> {
        let queues = self.survey.iter().flat_map(|survey| &survey.queues);
        let omitted =
            queues.filter(|(_, it)| self.request.all && (it.is_temporary || it.is_internal));
        omitted
            .map(|(name, it)| self.skipped(name, if it.is_internal { INTERNAL } else { TEMPORARY }))
            .collect()
    }
}
