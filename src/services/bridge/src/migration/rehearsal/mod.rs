//! Rehearsals: compares what the old broker does with live traffic, and what this one would do.
//!
//! Copies are routed through a snapshot of the topology and then dropped. A scratch virtual host
//! would store them where users with wildcard scopes could read them. Each tap ends by itself
//! after its connection, so nothing needs cleaning up after a crash.

mod activemq;
mod bindings;
mod mqtt;
mod rabbitmq;
mod report;
mod routing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::migrations::StartMoves;
use isthmus_api::rehearsals::{Rehearsal, StartRehearsal};
use isthmus_broker::User;
use isthmus_model::CommandError;
use parking_lot::Mutex;
use serde_json::{Map, Value as Json, json};
use tokio::task::JoinSet;

use self::report::Report;
use self::routing::Snapshot;
use super::definitions::{Protocol, add};
use super::start::{invalid, prepare};
use super::survey::Management;
use super::{actions, bridge_name};
use crate::context::Context;
use crate::definition::migration::{MANAGEMENT, NAME};
use crate::definition::{Input, Uri};
use crate::end::Failure;
use crate::stored::Key;
use crate::supervisor::Bridges;

const SECONDS_MAX: u64 = 3600;

/// Bounds the load on the old broker.
const TAPS_MAX: usize = 200;
const TOO_MANY: &str = "the limit of 200 taps was reached; rehearse it by name";

const OTHER_BROKER: &str = "--from and --management are not the same broker";

/// A rehearsal stops when its command has not asked for this long.
const LEASE: Duration = Duration::from_secs(15);

/// Dropping it closes the taps.
struct Slot {
    report: Arc<Mutex<Report>>,
    _task: JoinSet<()>,
}

/// The latest rehearsal of each virtual host.
#[derive(Default)]
pub(crate) struct Rehearsals(Mutex<BTreeMap<String, Slot>>);

/// A running rehearsal.
struct Run {
    cx: Context,
    /// Empty for all.
    names: Vec<String>,
    here: Snapshot,
    report: Arc<Mutex<Report>>,
}

impl Run {
    fn management_uri(&self) -> Result<&Uri, Failure> {
        let uri = self.cx.definition.migration.as_ref().and_then(|it| it.management.as_ref());
        uri.ok_or_else(|| Failure::refused("give the management URL (--management)"))
    }

    async fn ask(&self, usual: &str, path: &str, body: Option<&Json>) -> Result<Json, Failure> {
        let uri = self.management_uri()?;
        let failed = |problem| Failure::refused(format!("the management API at {uri}: {problem}"));
        let api = Management::new(&self.cx.shared, &self.cx.vhost, uri).map_err(failed)?;
        api.ask(usual, path, body).await.map_err(failed)
    }

    /// The queues to rehearse, out of those that the old broker has.
    fn choose<T>(&self, old: &BTreeMap<String, T>) -> Result<Vec<String>, Failure> {
        if let Some(name) = self.names.iter().find(|name| !old.contains_key(*name)) {
            return Err(Failure::refused(format!("the old broker has no queue '{name}'")));
        }
        Ok(if self.names.is_empty() { old.keys().cloned().collect() } else { self.names.clone() })
    }

    async fn observe(&self) -> Result<(), Failure> {
        match &self.cx.definition.input {
            Input::Amqp091(uris, _) => rabbitmq::observe(self, uris).await,
            Input::OpenWire(uris, _) => activemq::observe(self, uris).await,
            Input::Mqtt(server, filters) => mqtt::observe(self, server, filters).await,
            _ => Err(Failure::refused("this kind of broker cannot be tapped")),
        }
    }

    async fn abandoned(&self) -> Failure {
        while self.report.lock().renewed_at.elapsed() < LEASE {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Failure::temporary("its command was interrupted")
    }

    async fn run(self) {
        let result = tokio::select! {
            result = isthmus_tasks::contain("rehearsal", self.observe()) => {
                result.unwrap_or_else(|panic| Err(panic.into()))
            }
            failure = self.abandoned() => Err(failure),
        };
        self.report.lock().end(result);
    }
}

/// The definition of a move that never starts. It gives the taps a move's connections and checks.
fn keys(
    name: &str,
    protocol: Protocol,
    of: &StartMoves,
) -> Result<Map<String, Json>, CommandError> {
    let ends = match protocol {
        Protocol::Sqs => return Err(invalid("SQS cannot be read without hiding its messages")),
        Protocol::Mqtt if of.names.iter().any(|filter| filter.starts_with('$')) => {
            return Err(invalid(
                "a filter must not begin with '$': a shared subscription would take messages from \
                 its group",
            ));
        }
        Protocol::Mqtt if of.names.len() > TAPS_MAX => {
            return Err(invalid(format!("name at most {TAPS_MAX} filters")));
        }
        Protocol::Mqtt if of.names.is_empty() => json!({ "src-topics": ["#"] }),
        Protocol::Mqtt => json!({ "src-topics": of.names }),
        Protocol::Amqp => json!({ "src-queue": name, "dest-queue": name }),
        Protocol::OpenWire => json!({ "src-address": name, "dest-queue": name }),
    };
    let mut keys = Map::new();
    add(&mut keys, json!({ NAME: name, "src-protocol": protocol.name(), "src-uri": of.from }));
    add(&mut keys, ends);
    keys.extend(of.management.clone().map(|uri| (MANAGEMENT.to_owned(), uri.into())));
    Ok(keys)
}

impl Bridges {
    /// Starts a rehearsal, which replaces the previous one of `vhost`.
    ///
    /// # Errors
    /// If the request is invalid.
    #[inline(never)]
    pub fn start_rehearsal<'a>(
        &'a self,
        user: &'a dyn User,
        vhost: &'a str,
        request: StartRehearsal,
    ) -> BoxFuture<'a, Result<Rehearsal, CommandError>> {
        Box::pin(async move {
            let StartRehearsal { from, password, management, management_password, names, seconds } =
                request;
            if !(1..=SECONDS_MAX).contains(&seconds) {
                return Err(invalid(format!("a rehearsal lasts 1 to {SECONDS_MAX} seconds")));
            }
            let none = StartMoves::default();
            let mut of =
                StartMoves { from, password, management, management_password, names, ..none };
            of.names.sort();
            of.names.dedup();
            let protocol = prepare(&mut of)?;
            let id = format!("{:016x}", u64::from_le_bytes(self.shared.env.random()));
            let name = format!("rehearsal-{id}");
            let value = actions::value(keys(&name, protocol, &of)?);
            let cx = self.trial(user, &Key::new(vhost, &bridge_name(&name, false)), value).await?;
            self.protect_sessions(&cx)?;
            let here = Snapshot::take(&cx).await.ok_or(CommandError::NotLeader)?;
            let report = Arc::new(Mutex::new(Report::new(&cx, id, seconds)));
            let (status, mut task) = (report.lock().status(), JoinSet::new());
            isthmus_tasks::reported(
                "rehearsal-report",
                Run { cx, names: of.names, here, report: Arc::clone(&report) }.run(),
            )
            .spawn_in(&mut task);
            self.rehearsals.0.lock().insert(vhost.to_owned(), Slot { report, _task: task });
            Ok(status)
        })
    }

    /// The latest rehearsal of each virtual host.
    pub fn rehearsals(&self) -> Vec<Rehearsal> {
        let (mut slots, vhosts) = (self.rehearsals.0.lock(), self.shared.broker.vhost_names());
        slots.retain(|vhost, _| vhosts.contains(vhost.as_str()));
        slots.values().map(|slot| slot.report.lock().status()).collect()
    }

    /// The latest rehearsal of `vhost`. Asking keeps it running.
    pub fn renew_rehearsal(&self, vhost: &str) -> Option<Rehearsal> {
        let slots = self.rehearsals.0.lock();
        let mut report = slots.get(vhost)?.report.lock();
        report.renewed_at = tokio::time::Instant::now();
        Some(report.status())
    }
}
