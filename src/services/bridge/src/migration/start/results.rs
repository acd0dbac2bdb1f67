//! What a request to start, prepare or preview moves reports.

use std::collections::HashMap;

use isthmus_api::migrations::StartMoveResult;
use isthmus_model::Destination;

use super::Starting;
use crate::migration::hazards::{refusal, split_broadcast};
use crate::migration::names;
use crate::migration::survey::Terms;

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
        let listed = self.survey.filter(|survey| !survey.lacks_clients);
        let clients = listed.map(|survey| survey.clients.get(name).map_or(0, Vec::len));
        StartMoveResult { name: name.to_owned(), messages, clients, ..StartMoveResult::default() }
    }

    pub(super) fn skipped(&self, name: &str, reason: &str) -> StartMoveResult {
        StartMoveResult { skipped: Some(reason.to_owned()), ..self.result(name) }
    }

    /// The queues that a request for everything leaves out. Preparing everything lets all publishers
    /// move, so it is an error if one of them depends on an exchange.
    pub(super) fn omitted_queues(&self, terms: &Terms) -> Vec<StartMoveResult> {
        let is_refused = self.request.prepare && !self.request.force;
        let bindings = terms.temporary_bindings.values().flatten().filter(|_| is_refused);
        let sources: HashMap<_, _> = bindings.map(|it| (&it.destination, &it.source)).collect();
        let queues = self.survey.iter().flat_map(|survey| &survey.queues);
        let omitted =
            queues.filter(|(_, it)| self.request.all && (it.is_temporary || it.is_internal));
        omitted
            .map(|(name, it)| match sources.get(&Destination::Queue(name.as_str().into())) {
                Some(exchange) => {
                    let error = Some(refusal(&split_broadcast(exchange)).to_string());
                    StartMoveResult { error, ..self.result(name) }
                }
                None => self.skipped(name, if it.is_internal { INTERNAL } else { TEMPORARY }),
            })
            .collect()
    }
}
