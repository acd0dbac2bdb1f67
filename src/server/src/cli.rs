//! The command line.

mod connection;
mod help;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fmt::Display;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use isthmus_broker::storage::FORMAT_VERSION;
use isthmus_cli::cluster::{self, ClusterArgs};
use isthmus_cli::rabbitmqctl::{self, LocalNode};
use isthmus_cli::{Host, LocalCredential, ManageCommand, ManageError, complain};
use isthmus_migrate::Plan;
use isthmus_outbound::Network;

use crate::certs_cli::{self, CertsCommand};
use crate::check_cli;
use crate::config::{Backend, Config, Problem, Sources};
use crate::default_user::DefaultUser;
use crate::generate::{self, GenerateCommand};
use crate::health_cli::{self, HealthArgs};
use crate::protocols::Protocols;
use crate::storage_cli::{self, StorageCommand};
use crate::upgrade::{self, UpgradeCommand};
use crate::{local_credential, logging, plan_check, run, source};

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("ISTHMUS_BUILD_COMMIT"));
    format!("{version} (commit {commit}, data format {})", FORMAT_VERSION)
});

/// The Isthmus message broker. Without a command it runs the broker, as `serve` does
#[derive(Debug, Parser)]
#[command(name = "isthmus", version = VERSION.as_str())]
struct Cli {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    serve: ServeArgs,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Default, Args)]
struct ServeArgs {
    /// For tests: use free ports and temporary data, print the endpoints as JSON, and stop when the
    /// parent process exits
    #[arg(long, conflicts_with_all = ["resume_outgoing", "force_standalone"])]
    ephemeral: bool,
    /// Run another broker's configuration file or folder; `none` makes the data directory forget it
    #[arg(long, value_name = "PATH")]
    from: Option<String>,
    /// After a restore from a backup: resume bridges and outgoing deliveries
    #[arg(long)]
    resume_outgoing: bool,
    /// Convert the data directory of a cluster member to that of a standalone broker, permanently
    #[arg(long)]
    force_standalone: bool,
}

/// Where the configuration comes from.
#[derive(Debug, Args)]
struct ConfigArgs {
    /// The configuration file; without one the defaults apply
    #[arg(long, value_name = "FILE", env = "ISTHMUS_CONFIG", global = true)]
    config: Option<PathBuf>,
    /// The data directory
    #[arg(long, value_name = "DIR", global = true)]
    data_dir: Option<PathBuf>,
    /// Set a configuration key, e.g. listeners.amqp=127.0.0.1:25672
    #[arg(long, value_name = "KEY=VALUE", global = true)]
    set: Vec<String>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the broker until SIGTERM or SIGINT
    Serve(ServeArgs),
    /// Check a configuration file, and the files and addresses that it refers to
    Check {
        /// The configuration file
        file: PathBuf,
        /// Treat warnings as errors
        #[arg(long)]
        strict: bool,
    },
    /// Check that this node serves clients, without a login; exits with 0 or 1
    Health(HealthArgs),
    /// Create, renew and revoke certificates
    Certs {
        #[command(subcommand)]
        command: CertsCommand,
    },
    /// Show the state of a cluster, and change its members and leader
    Cluster(ClusterArgs),
    /// Verify, list, salvage or rekey the data of a stopped broker
    Storage {
        #[command(subcommand)]
        command: StorageCommand,
    },
    /// Check what an upgrade to this release would change
    Upgrade {
        #[command(subcommand)]
        command: UpgradeCommand,
    },
    #[command(flatten)]
    Manage(Box<ManageCommand>),
    /// Print a shell completion script
    Completions {
        /// The shell
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Print a generated file of the repository
    #[command(hide = true, subcommand)]
    Generate(GenerateCommand),
}

/// Runs the command in the arguments of the process.
pub(crate) fn main() -> ExitCode {
    if rabbitmqctl::is_invoked() {
        return run_rabbitmqctl();
    }
    let Cli { config, serve, command } = match parse(std::env::args_os().collect()) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    match command.unwrap_or(Command::Serve(ServeArgs::default())) {
        Command::Serve(args) => {
            let args = ServeArgs {
                from: args.from.or(serve.from),
                ephemeral: serve.ephemeral || args.ephemeral,
                resume_outgoing: serve.resume_outgoing || args.resume_outgoing,
                force_standalone: serve.force_standalone || args.force_standalone,
            };
            let mut sources = config.sources();
            sources.set.extend(args.from.iter().map(|path| format!("source.path={path}")));
            exit_code(if args.ephemeral {
                run_ephemeral_broker(&args, sources)
            } else {
                run_broker(&args, &sources)
            })
        }
        _ if serve.ephemeral => exit_code(Err("--ephemeral is an option of `serve`")),
        _ if serve.from.is_some() => exit_code(Err("--from is an option of `serve`")),
        _ if serve.resume_outgoing => {
            complain(&"isthmus: --resume-outgoing is an option of `serve`");
            ExitCode::FAILURE
        }
        _ if serve.force_standalone => {
            complain(&"isthmus: --force-standalone is an option of `serve`");
            ExitCode::FAILURE
        }
        Command::Check { file, strict } => {
            let config = ConfigArgs { config: Some(file.clone()), ..config };
            check_cli::run(&file, &config.sources(), strict)
        }
        Command::Health(args) => {
            with_config(&config.sources(), |config| health_cli::run(&args, &config))
        }
        Command::Certs { command } => exit_code(certs_cli::run(&command)),
        Command::Generate(command) => exit_code(generate::run(command, command_tree())),
        Command::Cluster(args) => with_config(&config.sources(), |config| {
            cluster::run(&args, &config).map_err(|error| error.to_string())
        }),
        Command::Storage { command } => {
            let sources = config.sources();
            storage_cli::run(&command, || {
                Config::load(&sources, Protocols::default()).map_err(|problems| summary(&problems))
            })
        }
        Command::Upgrade { command } => upgrade::run(&command, config.sources()),
        Command::Manage(command) => manage(&command, &config.sources()),
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut command_tree(), "isthmus", &mut io::stdout());
            ExitCode::SUCCESS
        }
    }
}

fn run_broker(args: &ServeArgs, sources: &Sources) -> Result<(), String> {
    let ServeArgs { resume_outgoing, force_standalone, .. } = *args;
    let config = source::load(sources).map_err(|problems| summary(&problems))?;
    if force_standalone && config.cluster.is_on() {
        return Err("--force-standalone needs a configuration without [cluster]".to_owned());
    }
    logging::init(&config.log).map_err(|error| error.to_string())?;
    for warning in config.warnings(sources) {
        tracing::warn!("{warning}");
    }
    // Not among those warnings, which fail a strict check.
    if config.auth.backends.0.contains(&Backend::Ldap)
        && config.auth.ldap.config().reuses_passwords()
    {
        tracing::warn!(
            "LDAP queries bind with each client's password, so changing it disconnects the user's \
             clients. To avoid that, set auth.ldap.other_bind = \"account\""
        );
    }
    source::log(&config, sources);
    let default_user = DefaultUser::read(&config, &sources.environment)?;
    let config = Config { resume_outgoing, force_standalone, default_user, ..config };
    run::run(config, sources).map_err(|error| error.to_string())
}

fn run_ephemeral_broker(args: &ServeArgs, sources: Sources) -> Result<(), String> {
    let directory = tempfile::Builder::new()
        .prefix("isthmus-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(|error| format!("cannot create a temporary directory: {error}; check TMPDIR"))?;
    run_broker(args, &Sources { ephemeral_dir: Some(directory.path().to_owned()), ..sources })?;
    directory.close().map_err(|error| format!("cannot delete the temporary data: {error}"))
}

fn command_tree() -> clap::Command {
    help::add(connection::add_context_option(Cli::command()))
}

/// Prints the error, if there is one.
fn parse(words: Vec<OsString>) -> Result<Cli, ExitCode> {
    let mut tree = command_tree();
    let mut line = connection::Line::new(words);
    let mut matches =
        tree.try_get_matches_from_mut(&line.words).map_err(|error| usage_error(&error, &line))?;
    if line.apply_context(&tree, &matches).map_err(|error| exit_code(Err(error)))? {
        matches = tree
            .try_get_matches_from_mut(&line.words)
            .map_err(|error| usage_error(&error, &line))?;
    }
    Cli::from_arg_matches(&matches).map_err(|error| usage_error(&error, &line))
}

fn run_rabbitmqctl() -> ExitCode {
    let config = std::env::var_os("ISTHMUS_CONFIG").map(PathBuf::from);
    let sources = ConfigArgs { config, data_dir: None, set: Vec::new() }.sources();
    match Config::load(&sources, Protocols::default()) {
        Ok(config) => {
            let default_login = DefaultUser::credentials(&sources.environment);
            // Only these commands need the plan, which takes time.
            let planned = rabbitmqctl::is_about_plugins().then(|| source::load(&sources).ok());
            let settings = planned.flatten().as_ref().unwrap_or(&config).plugin_settings();
            let (name, plugins_file) =
                (run::node_name(&config), source::plugins_file(&config, &sources));
            rabbitmqctl::main(&config, LocalNode { name, settings, plugins_file, default_login })
        }
        Err(problems) => exit_code(Err(summary(&problems))),
    }
}

/// Clap exits with 2, which for `migrate` means a plan with manual items.
fn usage_error(error: &clap::Error, line: &connection::Line) -> ExitCode {
    if error.use_stderr() && line.noun() == Some("migrate") {
        error.print().ok();
        return ExitCode::FAILURE;
    }
    error.exit()
}

fn manage(command: &ManageCommand, sources: &Sources) -> ExitCode {
    let mut is_manual = false;
    let status = with_config(sources, |config| match isthmus_cli::run(command, &config) {
        Err(ManageError::Manual) => {
            is_manual = true;
            Ok(())
        }
        result => result.map_err(|error| error.to_string()),
    });
    if is_manual { ExitCode::from(2) } else { status }
}

impl ConfigArgs {
    fn sources(self) -> Sources {
        Sources {
            file: self.config,
            environment: std::env::vars_os().collect(),
            data_dir: self.data_dir,
            ephemeral_dir: None,
            plan: None,
            set: self.set,
        }
    }
}

fn with_config(sources: &Sources, run: impl FnOnce(Config) -> Result<(), String>) -> ExitCode {
    let config = Config::load(sources, Protocols::default());
    exit_code(config.map_err(|problems| summary(&problems)).and_then(run))
}

pub(crate) fn exit_code(result: Result<(), impl Display>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain(&format_args!("isthmus: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// The first problem in one line, with how to see the others.
fn summary(problems: &[Problem]) -> String {
    match problems {
        [] => String::new(),
        [only] => only.to_string(),
        [first, others @ ..] => {
            format!("{first} (and {} more, which `isthmus check FILE` lists)", others.len())
        }
    }
}

impl Host for Config {
    fn local_url(&self) -> Option<String> {
        local_credential::local_url(self)
    }

    fn local_credential(&self, url: Option<&str>) -> Option<LocalCredential> {
        local_credential::find(self, url)
    }

    fn cluster_token(&self) -> &str {
        self.cluster.token.0.reveal()
    }

    fn redacted_settings(&self) -> serde_json::Value {
        self.redacted.clone().into()
    }

    fn network(&self) -> Result<Network, isthmus_outbound::Error> {
        self.outgoing.network().map_err(|error| error.0)
    }

    fn check_plan(&self, plan: &mut Plan, source: &str) -> Result<(), ManageError> {
        plan_check::verify(plan, source)
    }
}
