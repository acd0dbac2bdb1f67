//! Imports the definitions that a node has read at its start.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use axum::body::Bytes;
use futures_util::future::BoxFuture;
use isthmus_auth::{Internal, LOCAL_ADMIN};
use isthmus_broker::{RestorePause, Settings};
use isthmus_definitions::objects::parameter::{self, BRIDGE_COMPONENT, VALUE};
use isthmus_definitions::{Definitions, Document, FILE_USER, LeftOut};
use isthmus_model::{SettingKey, SettingKind, Table, Value, unix_ms};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::BridgeAction;
use crate::api::{Api, ApiError, request};
use crate::resources::users;

/// How long an import waits for the newest format of the log, without which parameters and
/// properties of virtual hosts cannot be stored. Clients wait longer for a new leader.
const FORMAT_TIMEOUT: Duration = Duration::from_secs(3);

/// The fields of the record of the last import.
const DIGEST: &str = "sha256";
const READ_MS: &str = "read-ms";
const DEFINED: &str = "defined";

/// What a mirrored source removes, in an order that never widens access.
const MIRRORED: [SettingKind; 5] = [
    SettingKind::User,
    SettingKind::Permission,
    SettingKind::TopicPermission,
    SettingKind::Policy,
    SettingKind::ComponentParameter,
];

/// Where the definitions come from. Each role has its own record of the last import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileRole {
    /// `definitions.file`.
    File,
    /// Another broker's configuration, which only adds definitions.
    Source,
    /// The same, but what disappears from it is removed here too.
    MirroredSource,
}

/// How a file is imported.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FileOptions {
    /// Where it comes from.
    pub role: FileRole,
    /// Whether its bridges and upstreams run.
    pub starts_bridges: bool,
    /// The time since it was read, which does not depend on the reader's clock.
    pub age_ms: u64,
}

/// Definitions as JSON.
#[derive(Clone)]
pub struct DefinitionsFile {
    /// The document.
    pub json: Bytes,
    /// How it is imported.
    pub options: FileOptions,
}

impl DefinitionsFile {
    /// Whether `settings` record its import.
    pub fn is_imported(&self, settings: &Settings) -> bool {
        settings.get(&self.record()).is_some_and(|last| last.get(DIGEST) == Some(&self.digest()))
    }

    fn record(&self) -> SettingKey {
        let name = match self.options.role {
            FileRole::File => "definitions.file",
            FileRole::Source | FileRole::MirroredSource => "definitions.source",
        };
        SettingKey::global(SettingKind::Parameter, name)
    }

    fn digest(&self) -> Value {
        let option = if self.options.starts_bridges { "start_bridges" } else { "" };
        let digest = Sha256::new().chain_update(&self.json).chain_update(option).finalize();
        Value::String(format!("{digest:x}"))
    }
}

impl Api {
    /// Imports `file`, and returns what was left out. Returns `None` if the last import had the same
    /// content, or a file that was read later.
    ///
    /// # Errors
    /// If it is not JSON, or the broker stops or no longer leads. Repeating the call completes it.
    pub fn import_file<'a>(
        &'a self,
        file: &'a DefinitionsFile,
    ) -> BoxFuture<'a, Result<Option<Vec<LeftOut>>, ApiError>> {
        Box::pin(request::of_file(FILE_USER, async move {
            let read_ms = unix_ms(SystemTime::now()).saturating_sub(file.options.age_ms);
            let _guard = self.importing_file.lock().await;
            let settings = self.settings().await?;
            let last = |field| settings.get(&file.record())?.get(field);
            // A time in the future comes from a wrong clock, and must not block later imports.
            let newer = read_ms + 1..=unix_ms(SystemTime::now());
            let last_read_ms = last(READ_MS).and_then(Value::as_i64).map(i64::unsigned_abs);
            if file.is_imported(&settings) {
                if file.options.role != FileRole::File {
                    self.definitions()?
                        .import(topology(&Document::parse(&file.json)?), None)
                        .await?;
                }
                return Ok(None);
            }
            if last_read_ms.is_some_and(|ms| newer.contains(&ms)) {
                return Ok(None);
            }
            // It is not imported again, so nothing should be left out that can be stored in a moment.
            self.broker()?.wait_for_newest_format(FORMAT_TIMEOUT).await;
            let document = Document::parse(&file.json)?;
            let mut record = vec![
                (DIGEST.to_owned(), file.digest()),
                (READ_MS.to_owned(), Value::Uint(read_ms)),
            ];
            // A restore drill must not reach production's systems.
            let starts_links = file.options.starts_bridges && RestorePause::of(&settings).is_none();
            if file.options.role == FileRole::MirroredSource {
                let defined = fingerprints(&document);
                if let Some(Value::Binary(before)) = last(DEFINED) {
                    let before = BTreeSet::from_iter(before.as_chunks().0.iter().copied());
                    self.mirror_changes(&settings, &before, &defined, starts_links).await?;
                }
                let defined = Value::Binary(defined.into_iter().flatten().collect());
                record.push((DEFINED.to_owned(), defined));
            }
            let definitions = Definitions { starts_links, ..self.definitions()? };
            let left_out = definitions.import(document, None).await?;
            self.broker()?.operator().await?.set(file.record(), Some(Table(record))).await?;
            Ok(Some(left_out))
        }))
    }

    /// Removes what the source has defined `before`, and no longer does.
    async fn mirror_changes(
        &self,
        settings: &Settings,
        before: &BTreeSet<Fingerprint>,
        defined: &BTreeSet<Fingerprint>,
        starts_links: bool,
    ) -> Result<(), ApiError> {
        let all: Vec<_> = MIRRORED.into_iter().flat_map(|kind| settings.of_kind(kind)).collect();
        for (key, table) in all {
            let print = fingerprint(key);
            let result = match (before.contains(&print), defined.contains(&print)) {
                (true, false) if key.kind == SettingKind::User => {
                    users::remove(self, &key.name).await
                }
                // Deleting it would discard its backlog.
                (true, false) if is_outgoing_bridge(key, table) => {
                    let action = if starts_links { "drain" } else { "pause" };
                    self.act_on_bridge(key, action).await
                }
                (true, false) => self.set(key.clone(), None).await,
                (false, true) if starts_links && is_outgoing_bridge(key, table) => {
                    self.act_on_bridge(key, "resume").await
                }
                _ => Ok(()),
            };
            if !matches!(result, Err(ApiError::NotFound)) {
                result?;
            }
        }
        Ok(())
    }

    /// A bridge that cannot run, for example because its secret has gone with it, is paused.
    async fn act_on_bridge(&self, key: &SettingKey, action: &str) -> Result<(), ApiError> {
        let (_, name) = key.component_and_name().unwrap_or_default();
        let user = Internal::without_login(&self.directory, LOCAL_ADMIN);
        let (bridges, operator) = (self.bridges()?, self.operator().await?);
        let act = |action| {
            bridges.act(&*user, &operator, (&key.vhost, name), BridgeAction::Named(action))
        };
        if let Err(error) = act(action).await {
            tracing::warn!(bridge = name, %error, "cannot {action} a bridge after a change of the source; pausing it");
            act("pause").await?;
        }
        Ok(())
    }
}

/// What other brokers declare at every start, because it may be transient or expire.
fn topology(document: &Document) -> Document {
    let mut topology = Document::default();
    for section in ["exchanges", "queues", "bindings"] {
        topology.set(section, document.section(section));
    }
    topology
}

/// Whether it is a bridge that was started, and has its source at this broker.
fn is_outgoing_bridge(key: &SettingKey, table: &Table) -> bool {
    key.component_and_name().is_some_and(|(component, _)| component == BRIDGE_COMPONENT)
        && parameter::owner(table).is_some()
        && matches!(table.get(VALUE), Some(Value::Map(value)) if value.get("src-uri").is_none())
}

/// Stands for a setting's key, so that the record of a large fleet stays small.
type Fingerprint = [u8; 8];

fn fingerprint(key: &SettingKey) -> Fingerprint {
    let kind = MIRRORED.iter().position(|kind| *kind == key.kind).unwrap_or_default();
    let hash = Sha256::digest(format!("{kind}\n{}\n{}", key.vhost, key.name));
    std::array::from_fn(|at| hash[at])
}

fn fingerprints(document: &Document) -> BTreeSet<Fingerprint> {
    let sections = ["users", "permissions", "topic_permissions", "policies", "parameters"];
    let mut all = BTreeSet::new();
    for (section, kind) in sections.into_iter().zip(MIRRORED) {
        all.extend(document.section(section).iter().map(|entry| {
            let [name, user, vhost, component] = ["name", "user", "vhost", "component"]
                .map(|field| entry[field].as_str().unwrap_or_default());
            fingerprint(&match kind {
                SettingKind::User => SettingKey::global(kind, name),
                SettingKind::Policy => SettingKey::of_vhost(kind, vhost, name),
                SettingKind::ComponentParameter => SettingKey::parameter(vhost, component, name),
                _ => SettingKey::of_vhost(kind, vhost, user),
            })
        }));
    }
    all
}
