//! `isthmus upgrade check`, which says what this release would change in the data of an earlier one.

mod access;
mod data;
pub(crate) mod expired_cas;
mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use isthmus_cli::complain;
use isthmus_definitions::Document;
use isthmus_upgrade::{Notice, Review};

use self::report::Report;
use crate::config::{Backend, Config, Sources};
use crate::tls::Tls;

/// The exit code if the first start would be refused.
const EXIT_REFUSED: u8 = 1;
/// The exit code if something cannot be read.
const EXIT_UNREADABLE: u8 = 2;

#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Before an upgrade, list what this release would convert, pause or do differently; exits with
    /// 0 if the upgrade can proceed, 1 if the first start would be refused, and 2 if something cannot
    /// be read
    Check(CheckArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// A data directory, a backup or a definitions file; it is not changed, and a broker may be
    /// running on it. By default the data directory that --data-dir or the configuration names
    #[arg(value_name = "PATH")]
    path: Option<PathBuf>,
    /// A file with the master key of encrypted data. By default the key that the configuration names
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(crate) fn run(UpgradeCommand::Check(args): &UpgradeCommand, sources: Sources) -> ExitCode {
    let report = match &args.path {
        Some(file) if file.is_file() => check_file(file),
        dir => {
            let data_dir = dir.clone().or(sources.data_dir);
            check_data(&Sources { data_dir, ..sources }, args.key_file.as_deref())
        }
    };
    match report {
        Ok(report) => {
            report.print(args.json);
            ExitCode::from(if report.refusals.is_empty() { 0 } else { EXIT_REFUSED })
        }
        Err(error) => {
            complain(&format_args!("isthmus: {error}"));
            ExitCode::from(EXIT_UNREADABLE)
        }
    }
}

fn check_file(file: &Path) -> Result<Report, String> {
    let not_checked = "The broker's data and configuration, and who created the file's routes and \
                       policies. For those, name a data directory or a backup.";
    Ok(Report {
        path: file.display().to_string(),
        notices: conversions_of(file)?,
        not_checked: vec![not_checked.to_owned()],
        ..Report::default()
    })
}

fn conversions_of(file: &Path) -> Result<Vec<Notice>, String> {
    let failed = |why: String| format!("{}: {why}", file.display());
    let bytes = std::fs::read(file).map_err(|error| failed(error.to_string()))?;
    let document = Document::parse(&bytes).map_err(|error| failed(error.to_string()))?;
    Ok(document.conversions().to_vec())
}

fn check_data(sources: &Sources, key_file: Option<&Path>) -> Result<Report, String> {
    let (config, refusals) = access::load_config(sources)
        .map_err(|problems| Vec::from_iter(problems.iter().map(ToString::to_string)).join("\n"))?;
    // A key service must not be asked with the host's credentials in test mode.
    crate::test_mode::enter(&config);
    let stored = data::read(&data::open(&config, key_file)?, config.data_dir())?;
    let mut report = Report {
        path: config.data_dir().display().to_string(),
        format: Some(stored.ledger.format()),
        is_cluster_member: stored.has_peers,
        refusals,
        ..Report::default()
    };
    if let Some(review) = Review::of(&stored.ledger) {
        report.needs_stopped_cluster = stored.has_peers && !review.allows_rolling_upgrade();
        let mut conversion = review.conversion(stored.has_peers);
        conversion.convert_mqtt_queues(&config.mqtt.share_options());
        conversion.review_configured_bridges(config.bridges.bridges.iter().map(|it| it.parts()));
        report.notices = conversion.notices().to_vec();
        report.notices.extend(access::routes_and_policies(review, stored.ledger.settings()));
        report.notices.extend(access::scopes(review, &config));
        report.notices.extend(access::http_method(&config));
        report.notices.extend(variables(review, &config, sources));
        report.behaviour_changes = review.behaviour_changes();
        if config.tls.is_on() {
            let tls = Tls::load(&config).map_err(|error| error.to_string())?;
            report.refusals.extend(expired_cas::refusals(review, &tls));
        }
        report.not_checked = not_checked(review, &config);
    }
    add_definitions_file(&mut report, &config.definitions.file);
    Ok(report)
}

/// A file that cannot be read does not stop a broker that has data.
fn add_definitions_file(report: &mut Report, file: &Path) {
    if file.as_os_str().is_empty() {
        return;
    }
    let in_file = |notice: Notice| Notice {
        object: format!("{} in {}", notice.object, file.display()),
        ..notice
    };
    match conversions_of(file) {
        Ok(notices) => report.notices.extend(notices.into_iter().map(in_file)),
        Err(error) => report.not_checked.push(format!("definitions.file {error}.")),
    }
}

fn variables(review: Review<'_>, config: &Config, sources: &Sources) -> Vec<Notice> {
    let set = sources.environment.iter().filter(|(_, value)| !value.is_empty());
    set.filter_map(|(name, _)| review.variable(name.to_str()?, config.has_proxy())).collect()
}

fn not_checked(review: Review<'_>, config: &Config) -> Vec<String> {
    let backends = &config.auth.backends.0;
    let has_other_users =
        config.auth.has_single_sign_on() || backends.iter().any(|it| *it != Backend::Internal);
    let all = [
        (
            review.had_keyless_scopes() && backends.contains(&Backend::OAuth2),
            "The scopes in OAuth 2.0 tokens, which only their provider knows.",
        ),
        (
            review.has_unchecked_authors(),
            "Who created each route, policy and upstream set, which is not stored. The review uses \
             the current permissions of the broker's own users.",
        ),
        (
            review.has_unchecked_authors() && has_other_users,
            "The routes and policies of users from OAuth 2.0, single sign-on, LDAP or HTTP.",
        ),
        (
            review.ignored_variables(),
            "The broker's environment, if it differs from that of this command, and AWS profiles.",
        ),
        (config.cluster.is_on(), "The other nodes. Run this command on each."),
        (
            true,
            "Clients, message contents, and the rest of the configuration. See the changelog, \
             `isthmus storage verify` and `isthmus check`.",
        ),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}
