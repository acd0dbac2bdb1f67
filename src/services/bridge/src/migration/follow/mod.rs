//! The migration of a whole broker: a leader service that turns each move towards its consumers.
//!
//! Only the [`Migration`] is stored. Directions are those of the moves' bridges, and what was
//! observed begins anew with each term.

mod abandon;
mod access;
mod cautions;
mod finish;
mod limits;
mod local;
mod old;
mod rule;
mod start;
mod step;
mod stored;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::migrations::following::{FollowedQueue, MigrationState, MigrationStatus};
use isthmus_broker::{Client, Environment, LeaderService, User};
use isthmus_model::CommandError;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

pub(super) use self::local::topology;
use self::step::{Step, Tracks};
use self::stored::{Migration, TEMPLATE};
use super::actions::value;
use super::{Move, bridge_name};
use crate::context::Context;
use crate::stored::Key;
use crate::supervisor::Bridges;

/// The pause between observations. It grows with their duration, to spare a busy broker.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

const COPY_INTERVAL: Duration = Duration::from_secs(3);

/// The follower's state during a term.
#[derive(Default)]
pub(crate) struct Following {
    /// Held while the migration or the direction of a move is changed.
    tracks: tokio::sync::Mutex<Tracks>,
    /// Held while definitions are copied.
    copying: tokio::sync::Mutex<()>,
    view: Mutex<View>,
}

#[derive(Default)]
struct View {
    queues: Vec<FollowedQueue>,
    error: Option<String>,
    copy_error: Option<String>,
    drains_until: Option<Instant>,
}

/// Keeps the follower from changing anything while an operator does.
pub(super) struct Exclusive<'a> {
    bridges: &'a Bridges,
    /// `None` if there is no migration.
    _tracks: Option<tokio::sync::MutexGuard<'a, Tracks>>,
}

impl Exclusive<'_> {
    /// Stores whether the follower leaves `moves` alone. Ignores those of no migration.
    pub(super) async fn set_manual(
        &self,
        operator: &Client,
        moves: &[Move],
        is_manual: bool,
    ) -> Result<(), CommandError> {
        let Some(mut migration) = self.bridges.shared.unfinished_migration() else { return Ok(()) };
        let mut manual = migration.manual.clone();
        for each in moves.iter().filter(|each| migration.covers(each)) {
            let id = (each.forward.key.vhost.to_string(), each.name.clone());
            if is_manual {
                manual.insert(id)
            } else {
                manual.remove(&id)
            };
            each.set_followed(!is_manual);
        }
        if manual == migration.manual {
            return Ok(());
        }
        migration.manual = manual;
        migration.store(&self.bridges.shared, operator).await
    }
}

impl Bridges {
    pub(super) async fn exclusive(&self) -> Exclusive<'_> {
        let tracks = match self.shared.unfinished_migration().is_some() {
            true => Some(self.following.tracks.lock().await),
            false => None,
        };
        Exclusive { bridges: self, _tracks: tracks }
    }

    /// Runs `change`, an operator's action on the bridge `key`. The follower would undo it, so the
    /// bridge's move becomes manual.
    pub(crate) async fn overriding<T>(
        &self,
        operator: &Client,
        key: &Key,
        change: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        let is_move = self.shared.plan(key).is_some_and(|plan| plan.is_move());
        if !is_move || self.shared.unfinished_migration().is_none() {
            return change.await;
        }
        let exclusive = self.exclusive().await;
        let mut moves = self.moves(Some(&key.vhost), None);
        moves.retain(|it| it.back.iter().chain([&it.forward]).any(|leg| leg.key == *key));
        let result = change.await?;
        exclusive.set_manual(operator, &moves, true).await?;
        Ok(result)
    }

    /// Lets a move follow its consumers again.
    pub(super) async fn follow_again(
        &self,
        operator: &Client,
        (vhost, name): (&str, &str),
    ) -> Result<(), CommandError> {
        let _exclusive = self.exclusive().await;
        let mut migration = self.shared.unfinished_migration().ok_or_else(not_running)?;
        if migration.manual.remove(&(vhost.to_owned(), name.to_owned())) {
            return migration.store(&self.shared, operator).await;
        }
        match self.moves(Some(vhost), Some(name)).iter().any(|it| migration.covers(it)) {
            true => Ok(()),
            false => Err(CommandError::NotFound(format!("no move '{name}' in vhost '{vhost}'"))),
        }
    }

    /// The latest migration, as it was last observed.
    pub fn migration(&self) -> Option<MigrationStatus> {
        let migration = self.shared.migration()?;
        let state = migration.state(&self.shared);
        let view = self.following.view.lock();
        let view = (state == MigrationState::Running).then_some(&*view);
        Some(MigrationStatus {
            from: migration.origin,
            state,
            hold_seconds: migration.hold_seconds,
            started: migration.started_ms,
            finished: migration.finished_ms,
            error: view.and_then(|it| it.error.clone().or_else(|| it.copy_error.clone())),
            queues: view.map(|it| it.queues.clone()).unwrap_or_default(),
        })
    }

    fn running_migration(&self) -> Option<Migration> {
        self.shared.migration().filter(|it| it.state(&self.shared) == MigrationState::Running)
    }

    /// Observes both brokers, and takes one step.
    async fn follow(&self, operator: &Client, redefines: bool) -> Result<Duration, String> {
        let (began, Some(before)) = (Instant::now(), self.running_migration()) else {
            return Ok(Duration::ZERO);
        };
        let user = before.user(&self.shared)?;
        let old = before.observe(&self.shared).await;
        let took = began.elapsed();
        let mut tracks = self.following.tracks.lock().await;
        let Some(migration) = self.running_migration().filter(|it| it.origin == before.origin)
        else {
            return Ok(took);
        };
        let drains_until = self.following.view.lock().drains_until;
        let step = Step {
            bridges: self,
            migration: &migration,
            user: &*user,
            operator,
            old: old.as_ref().ok(),
            is_draining: drains_until.is_some_and(|until| Instant::now() < until),
            redefines,
        };
        let queues = step.run(&mut tracks).await.map_err(|error| error.to_string())?;
        self.following.view.lock().queues = queues;
        old.map(|_| took).map_err(|problem| {
            format!(
                "{problem}. Until this is fixed, consumers that change brokers receive nothing; to use \
                 another node, repeat `isthmus migrate start` with its URL (--management)"
            )
        })
    }

    async fn keep_following(&self) {
        loop {
            self.wait_for_migration().await;
            let result = match self.shared.broker.operator().await {
                Ok(operator) => self.follow(&operator, false).await,
                Err(error) => Err(error.to_string()),
            };
            let pause = result.as_ref().map_or(INTERVAL_MIN, |took| *took * 4);
            note(&mut self.following.view.lock().error, result.err());
            sleep(pause.clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        }
    }

    /// The context of a move into `vhost` that never runs.
    async fn template(
        &self,
        migration: &Migration,
        user: &dyn User,
        vhost: &str,
    ) -> Result<Context, CommandError> {
        let key = Key::new(vhost, &bridge_name(TEMPLATE, false));
        self.trial(user, &key, value(migration.template(vhost))).await
    }

    /// Copies new definitions in each virtual host. Returns the first failure.
    async fn copy_definitions(&self) -> Result<(), String> {
        let _copying = self.following.copying.lock().await;
        let Some(migration) = self.running_migration() else { return Ok(()) };
        let user = migration.user(&self.shared)?;
        let topology = local::topology(&self.shared).await.map_err(|error| error.to_string())?;
        let mut first = Ok(());
        for vhost in migration.old_vhosts(&self.shared).await? {
            let copied = async {
                if !topology.vhosts().iter().any(|it| ***it == *vhost) {
                    return Err("it does not exist here; create it".to_owned());
                }
                let cx = self.template(&migration, &*user, &vhost).await;
                self.sync_definitions(&cx.map_err(|error| error.to_string())?).await
            };
            first = first.and(copied.await.map_err(|error| format!("vhost '{vhost}': {error}")));
        }
        first
    }

    async fn keep_copying(&self) {
        loop {
            self.wait_for_migration().await;
            let began = Instant::now();
            let result = self.copy_definitions().await;
            note(&mut self.following.view.lock().copy_error, result.err());
            sleep(COPY_INTERVAL.max(began.elapsed() * 2).min(INTERVAL_MAX * 3)).await;
        }
    }

    async fn wait_for_migration(&self) {
        let mut settings = self.shared.broker.settings();
        while self.running_migration().is_none() {
            if settings.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

fn not_running() -> CommandError {
    CommandError::Precondition("no migration is running; `isthmus migrate start` starts one".into())
}

/// Replaces the last error, and logs a new one.
fn note(last: &mut Option<String>, error: Option<String>) {
    if let Some(error) = error.as_ref().filter(|_| last.is_none()) {
        tracing::warn!(error, "the migration cannot keep both brokers in step; it keeps retrying");
    }
    *last = error;
}

/// Follows the consumers while this node leads.
pub(crate) struct Follower(pub(crate) Arc<Bridges>);

impl LeaderService for Follower {
    fn name(&self) -> &'static str {
        "migration"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            futures_util::future::join(self.0.keep_following(), self.0.keep_copying()).await;
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.0.following.tracks.lock().await.clear();
            self.0.shared.comparisons.clear();
            *self.0.following.view.lock() = View::default();
        })
    }
}
