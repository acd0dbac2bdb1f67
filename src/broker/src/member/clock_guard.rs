//! Remembers across restarts that this node's clock is ahead of its cluster's. Once the cluster is
//! lost, nothing else could tell that error from downtime.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::Time;
use isthmus_storage::{Error, Storage, small};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::{Applier, Membership};
use crate::clock::{Clocks, distance};

/// A [`Reading`]: two u64 of Unix nanoseconds, little-endian.
const NAME: &str = "clock-ahead";

/// A smaller clock error does not justify delaying a promotion or recovery.
const AHEAD_MAX: Duration = Duration::from_secs(60);

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REWRITE_INTERVAL: Duration = Duration::from_secs(60);

/// This node's clock and the majority's time at the same moment.
#[derive(Clone, Copy)]
struct Reading {
    own: Time,
    agreed: Time,
}

impl Reading {
    fn load(storage: &dyn Storage) -> Result<Option<Reading>, Error> {
        let content = match small::read(storage, NAME) {
            Err(error) if error.damage().is_some() => {
                tracing::warn!(%error, "the stored clock offset is lost; check this node's clock");
                return small::remove(storage, NAME).map(|()| None);
            }
            content => content?.unwrap_or_default(),
        };
        let ([own, agreed], []) = content.as_chunks::<8>() else { return Ok(None) };
        let [own, agreed] = [*own, *agreed].map(u64::from_le_bytes).map(Time);
        Ok(Some(Reading { own, agreed }))
    }

    fn save(self, storage: &dyn Storage) -> Result<(), Error> {
        small::write(storage, NAME, &[self.own.0, self.agreed.0].map(u64::to_le_bytes).concat())
    }

    fn offset(self) -> Duration {
        self.own.since(self.agreed)
    }

    /// Downtime only advances a clock, so one that is nearer to the majority's time was set back.
    fn is_corrected(self, now: Time) -> bool {
        distance(now, self.agreed) < distance(now, self.own)
    }
}

pub(super) struct ClockGuard {
    clocks: Arc<Clocks>,
    applier: Arc<Applier>,
    stored: Mutex<Option<Reading>>,
}

impl ClockGuard {
    pub(super) fn open(clocks: Arc<Clocks>, applier: Arc<Applier>) -> Result<Arc<Self>, Error> {
        let stored = Mutex::new(Reading::load(&*applier.storage)?);
        Ok(Arc::new(ClockGuard { clocks, applier, stored }))
    }

    /// Keeps the file current until the broker stops.
    pub(super) async fn run(self: Arc<Self>) {
        let mut stop = self.applier.stop.clone();
        loop {
            tokio::select! {
                // In this order, so that a simulation replays.
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                () = sleep(CHECK_INTERVAL) => {}
            }
            self.check().await;
        }
    }

    async fn check(&self) -> Option<Duration> {
        let mut stored = self.stored.lock().await;
        let own = self.clocks.system_time();
        let Some(agreed) = self.clocks.agreed_time() else {
            return stored.filter(|reading| !reading.is_corrected(own)).map(Reading::offset);
        };
        let current = Some(Reading { own, agreed }).filter(|reading| reading.offset() > AHEAD_MAX);
        let is_outdated = stored.is_some() != current.is_some()
            || stored.is_some_and(|reading| distance(reading.own, own) > REWRITE_INTERVAL);
        if is_outdated {
            let save = move |storage: &dyn Storage| match current {
                Some(reading) => reading.save(storage),
                None => small::remove(storage, NAME),
            };
            match self.applier.on_storage(save).await {
                Ok(()) => *stored = current,
                // As on a full disk. The next check retries.
                Err(error) => tracing::debug!(%error, "cannot store the clock offset"),
            }
        }
        current.map(Reading::offset)
    }
}

impl Membership {
    /// How far this node's clock was last known to be ahead of its cluster's, if by over a minute.
    pub async fn clock_ahead(&self) -> Option<Duration> {
        self.clock_guard.check().await
    }
}
