//! `isthmus check`: reads a configuration and everything that it names, as a start would, and reports
//! what is wrong. Nothing is changed, and a broker may run with the same configuration meanwhile.

use std::io::{self, Write};
use std::net::UdpSocket;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use crate::cluster::Certificates;
use crate::config::{Config, ListenAddr, Sources};
use crate::default_user::DefaultUser;
use crate::definitions::Definitions;
use crate::logging;
use crate::tls::{self, Tls};
use crate::traces::Collector;
use crate::upgrade::expired_cas;
use crate::users::Users;
use isthmus_cli::complain;

/// Runs the command. Warnings make it fail only if `is_strict`: the configuration may be meant for
/// another machine, which has the files and addresses.
pub(crate) fn run(file: &Path, sources: &Sources, is_strict: bool) -> ExitCode {
    let config = match crate::source::load(sources) {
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
    for warning in config.warnings(sources) {
        tracing::warn!("{warning}");
    }
    crate::source::log(&config, sources);
    crate::test_mode::enter(&config);
    let tls = config.tls.is_on().then(|| Tls::load(&config)).transpose();
    let mut errors = Vec::from_iter(tls.as_ref().err().map(ToString::to_string));
    if let Ok(Some(tls)) = &tls {
        tls::warn_of(&tls.dates());
        // No mere warning, because the data is on this machine.
        if let Err(error) = expired_cas::check(&config, tls) {
            complain(&format_args!("isthmus: {error}"));
            return ExitCode::FAILURE;
        }
    }
    errors.extend(examine(&config));
    errors.extend(DefaultUser::read(&config, &sources.environment).err());
    match crate::encryption::check(&config) {
        Ok(Some(found)) => writeln!(io::stdout(), "encryption: {found}").unwrap_or_default(),
        Ok(None) => {}
        Err(error) => errors.push(error.to_string()),
    }
    let name = file.display();
    for error in &errors {
        tracing::warn!("{error}; the broker would not start on this machine");
    }
    let outcome = match warnings.count() {
        0 => format!("{name}: ok"),
        1 => format!("{name}: valid, with 1 warning"),
        count => format!("{name}: valid, with {count} warnings"),
    };
    writeln!(io::stdout(), "{outcome}").ok();
    if is_strict && warnings.count() > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Reads the files and tries the addresses that the configuration names. Returns what would stop a
/// start, and logs the rest.
fn examine(config: &Arc<Config>) -> Vec<String> {
    let mut errors = Vec::new();
    if config.cluster.is_on() {
        let loaded = Certificates::load(config);
        errors.extend(error_of(loaded.map(|loaded| tls::warn_of(&loaded.dates()))));
        let listened = config.cluster.listened();
        errors.extend(listened.0.iter().filter_map(|addr| try_address("cluster.listen", addr)));
    }
    errors.extend(error_of(Users::new(config)));
    errors.extend(error_of(Definitions::read(config).map(|read| read.log_preview(config))));
    errors.extend(error_of(crate::cloudwatch::Target::new(config)));
    errors.extend(error_of(crate::config::backup::s3(config)));
    crate::run::raise_descriptor_limit(config.limits.connections_max);
    errors.extend(error_of(Collector::new(&config.traces)));
    errors.extend(error_of(crate::sns::options(config)));
    errors.extend(error_of(crate::firehose::unconnected(config)));
    crate::federation::warn_of_logins(config);
    let data_dir = config.data_dir();
    if data_dir.exists() && !data_dir.is_dir() {
        errors.push(format!("data_dir: {} is not a directory", data_dir.display()));
    }
    if let Some(limit) = config.alarms.disk_free.0
        && let Some(free) = crate::alarms::disk_free_bytes(data_dir)
        && free < limit.0
    {
        tracing::warn!(
            free_bytes = free,
            limit_bytes = limit.0,
            "the data directory has less free space than alarms.disk_free, so publishers would be \
             blocked; lower the limit, or free some space"
        );
    }
    errors.extend(error_of(crate::empty_dir::check(config)));
    errors.extend(error_of(crate::test_mode::marker::check(config)));
    let scripts = crate::test_mode::scripts::list(config);
    errors.extend(scripts.err().map(|error| format!("aws.test_scripts: {error}")));
    for (name, addrs) in config.open_listeners() {
        let key = format!("listeners.{name}");
        errors.extend(addrs.0.iter().filter_map(|addr| try_address(&key, addr)));
    }
    errors
}

fn error_of<T>(result: Result<T, impl ToString>) -> Option<String> {
    result.err().map(|error| error.to_string())
}

/// The error if this machine does not have the address. The port may be in use: by a broker that
/// runs with this configuration. A UDP socket tells without listening for anybody.
fn try_address(key: &str, addr: &ListenAddr) -> Option<String> {
    let error = UdpSocket::bind((addr.host.as_str(), 0)).err()?;
    Some(format!("{key}: cannot listen on {addr}: {error}"))
}
