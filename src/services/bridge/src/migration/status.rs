//! Moves as the management API shows them. No password is in it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::migrations::{
    MoveDirection, MoveState, MoveStatus, MoveTotals, OldClient, OldClientRole,
};
use isthmus_broker::{Topology, Unrestricted};
use isthmus_contract::jms::binding_key;
use tokio::time::Instant;

use super::compare::Summary;
use super::survey::{self, Counter, Product, Survey, Surveyed};
use super::tally::Tally;
use super::{Kind, Leg, Move, bridge_name, names, topics, warnings};
use crate::definition::{Input, Uri};
use crate::end::Failure;
use crate::local::scheduled::{may_arrive, may_get_retries};
use crate::meter::{State, Stats};
use crate::remote::Trust;
use crate::stored::Key;
use crate::supervisor::Bridges;

/// A source that reports only its lag has no backlog below this.
const CAUGHT_UP_LAG: Duration = Duration::from_secs(2);

/// A bridge without messages shows as idle within this time.
const IDLE_WITHIN: Duration = Duration::from_secs(4);

/// The most clients that are listed for a move.
const CLIENTS_MAX: usize = 50;

/// What is the same for all moves from one old broker into one virtual host.
struct Observed {
    made: Surveyed,
    stranded: Vec<String>,
    warnings: Vec<String>,
    compared: Option<Arc<Summary>>,
}

impl Leg {
    fn stats(&self) -> Stats {
        self.meter.lock().clone()
    }

    /// What waits at its source, with what is in flight.
    pub(super) fn left(&self) -> Option<u64> {
        let stats = self.stats();
        stats.backlog.filter(|_| self.is_running()).map(|ready| ready + stats.in_flight)
    }

    /// Whether it has nothing to move. If it `gets_echoes`, those keep it from being idle.
    pub(super) async fn is_quiet(&self, gets_echoes: bool) -> bool {
        let taken = || self.stats().tally.map(Tally::taken);
        let (before, deadline) = (taken(), Instant::now() + IDLE_WITHIN);
        while self.stats().state != State::Idle && taken() == before {
            if Instant::now() >= deadline {
                return gets_echoes;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        taken() == before
    }

    pub(super) fn totals(&self) -> MoveTotals {
        MoveTotals {
            bridge: self.key.name.to_string(),
            dead_letter_queue: self.definition.dead_letter_queue.clone(),
            ..self.stats().tally.map(Tally::show).unwrap_or_default()
        }
    }
}

impl Move {
    /// The messages at the old broker, if that is known.
    fn left(&self, survey: Option<&Survey>) -> Option<u64> {
        let surveyed = || match self.kind() {
            Kind::Queue => survey?.queues.get(&self.name)?.messages,
            Kind::Subscriptions => {
                Some(survey?.backlog_of_client(self.name.strip_prefix(names::CLIENT)?))
            }
            Kind::Scheduled | Kind::Stream | Kind::Topic => None,
        };
        // Browsing misses jobs whose time to live is shorter than their age.
        let jobs = survey.filter(|_| self.kind() == Kind::Scheduled);
        jobs.and_then(|it| it.scheduled).or(self.forward.left()).or_else(surveyed)
    }

    /// The clients of the old broker that use what it moves.
    fn clients<'s>(&self, survey: &'s Survey) -> Vec<&'s OldClient> {
        let mut clients: Vec<_> = survey.clients.get(&self.name).into_iter().flatten().collect();
        for key in self.topics() {
            let is_filled_by = |name: &str| {
                let topic = name.strip_prefix(names::TOPIC).filter(|_| name != self.name);
                topic.is_some_and(|topic| topics::overlap(&key, &binding_key(topic)))
            };
            let users = survey.clients.iter().filter(|(name, _)| is_filled_by(name));
            // Other subscribers of a topic do not concern a subscription.
            let concerns =
                |it: &&OldClient| it.role == OldClientRole::Producer || self.kind() == Kind::Topic;
            clients.extend(users.flat_map(|(_, clients)| clients).filter(concerns));
        }
        clients.sort();
        clients.dedup();
        clients
    }

    /// Whether the running bridge forwards new messages as they come.
    fn is_caught_up(&self, left: Option<u64>) -> bool {
        let leg = self.rollback().unwrap_or(&self.forward);
        let (stats, left) = (leg.stats(), self.rollback().map_or(left, Leg::left));
        match (stats.state, left, stats.lag) {
            _ if self.forward.meter.lock().is_reconciling => false,
            // Jobs that are about to fire stay, and a prepared move has no backlog to transfer.
            (State::Idle, ..) if self.kind() == Kind::Scheduled || self.is_prepared() => true,
            (State::Idle, left, _) => left.unwrap_or(0) == 0,
            (State::Running, Some(left), _) => {
                self.kind() != Kind::Scheduled && left <= stats.rate as u64 / 10
            }
            (State::Running, None, Some(lag)) => stats.rate > 0.0 && lag < CAUGHT_UP_LAG,
            (State::Running, None, None) => self.kind() == Kind::Topic && stats.rate > 0.0,
            _ => false,
        }
    }

    /// The backlog at the old broker that an idle bridge does not receive.
    pub(super) fn withheld(&self, left: Option<u64>) -> Option<u64> {
        let is_idle = self.rollback().is_none() && self.forward.stats().state == State::Idle;
        left.filter(|_| is_idle && !self.is_caught_up(left))
    }

    /// The warnings that it shares with those of `all` from the same old broker.
    fn warnings(&self, all: &[Move], surveyed: &Surveyed, here: Option<&Topology>) -> Vec<String> {
        let Ok(survey) = &**surveyed else { return Vec::new() };
        let Leg { key, definition, .. } = &self.forward;
        let related = all.iter().filter(|Move { forward, .. }| {
            forward.key.vhost == key.vhost
                && forward.definition.shown("src-uri") == definition.shown("src-uri")
        });
        warnings::of(&related.collect::<Vec<_>>(), survey, here)
    }

    fn failure(&self) -> Option<Failure> {
        let legs = self.back.iter().chain([&self.forward]).filter(|leg| leg.is_running());
        legs.flat_map(|leg| leg.stats().failures).flatten().next()
    }

    pub(super) fn status(&self, surveyed: Option<&Surveyed>, here: Option<u64>) -> MoveStatus {
        let survey = surveyed.and_then(|result| result.as_ref().as_ref().ok());
        let (left, failure) = (self.left(survey), self.failure());
        let state = match (self.rollback().is_some(), self.is_caught_up(left)) {
            _ if failure.is_some() => MoveState::Failing,
            // A topic's bridge forward has not subscribed yet.
            (true, true) if self.forward.stats().state == State::Starting => MoveState::RollingBack,
            (true, true) if self.is_prepared() => MoveState::Prepared,
            (true, true) => MoveState::RolledBack,
            (true, false) => MoveState::RollingBack,
            _ if !self.forward.is_running() => MoveState::Paused,
            (false, true) => MoveState::Forwarding,
            (false, false) => MoveState::Moving,
        };
        let stats = self.rollback().unwrap_or(&self.forward).stats();
        let clients = survey.filter(|it| !it.lacks_clients).map(|it| self.clients(it));
        let publishers = survey.and_then(|survey| survey.publishers.as_deref());
        MoveStatus {
            vhost: self.forward.key.vhost.to_string(),
            name: self.name.clone(),
            kind: self.kind(),
            from: self.forward.definition.shown("src-uri").map(str::to_owned),
            to: None,
            state,
            direction: self.rollback().map_or(MoveDirection::Forward, |_| MoveDirection::Back),
            reason: failure.as_ref().map(|failure| failure.text.to_string()),
            refused: failure.is_some_and(|failure| failure.state == State::Refused),
            left,
            here,
            rate: stats.rate.round() as u64,
            last_moved_seconds: stats.progress_at.map(|at| at.elapsed().as_secs()),
            forward: self.forward.totals(),
            back: self.back.as_ref().map(Leg::totals),
            client_count: clients.as_ref().map(Vec::len),
            clients: clients.map(|all| all.into_iter().take(CLIENTS_MAX).cloned().collect()),
            publishers: publishers.map(|all| all.iter().take(CLIENTS_MAX).cloned().collect()),
            stranded: Vec::new(),
            warnings: Vec::new(),
            drift: None,
            losses: Vec::new(),
            survey_error: surveyed.and_then(|result| result.as_ref().as_ref().err()).cloned(),
        }
    }
}

impl Bridges {
    /// The status of all moves, or of those of a virtual host. It waits for the old brokers'
    /// management APIs.
    #[inline(never)]
    pub fn migrations<'a>(&'a self, vhost: Option<&'a str>) -> BoxFuture<'a, Vec<MoveStatus>> {
        Box::pin(async move {
            let (mut all, mut surveys) = (Vec::new(), HashMap::new());
            let moves = self.moves(vhost, None);
            // It fails only on a node that no longer leads.
            let topology = super::topology(&self.shared).await.ok();
            for each in &moves {
                if let Some(queue) = each.queue_for_sqs() {
                    all.push(self.status_to_sqs(each, queue).await);
                    continue;
                }
                let (vhost, mut surveyed) = (&each.forward.key.vhost, None);
                if let Some((uri, product)) = self.trusted_management(each) {
                    let key = survey::key(vhost, uri, product);
                    if !surveys.contains_key(&key) {
                        let made = survey::recent(&self.shared, vhost, uri, product).await;
                        let stranded = self.stranded(vhost, &made).await.unwrap_or_default();
                        let warnings = each.warnings(&moves, &made, topology.as_ref());
                        let compared = match (made.is_ok(), self.context_of(&each.forward).await) {
                            (true, Ok(cx)) => Some(self.summary(&cx).await),
                            _ => None,
                        };
                        surveys
                            .insert(key.clone(), Observed { made, stranded, warnings, compared });
                    }
                    surveyed = surveys.get(&key);
                }
                let here = self.messages_here(each).await;
                let mut status = each.status(surveyed.map(|it| &it.made), here);
                if let Some(Observed { stranded, warnings, compared, .. }) = surveyed {
                    (status.stranded, status.warnings) = (stranded.clone(), warnings.clone());
                    if let Some(compared) = compared {
                        status.drift = (!compared.drift.is_empty()).then(|| compared.drift.clone());
                        status.warnings.extend(warnings::of_retries(each, compared));
                    }
                }
                status.warnings.extend(warnings::of_mismatch(each));
                let survey = surveyed.and_then(|it| it.made.as_ref().as_ref().ok());
                match topology.as_ref().map(|it| each.ended_warnings(it, survey)) {
                    Some(ended) if !ended.is_empty() => status.warnings.extend(ended),
                    _ => status.warnings.extend(warnings::of_withheld(each, status.left)),
                }
                status.warnings.extend(self.shared_subscription_warning(each).await);
                status.losses = self.losses(each, None).await.unwrap_or_default();
                all.push(status);
            }
            all
        })
    }

    /// Nobody has checked where an imported move may connect, until an administrator resumes it.
    pub(super) fn trusted_management<'m>(&self, each: &'m Move) -> Option<(&'m Uri, Product<'m>)> {
        let trust = self.shared.trust(&each.forward.plan.owner)?;
        each.management().filter(|_| trust != Trust::Policymaker)
    }

    /// Queues without a move that have messages here, and consumers only at the old broker.
    async fn stranded(&self, vhost: &str, surveyed: &Surveyed) -> Option<Vec<String>> {
        let survey = surveyed.as_ref().as_ref().ok()?;
        let client = self.shared.broker.client(vhost.into(), Box::new(Unrestricted)).await.ok()?;
        let mut stranded = Vec::new();
        for (name, clients) in &survey.clients {
            if clients.iter().any(|client| client.role == OldClientRole::Consumer)
                && self.shared.plan(&Key::new(vhost, &bridge_name(name, false))).is_none()
                && client
                    .describe_queue(name)
                    .await
                    .is_ok_and(|it| it.ready > 0 && it.consumers == 0)
            {
                stranded.push(name.clone());
            }
        }
        stranded.sort();
        stranded.truncate(CLIENTS_MAX);
        Some(stranded)
    }

    async fn messages_here(&self, each: &Move) -> Option<u64> {
        let queues = Some(each.local_queues()).filter(|queues| !queues.is_empty())?;
        let vhost = Arc::clone(&each.forward.key.vhost);
        let (client, mut count) =
            (self.shared.broker.client(vhost, Box::new(Unrestricted)).await.ok()?, 0);
        for name in queues {
            let queue = client.describe_queue(name).await.ok()?;
            count += queue.ready + queue.taken + queue.delayed;
        }
        Some(count)
    }

    /// The messages at the old broker. A bridge counts them only now and then, and RabbitMQ's
    /// statistics are older still.
    async fn left_now(&self, each: &Move, survey: Option<&Survey>) -> Result<u64, String> {
        let listed = survey.and_then(|it| it.queues.get(&each.name));
        let known = each.left(survey).unwrap_or(0);
        if each.kind() != Kind::Queue
            || !matches!(each.forward.definition.input, Input::Amqp091(..))
        {
            let client_id = each.name.strip_prefix(names::CLIENT);
            let of_client = survey.zip(client_id).map(|(it, id)| it.backlog_of_client(id));
            let of_queue = listed.filter(|_| each.kind() == Kind::Queue).and_then(|it| it.messages);
            return Ok(known.max(of_client.or(of_queue).unwrap_or(0)));
        }
        let cx = self.context_of(&each.forward).await.map_err(|error| error.to_string())?;
        let failed = |failure: Failure| failure.at("counting its messages").text.to_string();
        let mut counter = Counter::open(&cx, None).await.map_err(failed)?;
        let counts = counter.count(&each.name).await;
        counter.close().await;
        let counts = counts.map_err(failed)?;
        // The move is one. Another may hold messages, which the count omits.
        if counts.consumers > 1 {
            return Err("another consumer still uses the old broker".to_owned());
        }
        Ok(counts.ready + each.forward.stats().in_flight + listed.map_or(0, |it| it.delayed))
    }

    /// Why messages would be stranded if the move's bridges were deleted now.
    pub(super) async fn why_unfinished(&self, each: &Move) -> Option<String> {
        if let Some(failure) = each.failure() {
            return Some(format!("it is failing: {}", failure.text));
        }
        let leg = each.rollback().unwrap_or(&each.forward);
        if !leg.is_running() {
            return Some("it is paused".to_owned());
        }
        let is_two_way = each.rollback().is_some() && each.kind() == Kind::Topic;
        // Deleting a topic's bridge forward also deletes its backlog at the old broker.
        if !leg.is_quiet(is_two_way).await || is_two_way && !each.forward.is_quiet(true).await {
            return Some("messages are still being moved".to_owned());
        }
        if let Some(queue) = each.queue_for_sqs() {
            return self.why_unfinished_to_sqs(each, queue).await;
        }
        if each.rollback().is_some() {
            for queue in each.local_queues() {
                let scheduled = may_arrive(&self.shared.broker, &each.forward.key.vhost, queue);
                if scheduled.await.unwrap_or(true) {
                    return Some("scheduled messages may still arrive here".to_owned());
                }
                let retried = may_get_retries(&self.shared.broker, &each.forward.key.vhost, queue);
                if retried.await.unwrap_or(true) {
                    return Some(
                        "a retry queue here has messages that may return to it".to_owned(),
                    );
                }
                // The bridge back is one, unless it has yielded.
                let own = u32::from(!leg.meter.lock().is_yielding);
                if self
                    .queue(&each.forward.key.vhost, queue)
                    .await
                    .is_ok_and(|it| it.consumers > own)
                {
                    return Some(
                        "it forwards to the old broker, but has consumers here".to_owned(),
                    );
                }
            }
            return match self.messages_here(each).await {
                Some(here @ 1..) => Some(format!("{here} messages are still here")),
                None if each.kind() != Kind::Topic => Some("its queue cannot be read".to_owned()),
                _ => None,
            };
        }
        match self.why_retained_remain(each).await {
            Ok(None) => {}
            Ok(reason) => return reason,
            Err(failure) => {
                return Some(failure.at("comparing retained messages").text.to_string());
            }
        }
        // A bridge's backlog has only the visible messages.
        if let Some(count @ 1..) = self.messages_at_sqs(&each.forward).await {
            return Some(format!("{count} messages are still in SQS"));
        }
        let mut surveyed = None;
        if let Some((uri, product)) = self.trusted_management(each) {
            surveyed =
                Some(survey::fresh(&self.shared, &each.forward.key.vhost, uri, product).await);
        }
        let survey = match surveyed.as_deref().map(Result::as_ref).transpose() {
            Ok(survey) => survey,
            Err(problem) => return Some(problem.clone()),
        };
        if let Some(OldClient { role, name, address, .. }) =
            survey.and_then(|it| each.clients(it).first().copied())
        {
            let (role, address) = (role.name(), address.as_deref().unwrap_or("an unknown address"));
            return Some(format!("the {role} '{name}' at {address} still uses the old broker"));
        }
        match self.left_now(each, survey).await {
            Ok(0) => {}
            Ok(left) => return Some(format!("{left} messages are still at the old broker")),
            Err(problem) => return Some(problem),
        }
        if each.kind() == Kind::Queue && !survey?.queues.contains_key(&each.name) {
            return Some(
                "the management API does not list its queue; check the management URL (--management)".to_owned(),
            );
        }
        let (_, Product::RabbitMq(_)) = each.management()? else { return None };
        match self.context_of(&each.forward).await {
            Ok(cx) => self.why_still_fed(&cx, &each.name).await,
            Err(error) => Some(error.to_string()),
        }
    }
}
