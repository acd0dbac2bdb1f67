//! Bridges among the broker's settings.
//!
//! A bridge is the parameter `shovel`. Its `value` stays as it was written, except that its secrets are
//! encrypted. Beside it are the
//! fields of this module, which the routes for parameters neither show nor accept. A bridge of the
//! configuration file has those fields in a setting of the broker's own.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::secrets::Writer;
use isthmus_broker::{Broker, Client, RestorePause, Settings};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value};

use crate::definition::migration;
use crate::supervisor::Shared;

pub(crate) const COMPONENT: &str = "shovel";

/// The setting with the cluster's random id.
const ORIGIN: &str = "bridges.origin";

pub(crate) const VALUE: &str = "value";
const OWNER: &str = "owner";
const EXTERNAL_OWNER: &str = "external-owner";
const HALT: &str = "halt";
const MODE: &str = "mode";
const REMAINING: &str = "remaining";
const RESUMED_AFTER: &str = "resumed-after";
const SINCE_MS: &str = "since-ms";

/// Names a bridge.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) vhost: Arc<str>,
    pub(crate) name: Arc<str>,
}

/// Whose permissions a bridge has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// It was imported, or stored by a release without bridges. It stays paused until somebody
    /// resumes it.
    Nobody,
    File,
    User(String),
    /// An administrator from LDAP or OAuth 2, whose permissions cannot be looked up without a login.
    /// Administrators can grant themselves anything, so the bridge has all permissions.
    ExternalAdministrator(String),
}

impl Owner {
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Owner::User(name) | Owner::ExternalAdministrator(name) => Some(name),
            Owner::Nobody | Owner::File => None,
        }
    }
}

/// What operators have asked of a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Running,
    Paused,
    Draining,
    Drained,
}

const MODES: [(&str, Mode); 4] = [
    ("running", Mode::Running),
    ("paused", Mode::Paused),
    ("draining", Mode::Draining),
    ("drained", Mode::Drained),
];

impl Mode {
    pub(crate) fn moves_messages(self) -> bool {
        matches!(self, Mode::Running | Mode::Draining)
    }
}

/// All that is stored of a bridge.
#[derive(Clone, PartialEq)]
pub(crate) struct Plan {
    pub(crate) value: Value,
    pub(crate) owner: Owner,
    pub(crate) writer: Writer,
    pub(crate) mode: Mode,
    /// When this definition got its owner, in milliseconds since 1970.
    pub(crate) since_ms: Option<u64>,
    /// Messages to go until the bridge deletes itself.
    pub(crate) remaining: Option<u64>,
    /// The pause that no longer applies, because the bridge was created or resumed during it.
    pub(crate) resumed_after: Option<RestorePause>,
    /// Why a move must not connect again until an operator asks for it.
    pub(crate) halt: Option<String>,
}

impl Plan {
    /// `configured` is the definition of a bridge of the file.
    fn read(table: &Table, configured: Option<&Value>) -> Plan {
        let text = |field| table.get(field).and_then(Value::as_str);
        let number = |field| table.get(field).and_then(Value::as_i64).map(i64::unsigned_abs);
        let owner = match (configured, text(OWNER), text(EXTERNAL_OWNER)) {
            (Some(_), ..) => Owner::File,
            (_, Some(name), _) => Owner::User(name.to_owned()),
            (.., Some(name)) => Owner::ExternalAdministrator(name.to_owned()),
            _ => Owner::Nobody,
        };
        let usual = if owner == Owner::Nobody { Mode::Paused } else { Mode::Running };
        Plan {
            value: configured.or(table.get(VALUE)).cloned().unwrap_or(Value::Null),
            owner,
            writer: Writer::of(table),
            mode: MODES
                .iter()
                .find(|(name, _)| Some(*name) == text(MODE))
                .map_or(usual, |(_, mode)| *mode),
            since_ms: number(SINCE_MS),
            remaining: number(REMAINING),
            resumed_after: number(RESUMED_AFTER).map(|backup_ms| RestorePause { backup_ms }),
            halt: text(HALT).map(str::to_owned),
        }
    }

    fn table(&self) -> Table {
        let text = |text: &str| Value::String(text.to_owned());
        let owner = if matches!(self.owner, Owner::User(_)) { OWNER } else { EXTERNAL_OWNER };
        let fields = [
            // What the file defines stays out of the log, with its passwords.
            (VALUE, (self.owner != Owner::File).then(|| self.value.clone())),
            (owner, self.owner.name().map(text)),
            (MODE, MODES.iter().find(|(_, mode)| *mode == self.mode).map(|(name, _)| text(name))),
            (SINCE_MS, self.since_ms.map(Value::Uint)),
            (REMAINING, self.remaining.map(Value::Uint)),
            (RESUMED_AFTER, self.resumed_after.map(|pause| Value::Uint(pause.backup_ms))),
            (HALT, self.halt.as_deref().map(text)),
        ];
        let mut table = Table(
            fields
                .into_iter()
                .filter_map(|(field, value)| Some((field.to_owned(), value?)))
                .collect(),
        );
        self.writer.add_to(&mut table);
        table
    }

    pub(crate) fn is_move(&self) -> bool {
        matches!(&self.value, Value::Map(keys) if keys.get(migration::NAME).is_some())
    }

    /// Whether it belongs to a move that was prepared, and has not been started.
    pub(crate) fn is_prepared(&self) -> bool {
        self.since_ms.is_none() && !matches!(self.owner, Owner::Nobody | Owner::File)
    }

    /// Whether both are the same definition, whatever their modes and progress.
    pub(crate) fn is_same(&self, other: &Plan) -> bool {
        (&self.value, &self.owner, self.since_ms) == (&other.value, &other.owner, other.since_ms)
    }
}

impl Key {
    pub(crate) fn new(vhost: &str, name: &str) -> Key {
        Key { vhost: vhost.into(), name: name.into() }
    }

    /// `None` unless `setting` is the parameter of a bridge.
    pub(crate) fn of_parameter(setting: &SettingKey) -> Option<Key> {
        let (component, name) = setting.component_and_name()?;
        (component == COMPONENT).then(|| Key::new(&setting.vhost, name))
    }

    pub(crate) fn setting(&self, is_configured: bool) -> SettingKey {
        let Key { vhost, name } = self;
        if is_configured {
            SettingKey::global(SettingKind::Parameter, &format!("bridge\n{name}\n{vhost}"))
        } else {
            SettingKey::parameter(vhost, COMPONENT, name)
        }
    }
}

/// Stores a bridge, or deletes its parameter. The caller holds [`Shared::changing`].
pub(crate) async fn store(
    broker: &Broker,
    operator: &Client,
    key: &Key,
    plan: Option<&Plan>,
) -> Result<(), CommandError> {
    let is_configured = plan.is_some_and(|plan| plan.owner == Owner::File);
    let key = key.setting(is_configured);
    let table = plan.map(|plan| broker.seal_secrets(&key, plan.table()));
    operator.set(key, table).await
}

/// The virtual host, name and definition of each bridge that is a parameter. Its secrets may be
/// masked.
pub(crate) fn parameters(settings: &Settings) -> impl Iterator<Item = (&str, &str, &Value)> {
    settings.of_kind(SettingKind::ComponentParameter).filter_map(|(key, table)| {
        let (_, name) =
            key.component_and_name().filter(|(component, _)| *component == COMPONENT)?;
        Some((&*key.vhost, name, table.get(VALUE)?))
    })
}

/// See [`Shared::origin`]; `None` until it is made.
pub(crate) fn origin(settings: &Settings) -> Option<String> {
    let table = settings.get(&SettingKey::global(SettingKind::Parameter, ORIGIN))?;
    Some(table.get(VALUE)?.as_str()?.to_owned())
}

impl Shared {
    pub(crate) fn setting(&self, key: &SettingKey) -> Option<Arc<Table>> {
        self.broker.settings().borrow().get(key).cloned()
    }

    /// A setting with its secrets.
    pub(crate) fn opened_setting(&self, key: &SettingKey) -> Option<Arc<Table>> {
        Some(self.broker.open_secrets(key, &self.setting(key)?))
    }

    pub(crate) fn restore_pause(&self) -> Option<RestorePause> {
        RestorePause::of(&self.broker.settings().borrow())
    }

    pub(crate) fn is_paused_by_restore(&self, plan: &Plan) -> bool {
        self.restore_pause().is_some_and(|pause| plan.resumed_after != Some(pause))
    }

    /// Whether the parameter `key` exists.
    pub(crate) fn has_parameter(&self, key: &Key) -> bool {
        self.setting(&key.setting(false)).is_some()
    }

    /// The bridge `key`. The file's hides a parameter of the same name.
    pub(crate) fn plan(&self, key: &Key) -> Option<Plan> {
        let configured = self
            .config
            .bridges
            .iter()
            .find(|each| *each.vhost == *key.vhost && *each.name == *key.name);
        let table = self
            .opened_setting(&key.setting(configured.is_some()))
            .or_else(|| configured.map(|_| Arc::default()))?;
        Some(Plan::read(&table, configured.map(|each| &each.value)))
    }

    /// The bridges of the configuration file.
    pub(crate) fn configured_keys(&self) -> impl Iterator<Item = Key> {
        self.config.bridges.iter().map(|each| Key::new(&each.vhost, &each.name))
    }

    /// All bridges.
    pub(crate) fn plans(&self) -> BTreeMap<Key, Plan> {
        let settings = self.broker.settings().borrow().clone();
        let all = settings.of_kind(SettingKind::ComponentParameter);
        let keys = all.filter_map(|(key, _)| Key::of_parameter(key)).chain(self.configured_keys());
        keys.filter_map(|key| self.plan(&key).map(|plan| (key, plan))).collect()
    }

    /// The cluster's id for loop detection and deduplication, made when it is first needed.
    pub(crate) async fn origin(&self) -> Result<String, CommandError> {
        let stored = || origin(&self.broker.settings().borrow());
        if let Some(id) = stored() {
            return Ok(id);
        }
        let _changing = self.changing.lock().await;
        if let Some(id) = stored() {
            return Ok(id);
        }
        let key = SettingKey::global(SettingKind::Parameter, ORIGIN);
        let id = format!("{:032x}", u128::from_le_bytes(self.env.random()));
        let table = Table(vec![(VALUE.to_owned(), Value::String(id.clone()))]);
        self.broker.operator().await?.set(key, Some(table)).await?;
        Ok(id)
    }
}
