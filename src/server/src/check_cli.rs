//! `isthmus check`: reads a configuration and everything that it names, as a start would, and reports
//! what is wrong. Nothing is changed, and a broker may run with the same configuration meanwhile.

use std::io::{self, Write};
use std::net::UdpSocket;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use crate::cli::complain;
use crate::cluster::Certificates;
use crate::config::{Config, ListenAddr, Sources};
use crate::definitions::Definitions;
use crate::logging;
use crate::protocols::Protocols;
use crate::tls::{self, Tls};
use crate::traces::Collector;
use crate::users::Users;

/// Runs the command. Warnings make it fail only if `is_strict`.
pub(crate) fn run(file: &Path, sources: &Sources, is_strict: bool) -> ExitCode {
    let config = match Config::load(sources, Protocols::default()) {
        Ok(config) => Arc::new(config),
        Err(problems) => {
            problems.iter().for_each(|problem| complain(problem));
            return ExitCode::FAILURE;
        }
    };
    // What a start logs is what there is to say.
    let warnings = match logging::warnings_only() {
        Ok(warnings) => warnings,
        Err(error) => {
            complain(&format_args!("isthmus: {error}"));
            return ExitCode::FAILURE;
        }
    };
    for ignored in Config::ignored(sources, Protocols::default()) {
        tracing::warn!("{ignored}");
    }
    examine(&config);
    let name = file.display();
    let outcome = match warnings.count() {
        0 => format!("{name}: ok"),
        1 => format!("{name}: valid, with 1 warning"),
        count => format!("{name}: valid, with {count} warnings"),
    };
    writeln!(io::stdout(), "{outcome}").ok();
    if is_strict && warnings.count() > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Reads the files and tries the addresses that the configuration names.
fn examine(config: &Arc<Config>) {
    if config.tls.is_on() {
        match Tls::load(config) {
            Ok(loaded) => tls::warn_of(&loaded.dates()),
            Err(error) => tracing::warn!("{error}"),
        }
    }
    if config.cluster.is_on() {
        match Certificates::load(config) {
            Ok(loaded) => tls::warn_of(&loaded.dates()),
            Err(error) => tracing::warn!("{error}"),
        }
    }
    if let Err(error) = Users::new(config) {
        tracing::warn!("{error}");
    }
    match Definitions::read(config) {
        Ok(definitions) => definitions.log_preview(config),
        Err(error) => tracing::warn!("{error}"),
    }
    if let Err(error) = crate::cloudwatch::Target::new(config) {
        tracing::warn!("{error}");
    }
    if let Err(error) = Collector::new(&config.traces) {
        tracing::warn!("{error}");
    }
    if let Err(error) = crate::sns::options(config) {
        tracing::warn!("{error}");
    }
    let data_dir = config.data_dir();
    if data_dir.exists() && !data_dir.is_dir() {
        tracing::warn!("data_dir: {} is not a directory", data_dir.display());
    }
    for (name, addrs) in config.open_listeners() {
        addrs.0.iter().for_each(|addr| try_address(&format!("listeners.{name}"), addr));
    }
    if config.cluster.is_on() {
        let listened = config.cluster.listened();
        listened.0.iter().for_each(|addr| try_address("cluster.listen", addr));
    }
}

/// Whether this machine has the address. The port may be in use: by a broker that runs with this
/// configuration. A UDP socket tells without listening for anybody.
fn try_address(key: &str, addr: &ListenAddr) {
    if let Err(error) = UdpSocket::bind((addr.host.as_str(), 0)) {
        tracing::warn!("{key}: cannot listen on {addr}: {error}");
    }
}
