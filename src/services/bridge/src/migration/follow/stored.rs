//! The migration among the broker's settings. A cluster has at most one.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_api::migrations::StartMoves;
use isthmus_api::migrations::following::MigrationState;
use isthmus_broker::{Client, Entering, Limits, User};
use isthmus_model::{CommandError, SettingKey, SettingKind, json as convert};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};

use crate::definition::migration::{MANAGEMENT, NAME};
use crate::definition::{AMQP, HTTP, OPENWIRE, Uri};
use crate::migration::Move;
use crate::migration::definitions::add;
use crate::remote::{Itself, Trust};
use crate::stored::Key;
use crate::supervisor::{Bridges, Shared};

/// The name of the move that is defined only to connect to the old broker.
pub(super) const TEMPLATE: &str = "isthmus-migration";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Migration {
    /// The old broker's scheme, host and port.
    pub(super) origin: String,
    pub(super) is_activemq: bool,
    /// With their passwords, which are removed when the migration finishes.
    pub(super) from: Vec<String>,
    pub(super) management: String,
    /// Where ActiveMQ moves to, and whose secrets the management URI uses.
    pub(super) vhost: String,
    pub(super) hold_seconds: u64,
    pub(super) options: Map<String, Json>,
    /// The definitions crate renames this field when a deleted user's name is reused.
    pub(super) owner: Option<String>,
    pub(super) external_owner: Option<String>,
    pub(super) started_ms: u64,
    pub(super) finished_ms: Option<u64>,
    /// The restore during whose pause it was started.
    pub(super) resumed_after: Option<u64>,
    /// The virtual hosts and names of the moves whose direction an operator has set.
    pub(super) manual: BTreeSet<(String, String)>,
}

fn key() -> SettingKey {
    SettingKey::global(SettingKind::Parameter, "migration")
}

impl Shared {
    pub(crate) fn migration(&self) -> Option<Migration> {
        serde_json::from_value(convert::object(&*self.opened_setting(&key())?)).ok()
    }

    pub(super) fn unfinished_migration(&self) -> Option<Migration> {
        self.migration().filter(|it| it.finished_ms.is_none())
    }
}

impl Bridges {
    pub(crate) async fn renew_migration_secrets(&self) -> Result<(), CommandError> {
        let (broker, key) = (&self.shared.broker, key());
        // The follower can hold the lock for long.
        if self.shared.setting(&key).and_then(|it| broker.renewed_secrets(&key, &it)).is_none() {
            return Ok(());
        }
        let _exclusive = self.exclusive().await;
        broker.renew_secrets(|each| *each == key).await
    }
}

/// An administrator from LDAP or OAuth 2, after the login has ended.
struct ExternalAdministrator(Itself);

impl User for ExternalAdministrator {
    fn name(&self) -> &Arc<str> {
        self.0.name()
    }

    fn tags(&self) -> Vec<String> {
        vec!["administrator".to_owned()]
    }

    fn is_internal(&self) -> bool {
        false
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        self.0.enter(vhost)
    }

    fn limits(&self, vhost: &str) -> Limits {
        self.0.limits(vhost)
    }
}

impl Migration {
    pub(super) async fn store(
        &self,
        shared: &Shared,
        operator: &Client,
    ) -> Result<(), CommandError> {
        let mut fields = Map::new();
        add(&mut fields, json!(self));
        let table = shared.broker.seal_secrets(&key(), convert::table(fields));
        operator.set(key(), Some(table)).await
    }

    pub(super) fn state(&self, shared: &Shared) -> MigrationState {
        match shared.restore_pause() {
            _ if self.finished_ms.is_some() => MigrationState::Finished,
            Some(pause) if self.resumed_after != Some(pause.backup_ms) => MigrationState::Paused,
            _ => MigrationState::Running,
        }
    }

    /// Who defines its moves.
    pub(super) fn user(&self, shared: &Shared) -> Result<Arc<dyn User>, String> {
        let user: Arc<dyn User> = match &self.external_owner {
            Some(name) => Arc::new(ExternalAdministrator(Itself(name.as_str().into()))),
            None => (shared.users)(self.owner.as_deref().unwrap_or_default()),
        };
        if Trust::of(&*user) != Some(Trust::Administrator) {
            return Err(format!(
                "its owner '{}' is no longer an administrator; start it again to take it over",
                user.name()
            ));
        }
        Ok(user)
    }

    pub(super) fn management_uri(&self) -> Result<Uri, String> {
        Uri::parse_remote(&self.management, HTTP)
            .map_err(|problem| format!("the management URI {problem}"))
    }

    /// The old broker's nodes.
    pub(super) fn servers(&self) -> impl Iterator<Item = Uri> {
        let scheme = if self.is_activemq { OPENWIRE } else { AMQP };
        self.from.iter().filter_map(move |text| Uri::parse(text, scheme).ok())
    }

    /// The user that its moves log in as.
    pub(super) fn old_user(&self) -> String {
        self.servers().next().and_then(|it| it.user).unwrap_or_else(|| "guest".to_owned())
    }

    /// The old broker's URIs for a virtual host.
    fn uris(&self, vhost: &str) -> Vec<String> {
        if self.is_activemq {
            return self.from.clone();
        }
        let path = utf8_percent_encode(vhost, NON_ALPHANUMERIC);
        let with_path = |uri: &String| {
            let (server, query) = uri.split_at(uri.find('?').unwrap_or(uri.len()));
            format!("{}/{path}{query}", server.trim_end_matches('/'))
        };
        self.from.iter().map(with_path).collect()
    }

    /// The request that defines the moves with these names.
    pub(super) fn request(&self, vhost: &str, names: Vec<String>) -> StartMoves {
        StartMoves {
            from: self.uris(vhost),
            management: Some(self.management.clone()),
            names,
            options: self.options.clone(),
            ..StartMoves::default()
        }
    }

    /// The definition of the move [`TEMPLATE`].
    pub(super) fn template(&self, vhost: &str) -> Map<String, Json> {
        let (protocol, source) =
            if self.is_activemq { ("openwire", "src-address") } else { ("amqp091", "src-queue") };
        let mut keys = Map::new();
        add(
            &mut keys,
            json!({
                NAME: TEMPLATE, MANAGEMENT: self.management, "src-protocol": protocol,
                "src-uri": self.uris(vhost), source: TEMPLATE, "dest-queue": TEMPLATE,
            }),
        );
        keys
    }

    /// Whether `each` comes from the old broker, and goes to the matching virtual host.
    pub(super) fn covers(&self, each: &Move) -> bool {
        let vhost = &*each.forward.key.vhost;
        each.forward.definition.uris().next().is_some_and(|uri| {
            uri.origin() == self.origin
                && vhost == if self.is_activemq { self.vhost.as_str() } else { uri.vhost() }
        })
    }

    pub(super) fn is_manual(&self, key: &Key) -> bool {
        self.manual.contains(&(key.vhost.to_string(), key.name.to_string()))
    }
}
