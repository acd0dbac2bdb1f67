//! Checks and starts a migration.

use futures_util::future::{BoxFuture, join_all};
use isthmus_api::migrations::MoveKind;
use isthmus_api::migrations::cutover::{
    MigrationPreview, MigrationStatus, RelayProtocol, RelayRoute, StartMigration,
};
use isthmus_bridge::old_broker::{Address, Alignment, Listeners, OldBroker};
use isthmus_broker::{Client, RestorePause, User};
use isthmus_model::CommandError;
use isthmus_relay::probe;
use parking_lot::Mutex;

use crate::Side;
use crate::brokers::Brokers;
use crate::coordinator::{Coordinator, refused};
use crate::live::Live;
use crate::record::{Latest, Record};
use crate::stage::Stage;

/// The most clients that a refusal names.
const NAMED_MAX: usize = 5;

fn listed(texts: &[String]) -> String {
    let more =
        texts.len().checked_sub(NAMED_MAX + 1).map(|count| format!("and {} more", count + 1));
    Vec::from_iter(texts.iter().take(NAMED_MAX).cloned().chain(more)).join("; ")
}

impl Coordinator {
    /// The migration that `request` describes, without its routes. It continues a running one.
    fn describe(&self, user: &dyn User, request: &StartMigration) -> Result<Record, CommandError> {
        self.broker.check_newest_format("a migration")?;
        if request.no_relay && !request.relay.is_empty() {
            return Err(CommandError::Invalid(
                "--relay and --no-relay exclude each other".to_owned(),
            ));
        }
        let (address, name) = (Address::of(request)?, Some(user.name().to_string()));
        let new = Record {
            address,
            stage: Stage::Settled { at: Side::Old },
            routes: Vec::new(),
            stream_port: None,
            owner: name.clone().filter(|_| user.is_internal()),
            external_owner: name.filter(|_| !user.is_internal()),
            started_ms: self.broker.environment().now_ms(),
            finished_ms: None,
            resumed_after: RestorePause::of(&self.broker.settings().borrow())
                .map(|it| it.backup_ms),
            is_rolled_back: false,
            latest: Latest::default(),
        };
        let Some(running) = self.record().filter(|it| it.is_running()) else { return Ok(new) };
        let Address { origin, vhost, .. } = &running.address;
        if !new.address.includes(origin) || new.address.vhost != *vhost {
            return Err(refused(format!(
                "a migration from {origin} is running; finish it first, or list that URI too (--from) to \
                 change its settings"
            )));
        }
        Ok(new)
    }

    /// Keeps the routes that work. Returns those by which every client appears local.
    async fn probe_routes(
        old: &OldBroker,
        found: &mut Listeners,
    ) -> Result<Vec<RelayRoute>, CommandError> {
        let (connector, routes) =
            (old.relay_connector().map_err(refused)?, std::mem::take(&mut found.routes));
        let (probes, mut local) =
            (join_all(routes.iter().map(|it| probe(&connector, it))).await, Vec::new());
        let has_working = |kind: &RelayRoute| {
            let mut all = routes.iter().zip(&probes);
            all.any(|(it, probe)| {
                (it.protocol, it.tls) == (kind.protocol, kind.tls) && probe.is_ok()
            })
        };
        for (route, probe) in routes.iter().zip(&probes) {
            let RelayRoute { protocol, host, port, .. } = route;
            match probe {
                Ok(probe) if probe.is_loopback => local.push(route.clone()),
                Err(problem) if !has_working(route) => {
                    let text = format!(
                        "{} clients cannot be relayed to {host}:{port}: {problem}",
                        protocol.name()
                    );
                    // Its clients would be sent on in plain text, or be locked out.
                    if route.tls { &mut found.unrelayable } else { &mut found.warnings }.push(text);
                    continue;
                }
                // The standby of a pair does not listen.
                Ok(_) | Err(_) => {}
            }
            found.routes.push(route.clone());
        }
        Ok(local)
    }

    /// Checks that `record` can run, and gives it its routes. It changes nothing.
    async fn complete(
        &self,
        operator: &Client,
        record: &mut Record,
        request: &StartMigration,
    ) -> Result<MigrationPreview, CommandError> {
        let (old, is_new) =
            (self.old_broker(record), self.record().is_none_or(|it| !it.is_running()));
        let vhosts = old.vhosts().await.map_err(CommandError::Invalid)?;
        let live = Live {
            coordinator: self,
            old,
            operator,
            record: Mutex::new(record.clone()),
            owner: None,
        };
        let snapshot =
            live.observe(Side::Old, Alignment::Skip).await.map_err(CommandError::Invalid)?;
        if let Some(problem) =
            snapshot.unprepared.first().cloned().or(live.manual_moves().filter(|_| is_new))
        {
            return Err(refused(problem));
        }
        let listeners = async {
            let _observing = self.observing.lock().await;
            live.old.listeners(&vhosts, &request.relay).await
        };
        let mut found = listeners.await.map_err(CommandError::Invalid)?;
        let local = Self::probe_routes(&live.old, &mut found).await?;
        let is_tls = record.address.origin.starts_with("amqps:");
        let stream =
            found.routes.iter().find(|it| it.protocol == RelayProtocol::Stream && it.tls == is_tls);
        record.stream_port = stream.map(|it| it.port);
        if request.no_relay {
            found = Listeners::default();
        } else if !found.unrelayable.is_empty() && is_new {
            return Err(refused(format!(
                "not all clients can be relayed: {}. Change that, or start with --no-relay and switch the \
                 clients at a load balancer",
                listed(&found.unrelayable)
            )));
        } else if let Some(route) = local.first().filter(|_| self.has_remote_listener) {
            return Err(refused(format!(
                "{} is a loopback address, so remote clients would appear local to the old broker, and \
                 could log in as guest; name the old broker by another of its addresses",
                route.host
            )));
        }
        let own = self.relay.own_clients().await;
        if is_new && !own.is_empty() {
            let each = own.iter().map(|it| {
                format!("{} at {}", it.user.as_deref().unwrap_or("a client"), it.address)
            });
            return Err(refused(format!(
                "this broker serves clients of its own, which would be sent to the old broker: {}. Stop \
                 them, or move queues by hand with `isthmus migrate move`",
                listed(&Vec::from_iter(each))
            )));
        }
        record.routes = found.routes;
        Ok(MigrationPreview {
            from: record.address.origin.clone(),
            vhosts: vhosts.len(),
            queues: snapshot.backlogs.iter().filter(|it| it.kind != MoveKind::Scheduled).count(),
            relay: record.routes.clone(),
            warnings: [found.warnings, found.unrelayable].concat(),
        })
    }

    /// Says what [`Coordinator::start`] would do.
    ///
    /// # Errors
    /// If the request is invalid, the old broker fails, or its clients cannot be relayed.
    #[inline(never)]
    pub fn preview<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        request: StartMigration,
    ) -> BoxFuture<'a, Result<MigrationPreview, CommandError>> {
        Box::pin(async move {
            self.complete(operator, &mut self.describe(user, &request)?, &request).await
        })
    }

    /// Stores `new`, or its settings in place of those of the running migration.
    async fn begin(&self, operator: &Client, new: Record) -> Result<(), CommandError> {
        if let Some(running) = self.record().filter(|it| it.is_running()) {
            let Record { stage, started_ms, is_rolled_back, latest, .. } = Record::clone(&running);
            Record { stage, started_ms, is_rolled_back, latest, ..new }
                .store(&self.broker, operator)
                .await?;
            self.latest(operator)?.old.resume();
            self.progress.lock().error = None;
            return Ok(());
        }
        let live = Live {
            coordinator: self,
            old: self.old_broker(&new),
            operator,
            record: Mutex::new(new),
            owner: None,
        };
        live.old.forget(true).await.map_err(refused)?;
        // This notes what both brokers have, so that the cutover can tell a deletion.
        live.observe(Side::Old, Alignment::Copy).await.map_err(refused)?;
        *self.progress.lock() = Default::default();
        live.store(Stage::Settled { at: Side::Old }).await.map_err(refused)?;
        // Those that have connected since the check.
        self.relay.disconnect_own_clients().await;
        Ok(())
    }

    /// Starts a migration, or changes the settings of the one that is running.
    ///
    /// # Errors
    /// As [`Coordinator::preview`].
    #[inline(never)]
    pub fn start<'a>(
        &'a self,
        user: &'a dyn User,
        operator: Client,
        request: StartMigration,
    ) -> BoxFuture<'a, Result<MigrationStatus, CommandError>> {
        Box::pin(async move {
            let mut record = self.describe(user, &request)?;
            self.complete(&operator, &mut record, &request).await?;
            self.exclusively(move |this| {
                Box::pin(async move { this.begin(&operator, record).await })
            })
            .await?;
            self.status().ok_or(CommandError::NotLeader)
        })
    }
}
