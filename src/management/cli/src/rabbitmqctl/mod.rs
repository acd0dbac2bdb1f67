//! `rabbitmqctl`, `rabbitmq-diagnostics` and `rabbitmq-plugins`: RabbitMQ's commands, mapped onto the
//! management API. Scripts parse their output and exit codes, so these are RabbitMQ 4.2's.

mod access;
mod checks;
mod cluster;
mod failure;
mod lists;
mod objects;
mod output;
mod plugins;
mod plugins_file;
mod settings;
mod status;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use clap::{Parser, Subcommand};
use hyper::Uri;
use isthmus_api::overview::RABBITMQ_VERSION;

use self::failure::{Code, Failure, unsupported};
use self::output::Output;
use crate::api_client::segment;
use crate::{Address, Broker, Host, ManageError, Target, complain, say};

/// RabbitMQ's commands for an Isthmus broker. On its machine they need no login; elsewhere, set
/// ISTHMUS_USER and ISTHMUS_PASSWORD
#[derive(Parser)]
#[command(name = "rabbitmqctl", args_override_self = true)]
struct Cli {
    #[command(flatten)]
    address: Address,
    /// A file containing the password; must not be world-readable
    #[arg(long, value_name = "FILE", global = true)]
    password_file: Option<PathBuf>,
    /// The node that is expected at the URL
    #[arg(short, long, global = true)]
    node: Option<String>,
    /// Long node names are always accepted
    #[arg(short = 'l', long = "longnames", global = true)]
    _longnames: bool,
    /// The virtual host
    #[arg(short = 'p', long, global = true, default_value = "/", value_parser = non_empty)]
    vhost: String,
    /// The time limit
    #[arg(short, long, value_name = "SECONDS", global = true)]
    timeout: Option<u32>,
    #[command(flatten)]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the node's version, alarms, resources and listeners
    Status,
    /// Show the cluster's name, nodes and alarms
    #[command(name = "cluster_status")]
    ClusterStatus,
    /// Show the RabbitMQ version that the management API reports
    #[command(long_flag = "version")]
    Version,
    #[command(flatten)]
    Probe(checks::Probe),
    #[command(flatten)]
    Check(checks::Check),
    #[command(flatten)]
    Access(access::Command),
    #[command(flatten)]
    Setting(settings::Command),
    #[command(flatten)]
    List(lists::Command),
    #[command(flatten)]
    Object(objects::Command),
    #[command(flatten)]
    Plugins(plugins::Command),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

/// The node on this machine, which commands address unless they are given a URL.
pub struct LocalNode {
    /// Its name, `NAME@HOST`.
    pub name: String,
    /// The keys of the listeners that its configuration opens, and `amqp.event_exchange_vhost` if
    /// that is set.
    pub settings: BTreeSet<String>,
    /// RabbitMQ's `enabled_plugins`, if its next start reads that.
    pub plugins_file: Option<PathBuf>,
    /// The user and password that a container's environment creates in place of `guest`.
    pub default_login: Option<(String, String)>,
}

/// What every command needs.
struct Context {
    broker: Broker,
    address: Address,
    url: String,
    /// The host in the URL.
    host: String,
    node: String,
    /// [`LocalNode::settings`], unless a URL selects the broker.
    local_settings: Option<BTreeSet<String>>,
    /// Likewise.
    plugins_file: Option<PathBuf>,
    vhost: String,
    timeout_s: u32,
    output: Output,
}

/// Whether the program was started under the name of one of RabbitMQ's tools.
pub fn is_invoked() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    ["rabbitmqctl", "rabbitmq-diagnostics", "rabbitmq-plugins"]
        .iter()
        .any(|name| Path::new(&program).ends_with(name))
}

/// Whether that tool is `rabbitmq-plugins`.
pub fn is_about_plugins() -> bool {
    std::env::args_os().next().is_some_and(|it| Path::new(&it).ends_with("rabbitmq-plugins"))
}

/// Runs the command in the arguments of the process.
pub fn main(host: &dyn Host, local: LocalNode) -> ExitCode {
    let result = match Cli::try_parse() {
        Ok(Cli { command: Command::Version, .. }) => {
            say(RABBITMQ_VERSION);
            Ok(())
        }
        Ok(cli) => run(cli, host, local),
        Err(error) if error.use_stderr() => Err(Code::Usage.with(error)),
        Err(help) => help.exit(),
    };
    let Err(Failure { code, message }) = result else { return ExitCode::SUCCESS };
    complain(&format_args!("Error:\n{}", message.trim_end()));
    ExitCode::from(code as u8)
}

fn run(cli: Cli, host: &dyn Host, local: LocalNode) -> Result<(), Failure> {
    let Cli { address, password_file, node: expected, vhost, timeout, output, command, .. } = cli;
    let timeout_s = timeout.unwrap_or(match &command {
        Command::Probe(checks::Probe::AwaitStartup | checks::Probe::Wait { .. })
        | Command::Check(checks::Check::OnlineNodes { .. }) => 300,
        // An import or a deletion can take any time.
        Command::Setting(_) | Command::Access(_) | Command::Object(_) => u32::MAX,
        _ => 60,
    });
    let url = address.url(host).or_else(|| Some(host.local_credential(None)?.base()));
    let url = url.ok_or(ManageError::NoUrl)?;
    let is_local = address.url.is_none();
    let target =
        Target { address, user: std::env::var("ISTHMUS_USER").ok(), password_file, json: false };
    let broker = match (&command, local.default_login) {
        (Command::Probe(_) | Command::Other(_), _) => Broker::with_password(&target, host, ""),
        (_, Some((user, password))) if is_local && !target.has_login() => {
            Broker::with_login(&target, host, &user, &password)
        }
        _ => Broker::new(&target, host),
    }?;
    let uri = url.parse::<Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let node = if is_local { local.name } else { format!("isthmus@{host}") };
    let local_settings = is_local.then_some(local.settings);
    let context = Context {
        broker,
        address: target.address,
        url,
        host,
        node,
        local_settings,
        plugins_file: local.plugins_file.filter(|_| is_local),
        vhost,
        timeout_s,
        output,
    };
    if let Some(expected) = expected.filter(|expected| !context.is_node(expected)) {
        return Err(Code::Usage.with(format!(
            "--node {expected} is not the node at {}: select a broker with --url or ISTHMUS_URL",
            context.url
        )));
    }
    let (sender, done) = mpsc::channel();
    let timed_out = format!("the operation at {} timed out after {timeout_s} s", context.url);
    std::thread::spawn(move || sender.send(context.execute(command)).ok());
    match done.recv_timeout(Duration::from_secs(timeout_s.into())) {
        Ok(result) => result,
        Err(RecvTimeoutError::Timeout) => Err(Code::Timeout.with(timed_out)),
        Err(RecvTimeoutError::Disconnected) => Err(Code::Software.with("the command crashed")),
    }
}

impl Context {
    fn execute(&self, command: Command) -> Result<(), Failure> {
        match command {
            Command::Status => status::show(self),
            Command::ClusterStatus => cluster::show(self),
            Command::Version => unreachable!("it needs no broker"),
            Command::Probe(probe) => checks::probe(self, &probe),
            Command::Check(check) => checks::check(self, check),
            Command::Access(command) => access::run(self, command),
            Command::Setting(command) => settings::run(self, command),
            Command::List(command) => lists::run(self, command),
            Command::Object(command) => objects::run(self, command),
            Command::Plugins(command) => plugins::run(self, command),
            Command::Other(words) => Err(unsupported(words.first().map_or("", String::as_str))),
        }
    }

    /// A command for another node must not change this one.
    fn is_node(&self, expected: &str) -> bool {
        let (name, host) = expected.split_once('@').unwrap_or((expected, &self.host));
        let is_loopback = ["localhost", "127.0.0.1", "::1"].contains(&&*self.host);
        let system = rustix::system::uname();
        let machine = system.nodename().to_string_lossy();
        let is_machine = host == "localhost" || host.split('.').next() == machine.split('.').next();
        let is_host =
            host == self.host || is_machine && (is_loopback || self.address.url.is_none());
        expected == self.node || matches!(name, "rabbit" | "isthmus") && is_host
    }
}

/// The API ignores a trailing slash, so an empty name would address the whole collection.
fn non_empty(name: &str) -> Result<String, &'static str> {
    if name.is_empty() { Err("a name must not be empty") } else { Ok(name.to_owned()) }
}

/// The API's path of the object with these names.
fn path(collection: &str, names: &[&str]) -> String {
    names.iter().fold(format!("/api/{collection}"), |path, name| path + "/" + &segment(name))
}
