//! The bridges' place in the server: their users, and their routes in the management API.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_admin::{Api, BridgeAction, BridgeEnd, BridgeSource};
use isthmus_api::bridges::{BridgeReading, BridgeStatus, BridgeTestResult};
use isthmus_api::migrations::{MoveStatus, StartMoveResult, StartMoves, SwitchOff};
use isthmus_api::mqtt_import::{MqttImport, MqttImportResult};
use isthmus_api::rehearsals::{Rehearsal, StartRehearsal};
use isthmus_bridge::{Action, Bridges, MqttRules};
use isthmus_broker::{Broker, Client, User};
use isthmus_model::{CommandError, Value};

use crate::config::{Config, Sources};
use crate::protocols::mqtt_settings;
use crate::session_owners::SessionOwners;
use crate::users::Users;

/// The bridges of `broker`, which `api` manages from now on. They do not run yet.
pub(crate) fn prepare(config: &Config, broker: &Broker, users: &Users, api: &Api) -> Arc<Bridges> {
    broker.set_secret_keys(Arc::new(users.access_keys.ring().clone()));
    config.bridges.secrets.record_values();
    let owners = SessionOwners::new(config, users);
    let mqtt = MqttRules {
        sessions: mqtt_settings(config, broker.encodings()),
        authorizes_deliveries: config.mqtt.authorize_deliveries,
        owners: Box::new(move |name| owners.find(name)),
    };
    let directory = Arc::clone(&users.directory);
    let users = Box::new(move |name: &str| isthmus_auth::Internal::without_login(&directory, name));
    let bytes_max = config.limits.message_bytes_max.0;
    let bridges = Arc::new(Bridges::new(
        broker.clone(),
        broker.environment(),
        config.bridges.clone(),
        config.outgoing.network().expect("the broker has started with it"),
        users,
        bytes_max,
    ));
    broker.set_dead_letter_sources(Arc::<Bridges>::downgrade(&bridges));
    api.set_bridges(Arc::new(Managed(Arc::clone(&bridges), mqtt)));
    bridges
}

/// Gives bridges and federation links the `[secrets]` that the configuration has now. Returns the
/// names of those that have changed.
///
/// # Errors
/// If the configuration is invalid, or a secret cannot be read. Nothing changes then.
pub(crate) fn reload_secrets(running: &Config, sources: &Sources) -> Result<Vec<String>, String> {
    let plan = running.start.as_ref().map(|it| (it.record.path.clone(), it.settings.clone()));
    let new = Config::load_whole(&Sources { plan, ..sources.clone() }).map_err(|problems| {
        problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    })?;
    running.bridges.secrets.reload(&new.bridges.secrets)
}

/// Joins the two crates, so that neither waits for the other in a build.
struct Managed(Arc<Bridges>, MqttRules);

impl BridgeSource for Managed {
    fn readings(&self) -> Vec<BridgeReading> {
        self.0.readings()
    }

    fn ends(&self, vhost: &str, name: &str) -> Option<[BridgeEnd; 2]> {
        Some(self.0.ends(vhost, name)?.map(|(protocol, local)| BridgeEnd { protocol, local }))
    }
}

impl isthmus_admin::Bridges for Managed {
    fn list<'a>(
        &'a self,
        vhost: Option<&'a str>,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Vec<BridgeStatus>> {
        self.0.list(vhost, name)
    }

    fn check_change(&self, user: &dyn User, bridge: (&str, &str)) -> Result<(), CommandError> {
        self.0.check_change(user, bridge)
    }

    fn ends_remote_subscription(&self, bridge: (&str, &str)) -> bool {
        self.0.ends_remote_subscription(bridge)
    }

    fn renew_secrets(&self) -> BoxFuture<'_, Result<(), CommandError>> {
        self.0.renew_secrets()
    }

    fn buffer(&self, bridge: (&str, &str)) -> Option<(String, String)> {
        self.0.buffer(bridge)
    }

    fn summaries(&self) -> Vec<BridgeStatus> {
        self.0.summaries()
    }

    fn act<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        bridge: (&str, &str),
        action: BridgeAction<'_>,
    ) -> BoxFuture<'a, Result<bool, CommandError>> {
        let action = match action {
            BridgeAction::Define(value) => Ok(Action::Define(value)),
            BridgeAction::Named(word) => word.parse(),
        };
        match action {
            Ok(action) => self.0.act(user, operator, bridge, action),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn test<'a>(
        &'a self,
        user: &'a dyn User,
        bridge: (&str, &str),
        value: Option<Value>,
    ) -> BoxFuture<'a, Result<BridgeTestResult, CommandError>> {
        self.0.test(user, bridge, value)
    }

    fn migrations<'a>(&'a self, vhost: Option<&'a str>) -> BoxFuture<'a, Vec<MoveStatus>> {
        self.0.migrations(vhost)
    }

    fn switch_off(&self) -> BoxFuture<'_, Vec<SwitchOff>> {
        self.0.switch_off()
    }

    fn start_rehearsal<'a>(
        &'a self,
        user: &'a dyn User,
        vhost: &'a str,
        request: StartRehearsal,
    ) -> BoxFuture<'a, Result<Rehearsal, CommandError>> {
        self.0.start_rehearsal(user, vhost, request)
    }

    fn rehearsals(&self) -> Vec<Rehearsal> {
        self.0.rehearsals()
    }

    fn renew_rehearsal(&self, vhost: &str) -> Option<Rehearsal> {
        self.0.renew_rehearsal(vhost)
    }

    fn start_moves<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        vhost: &'a str,
        request: StartMoves,
    ) -> BoxFuture<'a, Result<Vec<StartMoveResult>, CommandError>> {
        self.0.start_moves(user, operator, vhost, request)
    }

    fn import_mqtt<'a>(
        &'a self,
        user: &'a dyn User,
        vhost: &'a str,
        request: MqttImport,
    ) -> BoxFuture<'a, Result<MqttImportResult, CommandError>> {
        self.0.import_mqtt(&self.1, user, vhost, request)
    }

    fn act_on_move<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        target: (&'a str, &'a str),
        action: &'a str,
        is_forced: bool,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        self.0.act_on_move(user, operator, target, action, is_forced)
    }
}
