//! What operators do to bridges. Callers have checked that the user may manage the virtual host.

use std::collections::HashSet;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::bridges::{BridgeEndTest, BridgeTestResult};
use isthmus_broker::secrets::{self, Writer};
use isthmus_broker::{Client, Environment, Unrestricted, User};
use isthmus_model::Action::{Read, Write};
use isthmus_model::{CommandError, Resource, TopologyChange, Value};

use crate::context::{Context, check_access};
use crate::definition::{Definition, Input, Output};
use crate::end::Failure;
use crate::existence::{Unchecked, check_source, unchecked_at};
use crate::meter::Meter;
use crate::open::{open_destination, open_source};
use crate::remote::Trust;
use crate::stored::{COMPONENT, Key, Mode, Owner, Plan, store};
use crate::supervisor::Bridges;
use crate::{local, sample};

/// Bridges that a broker may have.
pub(crate) const BRIDGES_MAX: usize = 1_000;

/// The time that a test allows each end.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Something to do to a bridge.
#[derive(Debug)]
pub enum Action {
    /// Create or replace it, with the value of a `shovel` parameter. The user becomes its owner.
    Define(Value),
    /// Define the forward bridge of a prepared move. It has no start time until it is resumed.
    Prepare {
        /// As for `Define`.
        value: Value,
        /// Whether it runs meanwhile.
        runs: bool,
    },
    /// Delete it.
    Delete,
    /// Stop it until it is resumed.
    Pause,
    /// Let it run. If it has no owner, the user becomes its owner.
    Resume,
    /// Move what waits now, and then pause.
    Drain,
    /// Connect both ends again.
    Restart,
}

impl FromStr for Action {
    type Err = CommandError;

    fn from_str(word: &str) -> Result<Action, CommandError> {
        Ok(match word {
            "delete" => Action::Delete,
            "pause" => Action::Pause,
            "resume" => Action::Resume,
            "drain" => Action::Drain,
            "restart" => Action::Restart,
            _ => return Err(CommandError::NotFound(format!("there is no action '{word}'"))),
        })
    }
}

fn not_found(Key { vhost, name }: &Key) -> CommandError {
    CommandError::NotFound(format!("no bridge '{name}' in vhost '{vhost}'"))
}

/// A new running bridge of `user`, who cannot read its secrets.
fn plan_of(env: &Environment, user: &dyn User, value: Value) -> Result<Plan, CommandError> {
    let name = user.name().to_string();
    let owner = match Trust::of(user) {
        _ if user.is_internal() => Owner::User(name),
        Some(Trust::Administrator) => Owner::ExternalAdministrator(name),
        _ => {
            let text = "a bridge needs its owner's permissions after the login has ended; \
                        log in as one of the broker's own users, or as an administrator";
            return Err(CommandError::Refused(text.to_owned()));
        }
    };
    Ok(Plan {
        value,
        owner,
        writer: Writer::Nobody,
        mode: Mode::Running,
        since_ms: Some(env.now_ms()),
        remaining: None,
        resumed_after: None,
        halt: None,
    })
}

impl Bridges {
    /// Does `action` for `user` to the bridge with this virtual host and name, and stores the change
    /// through `operator`. Returns whether the bridge existed before.
    ///
    /// # Errors
    /// If there is no such bridge, its definition is invalid, or its owner lacks a permission.
    #[inline(never)]
    pub fn act<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        (vhost, name): (&str, &str),
        action: Action,
    ) -> BoxFuture<'a, Result<bool, CommandError>> {
        let key = Key::new(vhost, name);
        Box::pin(async move { self.change(user, operator, &key, action).await })
    }

    /// As [`Bridges::act`], for the actions on a move.
    #[inline(never)]
    pub(crate) fn change<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        key: &'a Key,
        action: Action,
    ) -> BoxFuture<'a, Result<bool, CommandError>> {
        Box::pin(async move {
            let _changing = self.shared.changing.lock().await;
            let (old, restarts) = (self.shared.plan(key), matches!(action, Action::Restart));
            let new = self.decide(user, key, old.clone(), action).await?;
            if new.is_none() && old.as_ref().is_some_and(|old| old.owner == Owner::Nobody) {
                self.delete_buffer(user, key).await?;
            }
            if new != old {
                store(&self.shared.broker, operator, key, new.as_ref()).await?;
            }
            let existed = old.is_some();
            let is_replaced = |old: &Plan| new.as_ref().is_none_or(|new| new.value != old.value);
            if let Some(old) = old.filter(is_replaced) {
                self.note_replaced(key, old);
            }
            self.reconcile_only(Some(std::slice::from_ref(key)), restarts.then_some(key));
            Ok(existed)
        })
    }

    /// Checks that `user` may change or test a bridge, if it exists.
    ///
    /// # Errors
    /// If its owner is more privileged.
    pub fn check_change(
        &self,
        user: &dyn User,
        (vhost, name): (&str, &str),
    ) -> Result<(), CommandError> {
        let plan = self.shared.plan(&Key::new(vhost, name));
        plan.map_or(Ok(()), |plan| self.check_owner(user, &plan))
    }

    /// Whether deleting a bridge ends an MQTT session or a durable subscription at another broker.
    /// Unlike a queue, those cannot be deleted only if they are empty.
    pub fn ends_remote_subscription(&self, (vhost, name): (&str, &str)) -> bool {
        let Some(plan) = self.shared.plan(&Key::new(vhost, name)) else { return false };
        let definition = self.shared.config.read(vhost, name, &plan.value);
        !plan.is_move()
            && !matches!(plan.owner, Owner::File | Owner::Nobody)
            && !self.shared.is_paused_by_restore(&plan)
            && definition.is_ok_and(|it| it.input.subscribes() && it.input.binding().is_none())
    }

    /// The virtual host and the name of the local queue that is deleted with a bridge.
    pub fn buffer(&self, (vhost, name): (&str, &str)) -> Option<(String, String)> {
        let plan = self.shared.plan(&Key::new(vhost, name))?;
        match self.shared.config.read(vhost, name, &plan.value).ok()?.input {
            Input::Local(place, from) => from.binding.map(|_| (place.vhost, from.queue.name)),
            _ => None,
        }
    }

    /// Refuses a user who is trusted less than the owner, whose credentials the bridge uses.
    fn check_owner(&self, user: &dyn User, plan: &Plan) -> Result<(), CommandError> {
        let is_privileged = |trust| matches!(trust, Some(Trust::File | Trust::Administrator));
        let text = if is_privileged(Trust::of(user)) {
            return Ok(());
        } else if is_privileged(self.shared.trust(&plan.owner)) {
            "only administrators may change or test a bridge of an administrator or of the file"
        } else if plan.owner == Owner::Nobody && !secrets::texts(&plan.value).is_empty() {
            "only administrators may change or test an imported bridge that has a password or a key"
        } else {
            return Ok(());
        };
        Err(CommandError::Refused(text.to_owned()))
    }

    /// Deletes the local queue of a bridge without an owner, whose worker has nobody to act as. The
    /// queue exists if it was imported or restored too.
    async fn delete_buffer(&self, user: &dyn User, key: &Key) -> Result<(), CommandError> {
        let Some((vhost, queue)) = self.buffer((&key.vhost, &key.name)) else { return Ok(()) };
        let deleting = async {
            let client = self.shared.broker.client(vhost.as_str().into(), Box::new(Unrestricted));
            let client = client.await?;
            client.describe_queue(&queue).await?;
            check_access(user, &vhost, &[(Read, Resource::Queue(&queue))]).await?;
            let name = queue.as_str().into();
            let delete = TopologyChange::DeleteQueue { name, if_unused: true, if_empty: false };
            local::change(&client, delete).await
        };
        match deleting.await {
            Err(CommandError::NotFound(_)) => Ok(()),
            result => result,
        }
    }

    /// The bridge that `user` defines with `given`, whose masks stand for the secrets of `old`.
    fn defined(
        &self,
        user: &dyn User,
        given: &Value,
        old: Option<&Plan>,
    ) -> Result<Plan, CommandError> {
        let value = secrets::completed(given, old.map(|old| &old.value));
        let mut plan = plan_of(&self.shared.env, user, value.map_err(CommandError::Invalid)?)?;
        // The broker writes the bridges of a move, with secrets that another user may have given.
        if !plan.is_move() {
            plan.writer = old.map_or(Writer::Nobody, |old| old.writer.clone()).after(user, given);
        }
        Ok(plan)
    }

    /// Encrypts the secrets of bridges and moves with the newest key of the ring.
    ///
    /// # Errors
    /// If this node no longer leads.
    #[inline(never)]
    pub fn renew_secrets(&self) -> BoxFuture<'_, Result<(), CommandError>> {
        Box::pin(async move {
            let _changing = self.shared.changing.lock().await;
            self.renew_finished_secrets().await?;
            let broker = &self.shared.broker;
            broker
                .renew_secrets(|key| matches!(key.component_and_name(), Some((COMPONENT, _))))
                .await
        })
    }

    /// Refuses a definition that would cost the backlog of a durable subscription at another broker.
    fn check_subscription(&self, key: &Key, old: &Plan, new: &Plan) -> Result<(), CommandError> {
        let read = |plan: &Plan| self.shared.config.read(&key.vhost, &key.name, &plan.value).ok();
        let discards = read(new).zip(read(old)).is_some_and(|(new, old)| {
            new.migration.is_none() && new.input.discards_subscription(&old.input)
        });
        if discards && old.mode != Mode::Drained && old.owner != Owner::Nobody {
            let text = "another topic or selector replaces the bridge's subscription at the other \
                        broker, which deletes the messages that wait there; drain the bridge first, \
                        or delete it with permanent=true";
            return Err(CommandError::Precondition(text.to_owned()));
        }
        Ok(())
    }

    /// What is to be stored after `action`.
    async fn decide(
        &self,
        user: &dyn User,
        key: &Key,
        old: Option<Plan>,
        action: Action,
    ) -> Result<Option<Plan>, CommandError> {
        if let Some(old) = &old {
            self.check_owner(user, old)?;
        }
        let plan = match (action, old) {
            (Action::Delete, _) if self.shared.has_parameter(key) => return Ok(None),
            (
                Action::Define(_) | Action::Prepare { .. } | Action::Delete,
                Some(Plan { owner: Owner::File, .. }),
            ) => {
                let text = format!(
                    "bridge '{}' is defined in the configuration file; change it there",
                    key.name
                );
                return Err(CommandError::Precondition(text));
            }
            (Action::Define(value), old) => {
                let new = self.defined(user, &value, old.as_ref())?;
                old.iter().try_for_each(|old| self.check_subscription(key, old, &new))?;
                match old.filter(|old| old.owner != Owner::Nobody) {
                    Some(old) if old.value == new.value && old.owner == new.owner => {
                        Plan { writer: new.writer, ..old }
                    }
                    Some(old) => Plan { mode: old.mode, resumed_after: old.resumed_after, ..new },
                    None => Plan { resumed_after: self.shared.restore_pause(), ..new },
                }
            }
            (Action::Prepare { value, runs }, _) => Plan {
                mode: if runs { Mode::Running } else { Mode::Paused },
                since_ms: None,
                resumed_after: self.shared.restore_pause(),
                ..plan_of(&self.shared.env, user, value)?
            },
            (_, None) | (Action::Delete, _) => return Err(not_found(key)),
            (Action::Restart, Some(old)) => return Ok(Some(Plan { halt: None, ..old })),
            (Action::Pause, Some(old)) => return Ok(Some(Plan { mode: Mode::Paused, ..old })),
            (action @ (Action::Resume | Action::Drain), Some(old)) => Plan {
                mode: if matches!(action, Action::Drain) { Mode::Draining } else { Mode::Running },
                resumed_after: self.shared.restore_pause(),
                halt: None,
                ..if old.owner == Owner::Nobody {
                    plan_of(&self.shared.env, user, old.value)?
                } else if old.is_prepared() {
                    Plan { since_ms: Some(self.shared.env.now_ms()), ..old }
                } else {
                    old
                }
            },
        };
        // Each node has its own configuration file.
        if plan.owner != Owner::File {
            self.shared.broker.check_bridge_format(&plan.value)?;
        }
        let cx = self.checked(key, &plan, "").await?;
        // Each move must be able to go back.
        let is_rollback = cx.definition.migration.as_ref().is_some_and(|it| it.is_rollback);
        let is_new = self.shared.plan(key).is_none();
        if is_new && !is_rollback && self.shared.bridge_count() >= BRIDGES_MAX {
            return Err(CommandError::Limit(format!("a broker has at most {BRIDGES_MAX} bridges")));
        }
        if plan.mode.moves_messages() {
            let others = self.possible_loop(key, &cx.definition);
            cx.definition.check_beside(&others).map_err(CommandError::Invalid)?;
        }
        Ok(Some(plan))
    }

    /// The running bridges that could form a loop with `new`. The move of a queue keeps its name, so
    /// it is read only if another bridge names that queue.
    fn possible_loop(&self, key: &Key, new: &Definition) -> Vec<Definition> {
        let shared = &self.shared;
        let read = |other: Key| {
            let plan =
                shared.plan(&other).filter(|it| other != *key && it.mode.moves_messages())?;
            shared.config.read(&other.vhost, &other.name, &plan.value).ok()
        };
        let ordinary = shared.bridges_moving(None).into_iter().chain(shared.configured_keys());
        let mut others: Vec<_> = ordinary.filter_map(read).collect();
        let ends = others.iter().chain([new]).filter_map(Definition::queues).flatten();
        let named: HashSet<String> = ends.map(|(_, queue)| queue).collect();
        let moves = named.iter().flat_map(|queue| shared.bridges_moving(Some(queue.as_str())));
        others.extend(moves.filter_map(read));
        others
    }

    /// Checks `plan`, and the permissions of those who will act at its local ends.
    async fn checked(&self, key: &Key, plan: &Plan, origin: &str) -> Result<Context, CommandError> {
        let cx = Context::new(
            &self.shared,
            key,
            plan,
            origin,
            Arc::new(Meter::new(self.shared.env.clone())),
        )?;
        let mut ends = Vec::new();
        if let Input::Local(place, from) = &cx.definition.input {
            let mut needed = vec![(Read, Resource::Queue(&from.queue.name))];
            needed.extend(
                from.binding.as_ref().map(|(exchange, _)| (Read, Resource::Exchange(exchange))),
            );
            ends.push(("source", place, needed));
        }
        if let Input::SuperStream(place, _) = &cx.definition.input {
            // Its shards come and go, so the bridge checks them while it runs.
            ends.push(("source", place, Vec::new()));
        }
        if let Output::Local(place, _) = &cx.definition.output {
            let exchange = cx.definition.changes.fixed_exchange();
            ends.push((
                "destination",
                place,
                Vec::from_iter(exchange.map(|name| (Write, Resource::Exchange(name)))),
            ));
        }
        for (end, place, needed) in ends {
            let checked = check_access(&*cx.user(place)?, &place.vhost, &needed).await;
            checked.map_err(|error| CommandError::Refused(format!("{end}: {error}")))?;
        }
        Ok(cx)
    }

    /// Connects to both ends of a bridge, or of the definition `value`, and moves nothing. If `user`
    /// may read a local source, the result shows its first message as it would be sent.
    ///
    /// # Errors
    /// As [`Bridges::act`]. What fails at an end is part of the result.
    #[inline(never)]
    pub fn test<'a>(
        &'a self,
        user: &'a dyn User,
        (vhost, name): (&str, &str),
        value: Option<Value>,
    ) -> BoxFuture<'a, Result<BridgeTestResult, CommandError>> {
        let key = Key::new(vhost, name);
        Box::pin(async move {
            let plan = match (value, self.shared.plan(&key)) {
                (Some(value), old) => {
                    if let Some(old) = old.as_ref().filter(|_| secrets::missing(&value).is_some()) {
                        self.check_owner(user, old)?;
                    }
                    self.defined(user, &value, old.as_ref())?
                }
                (None, Some(old @ Plan { owner: Owner::Nobody, .. })) => {
                    self.check_owner(user, &old)?;
                    plan_of(&self.shared.env, user, old.value)?
                }
                (None, plan) => plan.ok_or_else(|| not_found(&key))?,
            };
            self.check_owner(user, &plan)?;
            let mut cx = self.checked(&key, &plan, &self.shared.origin().await?).await?;
            cx.is_test = true;
            self.protect_sessions(&cx)?;
            let cx = Arc::new(cx);
            let (source, destination) = tokio::join!(
                outcome(async {
                    open_source(&cx).await?.close().await?;
                    Box::pin(check_source(&cx)).await
                }),
                outcome(async {
                    open_destination(&cx).await?.close().await?;
                    Ok(unchecked_at(&cx.definition.output))
                }),
            );
            let message = sample::first(&cx, user).await.map(|it| sample::as_sent(&cx, it));
            let ok = source.ok && destination.ok && !matches!(message, Some(Err(_)));
            let message = message.map(|it| it.unwrap_or_else(|reason| sample::not_sent(&reason)));
            Ok(BridgeTestResult { ok, source, destination, message })
        })
    }

    /// The context of a bridge that `user` is about to define, for a look at its source.
    pub(crate) async fn trial(
        &self,
        user: &dyn User,
        key: &Key,
        value: Value,
    ) -> Result<Context, CommandError> {
        let plan = plan_of(&self.shared.env, user, value)?;
        self.checked(key, &plan, &self.shared.origin().await?).await
    }
}

async fn outcome(test: impl Future<Output = Result<Unchecked, Failure>>) -> BridgeEndTest {
    let (unchecked, error) = match tokio::time::timeout(TEST_TIMEOUT, test).await {
        Ok(Ok(unchecked)) => (unchecked.map(str::to_owned), None),
        Ok(Err(failure)) => (None, Some(failure.text.to_string())),
        Err(_) => (None, Some("timed out".to_owned())),
    };
    BridgeEndTest { ok: error.is_none(), error, unchecked }
}
