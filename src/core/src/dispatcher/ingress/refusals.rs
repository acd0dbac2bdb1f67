//! Predicts which messages of a transaction would be refused, before any of it takes effect.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::federation::Relay;
use isthmus_model::{
    Batch, DiscardReason, EncodingId, PublishException, PublishRefusal, QueueId, SessionId,
};

use super::Ingress;
use super::limited::is_mqtt_qos0;
use super::sender::Sender;
use crate::Ledger;
use crate::dispatcher::routing::{Admission, Arrival};

/// Room that the prediction takes up in a queue: how many messages, and their bytes.
type Taken = (QueueId, u64, u64);

/// Whether a mandatory message that reaches no queue fails its transaction. Clients of AMQP 1.0 and
/// OpenWire learn only how the whole commit went; the others are told of each message.
fn needs_route(batch: &Batch) -> bool {
    matches!(batch.encoding, EncodingId::AMQP_1_0 | EncodingId::OPENWIRE)
}

impl Ingress<'_> {
    /// The messages that would be refused if a session published `batches` now, in this order. Those
    /// that no queue is bound for count only as [`needs_route`] says.
    pub(crate) fn predict_refusals<'b>(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        batches: impl Iterator<Item = &'b Arc<Batch>>,
    ) -> Vec<PublishException> {
        let Ok(vhost) = self.sessions.vhost_of(session) else { return Vec::new() };
        let (mut refused, mut taken, mut retained) = (Vec::new(), Vec::new(), 0);
        let state = self.sessions.get_mut(session);
        let skipped = state.and_then(|session| session.no_local.take());
        for batch in batches {
            self.predict_batch_refusals(
                (ledger, session),
                &vhost,
                batch,
                skipped.as_deref(),
                (&mut taken, &mut retained),
                &mut refused,
            );
        }
        if let Some(session) = self.sessions.get_mut(session) {
            session.no_local = skipped;
        }
        // Nothing was published.
        self.give_room_back(taken);
        refused
    }

    /// Publishes a batch without the messages in `refused` (which may name other batches, too). Those
    /// must reach no queue at all: a client that publishes them again would have them twice where there
    /// was room. Returns all that were refused.
    pub(crate) fn publish_batch_except(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        batch: &Arc<Batch>,
        refused: &[PublishException],
    ) -> Vec<PublishException> {
        let mut exceptions: Vec<PublishException> =
            refused.iter().filter(|e| Arc::ptr_eq(&e.batch, batch)).cloned().collect();
        if exceptions.is_empty() {
            return self.publish_batch(ledger, session, batch);
        }
        self.stats.count_discards(DiscardReason::Refused, exceptions.len() as u64);
        let end = batch.records.len() as u32;
        let mut first = 0;
        for next in exceptions.iter().map(|e| e.record).chain([end]).collect::<Vec<u32>>() {
            if first < next {
                let records = batch.records[first as usize..next as usize].to_vec();
                let part = Batch::new(batch.encoding, batch.chunk.clone(), records);
                let (marks, seed) = (batch.marks.part(first..next), batch.seed.part(first));
                let part = Arc::new(Batch { marks, seed, ..part });
                let of_part = self.publish_batch(ledger, session, &part);
                exceptions.extend(of_part.into_iter().map(|e| PublishException {
                    batch: Arc::clone(batch),
                    record: first + e.record,
                    refusal: e.refusal,
                }));
            }
            first = next + 1;
        }
        exceptions.sort_by_key(|e| e.record);
        exceptions
    }

    fn give_room_back(&mut self, taken: impl IntoIterator<Item = Taken>) {
        for (id, len, bytes) in taken {
            if let Some(queue) = self.queues.get_mut(id) {
                queue.unreserve(len, bytes);
            }
        }
    }

    fn predict_batch_refusals(
        &mut self,
        (ledger, session): (&Ledger, SessionId),
        vhost: &Arc<str>,
        batch: &Arc<Batch>,
        skipped: Option<&BTreeSet<QueueId>>,
        (taken, retained): (&mut Vec<Taken>, &mut u64),
        refused: &mut Vec<PublishException>,
    ) {
        let mut routes = self.routing.take_buffer();
        let mut first = 0;
        while first < batch.records.len() {
            routes.clear();
            let mut route = match batch.marks.relay() {
                Some(relay @ Relay::MeshQueue(_)) => {
                    self.router().route_relayed(relay, vhost, batch, first, &mut routes)
                }
                _ => self.router().route(Arrival::of(batch), vhost, batch, first, &mut routes),
            };
            if route.refusal == Some(PublishRefusal::Unroutable)
                && self.recreate_for(ledger, session, vhost, batch, &batch.records[first])
            {
                continue;
            }
            self.router().limit_size(
                Arrival::of(batch),
                &mut route,
                &batch.records[first..],
                &routes,
            );
            let len = route.len;
            let refuse = |record: usize, refusal| PublishException {
                batch: Arc::clone(batch),
                record: record as u32,
                refusal,
            };
            let message = &batch.records[first];
            if route.refusal == Some(PublishRefusal::Forbidden) {
                self.report_forbidden(session, batch, message, len);
            }
            if let Some(target) = &route.retain_at
                && matches!(route.refusal, None | Some(PublishRefusal::Unroutable))
                && !route.is_duplicate
                && !is_mqtt_qos0(batch, message)
            {
                let by = Sender::Session(session).publisher(self.sessions);
                let by = by.as_deref().filter(|_| batch.marks.relay().is_none());
                if !self.may_retain(target, (batch, message), by, retained) {
                    route.refusal = Some(PublishRefusal::Full);
                }
            }
            match route.refusal {
                Some(PublishRefusal::Unroutable) if !needs_route(batch) => {}
                Some(refusal) => refused.extend((first..first + len).map(|r| refuse(r, refusal))),
                None if route.is_duplicate || batch.marks.is_parked_if_full() => {}
                None => {
                    let is_for = |id: &QueueId| skipped.is_none_or(|queues| !queues.contains(id));
                    routes.retain(|id| {
                        self.queues.get(*id).is_some_and(|queue| queue.may_refuse()) && is_for(id)
                    });
                    let full = (first..first + len).filter(|record| {
                        !self.have_room_for(&routes, batch, *record as u32, taken)
                    });
                    refused.extend(full.map(|record| refuse(record, PublishRefusal::Full)));
                }
            }
            first += len;
        }
        self.routing.return_buffer(routes);
    }

    /// Whether all of `queues` have room for a message. It takes up room in all of them or in none.
    fn have_room_for(
        &mut self,
        queues: &[QueueId],
        batch: &Batch,
        record: u32,
        taken: &mut Vec<Taken>,
    ) -> bool {
        let before = taken.len();
        let have_room = queues.iter().all(|id| self.has_room_for(*id, batch, record, taken));
        if !have_room {
            self.give_room_back(taken.drain(before..));
        }
        have_room
    }

    /// Whether a queue has room for a message, which it takes up then.
    fn has_room_for(
        &mut self,
        id: QueueId,
        batch: &Batch,
        record: u32,
        taken: &mut Vec<Taken>,
    ) -> bool {
        // Copies of earlier fan-outs come first, and may fill it.
        self.follow_fan_outs(Arrival::of(batch), id);
        match self.router().admit(Arrival::of(batch), id, batch, record, 1) {
            Admission::Admitted(_) => {}
            Admission::Discarded(..) | Admission::NoQueue => return true,
            Admission::Full => return false,
        }
        if let Some(queue) = self.queues.get_mut(id) {
            let bytes = batch.body_bytes(record, 1);
            queue.reserve(1, bytes);
            taken.push((id, 1, bytes));
        }
        true
    }
}
