//! Turns the dispatcher's reports into messages for this connection's advisory subscriptions.
//!
//! This is done here and not in a turn, because only the connection knows what its user may read.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Context;

use isthmus_contract::Command;
use isthmus_model::advisory::{Advisory, AdvisoryOp, Reports, TOPIC_EXCHANGE, Target};
use isthmus_model::{Action, Batch, CommandError, Filtered, Reply, Use};

use super::Connection;
use crate::access::{Denied, PendingCheck, check_later};
use crate::activemq::{MapMessages, encode_advisory};

/// Advisories that are encoded in one round of the connection.
const ENCODED_AT_ONCE: usize = 100;

/// Reports that are not encoded yet. The dispatcher limits their number.
#[derive(Default)]
pub(super) struct Unencoded {
    reports: VecDeque<Reports>,
    /// How many advisories of the first are done.
    done: usize,
    /// A query to the authentication backend about the next one.
    asking: Option<PendingCheck>,
}

impl Connection {
    pub(super) fn take_reports(&mut self, result: Result<Reply, CommandError>) {
        if let Ok(Reply::Advisories(reports)) = result {
            self.rare().advisories.get_or_insert_default().reports.push_back(*reports);
        }
    }

    /// Encodes some advisories; returns whether there were any.
    #[inline]
    pub(super) fn poll_advisories(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(mut waiting) = self.rare.as_mut().and_then(|rare| rare.advisories.take()) else {
            return false;
        };
        let is_asking = waiting.asking.as_mut().is_some_and(|it| it.as_mut().poll(cx).is_pending());
        if !is_asking {
            waiting.asking = None;
            self.encode_some(&mut waiting);
        }
        self.rare().advisories = Some(waiting).filter(|waiting| !waiting.reports.is_empty());
        !is_asking
    }

    fn encode_some(&mut self, waiting: &mut Unencoded) {
        let Some(Reports { queue, filter, advisories }) = waiting.reports.front() else { return };
        let (mut messages, first) = (MapMessages::new(self.common.encodings), waiting.done);
        for advisory in advisories[first..].iter().take(ENCODED_AT_ONCE) {
            match self.check_advisory(advisory) {
                Ok(()) => encode_advisory(&self.common, advisory, &mut messages),
                Err(Denied::Refused(_)) => {}
                Err(Denied::Pending(asking)) => {
                    waiting.asking = Some(asking);
                    break;
                }
            }
            waiting.done += 1;
        }
        let mut batch = messages.finish();
        if let Some(filter) = filter {
            let (encodings, context) =
                (self.common.encodings, self.common.prefilter.readers().context);
            let passes = |r: &_| filter.passes(&mut Filtered::new(encodings, &batch, r, context));
            let records = batch.records.iter().copied().filter(passes).collect();
            batch = Batch::new(batch.encoding, batch.chunk, records);
        }
        let (batch, reported) = (Arc::new(batch), (waiting.done - first) as u64);
        self.commands.push(Command::Advisory(AdvisoryOp::Enqueue {
            queue: *queue,
            batch,
            reported,
        }));
        self.submit_commands();
        if waiting.done == advisories.len() {
            waiting.reports.pop_front();
            waiting.done = 0;
        }
    }

    /// Whether the user may read the advisory topic, and the destination that it is about.
    fn check_advisory(&mut self, advisory: &Advisory) -> Result<(), Denied> {
        let access = self.access.as_deref_mut().ok_or(CommandError::NotLeader)?;
        let topic = Use::Topic(Action::Read, TOPIC_EXCHANGE.into(), Arc::clone(&advisory.topic));
        let mut uses = std::iter::once(topic).chain(advisory.subject.target().map(Target::reading));
        let result = uses.try_for_each(|each| check_later(access, &mut self.owned, &each));
        // A held command may still need the backend's earlier answers.
        if !matches!(result, Err(Denied::Pending(_))) && self.held.is_none() {
            access.decided();
        }
        result
    }
}
