//! The definitions that are being converted, whether they are stored or imported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_model::{QueueDef, SettingKey, SettingKind, Table};

use crate::{Flag, Notice};

/// Where definitions come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A data directory or a backup before format 7.
    Stored,
    /// A file that a release before 0.6 exported.
    OldExport,
    /// Any other file.
    Document,
}

/// A queue, with what was set on it beside its arguments.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) def: Arc<QueueDef>,
    pub(crate) attributes: Arc<Table>,
}

/// Definitions of an earlier release, and what their conversion has changed.
#[derive(Debug)]
pub struct Conversion {
    pub(crate) origin: Origin,
    /// Whether RabbitMQ has exported the document.
    pub(crate) is_from_rabbitmq: bool,
    /// Whether a member with release 0.5 can still become the leader.
    pub(crate) keeps_format_6: bool,
    disabled: Vec<Flag>,
    settings: BTreeMap<SettingKey, Arc<Table>>,
    /// By virtual host and name.
    pub(crate) queues: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Queue>>,
    changed: BTreeSet<SettingKey>,
    notices: Vec<Notice>,
}

impl Conversion {
    pub(crate) fn new(origin: Origin, disabled: Vec<Flag>) -> Conversion {
        Conversion {
            origin,
            is_from_rabbitmq: false,
            keeps_format_6: false,
            disabled,
            settings: BTreeMap::new(),
            queues: BTreeMap::new(),
            changed: BTreeSet::new(),
            notices: Vec::new(),
        }
    }

    /// Adds a setting as the earlier release has it.
    pub(crate) fn add_setting(&mut self, key: SettingKey, value: Arc<Table>) {
        self.settings.insert(key, value);
    }

    pub(crate) fn add_queue(&mut self, vhost: &str, def: Arc<QueueDef>, attributes: Arc<Table>) {
        let queues = self.queues.entry(vhost.into()).or_default();
        queues.insert(Arc::clone(&def.name), Queue { def, attributes });
    }

    /// Whether the definitions were in use without this flag.
    pub fn was_disabled(&self, flag: Flag) -> bool {
        self.disabled.contains(&flag)
    }

    pub(crate) fn queue(&self, vhost: &str, name: &str) -> Option<&Queue> {
        self.queues.get(vhost)?.get(name)
    }

    pub(crate) fn setting(&self, key: &SettingKey) -> Option<&Arc<Table>> {
        self.settings.get(key)
    }

    /// A copy of the settings of a kind, so that the caller can change them meanwhile.
    pub(crate) fn settings(&self, kind: SettingKind) -> Vec<(SettingKey, Arc<Table>)> {
        let own = self.settings.range(SettingKey::global(kind, "")..);
        let own = own.take_while(|(key, _)| key.kind == kind);
        own.map(|(key, value)| (key.clone(), Arc::clone(value))).collect()
    }

    /// The same for the parameters of a component. Their definition is the field `value`.
    pub(crate) fn parameters(&self, component: &str) -> Vec<(SettingKey, Arc<Table>)> {
        let mut all = self.settings(SettingKind::ComponentParameter);
        all.retain(|(key, _)| key.component_and_name().is_some_and(|(of, _)| of == component));
        all
    }

    /// Creates or replaces a setting.
    pub(crate) fn set(&mut self, key: SettingKey, value: Table) {
        self.changed.insert(key.clone());
        self.settings.insert(key, Arc::new(value));
    }

    pub(crate) fn notify(&mut self, notice: Notice) {
        self.notices.push(notice);
    }

    /// The settings that were created or replaced.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&SettingKey, &Arc<Table>)> {
        self.changed.iter().map(|key| (key, &self.settings[key]))
    }

    /// What changes, or has another effect now.
    pub fn notices(&self) -> &[Notice] {
        &self.notices
    }
}
