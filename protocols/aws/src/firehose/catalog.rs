//! Delivery streams, parsed from the broker's settings when they are first used.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_broker::Settings;
use isthmus_firehose::Destination;
use isthmus_model::{SettingKey, SettingKind, Table};
use parking_lot::Mutex;
use tokio::sync::{RwLockReadGuard, watch};

use super::definition::{Arn, Definition, from_table};
use super::delivery::error_queue::ErrorStreams;
use super::delivery::{Progress, Rewind};
use super::not_found;
use super::status::Activity;
use crate::common::error::Error;
use crate::common::shared::Shared;

/// A delivery stream at one moment.
pub(super) struct DeliveryStream {
    pub(super) key: SettingKey,
    pub(super) def: Definition,
    /// Without its secrets.
    pub(super) destination: Destination,
    /// Outlives changes of the definition.
    pub(super) activity: Arc<Activity>,
    /// The setting that it was parsed from.
    table: Arc<Table>,
}

impl DeliveryStream {
    pub(super) fn arn(&self, shared: &Shared) -> String {
        let account = shared.accounts.of(&self.key.vhost);
        Arn { region: &self.def.region, account: &account, name: &self.key.name }.to_string()
    }

    /// The limit of its backlog; `None` if a Kinesis stream holds that.
    pub(super) fn backlog_bytes_max(&self, shared: &Shared) -> Option<u64> {
        self.def.source.is_none().then_some(shared.firehose().backlog_bytes)
    }

    /// Keeps it from being changed or deleted, if it still exists.
    pub(super) async fn lock<'s>(
        &self,
        shared: &'s Shared,
    ) -> Result<RwLockReadGuard<'s, ()>, Error> {
        let guard = shared.firehose().changing.read().await;
        let missing = || not_found(&shared.accounts.of(&self.key.vhost), &self.key.name);
        shared.firehose().catalog.current(self).map(|_| guard).ok_or_else(missing)
    }

    pub(super) fn rewind(&self, shared: &Shared) -> Rewind {
        let progress = Progress::of(&shared.firehose().catalog.settings(), &self.key);
        progress.map(|progress| progress.rewind).unwrap_or_default()
    }

    /// Returns its error queue, and updates that in its status.
    pub(super) async fn refresh_errors(&self, shared: &Shared) -> Result<ErrorStreams, Error> {
        let errors = ErrorStreams::of(shared, &self.key).await?;
        self.activity.report.lock().errors = errors.clone();
        Ok(errors)
    }

    /// The ARN of the Kinesis stream that it reads.
    pub(super) fn source_arn(&self, shared: &Shared) -> Option<String> {
        let (source, account) = (self.def.source.as_ref()?, shared.accounts.of(&self.key.vhost));
        Some(crate::kinesis::arn::stream_arn(&source.region, &account, &source.stream))
    }
}

/// It shows every change that was answered.
pub(super) struct Catalog {
    settings: watch::Receiver<Settings>,
    parsed: Mutex<HashMap<SettingKey, Arc<DeliveryStream>>>,
}

impl Catalog {
    pub(super) fn new(settings: watch::Receiver<Settings>) -> Catalog {
        Catalog { settings, parsed: Mutex::default() }
    }

    /// The broker's settings as they are now.
    pub(super) fn settings(&self) -> Settings {
        self.settings.borrow().clone()
    }

    pub(super) fn get(&self, key: &SettingKey) -> Option<Arc<DeliveryStream>> {
        // Locked first, so that nobody replaces an entry with an older one.
        let mut parsed = self.parsed.lock();
        let Some(table) = self.settings.borrow().get(key).cloned() else {
            parsed.remove(key);
            return None;
        };
        let old = parsed.get(key);
        if let Some(current) = old.filter(|old| Arc::ptr_eq(&old.table, &table)) {
            return Some(Arc::clone(current));
        }
        let def: Definition = from_table(&table)?;
        let destination = Destination::from_stored(&def.destination, None).ok()?;
        let same = old.filter(|old| old.def.id == def.id);
        let activity = same.map(|old| Arc::clone(&old.activity)).unwrap_or_default();
        let new = Arc::new(DeliveryStream { key: key.clone(), def, destination, activity, table });
        parsed.insert(key.clone(), Arc::clone(&new));
        Some(new)
    }

    /// The current state of `stream`; `None` if it was deleted, even if its name is used again.
    pub(super) fn current(&self, stream: &DeliveryStream) -> Option<Arc<DeliveryStream>> {
        self.get(&stream.key).filter(|current| current.def.id == stream.def.id)
    }

    /// Those of all virtual hosts, in order.
    pub(super) fn all(&self) -> Vec<Arc<DeliveryStream>> {
        let settings = self.settings();
        settings.of_kind(SettingKind::DeliveryStream).filter_map(|(key, _)| self.get(key)).collect()
    }

    /// Forgets what was parsed, and the activity of a term.
    pub(super) fn clear(&self) {
        self.parsed.lock().clear();
    }
}
