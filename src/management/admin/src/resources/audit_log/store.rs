//! Stores each entry of the audit log as an internal parameter.
//!
//! Parameters are replicated, encrypted and backed up. No route or protocol reaches them, they
//! belong to no virtual host, and alarms do not block them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use isthmus_api::audit_log::AuditEntry;
use isthmus_broker::{Environment, LeaderService, Settings};
use isthmus_contract::{Command, ManageOp};
use isthmus_model::{SettingKey, SettingKind, Table, Value, unix_ms};
use tokio::time::{Instant, sleep, timeout};

use super::history::{AuditRetention, Batch, History};
use super::{AuditLog, LOG_TARGET};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};

/// A parameter's name is this and the entry's ID. [`FIELD`] has the entry as JSON.
const PREFIX: &str = "audit-log.";
const FIELD: &str = "entry";

/// How long entries are collected while nobody waits for them.
const LINGER: Duration = Duration::from_millis(100);

/// How long a response or a shutdown waits for entries to be stored.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a request waits for a new leader to read the stored entries.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

pub(super) fn key(id: u64) -> SettingKey {
    SettingKey::global(SettingKind::Parameter, &format!("{PREFIX}{id}"))
}

pub(super) fn value(entry: &AuditEntry) -> Arc<Table> {
    // These fields can always be serialized.
    let json = serde_json::to_string(entry).unwrap_or_default();
    Arc::new(Table(vec![(FIELD.to_owned(), Value::String(json))]))
}

pub(super) fn read(settings: &Settings) -> Vec<AuditEntry> {
    let from_first = settings.starting_at(SettingKey::global(SettingKind::Parameter, PREFIX));
    let entries = from_first.take_while(|(key, _)| key.name.starts_with(PREFIX));
    let entries = entries.filter_map(|(key, table)| {
        let entry = serde_json::from_str(table.get(FIELD)?.as_str()?);
        entry
            .inspect_err(
                |error| tracing::warn!(%key, %error, "skipping an unreadable audit log entry"),
            )
            .ok()
    });
    entries.collect()
}

impl AuditLog {
    /// Returns false after `limit`.
    async fn wait_until(&self, limit: Duration, holds: impl Fn(&History) -> bool) -> bool {
        let mut progress = self.progress.subscribe();
        let waiting = async move {
            loop {
                let is_done = holds(&self.last.lock().history);
                if is_done {
                    return;
                }
                self.changed.notify_one();
                self.awaited.notify_one();
                progress.changed().await.ok();
            }
        };
        timeout(limit, waiting).await.is_ok()
    }

    /// Returns false after `limit`, or if the term ends first.
    pub(super) async fn wait_stored(&self, id: u64, limit: Duration) -> bool {
        self.wait_until(limit, |it| it.retention.is_none() || !it.is_pending(id)).await
            && self.last.lock().history.contains(id)
    }

    /// Stores the pending entries. Returns false after `limit`.
    pub(super) async fn flush(&self, limit: Duration) -> bool {
        self.wait_until(limit, |it| it.retention.is_none() || it.pending() == 0).await
    }
}

impl Api {
    /// The service that stores the audit log while this node leads.
    pub fn audit_log_writer(self: Arc<Self>, retention: AuditRetention) -> impl LeaderService {
        self.audit_log.last.lock().history.retention = Some(retention);
        Writer { api: self, expiry_interval: EXPIRY_INTERVAL.min(retention.age) }
    }

    /// Stores the pending entries before a shutdown or a transfer of leadership.
    pub fn flush_audit_log(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let (Ok(broker), log) = (self.broker(), &self.audit_log) else { return };
            log.catch_up(broker.changes());
            if !log.flush(FLUSH_TIMEOUT).await {
                let entries = log.last.lock().history.pending();
                tracing::warn!(target: LOG_TARGET, entries, "timed out storing the outcomes of recent operations in the audit log; check `isthmus cluster status`, and whether those operations took effect");
            }
        })
    }

    /// Waits until the audit log has all stored and recent entries.
    pub(super) async fn await_audit_log(&self) -> Result<(), ApiError> {
        let broker = self.broker()?;
        let leads = *broker.leads().borrow();
        let is_complete = |history: &History| history.is_loaded || history.retention.is_none();
        if !leads || !self.audit_log.wait_until(LOAD_TIMEOUT, is_complete).await {
            return Err(ApiError::Unavailable);
        }
        self.audit_log.catch_up(broker.changes());
        Ok(())
    }
}

/// Applies retention, and stores the entries of operations.
struct Writer {
    api: Arc<Api>,
    expiry_interval: Duration,
}

impl Writer {
    async fn load(&self) -> Result<(), ApiError> {
        let (settings, log) = (self.api.settings().await?, &self.api.audit_log);
        let stored = spawn_blocking(move || read(&settings)).await?;
        // First, because changes would be appended to stored entries that already have them.
        log.catch_up(self.api.broker()?.changes());
        let mut last = log.last.lock();
        last.recorder.continue_after(stored.iter().map(|entry| entry.id).max().unwrap_or(0));
        last.history.load(stored);
        log.progress.send_replace(());
        Ok(())
    }

    /// Log time must agree, so that one node's wrong clock deletes nothing.
    async fn expire(&self) {
        let (log, now) = (&self.api.audit_log, unix_ms(SystemTime::now()));
        if log.last.lock().history.expired(now).is_empty() {
            return;
        }
        let log_time = self.api.inspect(|leader| leader.dispatcher().unix_time().as_millis());
        if let Ok(log_time) = log_time.await {
            log.last.lock().history.expire(now.min(log_time));
        }
    }

    async fn write(&self, batch: &Batch) -> Result<(), ApiError> {
        let mut commands = Vec::new();
        let set = |id, value| {
            move |token| Command::Manage { token, op: ManageOp::Set { key: key(id), value } }
        };
        for entry in &batch.entries {
            commands.push(set(entry.id, Some(value(entry))));
        }
        for id in &batch.deleted {
            commands.push(set(*id, None));
        }
        if !commands.is_empty() {
            for reply in self.api.broker()?.operator().await?.ask_all(commands).await? {
                reply?;
            }
        }
        Ok(())
    }

    async fn run(&self) {
        while self.load().await.is_err() {
            sleep(LINGER).await;
        }
        let (log, mut expire_at) = (&self.api.audit_log, Instant::now());
        loop {
            if Instant::now() >= expire_at {
                self.expire().await;
                expire_at = Instant::now() + self.expiry_interval;
            }
            let batch = log.last.lock().history.next_batch();
            let written = self.write(&batch).await;
            log.last.lock().history.finish(&batch, written.is_ok());
            log.progress.send_replace(());
            if let Err(error) = written {
                tracing::debug!(%error, "cannot store the audit log yet");
                sleep(RETRY_INTERVAL).await;
            } else if !batch.has_more
                && timeout(self.expiry_interval, log.changed.notified()).await.is_ok()
            {
                timeout(LINGER, log.awaited.notified()).await.ok();
            }
        }
    }
}

impl LeaderService for Writer {
    fn name(&self) -> &'static str {
        "audit-log"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(self.run())
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let log = &self.api.audit_log;
            if let Ok(broker) = self.api.broker() {
                log.catch_up(broker.changes());
            }
            let entries = log.last.lock().history.unload();
            log.progress.send_replace(());
            if entries > 0 {
                tracing::warn!(
                    target: LOG_TARGET, entries,
                    "leadership ended before the outcomes of recent operations were audited; this node's log has them"
                );
            }
        })
    }
}
