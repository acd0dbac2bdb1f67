//! `isthmus migrate move`, `rollback` and `finish`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use isthmus_api::migrations::cutover::MigrationState;
use isthmus_api::migrations::{
    MoveActionOptions, MoveDirection, MoveKind, MoveStatus, OldSubscription, StartMoveResult,
    StartMoves, TO_SQS,
};
use serde_json::{Value, json};

use super::running::source_password;
use super::{cutover, progress, status, switch_off, to_sqs};
use crate::api_client::{ApiError, Reply, segment};
use crate::table::{cell, printable};
use crate::{Broker, ManageError, say};

const MANAGEMENT_PASSWORD_VARIABLE: &str = "ISTHMUS_MANAGEMENT_PASSWORD";

const KEPT: &str = "Topic messages that were not forwarded are kept: here in the queue \
    bridge.rollback.NAME, and at the old broker in the move's subscription, which keeps collecting \
    messages. The broker's log names each one that remains.";

/// Which moves a command is for.
#[derive(Debug, Args)]
pub(super) struct Chosen {
    /// Queues. From ActiveMQ also topic://NAME, client://CLIENT_ID for durable subscriptions, and
    /// scheduler:// for scheduled messages; from Mosquitto, topic filters. An existing move to SQS
    /// is sqs://QUEUE
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// All of them
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// The virtual host of this broker [default: /]
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct MoveArgs {
    #[command(flatten)]
    chosen: Chosen,
    /// The old broker: tcp:// or ssl://USER@HOST, amqp(s)://USER@HOST/VHOST, mqtt(s)://USER@HOST, or
    /// an SQS queue URL without the queue's name. Repeat it for a failover pair. Without it, existing
    /// moves are resumed
    #[arg(long, value_name = "URI", group = "remote")]
    from: Vec<String>,
    /// Move from this broker to SQS: a queue URL, or the file from `tofu output -json moves`
    #[arg(long, value_name = "URL|FILE", group = "remote")]
    #[arg(conflicts_with_all = ["management", "source_password_file", "subscription", "owner", "force"])]
    #[arg(conflicts_with_all = ["stream_port", "stream_consumer"])]
    to: Option<String>,
    /// RabbitMQ's management API or ActiveMQ's Jolokia, as http(s)://USER@HOST:PORT. It lists queues
    /// and clients. ISTHMUS_MANAGEMENT_PASSWORD has its password, if that is another one
    #[arg(long, value_name = "URL", requires = "from")]
    management: Option<String>,
    /// A file containing the password for the old broker; otherwise it is read from
    /// ISTHMUS_SOURCE_PASSWORD, or prompted for
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// A durable subscription, if there is no management API. ActiveMQ discards its backlog unless
    /// the topic and the selector ('' for none) are exactly the subscriber's
    #[arg(long, num_args = 4, value_names = ["CLIENT_ID", "NAME", "TOPIC", "SELECTOR"])]
    #[arg(requires = "from", conflicts_with = "management")]
    subscription: Vec<String>,
    /// The user that durable subscribers log in as on this broker
    #[arg(long, value_name = "USER", requires = "from")]
    owner: Option<String>,
    /// The port of RabbitMQ's stream protocol, by which streams keep their timestamps; by default the
    /// one that --management reports
    #[arg(long, value_name = "PORT", requires = "from")]
    stream_port: Option<u16>,
    /// Copy the stored offset of this consumer name in the named streams; can be repeated
    #[arg(long, value_name = "NAME", requires = "from", conflicts_with = "all")]
    stream_consumer: Vec<String>,
    /// Another key for the bridges, such as aws-credentials=instance
    #[arg(long, value_name = "KEY=VALUE", requires = "remote")]
    option: Vec<String>,
    /// Also if that would lose, duplicate or reorder messages, or a rollback is failing
    #[arg(long)]
    force: bool,
    /// Return at once, instead of waiting for the backlog
    #[arg(long)]
    detach: bool,
}

#[derive(Debug, Args)]
pub(super) struct RollbackArgs {
    #[command(flatten)]
    chosen: Chosen,
    #[command(flatten)]
    terms: cutover::Terms,
    /// Also if that would lose, duplicate or reorder messages, or the move is failing or paused. For a
    /// migration, as for `cutover`
    #[arg(long)]
    force: bool,
    /// Return at once, instead of waiting for the backlog
    #[arg(long)]
    detach: bool,
}

#[derive(Debug, Args)]
pub(super) struct FinishArgs {
    #[command(flatten)]
    chosen: Chosen,
    /// Also if the move is paused, or messages or clients are left
    #[arg(long)]
    force: bool,
}

/// The user and the server in `uri`, if it has a user and no password.
fn lacks_password(uri: &str) -> Option<(&str, &str)> {
    let authority = uri.split_once("://")?.1.split(['/', '?']).next()?;
    authority.rsplit_once('@').filter(|(login, _)| !login.contains(':'))
}

/// The passwords for the old broker and for its management API.
pub(super) fn passwords(
    from: &[String],
    management: Option<&String>,
    file: Option<&PathBuf>,
) -> Result<[Option<String>; 2], ManageError> {
    let management_password = std::env::var(MANAGEMENT_PASSWORD_VARIABLE).ok();
    let management = management.filter(|_| management_password.is_none());
    let login = from.iter().chain(management).find_map(|uri| lacks_password(uri));
    let password = login.map(|(user, server)| source_password(file, None, user, server));
    Ok([password.transpose()?, management_password])
}

pub(super) fn option(text: &str) -> Result<(String, Value), ManageError> {
    let usage = || ManageError::Usage("--option needs KEY=VALUE".to_owned());
    let (key, value) = text.split_once('=').ok_or_else(usage)?;
    Ok((key.to_owned(), value.parse::<bool>().map_or_else(|_| value.into(), Value::Bool)))
}

impl MoveArgs {
    fn request(&self) -> Result<StartMoves, ManageError> {
        let [password, management_password] =
            passwords(&self.from, self.management.as_ref(), self.source_password_file.as_ref())?;
        let subscription = |[client_id, name, topic, selector]: [String; 4]| OldSubscription {
            client_id,
            name,
            topic,
            selector,
            ..OldSubscription::default()
        };
        let subscriptions = self.subscription.as_chunks().0.iter().cloned().map(subscription);
        Ok(StartMoves {
            from: self.from.clone(),
            to: None,
            password,
            management: self.management.clone(),
            management_password,
            names: self.chosen.names.clone(),
            all: self.chosen.all,
            prepare: false,
            force: self.force,
            preview: false,
            is_cutover: false,
            subscriptions: subscriptions.collect(),
            owner: self.owner.clone(),
            stream_port: self.stream_port,
            stream_consumers: self.stream_consumer.clone(),
            options: self.option.iter().map(|text| option(text)).collect::<Result<_, _>>()?,
        })
    }
}

/// The name of each move, and why the broker refused if it did.
type Results = Vec<(String, Option<String>)>;

impl Chosen {
    fn vhost(&self) -> &str {
        self.vhost.as_deref().unwrap_or("/")
    }

    fn path(&self) -> String {
        format!("/api/migrations/{}", segment(self.vhost()))
    }

    /// Does `action` to existing moves.
    fn act(&self, broker: &Broker, action: &str, force: bool) -> Result<Results, ManageError> {
        let mut names = self.names.clone();
        if self.all {
            let mut all = status::list(broker, &self.path())?;
            // A topic's move fills queues through the old broker, so it is finished before theirs.
            all.sort_by_key(|one| action == "finish" && one.kind != MoveKind::Topic);
            names = all.into_iter().map(|one| one.body.name).collect();
        }
        if names.is_empty() {
            let text = if self.all { "there are no moves" } else { "name a queue, or use --all" };
            return Err(ManageError::Usage(text.to_owned()));
        }
        // A queue may have both kinds of move. The one to SQS starts last, and is undone first.
        names.sort_by_key(|name| name.starts_with(TO_SQS) != (action == "rollback"));
        let (mut display, count) = (progress::Display::new(), names.len());
        let each = names.into_iter().enumerate().map(|(done, name)| {
            display.show(&format!("{action}: {done} of {count}; if interrupted, run it again"));
            let path = format!("{}/{}/{action}", self.path(), segment(&name));
            match broker.post(&path, &MoveActionOptions { force }) {
                Ok(()) => Ok((name, None)),
                Err(ManageError::Api(ApiError::Refused { status: 404, .. })) => {
                    let hint = match action {
                        "rollback" => {
                            "; `isthmus migrate prepare` forwards a queue that has not moved"
                        }
                        _ => "",
                    };
                    Ok((name, Some(format!("vhost '{}' has no such move{hint}", self.vhost()))))
                }
                Err(ManageError::Api(ApiError::Refused { status: 400, reason, .. })) => {
                    Ok((name, Some(reason)))
                }
                Err(error) => Err(error),
            }
        });
        each.collect()
    }

    /// Reports refusals, and unless `detaches` waits for the other moves.
    fn follow(
        &self,
        broker: &Broker,
        results: &Results,
        detaches: bool,
    ) -> Result<(), ManageError> {
        let outcome = report(results);
        let started = results.iter().filter(|(_, error)| error.is_none());
        let started: Vec<&str> = started.map(|(name, _)| name.as_str()).collect();
        if !started.is_empty() {
            let moves = match detaches {
                true => status::of(broker, &self.path(), &started)?,
                false => progress::wait(broker, &self.path(), &started)?,
            };
            status::print(broker, &moves);
        }
        outcome
    }
}

fn report(results: &Results) -> Result<(), ManageError> {
    let failed: Vec<_> =
        results.iter().filter_map(|(name, it)| Some((name, it.as_ref()?))).collect();
    for (name, error) in &failed {
        crate::complain(&printable(&format!("{name}: {error}")));
    }
    match failed.len() {
        0 => Ok(()),
        count => Err(ManageError::Usage(format!("{count} of {} refused", results.len()))),
    }
}

/// Without `--vhost`, the messages of another virtual host would end up in `/`.
pub(super) fn refuse_forgotten_vhost(broker: &Broker, uri: &str) -> Result<(), ManageError> {
    let rest = uri.strip_prefix("amqp://").or_else(|| uri.strip_prefix("amqps://"));
    let path = rest.and_then(|rest| Some(rest.split('?').next()?.split_once('/')?.1));
    let name = percent_encoding::percent_decode_str(path.unwrap_or_default()).decode_utf8_lossy();
    if matches!(&*name, "" | "/") {
        return Ok(());
    }
    let vhosts = broker.get::<Vec<Value>>("/api/vhosts")?.body;
    if vhosts.iter().all(|vhost| vhost["name"] != *name) {
        return Ok(());
    }
    Err(ManageError::Usage(printable(&format!(
        "--from names the virtual host '{name}', which exists here too; add --vhost '{name}', or \
         --vhost / if its messages belong there"
    ))))
}

/// Starts or prepares moves, and reports what was left out.
fn create(broker: &Broker, args: &MoveArgs, prepare: bool) -> Result<Results, ManageError> {
    if args.chosen.vhost.is_none() && args.to.is_none() {
        refuse_forgotten_vhost(broker, &args.from[0])?;
    }
    let request = StartMoves { prepare, ..args.request()? };
    let requests = match &args.to {
        Some(to) => to_sqs::requests(&request, to, args.chosen.vhost())?,
        None => vec![request],
    };
    let post = || {
        let mut all = Vec::new();
        for request in &requests {
            all.extend(broker.post_for::<Vec<StartMoveResult>>(&args.chosen.path(), request)?.body);
        }
        Ok::<_, ManageError>(all)
    };
    let mut results = Vec::new();
    for StartMoveResult { name, error, skipped, warning, .. } in
        progress::during("creating the moves", post)?
    {
        if let Some(warning) = warning {
            crate::complain(&printable(&format!("{name}: {warning}")));
        }
        match skipped {
            Some(reason) => crate::complain(&printable(&format!("{name}: skipped: {reason}"))),
            None => results.push((name, error)),
        }
    }
    Ok(results)
}

pub(super) fn prepare(broker: &Broker, args: &MoveArgs) -> Result<(), ManageError> {
    if args.from.is_empty() && args.to.is_none() || args.owner.is_some() {
        return Err(ManageError::Usage(
            "prepare needs --from or --to, and takes no --owner".to_owned(),
        ));
    }
    args.chosen.follow(broker, &create(broker, args, true)?, args.detach)
}

pub(super) fn start(broker: &Broker, args: &MoveArgs) -> Result<(), ManageError> {
    let results = if args.from.is_empty() && args.to.is_none() {
        args.chosen.act(broker, "resume", args.force)?
    } else {
        create(broker, args, false)?
    };
    args.chosen.follow(broker, &results, args.detach)
}

pub(super) fn roll_back(broker: &Broker, args: &RollbackArgs) -> Result<(), ManageError> {
    let latest = if args.chosen.all { cutover::latest(broker)? } else { None };
    if latest.is_some_and(|it| it.state != MigrationState::Finished) {
        if args.chosen.vhost.is_some() || args.detach {
            let text = "a migration is rolled back as a whole, so omit --vhost and --detach";
            return Err(ManageError::Usage(text.to_owned()));
        }
        return cutover::roll_back(broker, &args.terms, args.force);
    }
    if args.terms.is_given() {
        let text =
            "--max-pause, --later, --accept-loss and --dry-run need --all and a running migration";
        return Err(ManageError::Usage(text.to_owned()));
    }
    args.chosen.follow(broker, &args.chosen.act(broker, "rollback", args.force)?, args.detach)
}

/// What may still send to the source of a finished move.
fn unchecked(one: &MoveStatus, args: &FinishArgs) -> &'static str {
    match (one.direction, &one.to) {
        _ if args.force => "backlogs and clients, because of --force",
        (MoveDirection::Forward, Some(_)) | (MoveDirection::Back, None) => {
            "idle producers here, and queues that dead-letter to these"
        }
        (MoveDirection::Back, Some(_)) => "idle producers at AWS",
        _ if args.chosen.all => "idle producers at the old broker",
        _ => "idle producers, scheduled jobs and retry queues at the old broker",
    }
}

pub(super) fn finish(broker: &Broker, args: &FinishArgs) -> Result<(), ManageError> {
    if args.chosen.names.is_empty()
        && args.chosen.vhost.is_none()
        && cutover::latest(broker)?
            .is_some_and(|it| it.state != MigrationState::Finished || !args.chosen.all)
    {
        return cutover::finish(broker, args.force);
    }
    if args.chosen.names.is_empty() && !args.chosen.all {
        let text = match args.chosen.vhost {
            Some(_) => "name a queue, or use --all",
            None => "no migration is running; to finish moves, name a queue, or use --all",
        };
        return Err(ManageError::Usage(text.to_owned()));
    }
    if args.chosen.all && !args.force {
        switch_off::require(broker, args.chosen.vhost())?;
    }
    // Finishing deletes the counts.
    let before = status::list(broker, &args.chosen.path())?;
    let results = args.chosen.act(broker, "finish", args.force)?;
    let is_finished = |one: &&Reply<MoveStatus>| results.contains(&(one.name.clone(), None));
    let finished: Vec<_> = before.iter().filter(is_finished).collect();
    if broker.json {
        say(&format!("{:#}", json!(finished)));
    } else {
        for one in &finished {
            let outcome = match (one.direction, &one.to) {
                (MoveDirection::Forward, _) => "finished",
                (MoveDirection::Back, None) => "finished, and stays at the old broker",
                (MoveDirection::Back, Some(_)) => "finished, and stays here",
            };
            let details = status::totals(one).into_iter().chain(status::dead_letters(one));
            say(&format!("{}: {outcome}; {}", cell(&one.name), Vec::from_iter(details).join("; ")));
        }
        for what in BTreeSet::from_iter(finished.iter().map(|one| unchecked(one, args))) {
            say(&format!("Not checked: {what}. Their messages are no longer forwarded."));
        }
        if args.force && finished.iter().any(|one| one.kind == MoveKind::Topic) {
            say(KEPT);
        }
        status::print_old_brokers(finished.iter().map(|one| &one.body));
    }
    report(&results)
}
