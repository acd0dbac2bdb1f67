//! The coordinator's place in the server: its relay, and its routes in the management API.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_admin::{Api, Migration};
use isthmus_api::migrations::SwitchOff;
use isthmus_api::migrations::cutover::{
    FinishMigrationResult, MigrationPreview, MigrationStatus, StartMigration, SwitchBrokers,
    SwitchCheck, SwitchResult,
};
use isthmus_bridge::Bridges;
use isthmus_broker::{Client, User};
use isthmus_coordinator::{Coordinator, Side};
use isthmus_model::CommandError;

use crate::broker::Broker;
use crate::config::{Config, PROMETHEUS};

type Outcome<'a, T> = BoxFuture<'a, Result<T, CommandError>>;

/// Whether a client of another machine can reach a listener whose clients are relayed. The HTTP
/// listeners serve the console too, so the relay judges their WebSockets one by one.
fn has_remote_listener(config: &Config) -> bool {
    let is_relayed = |name| {
        !crate::config::HTTP.has(name) && !PROMETHEUS.has(name) && !crate::aws::is_listener(name)
    };
    let open = config
        .listeners
        .iter()
        .filter(|it| is_relayed(it.listener.name) && (!it.is_tls || config.tls.is_on()));
    open.flat_map(|it| &it.addrs.0).any(|addr| !addr.is_loopback())
}

/// The coordinator, which admits clients and which `api` manages from now on. It does not run yet.
pub(crate) fn prepare(
    config: &Config,
    broker: &Broker,
    bridges: &Arc<Bridges>,
    api: &Api,
) -> Arc<Coordinator> {
    let (bridges, relay) = (Arc::clone(bridges), Arc::clone(broker.relay()));
    let coordinator =
        Coordinator::new(broker.inner().clone(), bridges, relay, has_remote_listener(config));
    api.set_migration(Arc::new(Managed(Arc::clone(&coordinator))));
    coordinator
}

/// Joins the two crates, so that neither waits for the other in a build.
struct Managed(Arc<Coordinator>);

impl Migration for Managed {
    fn status(&self) -> Option<MigrationStatus> {
        self.0.status()
    }

    fn preview<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        request: StartMigration,
    ) -> Outcome<'a, MigrationPreview> {
        self.0.preview(user, operator, request)
    }

    fn start<'a>(
        &'a self,
        user: &'a dyn User,
        operator: Client,
        request: StartMigration,
    ) -> Outcome<'a, MigrationStatus> {
        self.0.start(user, operator, request)
    }

    fn check<'a>(&'a self, operator: &'a Client, terms: SwitchBrokers) -> Outcome<'a, SwitchCheck> {
        self.0.check(operator, terms)
    }

    fn cut_over(&self, operator: Client, terms: SwitchBrokers) -> Outcome<'_, SwitchResult> {
        self.0.switch(operator, Side::Here, terms)
    }

    fn roll_back(&self, operator: Client, terms: SwitchBrokers) -> Outcome<'_, SwitchResult> {
        self.0.switch(operator, Side::Old, terms)
    }

    fn finish(
        &self,
        operators: [Client; 2],
        is_forced: bool,
    ) -> Outcome<'_, FinishMigrationResult> {
        self.0.finish(operators, is_forced)
    }

    fn switch_off<'a>(&'a self, operator: &'a Client) -> BoxFuture<'a, Option<SwitchOff>> {
        self.0.switch_off(operator)
    }

    fn check_manual_move(&self) -> Result<(), CommandError> {
        self.0.check_manual_move()
    }

    fn renew_secrets(&self) -> Outcome<'_, ()> {
        self.0.renew_secrets()
    }
}
