//! Answers whether an old broker can be switched off.

mod activemq;
mod definitions;
mod mqtt;
mod rabbitmq;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{BoxFuture, join_all};
use isthmus_api::drift::Drift;
use isthmus_api::migrations::{
    MoveState, OldClient, SwitchOff, SwitchOffAnswer, SwitchOffCheck as Check, SwitchOffItem,
};

use super::Move;
use super::finished::Finished;
use super::survey::Product;
use crate::definition::Input;
use crate::supervisor::Bridges;

/// The most items that are listed for each check.
const ITEMS_MAX: usize = 50;

#[derive(Default)]
struct Report {
    blockers: BTreeMap<Check, Vec<String>>,
    unchecked: BTreeMap<Check, Vec<String>>,
    drift: Vec<Drift>,
    is_incomplete: bool,
}

/// The moves from one old broker.
#[derive(Default)]
struct Moves {
    current: Vec<Move>,
    /// The latest first.
    finished: Vec<Finished>,
}

impl Moves {
    fn all(&self) -> impl Iterator<Item = &Move> {
        self.current.iter().chain(self.finished.iter().map(|it| &it.was))
    }
}

impl Report {
    fn block(&mut self, check: Check, text: impl Into<String>) {
        self.blockers.entry(check).or_default().push(text.into());
    }

    /// A check has failed or lacks its input, so the answer cannot be yes.
    fn unknown(&mut self, check: Check, text: impl Into<String>) {
        self.is_incomplete = true;
        self.unreported(check, text);
    }

    /// Something that this kind of broker never reports.
    fn unreported(&mut self, check: Check, text: impl Into<String>) {
        self.unchecked.entry(check).or_default().push(text.into());
    }

    /// A standby, or another broker, would look idle and empty.
    fn expect_moves(&mut self, is_listed: bool) {
        if !is_listed {
            let text = "the management API lists no connection of a move; check that the management URL \
                        (--management) names the same broker as the URI (--from), and not its standby";
            self.unknown(Check::Moves, text);
        }
    }

    fn connected(&mut self, OldClient { name, user, address, .. }: &OldClient) {
        let user = user.as_ref().map(|user| format!(" as {user}")).unwrap_or_default();
        let address = address.as_ref().map(|at| format!(" from {at}")).unwrap_or_default();
        self.block(Check::Clients, format!("'{name}' is connected{user}{address}"));
    }

    fn backlog(&mut self, queue: &str, messages: u64, has_move: bool) {
        if messages > 0 {
            let (count, rest) =
                (counted(messages, "message"), if has_move { "" } else { " and no move" });
            self.block(Check::Backlogs, format!("{queue} has {count}{rest}"));
        }
    }

    fn answer(&self) -> SwitchOffAnswer {
        match (self.blockers.is_empty(), self.is_incomplete) {
            (false, _) => SwitchOffAnswer::No,
            (true, true) => SwitchOffAnswer::Unknown,
            (true, false) => SwitchOffAnswer::Yes,
        }
    }
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn items(by_check: BTreeMap<Check, Vec<String>>) -> Vec<SwitchOffItem> {
    let mut items = Vec::new();
    for (check, mut texts) in by_check {
        let more = texts.len().saturating_sub(ITEMS_MAX);
        texts.truncate(ITEMS_MAX);
        texts.extend((more > 0).then(|| format!("and {more} more")));
        items.extend(texts.into_iter().map(|text| SwitchOffItem { check, text }));
    }
    items
}

fn check_move(each: &Move, is_quiet: bool, report: &mut Report) {
    let status = each.status(None, None);
    let problem = match status.state {
        MoveState::Forwarding if is_quiet => return,
        // The old broker does not report what is left for a topic's or a stream's move.
        MoveState::Forwarding => "is still receiving messages".to_owned(),
        MoveState::Moving => "is still transferring its backlog".to_owned(),
        MoveState::Paused => "is paused".to_owned(),
        MoveState::Failing => format!("is failing: {}", status.reason.unwrap_or_default()),
        MoveState::Prepared | MoveState::RollingBack | MoveState::RolledBack => {
            "forwards to the old broker; move it once its consumers are here".to_owned()
        }
    };
    report.block(Check::Moves, format!("'{}' in vhost '{}' {problem}", status.name, status.vhost));
}

impl Bridges {
    /// The answer for each broker that moves come from. It asks those brokers.
    #[inline(never)]
    pub fn switch_off(&self) -> BoxFuture<'_, Vec<SwitchOff>> {
        Box::pin(async move {
            // Concurrent checks would count each other's connections as clients.
            let _checking = self.shared.surveys.checking.lock().await;
            let mut brokers = BTreeMap::<String, Moves>::new();
            for each in self.moves(None, None) {
                if let Some(origin) = each.origin() {
                    brokers.entry(origin).or_default().current.push(each);
                }
            }
            // This fails only on a node that no longer leads, and so has no moves either.
            for each in self.finished_moves().await.unwrap_or_default() {
                if let Some(origin) = each.was.origin() {
                    brokers.entry(origin).or_default().finished.push(each);
                }
            }
            let mut answers = Vec::new();
            for (broker, moves) in brokers {
                let (current, finished) = (&moves.current, moves.current.is_empty());
                let listed = moves.all().take(if finished { usize::MAX } else { current.len() });
                let vhosts = BTreeSet::from_iter(listed.map(|it| it.forward.key.vhost.to_string()));
                let rolled_back = current.iter().any(|it| it.rollback().is_some())
                    && current.iter().all(|it| !it.forward.is_running() && !it.is_prepared());
                let report = self.check_broker(&broker, moves).await;
                answers.push(SwitchOff {
                    broker,
                    vhosts: vhosts.into_iter().collect(),
                    rolled_back,
                    finished,
                    answer: report.answer(),
                    blockers: items(report.blockers),
                    unchecked: items(report.unchecked),
                    drift: report.drift,
                });
            }
            answers
        })
    }

    /// Checks RabbitMQ or ActiveMQ through its management API.
    async fn check_managed(&self, moves: &Moves, report: &mut Report) -> Result<(), String> {
        let managed = moves.all().find_map(|it| Some((it, self.trusted_management(it)?)));
        let (each, (uri, product)) =
            managed.ok_or("no move has the old broker's management URL (--management)")?;
        let cx = self.context_of(&each.forward).await.map_err(|error| error.to_string())?;
        let old_vhosts = match product {
            Product::ActiveMq => {
                activemq::check(&cx, uri, moves, report).await.map(|()| Vec::new())
            }
            Product::RabbitMq(_) => rabbitmq::check(&cx, uri, moves, report).await,
        };
        let all: Vec<&Move> = moves.all().collect();
        self.check_definitions(&cx, &all, &old_vhosts?, report).await;
        Ok(())
    }

    async fn check_broker(&self, origin: &str, moves: Moves) -> Report {
        let mut report = Report::default();
        let is_mqtt = moves.all().any(|it| matches!(it.forward.definition.input, Input::Mqtt(..)));
        let checked = match (is_mqtt, moves.current.is_empty()) {
            (true, false) => self.check_mqtt(&moves.current, &mut report).await,
            (true, true) => self.check_finished_mqtt(moves.finished, &mut report).await,
            (false, _) => self.check_managed(&moves, &mut report).await,
        };
        if let Err(problem) = checked {
            for check in [Check::Clients, Check::Backlogs, Check::Scheduled, Check::Subscriptions] {
                report.unknown(check, problem.as_str());
            }
        }
        let moves = &moves.current;
        let mut waits = Vec::new();
        for Move { forward, .. } in moves {
            waits.push(async move { forward.is_running() && forward.is_quiet(false).await });
        }
        for (each, is_quiet) in moves.iter().zip(join_all(waits).await) {
            check_move(each, is_quiet, &mut report);
        }
        self.check_other_bridges(origin, &mut report);
        report.unreported(
            Check::Clients,
            "applications that connect only occasionally, such as batch jobs",
        );
        report
    }

    /// The old broker cannot tell their connections from those of moves.
    fn check_other_bridges(&self, origin: &str, report: &mut Report) {
        for (key, plan, _) in self.running() {
            if let Ok(definition) = self.shared.config.read(&key.vhost, &key.name, &plan.value)
                && definition.migration.is_none()
                && plan.mode.moves_messages()
                && definition.uris().any(|uri| uri.origin() == origin)
            {
                report.block(
                    Check::Clients,
                    format!("bridge '{}' in vhost '{}' uses it", key.name, key.vhost),
                );
            }
        }
    }
}
