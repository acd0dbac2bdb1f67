//! The command line of `isthmus-sql`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use isthmus_sql::broker::Address;
use isthmus_sql::worker::Settings;

/// Runs continuous SQL queries for an Isthmus broker.
///
/// The broker starts one worker itself. Start more, on any machine, to share the queries. They log in
/// as a user with the tag sql-worker, whose password is in ISTHMUS_SQL_PASSWORD or --password-file.
#[derive(Parser)]
#[command(version, subcommand_negates_reqs = true)]
struct Arguments {
    /// The broker's management API; repeat it for the nodes of a cluster
    #[arg(long, env = "ISTHMUS_SQL_URL", value_delimiter = ',')]
    #[arg(default_value = "http://127.0.0.1:15672")]
    url: Vec<String>,
    /// A user with the tag sql-worker
    #[arg(long, env = "ISTHMUS_SQL_USER", required = true)]
    user: Option<String>,
    /// A file with the user's password
    #[arg(long, env = "ISTHMUS_SQL_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// The CA certificates for an https URL [default: the system's]
    #[arg(long, env = "ISTHMUS_SQL_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The name that operators see [default: the host name]
    #[arg(long, env = "ISTHMUS_SQL_NAME")]
    name: Option<String>,
    /// The most queries to run at once
    #[arg(long, env = "ISTHMUS_SQL_MAX_QUERIES", default_value_t = 16, value_name = "N")]
    max_queries: u32,
    /// Exit when standard input is closed
    #[arg(long)]
    exit_with_stdin: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Runs one job for a worker
    #[command(hide = true)]
    Job,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match arguments.command {
        Some(Command::Job) => isthmus_sql::job::main(),
        None => {
            let log = tracing_subscriber::fmt().with_writer(std::io::stderr).with_target(false);
            log.init();
            settings(arguments).and_then(isthmus_sql::worker::run)
        }
    };
    result.map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn settings(arguments: Arguments) -> Result<Settings, String> {
    let password = match &arguments.password_file {
        Some(path) => isthmus_text::read_secret(path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?,
        None => std::env::var("ISTHMUS_SQL_PASSWORD")
            .map_err(|_| "set ISTHMUS_SQL_PASSWORD, or use --password-file")?,
    };
    let address =
        |url: &String| Address { url: url.trim().into(), ca_file: arguments.ca_file.clone() };
    let host_name = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    Ok(Settings {
        addresses: arguments.url.iter().map(address).collect(),
        user: arguments.user.unwrap_or_default(),
        password,
        name: arguments.name.unwrap_or_else(host_name),
        queries_max: arguments.max_queries,
        exits_with_stdin: arguments.exit_with_stdin,
    })
}
