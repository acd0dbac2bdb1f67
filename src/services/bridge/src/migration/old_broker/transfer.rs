//! Moves one backlog with a bridge that is not stored, and that ends when the backlog has arrived.
//!
//! As for any move, the IDs of stored messages stay in sessions until the source has settled them, so
//! a transfer that a failover has interrupted can be repeated.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::migrations::{MoveKind, StartMoves};
use isthmus_broker::{Unrestricted, User};
use isthmus_model::{Action, BRIDGE_CLIENT_PREFIX, CommandError, Resource};
use parking_lot::Mutex;
use serde_json::{Map, Value as Json, json};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::Instrument;

use super::{Contents, OldBroker, Side, TEMPLATE};
use crate::context::{Context, check_access};
use crate::definition::Output;
use crate::definition::migration::{
    FILTER_PROPERTY, PROTOCOL, ROLLBACK_IDS, STREAM_CONSUMERS, STREAM_PORT,
};
use crate::definition::openwire::MESSAGE_IDS;
use crate::end::Failure;
use crate::meter::{Meter, State};
use crate::migration::actions::{Acting, value};
use crate::migration::compare::align;
use crate::migration::definitions::{Protocol, reversed_queue};
use crate::migration::start::Starting;
use crate::migration::subscribers::queues_of;
use crate::migration::survey::Survey;
use crate::migration::{bridge_name, names, replaced, tally, topology};
use crate::open::open_source;
use crate::pump::{Goal, Pump};
use crate::stored::Key;
use crate::{local, stream};

/// How often a transfer is checked for having nothing left to move.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How the sessions of streams' transfers differ. They keep the position between transfers.
const STREAM: &str = "-stream";

/// What the clients of the receiving broker need.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// Whether all use AMQP 0-9-1, so that RabbitMQ's messages need to be read only once.
    pub only_amqp091: bool,
    /// Whether some use STOMP, and so need new message IDs at ActiveMQ.
    pub has_stomp: bool,
    /// The port of RabbitMQ's stream protocol.
    pub stream_port: Option<u16>,
    /// The names whose stored offsets are copied.
    pub stream_consumers: Vec<String>,
}

/// A backlog to move.
pub struct Transfer<'a> {
    /// The virtual host here.
    pub vhost: &'a str,
    /// As in [`OldQueue`](super::OldQueue).
    pub name: &'a str,
    /// Only queues can go back.
    pub kind: MoveKind,
    /// Where the backlog is.
    pub from: Side,
    /// It ends after so many, or when the source has been quiet for some seconds.
    pub messages: u64,
    /// Whether clients wait for it. It then ends at a full queue, in which nobody can make room.
    pub is_awaited: bool,
    /// How they are read and written.
    pub reading: &'a Reading,
}

/// A transfer's meter, and why it must not be repeated.
type Attempts = (Arc<Meter>, Option<String>);

/// The transfers that are running or have failed.
#[derive(Default)]
pub(super) struct Transfers(Mutex<BTreeMap<Key, Attempts>>);

/// Waits until nothing more can be moved, or `stop` is true.
async fn until_done(meter: &Meter, is_awaited: bool, stop: &mut watch::Receiver<bool>) {
    let is_done = || {
        let stats = meter.lock();
        let is_full = stats.failures.iter().flatten().any(|it| it.state == State::Full);
        if is_awaited && is_full {
            tracing::warn!("the queue is full, so the rest of its backlog follows after the pause");
        }
        stats.state == State::Idle || is_awaited && is_full
    };
    while !*stop.borrow_and_update() && !is_done() {
        tokio::select! {
            biased;
            Ok(()) = stop.changed() => {}
            () = sleep(IDLE_CHECK_INTERVAL) => {}
        }
    }
}

async fn pump(
    cx: &Arc<Context>,
    goal: Goal,
    is_awaited: bool,
    mut stop: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let (mut goals, (end, mut ended)) = ([goal, Goal::Never], watch::channel(false));
    let source = tokio::select! {
        biased;
        Ok(_) = stop.wait_for(|it| *it) => return Ok(()),
        source = open_source(cx) => source?,
    };
    let mut running = pin!(Pump::new(cx, source, &mut goals).run(&mut ended));
    tokio::select! {
        biased;
        result = &mut running => return result,
        () = until_done(&cx.meter, is_awaited, &mut stop) => end.send_replace(true),
    };
    running.await
}

/// Forgets the IDs of a transfer whose source has settled all its messages.
async fn end_sessions(cx: &Context) -> Result<(), CommandError> {
    let destination = async {
        match &cx.definition.output {
            Output::Local(place, _) => local::destination::end_session(cx, place).await,
            _ => Ok(()),
        }
    };
    tokio::try_join!(destination, tally::delete(cx), stream::forget(cx)).map(drop)
}

impl OldBroker {
    /// The definition of a bridge forward, with the options that apply to it.
    fn forward_keys(
        &self,
        transfer: &Transfer<'_>,
        ends: Json,
    ) -> Result<Map<String, Json>, String> {
        let mut keys = self.address.keys(transfer.vhost, transfer.name, ends);
        for (key, value) in &self.address.options {
            let applies = key != FILTER_PROPERTY || keys.contains_key(STREAM_PORT);
            if applies && keys.insert(key.clone(), value.clone()).is_some() {
                return Err(format!("the option {key} is set by the move itself"));
            }
        }
        if !self.address.is_activemq {
            keys.entry(PROTOCOL).or_insert_with(|| "auto".into());
        }
        Ok(keys)
    }

    fn queue_ends(&self, Transfer { name, kind, reading, .. }: &Transfer<'_>) -> Json {
        if self.address.is_activemq {
            return json!({ "src-address": name, "dest-queue": name });
        }
        let is_stream = *kind == MoveKind::Stream;
        let has_consumers = is_stream && !reading.stream_consumers.is_empty();
        json!({
            "src-queue": name, "src-predeclared": true, "dest-queue": name, "dest-predeclared": true,
            "src-consumer-args": is_stream.then(|| json!({ "x-stream-offset": "first" })),
            STREAM_PORT: reading.stream_port.filter(|_| is_stream),
            STREAM_CONSUMERS: has_consumers.then_some(&reading.stream_consumers),
        })
    }

    /// Fails if the options would not work for a queue of `vhost`.
    pub(super) fn check_options(&self, vhost: &str) -> Result<(), String> {
        let (kind, reading) = (MoveKind::Queue, &Reading::default());
        let transfer = Transfer {
            vhost,
            name: TEMPLATE,
            kind,
            from: Side::Old,
            messages: 0,
            is_awaited: false,
            reading,
        };
        let keys = self.forward_keys(&transfer, self.queue_ends(&transfer))?;
        self.bridges
            .shared
            .config
            .read(vhost, &bridge_name(TEMPLATE, false), &value(keys))
            .map(drop)
    }

    /// The ends for the subscriptions of `client_id`. Unless it is a `preview`, it creates those that
    /// are missing here, for `owner`.
    async fn subscription_ends(
        &self,
        (vhost, client_id): (&str, &str),
        survey: &Survey,
        owner: Option<String>,
        preview: bool,
    ) -> Result<Json, String> {
        let (bridges, user) = (&*self.bridges, &*self.user()?);
        let ends = async {
            let operator = &bridges.shared.broker.operator().await?;
            let client = bridges.shared.broker.client(vhost.into(), Box::new(Unrestricted)).await?;
            let request = &StartMoves { owner, preview, is_cutover: true, ..StartMoves::default() };
            let acting = Acting { bridges, user, operator, vhost };
            let starting = Starting {
                acting,
                request,
                protocol: Protocol::OpenWire,
                survey: Some(survey),
                client,
            };
            starting.subscription_ends(client_id).await
        };
        ends.await.map_err(|error| error.to_string())
    }

    /// Creates the durable subscriptions of `client_id` that are missing here, for `owner`; or with
    /// `preview`, checks that this would work.
    ///
    /// # Errors
    /// If one has no owner, or differs here.
    pub async fn copy_subscriptions(
        &self,
        (vhost, client_id): (&str, &str),
        contents: &Contents,
        owner: Option<String>,
        preview: bool,
    ) -> Result<(), String> {
        let Some(survey) = &contents.survey else { return Ok(()) };
        let topology = topology(&self.bridges.shared).await.map_err(|error| error.to_string())?;
        let own =
            Vec::from_iter(survey.subscriptions.iter().filter(|it| it.client_id == client_id));
        if let Some(old) = own.iter().find(|it| replaced::is_old_replaced(&topology, vhost, it)) {
            return Err(format!(
                "'{}' has another topic or selector here; delete it here",
                old.name
            ));
        }
        let exists = |old| {
            let mut names = queues_of(old).into_iter().flatten();
            names.any(|name| topology.queue(vhost, &name).is_ok())
        };
        if own.into_iter().all(exists) {
            return Ok(());
        }
        self.subscription_ends((vhost, client_id), survey, owner, preview).await.map(drop)
    }

    /// Checks that `user`, or else this broker's own user `name`, may read the durable subscriptions
    /// of `client_id`.
    ///
    /// # Errors
    /// The permission that it lacks.
    pub async fn check_subscriber(
        &self,
        (vhost, client_id): (&str, &str),
        contents: &Contents,
        (name, user): (&str, Option<Arc<dyn User>>),
    ) -> Result<(), CommandError> {
        let user = user.unwrap_or_else(|| (self.bridges.shared.users)(name));
        let all = contents.survey.iter().flat_map(|it| &it.subscriptions);
        let queues = Vec::from_iter(
            all.filter(|it| it.client_id == client_id).filter_map(queues_of).map(|[_, jms]| jms),
        );
        let needed = Vec::from_iter(queues.iter().map(|it| (Action::Read, Resource::Queue(it))));
        check_access(&*user, vhost, &needed).await
    }

    async fn transfer_keys(&self, transfer: &Transfer<'_>) -> Result<Map<String, Json>, String> {
        let ends = match (transfer.kind, transfer.name.strip_prefix(names::CLIENT)) {
            (MoveKind::Subscriptions, Some(client_id)) => {
                let survey = self.survey().await?;
                self.subscription_ends((transfer.vhost, client_id), &survey, None, false).await?
            }
            (MoveKind::Scheduled, _) => json!({ "src-scheduled": true }),
            _ => self.queue_ends(transfer),
        };
        let forward = self.forward_keys(transfer, ends)?;
        if transfer.from == Side::Old {
            return Ok(forward);
        }
        let by_clients =
            (self.address.is_activemq && transfer.reading.has_stomp).then(|| "new".into());
        let ids = forward.get(ROLLBACK_IDS).cloned().or(by_clients);
        let mut keys = reversed_queue(&forward.into(), transfer.name);
        keys.extend(ids.map(|it| (MESSAGE_IDS.to_owned(), it)));
        Ok(keys)
    }

    /// Moves a backlog until it has arrived, or `stop` is true. Returns how many messages that were.
    ///
    /// # Errors
    /// If the source fails. While the destination fails, it waits; see [`OldBroker::failure`].
    pub async fn transfer(
        &self,
        transfer: Transfer<'_>,
        stop: watch::Receiver<bool>,
    ) -> Result<u64, String> {
        let Transfer { vhost, name, kind, from, messages, is_awaited, reading } = transfer;
        let class = if kind == MoveKind::Stream { STREAM } else { "" };
        let key =
            Key::new(vhost, &bridge_name(&format!("{TEMPLATE}{class}.{name}"), from == Side::Here));
        let mut cx = self.context(&key, self.transfer_keys(&transfer).await?).await?;
        // The first connection need not start slowly.
        cx.meter.lock().was_stuck = Some(false);
        let (meter, halt) =
            self.transfers.0.lock().entry(key.clone()).or_insert((cx.meter, None)).clone();
        if let Some(halt) = halt {
            return Err(halt);
        }
        meter.rest(State::Starting);
        (cx.meter, cx.expects_amqp091) = (Arc::clone(&meter), reading.only_amqp091);
        let settled = || {
            let counts = &meter.lock().counts;
            counts.forwarded + counts.rejected
        };
        let (cx, before) = (Arc::new(cx), settled());
        // A stream counts all that it keeps.
        let goal = if kind == MoveKind::Stream { Goal::Never } else { Goal::Count(messages) };
        let span = tracing::warn_span!(parent: None, "bridge", vhost, bridge = &*key.name);
        let result = pump(&cx, goal, is_awaited, stop).instrument(span).await;
        let halt = meter.deliveries.lock().end();
        if let Err(failure) = result {
            let halt =
                halt.map(|it| it.at(&failure.text)).or(failure.halts().then(|| failure.clone()));
            let text =
                format!("'{name}' in vhost '{vhost}': {}", halt.as_ref().unwrap_or(&failure).text);
            meter.rest(State::Paused);
            self.transfers.0.lock().insert(key, (meter, halt.map(|_| text.clone())));
            return Err(text);
        }
        self.transfers.0.lock().remove(&key);
        if kind != MoveKind::Stream && meter.lock().has_stopped_cleanly {
            end_sessions(&cx).await.map_err(|error| error.to_string())?;
        }
        Ok(settled() - before)
    }

    /// Why a running transfer cannot store its messages.
    pub fn failure(&self) -> Option<String> {
        self.transfers.0.lock().iter().find_map(|(key, (meter, _))| {
            let failure = meter.lock().failures.iter().flatten().next()?.text.clone();
            Some(format!("bridge '{}' in vhost '{}': {failure}", key.name, key.vhost))
        })
    }

    /// Lets the transfers that have stopped for a delivery limit connect again.
    pub fn resume(&self) {
        self.transfers.0.lock().values_mut().for_each(|(_, halt)| *halt = None);
    }

    /// Forgets the IDs that transfers have left, because a message that goes back and comes again
    /// must not count as stored. At the end, it also forgets definitions and positions in streams.
    ///
    /// # Errors
    /// If this node no longer leads.
    pub async fn forget(&self, is_end: bool) -> Result<(), String> {
        let shown = |error: CommandError| error.to_string();
        let prefixes = [false, true].map(|is_back| bridge_name(TEMPLATE, is_back));
        for (key, _) in self.bridges.persistent_sessions().await.map_err(shown)?.iter() {
            let Some(name) = key.client.strip_prefix(BRIDGE_CLIENT_PREFIX) else { continue };
            let rest =
                prefixes.iter().find_map(|it| name.strip_prefix(it.as_str())).unwrap_or_default();
            let is_lasting = name == align::SESSION || rest.starts_with(&format!("{STREAM}."));
            if rest.starts_with('.') || is_end && is_lasting {
                local::end_session_of(&self.bridges.shared, &key.vhost, name)
                    .await
                    .map_err(shown)?;
            }
        }
        Ok(())
    }
}
