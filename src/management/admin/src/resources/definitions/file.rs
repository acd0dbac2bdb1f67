//! Imports the definitions that a node has read at its start.

use std::collections::BTreeSet;
use std::time::SystemTime;

use axum::body::Bytes;
use futures_util::future::BoxFuture;
use isthmus_auth::{Internal, LOCAL_ADMIN};
use isthmus_broker::{RestorePause, Settings};
use isthmus_definitions::objects::parameter::{self, BRIDGE_COMPONENT};
use isthmus_definitions::{Definitions, Document, FILE_USER, LeftOut};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value, unix_ms};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::open_items::OpenItems;
use crate::BridgeAction;
use crate::api::{Api, ApiError, request};
use crate::resources::users;

/// The fields of the record of the last import. It also has each node's last digest.
const DIGEST: &str = "sha256";
const READ_MS: &str = "read-ms";
const DEFINED: &str = "defined";
const OPEN_ITEMS: &str = "open-items";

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
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileOptions {
    /// Where it comes from.
    pub role: FileRole,
    /// Whether its bridges and upstreams run.
    pub starts_bridges: bool,
    /// The number of the node that has read it; 0 without a cluster.
    pub node: u16,
    /// The time since it was read, which does not depend on the reader's clock.
    pub age_ms: u64,
    /// The open items of its plan, if it comes from another broker's configuration.
    pub open_items: Option<OpenItems>,
    /// Whether an operator has accepted those that the last import did not have.
    pub accepts_new_items: bool,
}

/// What has become of a file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileOutcome {
    /// It is imported, except for these definitions.
    Imported(Vec<LeftOut>),
    /// It is the same as at the last import, or at its node's last start, or a file that was read
    /// later has been imported.
    Skipped,
    /// It is not imported, because its plan has open items that nobody has accepted.
    HasNewItems,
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
        settings.get(&self.record()).is_some_and(|last| self.is_at(last, DIGEST, settings))
    }

    /// A new node has no record of its own, so only the cluster's shows a typing error in its source.
    fn has_new_items(&self, record: &Table) -> bool {
        let both =
            self.options.open_items.as_ref().zip(record.get(OPEN_ITEMS).and_then(OpenItems::read));
        !self.options.accepts_new_items && both.is_some_and(|(now, last)| now.adds_any(&last))
    }

    /// Whether `field` of a record has its digest.
    fn is_at(&self, record: &Table, field: &str, settings: &Settings) -> bool {
        let options = [self.options.starts_bridges, self.starts_links(settings)];
        options.into_iter().any(|starts| record.get(field) == Some(&self.digest(starts)))
    }

    /// A restore drill must not reach production's systems. The next start after it imports again.
    fn starts_links(&self, settings: &Settings) -> bool {
        self.options.starts_bridges && RestorePause::of(settings).is_none()
    }

    fn record(&self) -> SettingKey {
        let name = match self.options.role {
            FileRole::File => "definitions.file",
            FileRole::Source | FileRole::MirroredSource => "definitions.source",
        };
        SettingKey::global(SettingKind::Parameter, name)
    }

    fn digest(&self, starts_links: bool) -> Value {
        let option = if starts_links { "start_bridges" } else { "" };
        let digest = Sha256::new().chain_update(&self.json).chain_update(option).finalize();
        Value::String(hex::encode(digest))
    }
}

impl Api {
    /// Imports `file`, unless it is outdated or needs a review.
    ///
    /// # Errors
    /// If it is not JSON, or the broker stops or no longer leads. Repeating the call completes it.
    pub fn import_file<'a>(
        &'a self,
        file: &'a DefinitionsFile,
    ) -> BoxFuture<'a, Result<FileOutcome, ApiError>> {
        Box::pin(request::of_file(FILE_USER, async move {
            let read_ms = unix_ms(SystemTime::now()).saturating_sub(file.options.age_ms);
            let _guard = self.importing_file.lock().await;
            let settings = self.settings().await?;
            let last =
                settings.get(&file.record()).map(|last| Table::clone(last)).unwrap_or_default();
            let (node, digest) = (file.options.node, file.digest(file.starts_links(&settings)));
            let of_node = format!("node-{node}");
            let is_known = file.is_at(&last, &of_node, &settings);
            // A time in the future comes from a wrong clock, and must not block later imports.
            let newer = read_ms + 1..=unix_ms(SystemTime::now());
            let last_read_ms = last.get(READ_MS).and_then(Value::as_i64).map(i64::unsigned_abs);
            let (mut record, mut outcome) = (last.clone(), FileOutcome::Skipped);
            let has_new_items = file.has_new_items(&last);
            let mut open_items = file.options.open_items.as_ref().filter(|_| !has_new_items);
            if file.is_imported(&settings) {
                if file.options.role != FileRole::File {
                    let topology = topology(&Document::parse(&file.json)?);
                    self.definitions()?.import(topology, None).await?;
                }
            } else if node != 0 && (is_known || last_read_ms.is_some_and(|ms| newer.contains(&ms)))
            {
                tracing::warn!(
                    node,
                    "this node's definitions are not imported, because another node has started with \
                     newer ones; update its file"
                );
                open_items = None;
            } else if has_new_items {
                return Ok(FileOutcome::HasNewItems);
            } else {
                outcome =
                    FileOutcome::Imported(self.import_changed(file, &settings, &mut record).await?);
                set(&mut record, DIGEST, digest.clone());
                set(&mut record, READ_MS, Value::Uint(read_ms));
            }
            if let Some(items) = open_items.map(OpenItems::to_value)
                && last.get(OPEN_ITEMS) != Some(&items)
            {
                set(&mut record, OPEN_ITEMS, items);
            }
            if node != 0 && !is_known {
                set(&mut record, &of_node, digest);
            }
            if record != last {
                self.broker()?.operator().await?.set(file.record(), Some(record)).await?;
            }
            Ok(outcome)
        }))
    }

    async fn import_changed(
        &self,
        file: &DefinitionsFile,
        settings: &Settings,
        record: &mut Table,
    ) -> Result<Vec<LeftOut>, ApiError> {
        let mut document = Document::parse(&file.json)?;
        let is_mirrored = file.options.role == FileRole::MirroredSource;
        if is_mirrored {
            let defined = fingerprints(&document);
            if let Some(Value::Binary(before)) = record.get(DEFINED) {
                let before = BTreeSet::from_iter(before.as_chunks().0.iter().copied());
                self.remove_defined(settings, &(&before - &defined), &mut document).await?;
            }
            set(record, DEFINED, Value::Binary(defined.into_iter().flatten().collect()));
        }
        // The source decides who a name is, so a user that returns to it keeps its sessions.
        let (starts_links, adopts_sessions) = (file.starts_links(settings), is_mirrored);
        let definitions = Definitions { starts_links, adopts_sessions, ..self.definitions()? };
        Ok(self.import_with_trash(definitions.import(document, None)).await??)
    }

    /// Removes what has disappeared from the source. An outgoing bridge goes into `document` instead,
    /// changed so that it forwards its backlog and then deletes itself.
    async fn remove_defined(
        &self,
        settings: &Settings,
        removed: &BTreeSet<Fingerprint>,
        document: &mut Document,
    ) -> Result<(), ApiError> {
        let all = MIRRORED.into_iter().flat_map(|kind| settings.of_kind(kind));
        let all: Vec<_> = all.filter(|(key, _)| removed.contains(&fingerprint(key))).collect();
        for (key, table) in all {
            let result = match key.component_and_name() {
                _ if key.kind == SettingKind::User => users::remove(self, &key.name).await,
                Some((BRIDGE_COMPONENT, name)) => {
                    let mut value = parameter::value_of(table);
                    if parameter::owner(table).is_some() && value.get("src-uri").is_none() {
                        value["src-delete-after"] = "queue-length".into();
                        let (component, vhost) = (BRIDGE_COMPONENT, &*key.vhost);
                        let entry = json!({ "component": component, "vhost": vhost, "name": name, "value": value });
                        document.push("parameters", entry);
                        continue;
                    }
                    let user = Internal::without_login(&self.directory, LOCAL_ADMIN);
                    let (operator, action) =
                        (self.operator().await?, BridgeAction::Named("delete"));
                    let deleted =
                        self.bridges()?.act(&*user, &operator, (&key.vhost, name), action);
                    deleted.await.map(drop).map_err(ApiError::from)
                }
                _ => self.set(key.clone(), None).await,
            };
            if !matches!(
                result,
                Err(ApiError::NotFound | ApiError::Broker(CommandError::NotFound(_)))
            ) {
                result?;
            }
        }
        Ok(())
    }
}

fn set(record: &mut Table, field: &str, value: Value) {
    record.0.retain(|(name, _)| name != field);
    record.0.push((field.to_owned(), value));
}

/// What other brokers declare at every start, because it may be transient or expire.
fn topology(document: &Document) -> Document {
    let mut topology = Document::default();
    for section in ["exchanges", "queues", "bindings"] {
        topology.set(section, document.section(section));
    }
    topology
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
