//! The real brokers.

mod clients;
mod here;
mod old;
mod roles;

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_bridge::old_broker::{Alignment, OldBroker, Reading, Transfer};
use isthmus_broker::Client;
use isthmus_model::CommandError;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Side;
use crate::brokers::Brokers;
use crate::coordinator::Coordinator;
use crate::record::Record;
use crate::snapshot::{Backlog, Snapshot};
use crate::stage::Stage;

/// Both brokers, for one request or one stretch of background work.
pub(crate) struct Live<'a> {
    pub(crate) coordinator: &'a Coordinator,
    pub(crate) old: Arc<OldBroker>,
    /// Whose changes the audit log records.
    pub(crate) operator: &'a Client,
    /// What is stored with the next stage.
    pub(crate) record: Mutex<Record>,
    /// For durable subscribers that have not been seen.
    pub(crate) owner: Option<String>,
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
pub(crate) fn shown(error: CommandError) -> String {
    error.to_string()
}

impl Live<'_> {
    /// Notes the protocols of the clients that are about to change brokers.
    async fn note_protocols(&self, from: Side) {
        let relay = &self.coordinator.relay;
        let protocols: BTreeSet<RelayProtocol> = match from {
            Side::Old => relay.logins().await.iter().map(|it| it.protocol).collect(),
            Side::Here => relay.own_clients().await.iter().map(|it| it.protocol).collect(),
        };
        let latest = &mut self.record.lock().latest;
        latest.only_amqp091 = protocols.iter().eq([&RelayProtocol::Amqp091]);
        latest.has_stomp = protocols.contains(&RelayProtocol::Stomp);
    }
}

impl Brokers for Live<'_> {
    async fn store(&self, stage: Stage) -> Result<(), String> {
        let broker = &self.coordinator.broker;
        let (mut record, now_ms) = (self.record.lock().clone(), broker.environment().now_ms());
        match (&record.stage, &stage) {
            (_, Stage::Holding { .. }) => record.latest.paused_at_ms = now_ms,
            (_, Stage::Draining { at, .. }) => record.is_rolled_back = *at == Side::Old,
            (Stage::Draining { .. }, Stage::Settled { at }) => {
                if *at == Side::Here {
                    record.latest.stream_ends = self.stream_ends().await.map_err(shown)?;
                }
                record.latest.pause_ms = Some(now_ms.saturating_sub(record.latest.paused_at_ms));
            }
            (_, Stage::Settled { .. }) => {}
        }
        record.stage = stage;
        // A request that is refused must not change what the latest switch has left.
        let kept = self.coordinator.record().map(|it| it.latest.clone());
        let is_undecided = matches!(record.stage, Stage::Holding { .. })
            || matches!(self.record.lock().stage, Stage::Holding { .. })
                && record.stage.reached().is_some();
        let latest = kept.filter(|_| is_undecided).unwrap_or_else(|| record.latest.clone());
        Record { latest, ..record.clone() }.store(broker, self.operator).await.map_err(shown)?;
        tracing::info!(
            from = record.address.origin,
            state = record.state().name(),
            in_charge =
                if record.stage.in_charge() == Side::Old { "old broker" } else { "this broker" },
            "the migration has a new stage"
        );
        *self.record.lock() = record;
        Ok(())
    }

    async fn observe(&self, from: Side, alignment: Alignment) -> Result<Snapshot, String> {
        // One observation would take the connections of another for clients.
        let _observing = self.coordinator.observing.lock().await;
        let snapshot = match from {
            Side::Old => self.observe_old(alignment).await?,
            Side::Here => self.observe_here(alignment).await?,
        };
        if alignment == Alignment::Copy {
            self.note_protocols(from).await;
        }
        Ok(snapshot)
    }

    async fn count(&self, at: Side, backlogs: &mut [Backlog]) -> Result<(), String> {
        backlogs.sort_by(|a, b| a.key.cmp(&b.key));
        let by_vhost = Vec::from_iter(backlogs.chunk_by_mut(|a, b| a.key.vhost == b.key.vhost));
        for own in by_vhost {
            let (vhost, names) =
                (&own[0].key.vhost, Vec::from_iter(own.iter().map(|it| &*it.key.name)));
            let counts = match at {
                Side::Old => self.old.count(vhost, &names).await?,
                Side::Here => self.count_here(vhost, &names).await.map_err(shown)?,
            };
            for (backlog, counts) in own.iter_mut().zip(counts) {
                (backlog.messages, backlog.consumers) = counts;
            }
        }
        Ok(())
    }

    async fn disconnect(&self, from: Side) -> Result<Vec<String>, String> {
        if from == Side::Here {
            return self.disconnect_here().await.map(|()| Vec::new()).map_err(shown);
        }
        self.coordinator.relay.ended().await;
        let _observing = self.coordinator.observing.lock().await;
        Ok(self.old.connections(false).await?.into_iter().map(|it| it.text).collect())
    }

    async fn forget_transfers(&self) -> Result<(), String> {
        self.old.forget(false).await
    }

    async fn transfer(
        &self,
        from: Side,
        backlog: &Backlog,
        stop: watch::Receiver<bool>,
    ) -> Result<u64, String> {
        let is_awaited = self.record.lock().stage.reached().is_none();
        let reading = {
            let Record { latest, stream_port, .. } = &*self.record.lock();
            Reading {
                // Afterwards, the consumers that a queue has here decide.
                only_amqp091: latest.only_amqp091 && is_awaited,
                has_stomp: latest.has_stomp,
                stream_port: *stream_port,
                stream_consumers: latest.stream_consumers.clone(),
            }
        };
        let Backlog { key, kind, messages, .. } = backlog;
        let (vhost, name) = (key.vhost.as_str(), key.name.as_str());
        let transfer = Transfer {
            vhost,
            name,
            kind: *kind,
            from,
            messages: *messages,
            is_awaited,
            reading: &reading,
        };
        self.old.transfer(transfer, stop).await
    }

    fn report(&self, remaining: Result<u64, String>) {
        let mut progress = self.coordinator.progress.lock();
        if let (Err(error), None) = (&remaining, &progress.error) {
            tracing::warn!(
                from = self.old.address().origin,
                error,
                "the migration cannot move messages, and keeps retrying; see `isthmus migrate status`"
            );
        }
        progress.remaining = remaining.as_ref().ok().copied().or(progress.remaining);
        progress.error = remaining.err();
    }
}
