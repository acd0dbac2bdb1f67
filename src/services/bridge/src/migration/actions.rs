//! Turns a move around, and ends it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::{Client, Unrestricted, User};
use isthmus_contract::jms::TOPIC_EXCHANGE;
use isthmus_contract::{Command, Recall};
use isthmus_model::{CommandError, Value, json as convert};
use serde_json::{Map, Value as Json};

use super::hazards::Turn;
use super::{Kind, Leg, Move, bridge_name, tally, topics};
use crate::context::Context;
use crate::definition::openwire::MESSAGE_IDS;
use crate::definition::{Definition, Input, Output};
use crate::local::destination::end_session;
use crate::local::ensure_queue;
use crate::manage::Action;
use crate::meter::{Part, State};
use crate::supervisor::Bridges;

/// How long a bridge may take to start or to stop.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Who changes moves, and where.
pub(super) struct Acting<'a> {
    pub(super) bridges: &'a Bridges,
    pub(super) user: &'a dyn User,
    pub(super) operator: &'a Client,
    pub(super) vhost: &'a str,
}

impl Bridges {
    pub(super) async fn context_of(&self, leg: &Leg) -> Result<Context, CommandError> {
        let (origin, meter) = (self.shared.origin().await?, Arc::clone(&leg.meter));
        Context::new(&self.shared, &leg.key, &leg.plan, &origin, meter)
    }

    /// Does `rollback`, `resume` or `finish` to the move with this virtual host and name.
    ///
    /// # Errors
    /// If there is no such move or action, or the move is not ready for the action.
    #[inline(never)]
    pub fn act_on_move<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        (vhost, name): (&'a str, &'a str),
        action: &'a str,
        is_forced: bool,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            let acting = Acting { bridges: self, user, operator, vhost };
            let missing = || CommandError::NotFound(format!("no move '{name}' in vhost '{vhost}'"));
            let found = acting.find(name).ok_or_else(missing)?;
            match action {
                "rollback" if !is_forced => acting.refuse_harm(&found, Turn::Back).await?,
                "resume" if !is_forced => acting.refuse_harm(&found, Turn::Forward).await?,
                _ => {}
            }
            match action {
                "rollback" => acting.roll_back(&found, is_forced).await,
                "resume" => acting.forward(name, None, is_forced).await,
                "finish" => acting.finish(&found, is_forced).await,
                _ => Err(CommandError::NotFound(format!("there is no action '{action}'"))),
            }
        })
    }
}

/// Waits until the bridge is in a state that `is_reached` accepts.
async fn wait_for(leg: &Leg, is_reached: impl Fn(State) -> bool) -> Result<(), CommandError> {
    let waiting = async {
        while !is_reached(leg.meter.lock().state) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(CHANGE_TIMEOUT, waiting).await.map_err(|_| {
        let name = &leg.key.name;
        CommandError::Precondition(format!("bridge '{name}' is slow to react; try again"))
    })
}

/// Whether both read from the same virtual host. The default one can be written in two ways.
fn is_same_rabbitmq(one: &Definition, other: &Definition) -> bool {
    let place = |definition: &Definition| match &definition.input {
        Input::Amqp091(uris, _) => uris.first().map(|uri| (uri.origin(), uri.vhost().to_owned())),
        _ => None,
    };
    place(one).is_some() && place(one) == place(other)
}

pub(super) fn value(keys: Map<String, Json>) -> Value {
    Value::Map(convert::table(keys))
}

impl Acting<'_> {
    pub(super) fn find(&self, name: &str) -> Option<Move> {
        self.bridges.moves(Some(self.vhost), Some(name)).pop()
    }

    /// Waits until it has settled what is under way, so that no message goes in a circle.
    async fn stop(&self, leg: &Leg) -> Result<(), CommandError> {
        self.act(&leg.key.name, Action::Pause).await?;
        wait_for(leg, |state| state == State::Paused).await
    }

    /// Stops a bridge whose messages are about to go the other way. One that both brokers hold
    /// would then be duplicated without a marker, so the bridge's `remote` end must be working.
    async fn stop_to_turn(
        &self,
        leg: &Leg,
        remote: Part,
        is_forced: bool,
    ) -> Result<(), CommandError> {
        let refuse = |why: &str| {
            Err(CommandError::Precondition(format!(
                "messages may be at both brokers, because {why}; let bridge '{}' settle them \
                 first, or force it (--force) and accept duplicates without a marker",
                leg.key.name
            )))
        };
        if is_forced {
            return self.stop(leg).await;
        }
        if !leg.is_running() {
            return refuse("the move is paused");
        }
        let failure = || leg.meter.lock().failures[remote as usize].clone();
        if failure().is_none() {
            wait_for(leg, |state| state != State::Starting).await.ok();
        }
        if let Some(failure) = failure() {
            return refuse(&format!("the move is failing ({})", failure.text));
        }
        self.stop(leg).await?;
        if leg.meter.lock().has_stopped_cleanly {
            return Ok(());
        }
        self.act(&leg.key.name, Action::Resume).await?;
        refuse("the old broker has not answered in time")
    }

    /// A message that goes back keeps its id, and must not count as stored when it comes again.
    async fn forget_ids(&self, leg: &Leg) -> Result<(), CommandError> {
        let cx = self.bridges.context_of(leg).await?;
        if let Output::Local(place, _) = &cx.definition.output {
            end_session(&cx, place).await?;
        }
        // The paused bridge opens the same session once, to show its tally.
        match tally::forget_ids(&cx).await {
            Err(_) => tally::forget_ids(&cx).await,
            done => done,
        }
    }

    /// Connects to the old broker as the bridge with these `keys` would.
    pub(super) async fn test(
        &self,
        name: &str,
        keys: &Map<String, Json>,
    ) -> Result<(), CommandError> {
        let (bridge, definition) = (bridge_name(name, false), value(keys.clone()));
        let result = self.bridges.test(self.user, (self.vhost, &bridge), Some(definition)).await?;
        match result.source.error {
            Some(error) => Err(CommandError::Invalid(format!("the old broker: {error}"))),
            None => Ok(()),
        }
    }

    /// Runs the move `name` towards this broker, defined anew if there are `keys`.
    pub(super) async fn forward(
        &self,
        name: &str,
        keys: Option<Map<String, Json>>,
        is_forced: bool,
    ) -> Result<(), CommandError> {
        self.check_other_move(name, false)?;
        let (bridge, found) = (bridge_name(name, false), self.find(name));
        if let Some(keys) = &keys {
            self.validate(name, keys)?;
        }
        match found.as_ref().and_then(|it| Some((it.kind(), it.back.as_ref()?))) {
            // Paused, its own queue would keep collecting copies.
            Some((Kind::Topic, back)) => {
                self.act(&back.key.name, Action::Drain).await?;
                wait_for(back, |state| state == State::Drained).await?;
                self.act(&back.key.name, Action::Delete).await?;
            }
            Some((_, back)) if back.is_running() => {
                let remote = found.as_ref().map_or(Part::Destination, |it| it.remote_ends().1);
                self.stop_to_turn(back, remote, is_forced).await?;
            }
            _ => {}
        }
        if let Some(leg) = found.as_ref().map(|it| &it.forward) {
            let failure = leg.meter.lock().failures[Part::Source as usize].clone();
            if failure.is_some_and(|it| it.halts()) {
                self.stop(leg).await?;
            }
        }
        if let Some(keys) = keys {
            self.act(&bridge, Action::Define(value(keys))).await?;
        }
        // A new bridge runs already.
        if found.is_some() { self.act(&bridge, Action::Resume).await } else { Ok(()) }
    }

    /// Defines the move `name`, and runs it towards the old broker; a topic's in both directions.
    pub(super) async fn prepare(
        &self,
        name: &str,
        keys: Map<String, Json>,
    ) -> Result<(), CommandError> {
        self.check_other_move(name, true)?;
        let runs = self.validate(name, &keys)?.input.subscribes();
        self.act(&bridge_name(name, false), Action::Prepare { value: value(keys), runs }).await?;
        let gone =
            || CommandError::Precondition("the move has changed meanwhile; try again".into());
        let found = self.find(name).ok_or_else(gone)?;
        let cx = self.bridges.context_of(&found.forward).await?;
        // Policies apply to a JMS queue only once it exists.
        if let Output::Local(place, Some(queue)) = &cx.definition.output {
            ensure_queue(&cx, &cx.client(place).await?, &place.vhost, queue).await?;
        }
        if self.refuse_second_forwarding(&found).await.is_err() {
            return Err(CommandError::Precondition(
                "it stays paused, because a composite queue at ActiveMQ would copy each message \
                 again; move its consumers first, or force the rollback (--force)"
                    .into(),
            ));
        }
        self.run_back(&found).await
    }

    /// Checks the `keys` of a bridge forward, also against the other moves.
    pub(super) fn validate(
        &self,
        name: &str,
        keys: &Map<String, Json>,
    ) -> Result<Definition, CommandError> {
        let bridge = bridge_name(name, false);
        let new = self.bridges.shared.config.read(self.vhost, &bridge, &value(keys.clone()));
        let new = new.map_err(CommandError::Invalid)?;
        self.check_conflicts(name, &new, self.find(name).as_ref())?;
        Ok(new)
    }

    fn check_conflicts(
        &self,
        name: &str,
        new: &Definition,
        found: Option<&Move>,
    ) -> Result<(), CommandError> {
        let source = new.shown("src-uri");
        // A second old broker with a queue of the same name must not silently replace the first.
        if let Some(Leg { definition, .. }) = found
            .filter(|it| it.forward.is_running() || it.is_prepared() && it.rollback().is_some())
            .map(|it| &it.forward)
            && let Some(old) = definition.shown("src-uri").filter(|old| Some(*old) != source)
            && !is_same_rabbitmq(definition, new)
        {
            let text = format!("it is being moved from {old}; finish or pause that move first");
            return Err(CommandError::Precondition(text));
        }
        // A move of a topic publishes here, which also fills the queues that other moves fill.
        let keys = topics::of(&new.input);
        let repeats = |other: &Move| {
            other.name != name
                && other.forward.definition.shown("src-uri") == source
                && (new.input.subscribes() || other.kind() == Kind::Topic)
                && !super::subscribers::may_overlap(new, &other.forward.definition)
                && other.topics().iter().any(|one| keys.iter().any(|key| topics::overlap(one, key)))
        };
        let others = (!keys.is_empty()).then(|| self.bridges.moves(Some(self.vhost), None));
        match others.iter().flatten().find(|other| repeats(other)) {
            Some(Move { name, .. }) => Err(CommandError::Precondition(format!(
                "the move '{name}' brings messages of the same topic, so they would arrive twice"
            ))),
            None => Ok(()),
        }
    }

    async fn roll_back(&self, found: &Move, is_forced: bool) -> Result<(), CommandError> {
        if !is_forced {
            self.refuse_second_forwarding(found).await?;
        }
        self.check_other_move(&found.name, true)?;
        match found.kind() {
            // Its publishers and subscribers may be at either broker from now on.
            Kind::Topic => {}
            Kind::Queue if found.rollback().is_some() || found.is_prepared() => {}
            Kind::Queue => {
                if found.queue_for_sqs().is_some() && !is_forced {
                    self.test_way_back(found).await?;
                }
                self.stop_to_turn(&found.forward, found.remote_ends().0, is_forced).await?;
                self.forget_ids(&found.forward).await?;
            }
            Kind::Subscriptions if !is_forced && found.forward.is_running() => {
                self.stop(&found.forward).await?;
                // Messages may have arrived since the first check.
                if let Err(refusal) = self.refuse_harm(found, Turn::Back).await {
                    self.act(&found.forward.key.name, Action::Resume).await?;
                    return Err(refusal);
                }
            }
            _ => self.stop(&found.forward).await?,
        }
        self.run_back(found).await
    }

    async fn run_back(&self, found: &Move) -> Result<(), CommandError> {
        if found.forward.has_one_client_id() {
            let text = "it only forwards to this broker: a second connection could end the \
                        session of a move with migration-reconcile-retained=false";
            return Err(CommandError::Precondition(text.into()));
        }
        let (kind, bridge) = (found.kind(), bridge_name(&found.name, true));
        let Some(mut keys) = self.keys_back(found).await? else { return Ok(()) };
        if self.needs_new_ids(found).await {
            keys.insert(MESSAGE_IDS.to_owned(), "new".into());
        }
        self.act(&bridge, Action::Define(value(keys))).await?;
        if found.back.is_some() {
            self.act(&bridge, Action::Resume).await?;
        }
        match (
            found.topics().pop().filter(|_| kind == Kind::Topic),
            self.find(&found.name).and_then(|now| now.back),
        ) {
            (Some(pattern), Some(back)) if found.back.is_none() => {
                self.recall(&back, &pattern).await
            }
            _ => Ok(()),
        }
    }

    /// Sends retained messages back. Loop detection drops those that came from the old broker.
    async fn recall(&self, back: &Leg, pattern: &str) -> Result<(), CommandError> {
        let client = self.bridges.shared.broker.client(self.vhost.into(), Box::new(Unrestricted));
        let (client, queue) = (client.await?, format!("bridge.{}", back.key.name));
        let deadline = tokio::time::Instant::now() + CHANGE_TIMEOUT;
        loop {
            let recall = |token| {
                let (exchange, pattern) = (TOPIC_EXCHANGE.into(), pattern.into());
                Command::Recall(Recall {
                    token,
                    exchange,
                    pattern,
                    queue: queue.as_str().into(),
                    subscription_id: None,
                })
            };
            match client.ask(recall).await {
                // The bridge declares its queue when it starts.
                Err(CommandError::NotFound(_)) if tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                result => return result.map(drop),
            }
        }
    }

    async fn finish(&self, found: &Move, is_forced: bool) -> Result<(), CommandError> {
        if !is_forced && let Some(reason) = self.bridges.why_unfinished(found).await {
            return Err(CommandError::Precondition(format!(
                "{reason}; force it (--force) to finish anyway"
            )));
        }
        if !is_forced {
            self.refuse_open_topic(found)?;
            // Moved queues may depend on what it has just taken.
            if let Some(back) = found.rollback().filter(|_| found.kind() == Kind::Topic) {
                self.act(&back.key.name, Action::Drain).await?;
                wait_for(back, |state| state == State::Drained).await?;
            }
        }
        self.bridges.remember_finished(found, is_forced).await?;
        if is_forced {
            self.delete_by_force(found).await.map(drop)
        } else {
            self.delete(found).await
        }
    }

    pub(super) async fn delete(&self, found: &Move) -> Result<(), CommandError> {
        for leg in found.back.iter().chain([&found.forward]) {
            self.act(&leg.key.name, Action::Delete).await?;
        }
        Ok(())
    }
}
