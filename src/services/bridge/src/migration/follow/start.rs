//! Checks and starts a migration.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use isthmus_api::migrations::StartMoves;
use isthmus_api::migrations::following::{
    Attention, HOLD_SECONDS, HOLD_SECONDS_MAX, MigrationPreview, MigrationStatus, StartMigration,
};
use isthmus_broker::{Client, User};
use isthmus_model::CommandError;

use super::limits::Budget;
use super::step::Step;
use super::stored::{Migration, TEMPLATE};
use super::{View, local, not_running};
use crate::definition::{AMQP, OPENWIRE, Uri};
use crate::manage::BRIDGES_MAX;
use crate::migration::actions::{Acting, value};
use crate::migration::definitions::Protocol;
use crate::migration::start::{invalid, prepare};
use crate::migration::{bridge_name, names};
use crate::stored::Key;
use crate::supervisor::Bridges;

impl Bridges {
    /// The migration that `request` describes. It continues an unfinished one.
    fn describe_migration(
        &self,
        user: &dyn User,
        request: StartMigration,
    ) -> Result<Migration, CommandError> {
        let StartMigration { from, password, management, management_password, .. } = request;
        if management.is_empty() {
            return Err(invalid("give the management URL (--management), which lists consumers"));
        }
        let management = Some(management);
        let mut moves =
            StartMoves { from, password, management, management_password, ..StartMoves::default() };
        let is_activemq = match moves.from.first().map(|uri| Protocol::of(uri)) {
            Some(Ok(Protocol::Mqtt | Protocol::Sqs)) => {
                return Err(invalid(
                    "only RabbitMQ and ActiveMQ report their consumers; use `migrate prepare` and \
                     `migrate move`",
                ));
            }
            _ => prepare(&mut moves)? == Protocol::OpenWire,
        };
        let mut origins = Vec::new();
        for text in &moves.from {
            let uri = Uri::parse_remote(text, if is_activemq { OPENWIRE } else { AMQP });
            let uri = uri.map_err(|problem| invalid(format!("the old broker's URI {problem}")))?;
            if !is_activemq && (!uri.path.is_empty() || request.vhost.is_some()) {
                return Err(invalid(
                    "all of RabbitMQ's virtual hosts are migrated, so name none; to move one, use \
                     `migrate prepare` and `migrate move`",
                ));
            }
            origins.push(uri.origin());
        }
        let hold_seconds = request.hold_seconds.unwrap_or(HOLD_SECONDS);
        if !(1..=HOLD_SECONDS_MAX).contains(&hold_seconds) {
            return Err(invalid(format!("the hold time must be 1 to {HOLD_SECONDS_MAX} seconds")));
        }
        let before = self.shared.unfinished_migration();
        // The first URI identifies the migration and its moves.
        let first = before.as_ref().and_then(|it| origins.iter().position(|one| *one == it.origin));
        let first = first.unwrap_or(0);
        moves.from[..=first].rotate_right(1);
        let (origin, vhost) =
            (origins.swap_remove(first), request.vhost.unwrap_or_else(|| "/".into()));
        if let Some(other) = before.as_ref().filter(|it| it.origin != origin || it.vhost != vhost) {
            let text = format!(
                "a migration from {} is running; finish it first, or list that URI too (--from) to \
                 change its settings",
                other.origin
            );
            return Err(CommandError::Precondition(text));
        }
        let name = Some(user.name().to_string());
        Ok(Migration {
            origin,
            is_activemq,
            from: moves.from,
            management: moves.management.unwrap_or_default(),
            vhost,
            hold_seconds,
            options: request.options,
            owner: name.clone().filter(|_| user.is_internal()),
            external_owner: name.filter(|_| !user.is_internal()),
            started_ms: before
                .as_ref()
                .map_or_else(|| self.shared.env.now_ms(), |it| it.started_ms),
            finished_ms: None,
            resumed_after: self.shared.restore_pause().map(|pause| pause.backup_ms),
            manual: before.map(|it| it.manual).unwrap_or_default(),
        })
    }

    /// Checks that `migration` can run, and changes nothing.
    async fn check_migration(
        &self,
        user: &dyn User,
        operator: &Client,
        migration: &Migration,
    ) -> Result<MigrationPreview, CommandError> {
        let vhosts = migration.old_vhosts(&self.shared).await.map_err(invalid)?;
        let old = migration.observe(&self.shared).await.map_err(invalid)?;
        let topology = local::topology(&self.shared).await?;
        let moves = self.moves(None, None).into_iter().filter(|each| migration.covers(each));
        let moves: BTreeMap<_, _> = moves.map(|each| (each.id(), each)).collect();
        let (bridges, old) = (self, &old);
        let step = Step {
            bridges,
            migration,
            user,
            operator,
            old: Some(old),
            is_draining: false,
            redefines: false,
        };
        let wanted = step.topics(&topology, &moves).wanted;
        let mut budget = Budget::new(migration, &old.limits);
        let topic_keys = wanted.iter().map(|name| Key::new(&migration.vhost, name));
        for key in old.sources.keys().cloned().chain(topic_keys) {
            budget.add(&key);
        }
        // A running migration must be able to change its settings.
        if let Some(refusal) = budget.refusal().filter(|_| moves.is_empty()) {
            return Err(CommandError::Precondition(format!(
                "{refusal}, or move the queues in batches with `migrate prepare` and `migrate move`"
            )));
        }
        let topics = wanted.len();
        let clients = old.sources.keys().filter(|it| it.name.starts_with(names::CLIENT)).count();
        let streams = old.sources.values().filter(|it| it.attention.contains(&Attention::Stream));
        let needed = 2 * (old.sources.len() + topics) - clients - streams.count();
        let own: usize = moves.values().map(|each| 1 + usize::from(each.back.is_some())).sum();
        let available = BRIDGES_MAX.saturating_sub(self.shared.plans().len().saturating_sub(own));
        let queues = old.sources.len() - clients;
        if needed > available {
            return Err(CommandError::Precondition(format!(
                "its {queues} queues and {topics} topics need {needed} bridges, and this broker has \
                 room for {available}; delete unused queues, or move them in batches with `migrate \
                 prepare` and `migrate move`"
            )));
        }
        let policies = local::policies(&self.shared).await?;
        let bound = migration.exclusively_bound(&self.shared, old).await.map_err(invalid)?;
        let is_cluster = self.shared.broker.membership().is_some();
        let mut preview = MigrationPreview {
            from: migration.origin.clone(),
            hold_seconds: migration.hold_seconds,
            vhosts: vhosts.len(),
            queues,
            topics,
            bridges: needed,
            bridges_available: available,
            warnings: migration.cautions(old, &topology, &policies, bound, is_cluster),
            ..MigrationPreview::default()
        };
        for vhost in &vhosts {
            if !topology.vhosts().iter().any(|it| ***it == **vhost) {
                return Err(CommandError::Precondition(format!(
                    "vhost '{vhost}' does not exist here; create it, or apply the plan (`migrate apply`)"
                )));
            }
            let in_vhost = |error: CommandError| invalid(format!("vhost '{vhost}': {error}"));
            let mut keys = migration.template(vhost);
            let acting = Acting { bridges, user, operator, vhost };
            acting.test(TEMPLATE, &keys).await.map_err(in_vhost)?;
            if let Some(key) = migration.options.keys().find(|key| keys.contains_key(*key)) {
                return Err(invalid(format!("the option {key} is set by the move itself")));
            }
            if !migration.is_activemq {
                keys.insert(crate::definition::migration::PROTOCOL.into(), "auto".into());
            }
            keys.extend(migration.options.clone());
            let bridge = bridge_name(TEMPLATE, false);
            self.shared.config.read(vhost, &bridge, &value(keys)).map_err(invalid)?;
            let cx = self.template(migration, user, vhost).await.map_err(in_vhost)?;
            let (here, old) = self.pending_copies(&cx).await.map_err(invalid)?;
            preview.copies_here += here;
            preview.copies_old += old;
            if *vhost == vhosts[0] {
                preview.warnings.extend(migration.access_cautions(&cx).await.map_err(invalid)?);
            }
        }
        Ok(preview)
    }

    /// Says what [`Bridges::start_migration`] would do.
    ///
    /// # Errors
    /// If the request is invalid, the old broker cannot be reached, or it has too many queues.
    #[inline(never)]
    pub fn preview_migration<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        request: StartMigration,
    ) -> BoxFuture<'a, Result<MigrationPreview, CommandError>> {
        Box::pin(async move {
            let migration = self.describe_migration(user, request)?;
            self.check_migration(user, operator, &migration).await
        })
    }

    /// Starts a migration, or changes the settings of the one that is running.
    ///
    /// # Errors
    /// As [`Bridges::preview_migration`].
    #[inline(never)]
    pub fn start_migration<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        request: StartMigration,
    ) -> BoxFuture<'a, Result<MigrationStatus, CommandError>> {
        Box::pin(async move {
            let mut tracks = self.following.tracks.lock().await;
            let migration = self.describe_migration(user, request)?;
            self.check_migration(user, operator, &migration).await?;
            let is_new = self.shared.unfinished_migration().is_none();
            migration.store(&self.shared, operator).await?;
            if is_new {
                tracks.clear();
                *self.following.view.lock() = View::default();
            }
            drop(tracks);
            // The follower repeats what fails here, and the status shows it.
            let copy_error = self.copy_definitions().await.err();
            let error = self.follow(operator, !is_new).await.err();
            {
                let mut view = self.following.view.lock();
                (view.error, view.copy_error) = (error, copy_error);
            }
            self.migration().ok_or_else(not_running)
        })
    }
}
