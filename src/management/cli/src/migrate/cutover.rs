//! `isthmus migrate start` and `cutover`, and the status, the rollback and the end of that migration.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use isthmus_api::migrations::cutover::{
    FinishMigration, FinishMigrationResult, MigrationPreview, MigrationState, MigrationStatus,
    Obstacle, RelayRoute, StartMigration, SwitchBrokers, SwitchCheck, SwitchResult,
};

use super::moves::{option, passwords};
use super::{progress, switch_off};
use crate::api_client::{ApiError, Reply};
use crate::table::{cell, printable, table};
use crate::units::seconds_in;
use crate::{Broker, ManageError, complain, say};

const PATH: &str = "/api/migration";

/// How long `finish` waits for a change while backlogs are being moved.
const DRAIN_PATIENCE: Duration = Duration::from_secs(30);

/// The same otherwise, for clients that are about to disconnect.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long a switch whose request has failed waits for the next leader.
const FAILOVER_PATIENCE: Duration = Duration::from_secs(60);

const PAUSE_SECONDS_LIMIT: u64 = 86_400;

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// The old broker: amqp(s)://USER@HOST for RabbitMQ, tcp:// or ssl://USER@HOST for ActiveMQ.
    /// Repeat it for the nodes of a cluster, or a failover pair
    #[arg(long, value_name = "URI", required = true)]
    from: Vec<String>,
    /// RabbitMQ's management API or ActiveMQ's Jolokia, as http(s)://USER@HOST:PORT.
    /// ISTHMUS_MANAGEMENT_PASSWORD has its password, if that is another one
    #[arg(long, value_name = "URL")]
    management: String,
    /// A file containing the password for the old broker; otherwise it is read from
    /// ISTHMUS_SOURCE_PASSWORD, or prompted for
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// The virtual host that ActiveMQ moves to [default: /]
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
    /// A listener of the old broker that is not at the port that it reports: amqp(s)://, tcp://,
    /// ssl://, mqtt(s)://, stomp(+ssl):// or stream(+ssl)://HOST:PORT; can be repeated
    #[arg(long, value_name = "URI")]
    relay: Vec<String>,
    /// Refuse clients until the cutover, because a load balancer switches them
    #[arg(long, conflicts_with = "relay")]
    no_relay: bool,
    /// Another key for the bridges, such as migration-protocol=amqp091
    #[arg(long, value_name = "KEY=VALUE")]
    option: Vec<String>,
    /// Check both brokers, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The terms of both a cutover and a rollback.
#[derive(Debug, Args)]
pub(super) struct Terms {
    /// Refuse if clients would wait longer, by the estimate [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = seconds_in::<u64>(1..=PAUSE_SECONDS_LIMIT))]
    max_pause: Option<u64>,
    /// Move this queue's backlog after the pause, so that new messages can overtake it; can be repeated
    #[arg(long, value_name = "QUEUE")]
    later: Vec<String>,
    /// Leave behind the state that cannot move, such as MQTT sessions
    #[arg(long)]
    accept_loss: bool,
    /// Check both brokers, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct CutoverArgs {
    #[command(flatten)]
    terms: Terms,
    /// Ignore logins that would fail, drift, and queues that should be empty. If backlogs are being
    /// moved already, end the pause at once
    #[arg(long)]
    force: bool,
    /// The user that durable subscribers log in as, for those that are not connected
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// Copy the stored offset of this consumer name in RabbitMQ's streams; can be repeated
    #[arg(long, value_name = "NAME")]
    stream_consumer: Vec<String>,
}

impl Terms {
    pub(super) fn is_given(&self) -> bool {
        self.max_pause.is_some() || !self.later.is_empty() || self.accept_loss || self.dry_run
    }

    fn request(&self, force: bool) -> SwitchBrokers {
        let (max_pause_seconds, later, accept_loss) =
            (self.max_pause, self.later.clone(), self.accept_loss);
        SwitchBrokers { max_pause_seconds, later, accept_loss, force, ..SwitchBrokers::default() }
    }
}

/// The latest migration.
pub(super) fn latest(broker: &Broker) -> Result<Option<Reply<MigrationStatus>>, ManageError> {
    let Reply { body, json } = broker.get::<Option<MigrationStatus>>(PATH)?;
    Ok(body.map(|body| Reply { body, json }))
}

fn routes(all: &[RelayRoute]) -> String {
    if all.is_empty() {
        return "No client is relayed: a load balancer switches them.".to_owned();
    }
    let text = table!(all, |one| {
        "protocol" => one.protocol.name(),
        "relayed to" => format!("{}:{}", one.host, one.port),
        "TLS" => one.tls,
    });
    text.trim_end().to_owned()
}

fn announce(
    MigrationPreview { from, vhosts, queues, relay, warnings }: &MigrationPreview,
) -> String {
    let summary = format!("{}: virtual hosts: {vhosts}, queues: {queues}.", printable(from));
    let warnings = warnings.iter().map(|text| format!("Warning: {}", printable(text)));
    [summary, routes(relay)].into_iter().chain(warnings).collect::<Vec<_>>().join("\n")
}

pub(super) fn start(broker: &Broker, args: &StartArgs) -> Result<(), ManageError> {
    let [password, management_password] =
        passwords(&args.from, Some(&args.management), args.source_password_file.as_ref())?;
    let request = StartMigration {
        from: args.from.clone(),
        password,
        management: args.management.clone(),
        management_password,
        vhost: args.vhost.clone(),
        relay: args.relay.clone(),
        no_relay: args.no_relay,
        options: args.option.iter().map(|text| option(text)).collect::<Result<_, _>>()?,
    };
    let check = || broker.post_for::<MigrationPreview>(&format!("{PATH}/preview"), &request);
    let preview = progress::during("checking both brokers", check)?;
    match (broker.json, args.dry_run) {
        (true, true) => say(&format!("{:#}", preview.json)),
        (true, false) => complain(&announce(&preview)),
        (false, _) => say(&announce(&preview)),
    }
    if args.dry_run {
        return Ok(());
    }
    let post = || broker.post_for::<MigrationStatus>(PATH, &request);
    let status = progress::during("copying the definitions", post)?;
    print(broker, &status);
    if !broker.json && status.state == MigrationState::Relaying {
        say(match args.no_relay {
            true => {
                "Stop the load balancer's traffic, run `isthmus migrate cutover`, and point it at this broker."
            }
            false => {
                "Point your applications at this broker in any order, then run `isthmus migrate cutover`."
            }
        });
    }
    Ok(())
}

pub(super) fn print(broker: &Broker, status: &Reply<MigrationStatus>) {
    if broker.json {
        return say(&format!("{:#}", status.json));
    }
    let (from, relayed) = (printable(&status.from), status.relayed_connections);
    say(&match status.state {
        MigrationState::Relaying => format!("{from} is in charge. Relayed connections: {relayed}."),
        MigrationState::CuttingOver => format!("Cutting over from {from}. Clients are waiting."),
        MigrationState::Serving => {
            format!("This broker has taken over from {from}, and serves the clients.")
        }
        MigrationState::RollingBack => format!("Rolling back to {from}. Clients are waiting."),
        MigrationState::Finished => format!("The migration from {from} is finished."),
    });
    if status.paused {
        say(
            "It is paused after a restore, and moves no messages. `isthmus migrate start` resumes it.",
        );
    }
    if let Some(count) = status.remaining {
        let place = if status.rolled_back { "this broker" } else { "the old broker" };
        say(&format!("Messages left at {place}: {count}."));
    }
    status.error.iter().for_each(|error| say(&format!("Error: {}", printable(error))));
}

fn say_obstacles(title: &str, all: &[Obstacle], with_advice: bool) {
    for same in all.chunk_by(|a, b| a.kind == b.kind) {
        say(&format!("{title} ({}):", cell(&same[0].kind)));
        same.iter().for_each(|it| say(&format!("  {}", printable(&it.text))));
        if with_advice {
            say(&format!("  {}", printable(&same[0].advice)));
        }
    }
}

/// `what` is "cutover" or "rollback".
fn print_check(check: &SwitchCheck, what: &str) {
    say(&format!("Would a {what} work now? {}", if check.ready { "yes" } else { "no" }));
    say_obstacles("Obstacle", &check.obstacles, true);
    say_obstacles("Accepted", &check.accepted, false);
    say(&format!(
        "Clients would wait about {} s, for {} messages. {} more would follow afterwards.",
        check.pause_seconds, check.messages_first, check.messages_later
    ));
    if !check.backlogs.is_empty() {
        let text = table!(&check.backlogs, |one| {
            "vhost" => one.vhost,
            "name" => one.name,
            "messages" => one.messages,
            "moves" => if one.first { "during the pause" } else { "afterwards" },
        });
        say(text.trim_end());
    }
    check.unchecked.iter().for_each(|text| say(&format!("Not checked: {}.", printable(text))));
}

fn ask_check(broker: &Broker, request: &SwitchBrokers) -> Result<Reply<SwitchCheck>, ManageError> {
    progress::during("checking both brokers", || broker.post_for(&format!("{PATH}/check"), request))
}

/// What `status` adds to the state.
pub(super) fn print_next_step(
    broker: &Broker,
    status: &MigrationStatus,
) -> Result<(), ManageError> {
    match status.state {
        MigrationState::Relaying if !status.paused => {
            match ask_check(broker, &SwitchBrokers::default()) {
                Ok(check) => print_check(&check, "cutover"),
                Err(ManageError::Api(ApiError::Refused {
                    status: 400 | 401 | 403,
                    reason,
                    ..
                })) => {
                    say(&format!("Would a cutover work now? unknown: {}", printable(&reason)));
                }
                Err(error) => return Err(error),
            }
        }
        MigrationState::Serving => {
            say(
                "`isthmus migrate finish` ends the migration, and `isthmus migrate rollback --all` reverses it.",
            );
        }
        MigrationState::Finished if !status.rolled_back => {
            say("`isthmus migrate status --switch-off` checks the whole old broker.");
        }
        _ => {}
    }
    Ok(())
}

fn print_result(result: &SwitchResult, what: &str) {
    let waited = result.pause_ms.map(|ms| format!("{:.1} s", ms as f64 / 1000.0));
    match (&result.check, result.switched) {
        (Some(check), false) => {
            print_check(check, what);
            waited
                .iter()
                .for_each(|time| say(&format!("Clients were disconnected, and waited {time}.")));
        }
        (Some(check), true) => {
            say_obstacles("Accepted", &check.accepted, false);
            let (time, moved, later) =
                (waited.unwrap_or_default(), result.messages, check.messages_later);
            say(&format!(
                "Clients waited {time}, for {moved} messages. {later} more follow afterwards."
            ));
        }
        (None, _) => {}
    }
}

/// After a request has failed, the next leader continues a switch or ends it. Returns the state then.
fn await_failover(broker: &Broker) -> Option<MigrationState> {
    let deadline = Instant::now() + FAILOVER_PATIENCE;
    let wait = || loop {
        let state = latest(broker).ok().flatten().map(|it| it.state);
        if matches!(state, Some(MigrationState::Relaying | MigrationState::Serving))
            || Instant::now() >= deadline
        {
            return state;
        }
        std::thread::sleep(Duration::from_millis(500));
    };
    progress::during("waiting for the next leader", wait)
}

fn switch(
    broker: &Broker,
    request: &SwitchBrokers,
    dry_run: bool,
    goal: MigrationState,
) -> Result<(), ManageError> {
    let (what, done) = match goal {
        MigrationState::Serving => {
            ("cutover", "This broker is in charge. `isthmus migrate finish` ends the migration.")
        }
        _ => (
            "rollback",
            "The old broker is in charge. To stay there, point your applications at it, and run `isthmus migrate finish`.",
        ),
    };
    let refused = || {
        ManageError::Usage(format!("the {what} is refused, and the same broker stays in charge"))
    };
    // It also shows that the broker can be reached, so that a later failure is one of the switch.
    let state = latest(broker)?.map(|it| it.state);
    if dry_run {
        if state == Some(goal) {
            return Err(ManageError::Usage(format!("there is nothing to check: {done}")));
        }
        let check = ask_check(broker, request)?;
        if broker.json {
            say(&format!("{:#}", check.json))
        } else {
            print_check(&check, what)
        }
        return if check.ready { Ok(()) } else { Err(refused()) };
    }
    let post = || broker.post_for::<SwitchResult>(&format!("{PATH}/{what}"), request);
    let result = match progress::during("switching the brokers", post) {
        Ok(result) => result,
        Err(error @ ManageError::Api(ApiError::Refused { status: ..500, .. })) => {
            return Err(error);
        }
        Err(error) => {
            complain(&printable(&format!("The {what} was interrupted: {error}")));
            return match await_failover(broker) {
                Some(state) if state == goal => {
                    let result = SwitchResult { switched: true, ..SwitchResult::default() };
                    say(&if broker.json {
                        format!("{:#}", serde_json::json!(result))
                    } else {
                        done.to_owned()
                    });
                    Ok(())
                }
                Some(MigrationState::Relaying | MigrationState::Serving) => {
                    Err(ManageError::Usage(
                        "the same broker stays in charge; run the command again".to_owned(),
                    ))
                }
                _ => Err(ManageError::Usage(
                    "`isthmus migrate status` shows which broker is in charge".to_owned(),
                )),
            };
        }
    };
    if broker.json {
        say(&format!("{:#}", result.json));
    } else {
        print_result(&result, what);
        result.switched.then(|| say(done));
    }
    if result.switched { Ok(()) } else { Err(refused()) }
}

pub(super) fn cut_over(broker: &Broker, args: &CutoverArgs) -> Result<(), ManageError> {
    let (owner, stream_consumers) = (args.owner.clone(), args.stream_consumer.clone());
    let request = SwitchBrokers { owner, stream_consumers, ..args.terms.request(args.force) };
    switch(broker, &request, args.terms.dry_run, MigrationState::Serving)
}

pub(super) fn roll_back(broker: &Broker, terms: &Terms, force: bool) -> Result<(), ManageError> {
    switch(broker, &terms.request(force), terms.dry_run, MigrationState::Relaying)
}

pub(super) fn finish(broker: &Broker, force: bool) -> Result<(), ManageError> {
    let (mut last, mut changed_at) = (None, Instant::now());
    let wait = || loop {
        let path = format!("{PATH}/finish");
        let result = broker.post_for::<FinishMigrationResult>(&path, &FinishMigration { force })?;
        if let Some(cutover) = &result.cutover {
            (!broker.json).then(|| print_result(cutover, "cutover"));
            if !cutover.switched {
                return Ok(result);
            }
        }
        let remaining = match &result.switch_off {
            Some(_) => Some(result.json["switch_off"]["blockers"].clone()),
            None => latest(broker)?.map(|it| it.json["remaining"].clone()),
        };
        // Clients that keep working change the backlogs too.
        if remaining != last && (result.draining || last.is_none()) {
            (last, changed_at) = (remaining, Instant::now());
        }
        let patience = if result.draining { DRAIN_PATIENCE } else { PATIENCE };
        if result.finished || changed_at.elapsed() >= patience {
            return Ok::<_, ManageError>(result);
        }
        std::thread::sleep(Duration::from_secs(1));
    };
    let result = progress::during("checking the old broker, and moving its last messages", wait)?;
    if broker.json {
        say(&format!("{:#}", result.json));
    } else {
        result.switch_off.iter().for_each(|answer| say(&switch_off::describe(answer)));
    }
    if !result.finished {
        return Err(ManageError::Usage(
            "the migration keeps running; resolve what remains and repeat this, or use --force"
                .to_owned(),
        ));
    }
    if !broker.json {
        say("The migration is finished. Nothing is relayed or moved any more.");
    }
    Ok(())
}
